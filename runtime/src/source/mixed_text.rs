//! Combines the short runs of texts whose records alternate, as [`super::interleave`] does for messages.

use super::{OpenSource, TextRecords};
use crate::order::{ClockBounds, Run};
use rarog_dataflow::state::time::NEVER;
use std::sync::Arc;

/// A run of this many records pays for a chunk of its own.
const LONG_RUN: usize = 256;

/// The records of several texts, in merged order.
pub struct MixedText {
    /// Each with its endpoint.
    pub parts: Vec<(usize, TextRecords)>,
    /// The part of each record.
    pub order: Vec<u32>,
    pub bounds: ClockBounds,
}

impl MixedText {
    pub fn sources(&self) -> impl Iterator<Item = u32> {
        self.parts.iter().map(|(_, records)| records.source)
    }
}

/// Consecutive runs, each with its endpoint.
#[derive(Default)]
pub(super) struct TextRuns {
    pub runs: Vec<(usize, Run)>,
    records: usize,
    highest: Option<i64>,
}

impl TextRuns {
    pub fn is_short(run: &Run) -> bool {
        run.picks.len() < LONG_RUN
    }

    /// Returns whether a run can follow the others in a chunk of at most `rows` records.
    pub fn fits(&self, run: &Run, rows: usize) -> bool {
        self.highest <= Some(run.lowest) && self.records + run.picks.len() <= rows
    }

    pub fn push(&mut self, endpoint: usize, run: Run) {
        self.records += run.picks.len();
        self.highest = self.highest.max(Some(run.highest));
        self.runs.push((endpoint, run));
    }

    /// Takes the records from their texts. `sources` is the number of the plan's sources.
    pub fn take(self, endpoints: &mut [OpenSource], sources: usize) -> MixedText {
        let mut counts: Vec<(usize, usize)> = Vec::new();
        let mut order = Vec::with_capacity(self.records);
        let mut follows = vec![NEVER; sources];
        for (endpoint, run) in self.runs {
            let part = counts.iter().position(|(known, _)| *known == endpoint).unwrap_or_else(|| {
                counts.push((endpoint, 0));
                counts.len() - 1
            });
            counts[part].1 += run.picks.len();
            order.resize(order.len() + run.picks.len(), part as u32);
            for (known, limit) in follows.iter_mut().zip(run.bounds.follows.as_deref().into_iter().flatten()) {
                *known = (*known).max(*limit);
            }
            if let OpenSource::Text(text) = &endpoints[endpoint] {
                let own = &mut follows[text.source() as usize];
                // `NEVER` would mean that it does not follow.
                *own = run.highest.max(*own).max(NEVER + 1);
            }
        }
        let release = |(endpoint, count): (usize, usize)| match &mut endpoints[endpoint] {
            OpenSource::Text(text) => (endpoint, text.release(count, ClockBounds::default())),
            _ => unreachable!("the runs are those of texts"),
        };
        let bounds = ClockBounds { follows: Some(Arc::new(follows)), ..ClockBounds::default() };
        MixedText { parts: counts.into_iter().map(release).collect(), order, bounds }
    }
}
