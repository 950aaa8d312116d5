//! Many stateless rules over one stream, as one operator of timely (ADR 31).
//!
//! ```text
//! rows ──► index of the filters ──► candidates of a rule ──► its filter ► … ► its outputs ──► one envelope for the collector
//! ```
//! Invariant: the index only excludes rows that a filter would drop. A rule without candidates does not run.

use super::chain::{OperatorChain, count};
use crate::batch::{Batch, Rows};
use crate::interface::filter_index::FilterIndex;
use crate::run::OutputRows;
use rarog_plan::plan::{Expr, NodeId, Op};

pub struct RuleSet {
    /// Each is a filter and what follows it, split after every sink.
    rules: Vec<Vec<OperatorChain>>,
    index: FilterIndex,
    candidates: Vec<Vec<u32>>,
}

impl RuleSet {
    /// There must be a rule.
    pub fn new(rules: Vec<Vec<OperatorChain>>) -> RuleSet {
        let conditions = rules.iter().map(|chains| match &chains[0].context().node().op {
            Op::Filter(condition) => condition,
            _ => unreachable!("a rule starts with a filter"),
        });
        let conditions: Vec<&Expr> = conditions.collect();
        let context = rules[0][0].context();
        let index = FilterIndex::new(&conditions, context.input_layout(0), true, context);
        RuleSet { candidates: vec![Vec::new(); rules.len()], rules, index }
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.rules.iter().flatten().flat_map(OperatorChain::nodes)
    }

    pub fn apply(&mut self, Batch { chunk, rows, .. }: &Batch) -> Vec<OutputRows> {
        let Some(rows) = rows else { return Vec::new() };
        let chunk = chunk.clone().with_cut(None);
        let mut outputs = Vec::new();
        self.index.find(rows, &mut self.candidates);
        for (rule, (chains, candidates)) in self.rules.iter_mut().zip(&mut self.candidates).enumerate() {
            let mut passed: Option<Rows> = match candidates.len() {
                0 if self.index.is_indexed(rule) => None,
                found if found == 0 || found == rows.len() => Some(rows.clone()),
                _ => Some(rows.take(candidates)),
            };
            candidates.clear();
            let filter = chains[0].context();
            filter.shared.env.gauges.excluded(filter.node, rows.len() as u64 - count(&passed));
            for chain in chains {
                let Some(taken) = passed else { break };
                passed = chain.turn(Batch::new(chunk.clone(), Some(taken)).into()).rows;
                let sink =
                    chain.nodes().last().filter(|node| chain.context().plan().nodes[*node as usize].op.is_sink());
                outputs.extend(sink.and_then(|node| Some(OutputRows { node, rows: passed.clone()? })));
            }
        }
        outputs
    }
}
