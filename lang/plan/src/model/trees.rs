//! `TreeEnsembleRegressor` and `TreeEnsembleClassifier`, up to the sums of their leaves.
//!
//! Values are compared as 32-bit floats, as in scikit-learn and XGBoost.

use super::kernel::Real;
use super::onnx::OnnxNode;
use std::collections::{HashMap, HashSet};

/// Rows that descend a tree together, so that their loads overlap.
const LANES: usize = 16;
/// The maximum of nodes times outputs.
const WEIGHTS: usize = 1 << 24;
const MISSING_IS_TRUE: &str = "nodes_missing_value_tracks_true";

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
    /// Whether the export says where missing values go.
    pub handles_missing: bool,
    /// The child of each node for a missing value. It is separate to keep the nodes small.
    if_missing: Vec<u32>,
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
        let (nodes, if_missing) = read_nodes(of, &trees, &index, features).filter(|(nodes, _)| !has_cycle(nodes))?;
        // skl2onnx writes zeros for trees and forests, whatever they have learned. XGBoost, which is recognized by
        // its comparison, may really send all missing values the same way.
        let handles_missing =
            of.ints(MISSING_IS_TRUE).contains(&1) || of.texts("nodes_modes").any(|mode| mode == "BRANCH_LT");
        let mut seen = HashSet::new();
        let roots = (0..).zip(&trees).filter(|(_, tree)| seen.insert(**tree)).map(|(node, _)| node).collect();
        let mut weights = vec![0.0; nodes.len().checked_mul(outputs).filter(|count| (1..=WEIGHTS).contains(count))?];
        let [trees, leaves, targets] = ["treeids", "nodeids", "ids"].map(|name| of.ints(&format!("{prefix}_{name}")));
        let values = of.floats(&format!("{prefix}_weights"));
        for (vote, value) in values.iter().enumerate() {
            let node = *index.get(&(*trees.get(vote)?, *leaves.get(vote)?))? as usize;
            let target = usize::try_from(*targets.get(vote)?).ok().filter(|target| *target < outputs)?;
            weights[target * nodes.len() + node] += *value as f32;
        }
        (values.len() == targets.len()).then_some(TreeEnsemble { nodes, roots, handles_missing, if_missing, weights })
    }

    pub fn weight_count(&self) -> usize {
        self.weights.len()
    }

    /// With `MISSING`, NaN is a missing value.
    pub fn evaluate<T: Real, const MISSING: bool>(&self, input: &[T], rows: usize, out: &mut [T]) {
        out.fill(T::zero());
        for root in &self.roots {
            for first in (0..rows).step_by(LANES) {
                let lanes = LANES.min(rows - first);
                let mut at = [*root; LANES];
                let mut moved = 1;
                while moved != 0 {
                    moved = 0;
                    for (lane, at) in at[..lanes].iter_mut().enumerate() {
                        let node = &self.nodes[*at as usize];
                        let value = input[node.feature as usize * rows + first + lane].widen() as f32;
                        let next = if MISSING && value.is_nan() {
                            self.if_missing[*at as usize]
                        } else {
                            node.next[usize::from(value > node.threshold)]
                        };
                        moved |= next ^ std::mem::replace(at, next);
                    }
                }
                for (out, weights) in out.chunks_exact_mut(rows).zip(self.weights.chunks_exact(self.nodes.len())) {
                    for (out, leaf) in out[first..][..lanes].iter_mut().zip(at) {
                        *out = *out + T::narrow(weights[leaf as usize].into());
                    }
                }
            }
        }
    }
}

/// Returns the nodes, and their children for a missing value.
fn read_nodes(of: &OnnxNode, trees: &[i64], index: &NodeIndex, features: usize) -> Option<(Vec<TreeNode>, Vec<u32>)> {
    let [columns, if_true, if_false] =
        ["nodes_featureids", "nodes_truenodeids", "nodes_falsenodeids"].map(|name| of.ints(name));
    let values = of.floats("nodes_values");
    let missing_is_true = of.ints(MISSING_IS_TRUE);
    let mut nodes = Vec::new();
    let mut if_missing = Vec::new();
    let mut extra = Vec::new();
    for (id, mode) in of.texts("nodes_modes").enumerate() {
        let tree = *trees.get(id)?;
        if mode == "LEAF" {
            nodes.push(TreeNode { feature: 0, threshold: 0.0, next: [id as u32; 2] });
            if_missing.push(id as u32);
            continue;
        }
        let child = |ids: &[i64]| index.get(&(tree, *ids.get(id)?)).copied().filter(|child| *child != id as u32);
        let yes = child(&if_true)?;
        let no = child(&if_false)?;
        let value = *values.get(id)? as f32;
        if_missing.push(if missing_is_true.get(id) == Some(&1) || mode == "BRANCH_NEQ" { yes } else { no });
        let feature = u32::try_from(*columns.get(id)?).ok().filter(|feature| (*feature as usize) < features)?;
        let mut equality = |equal, other| {
            extra.push(TreeNode { feature, threshold: value, next: [equal, other] });
            (value.next_down(), [other, (trees.len() + extra.len() - 1) as u32])
        };
        let (threshold, mut next) = match mode {
            "BRANCH_LEQ" => (value, [yes, no]),
            "BRANCH_LT" => (value.next_down(), [yes, no]),
            "BRANCH_GT" => (value, [no, yes]),
            "BRANCH_GTE" => (value.next_down(), [no, yes]),
            "BRANCH_EQ" => equality(yes, no),
            "BRANCH_NEQ" => equality(no, yes),
            _ => return None,
        };
        // No value satisfies an ordering with NaN.
        if value.is_nan() && mode != "BRANCH_NEQ" {
            if_missing[id] = no;
            next = [no; 2];
        }
        nodes.push(TreeNode { feature, threshold, next });
    }
    if_missing.extend(extra.iter().map(|node| node.next[1]));
    (nodes.len() == trees.len() && index.len() == trees.len()).then(|| ([nodes, extra].concat(), if_missing))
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
