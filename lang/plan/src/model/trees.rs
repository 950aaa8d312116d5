//! `TreeEnsembleRegressor` and `TreeEnsembleClassifier`, up to the sums of their leaves.

use super::onnx::OnnxNode;
use std::collections::{HashMap, HashSet};

/// Rows that descend a tree together, so that their loads overlap.
const LANES: usize = 16;
/// The maximum of nodes times outputs.
const WEIGHTS: usize = 1 << 24;

/// A leaf is its own child.
#[derive(Clone, Copy, Debug)]
struct TreeNode {
    feature: u32,
    threshold: f32,
    /// The children for values up to the threshold and above it.
    next: [u32; 2],
}

#[derive(Debug)]
pub struct TreeEnsemble {
    nodes: Vec<TreeNode>,
    pub roots: Vec<u32>,
    /// Indexed by output, then by node.
    weights: Vec<f32>,
}

type NodeIndex = HashMap<(i64, i64), u32>;

impl TreeEnsemble {
    /// `prefix` is the prefix of the leaf attributes, `class` or `target`. Returns `None` if the attributes are
    /// inconsistent.
    pub fn read(of: &OnnxNode, prefix: &str, features: usize, outputs: usize) -> Option<TreeEnsemble> {
        let trees = of.ints("nodes_treeids");
        let index: NodeIndex = trees.iter().copied().zip(of.ints("nodes_nodeids")).zip(0..).collect();
        let nodes = read_nodes(of, &trees, &index, features).filter(|nodes| !has_cycle(nodes))?;
        let mut seen = HashSet::new();
        let roots = (0..).zip(&trees).filter(|(_, tree)| seen.insert(**tree)).map(|(node, _)| node).collect();
        let mut weights = vec![0.0; nodes.len().checked_mul(outputs).filter(|count| (1..=WEIGHTS).contains(count))?];
        let [trees, leaves, targets] = ["treeids", "nodeids", "ids"].map(|name| of.ints(&format!("{prefix}_{name}")));
        let values = of.floats(&format!("{prefix}_weights"));
        for (vote, value) in values.iter().enumerate() {
            let node = *index.get(&(*trees.get(vote)?, *leaves.get(vote)?))? as usize;
            let target = usize::try_from(*targets.get(vote)?).ok().filter(|target| *target < outputs)?;
            weights[target * nodes.len() + node] += value;
        }
        (values.len() == targets.len()).then_some(TreeEnsemble { nodes, roots, weights })
    }

    pub fn weight_count(&self) -> usize {
        self.weights.len()
    }

    pub fn evaluate(&self, input: &[f32], rows: usize, out: &mut [f32]) {
        out.fill(0.0);
        for root in &self.roots {
            for first in (0..rows).step_by(LANES) {
                let lanes = LANES.min(rows - first);
                let mut at = [*root; LANES];
                let mut moved = 1;
                while moved != 0 {
                    moved = 0;
                    for (lane, at) in at[..lanes].iter_mut().enumerate() {
                        let node = &self.nodes[*at as usize];
                        let next =
                            node.next[usize::from(input[node.feature as usize * rows + first + lane] > node.threshold)];
                        moved |= next ^ std::mem::replace(at, next);
                    }
                }
                for (out, weights) in out.chunks_exact_mut(rows).zip(self.weights.chunks_exact(self.nodes.len())) {
                    for (out, leaf) in out[first..][..lanes].iter_mut().zip(at) {
                        *out += weights[leaf as usize];
                    }
                }
            }
        }
    }
}

fn read_nodes(of: &OnnxNode, trees: &[i64], index: &NodeIndex, features: usize) -> Option<Vec<TreeNode>> {
    let [columns, if_true, if_false] =
        ["nodes_featureids", "nodes_truenodeids", "nodes_falsenodeids"].map(|name| of.ints(name));
    let values = of.floats("nodes_values");
    let mut nodes = Vec::new();
    let mut extra = Vec::new();
    for (id, mode) in of.texts("nodes_modes").enumerate() {
        let tree = *trees.get(id)?;
        if mode == "LEAF" {
            nodes.push(TreeNode { feature: 0, threshold: 0.0, next: [id as u32; 2] });
            continue;
        }
        let child = |ids: &[i64]| index.get(&(tree, *ids.get(id)?)).copied().filter(|child| *child != id as u32);
        let yes = child(&if_true)?;
        let no = child(&if_false)?;
        let value = *values.get(id)?;
        let feature = u32::try_from(*columns.get(id)?).ok().filter(|feature| (*feature as usize) < features)?;
        let mut equality = |equal, other| {
            extra.push(TreeNode { feature, threshold: value, next: [equal, other] });
            (value.next_down(), [other, (trees.len() + extra.len() - 1) as u32])
        };
        let (threshold, next) = match mode {
            "BRANCH_LEQ" => (value, [yes, no]),
            "BRANCH_LT" => (value.next_down(), [yes, no]),
            "BRANCH_GT" => (value, [no, yes]),
            "BRANCH_GTE" => (value.next_down(), [no, yes]),
            "BRANCH_EQ" => equality(yes, no),
            "BRANCH_NEQ" => equality(no, yes),
            _ => return None,
        };
        // No value satisfies an ordering with NaN.
        nodes.push(TreeNode {
            feature,
            threshold,
            next: if value.is_nan() && mode != "BRANCH_NEQ" { [no; 2] } else { next },
        });
    }
    (nodes.len() == trees.len() && index.len() == trees.len()).then(|| [nodes, extra].concat())
}

fn has_cycle(nodes: &[TreeNode]) -> bool {
    let children =
        |node: usize| nodes[node].next.into_iter().map(|child| child as usize).filter(move |child| *child != node);
    let mut parents = vec![0_u32; nodes.len()];
    for child in (0..nodes.len()).flat_map(children) {
        parents[child] += 1;
    }
    let mut open: Vec<usize> = (0..nodes.len()).filter(|node| parents[*node] == 0).collect();
    while let Some(node) = open.pop() {
        for child in children(node) {
            parents[child] -= 1;
            open.extend((parents[child] == 0).then_some(child));
        }
    }
    parents.iter().any(|count| *count > 0)
}
