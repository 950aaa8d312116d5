//! The model of `.forecast`: how earlier forecasts have turned out, by the state of the run, the latest events and the time left.
//!
//! A node stands for a state and a context, and its children for one more event of context. Its estimate is shrunk towards that of
//! its parent. An outcome counts for each shorter time too, so all times share their data.

use crate::state::heap_size::heap_size;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

/// The times at which outcomes are counted, evenly spaced from 0 to the horizon.
pub const TIMES: usize = 61;
const MAX_NODES: usize = 10_000;
/// A node's counts are halved at this many outcomes, so that it adapts to changes.
const MEMORY: f32 = 20_000.0;
/// The prior weights of the parent's probability and wait, in outcomes.
const PRIOR: f64 = 30.0;
const WAIT_PRIOR: f64 = 4.0;
/// The z-score for 90 %, widened because the outcomes of overlapping runs are correlated.
const Z: f64 = 2.3;
const ROOT: u32 = u32::MAX;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OutcomeTree {
    /// By parent and symbol: the forecasts, the successes and the sum of their waits, each for all times.
    nodes: IndexMap<(u32, u64), [Vec<f32>; 3], foldhash::fast::RandomState>,
}

heap_size!(OutcomeTree { nodes });

pub struct Estimate {
    pub probability: f64,
    /// Half the width of the interval.
    pub margin: f64,
    /// The expected wait given success, as a fraction of the horizon.
    pub wait: Option<f64>,
    pub depth: usize,
    /// The node that is to learn the outcome.
    pub node: u32,
}

impl OutcomeTree {
    /// `context` begins with the latest event. Nodes that are missing are added, as long as there is room.
    pub fn estimate(&mut self, state: u64, context: &[u64], time: usize) -> Estimate {
        let mut estimate = Estimate { probability: 0.5, margin: 0.5, wait: None, depth: 0, node: ROOT };
        let mut evidence = 0.0;
        for (depth, symbol) in std::iter::once(&state).chain(context).enumerate() {
            let Some((node, _, counts)) = self.nodes.get_full(&(estimate.node, *symbol)) else {
                if self.nodes.len() < MAX_NODES {
                    estimate.node =
                        self.nodes.insert_full((estimate.node, *symbol), [(); 3].map(|()| vec![0.0; TIMES])).0 as u32;
                }
                break;
            };
            let [forecasts, successes, waits] = counts.each_ref().map(|counts| f64::from(counts[time]));
            let prior = if depth == 0 { 1.0 } else { PRIOR };
            estimate.probability = (successes + prior * estimate.probability) / (forecasts + prior);
            estimate.wait = match estimate.wait {
                Some(wait) => Some((waits + WAIT_PRIOR * wait) / (successes + WAIT_PRIOR)),
                None => (successes > 0.0).then(|| waits / successes),
            };
            (estimate.node, evidence) = (node as u32, forecasts + prior.min(evidence + 1.0));
            estimate.depth = if forecasts > 0.0 { depth } else { estimate.depth };
        }
        let variance = estimate.probability * (1.0 - estimate.probability);
        let evidence = evidence.max(1.0);
        Estimate { margin: Z * (variance / evidence).sqrt() + 1.0 / evidence, ..estimate }
    }

    /// Counts an outcome in these time buckets. `success` is the first successful bucket, and the wait.
    pub fn learn(&mut self, mut node: u32, times: std::ops::RangeInclusive<usize>, success: Option<(usize, f32)>) {
        while let Some(((parent, _), counts)) = self.nodes.get_index_mut(node as usize) {
            let [forecasts, successes, waits] = counts;
            for count in &mut forecasts[times.clone()] {
                *count += 1.0;
            }
            if let Some((first, wait)) = success {
                let times = first.clamp(*times.start(), *times.end())..=*times.end();
                for count in &mut successes[times.clone()] {
                    *count += 1.0;
                }
                for sum in &mut waits[times] {
                    *sum += wait;
                }
            }
            if forecasts[*times.start()] >= MEMORY {
                counts.iter_mut().flatten().for_each(|count| *count /= 2.0);
            }
            node = *parent;
        }
    }

    /// Checks a tree that was read from a checkpoint.
    pub fn is_valid(&self) -> bool {
        let is_count =
            |counts: &Vec<f32>| counts.len() == TIMES && counts.iter().all(|count| (0.0..1e9).contains(count));
        self.nodes.values().flatten().all(is_count)
            && (0..).zip(self.nodes.keys()).all(|(node, (parent, _))| *parent == ROOT || *parent < node)
    }
}
