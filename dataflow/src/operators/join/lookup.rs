//! Probes the other inputs for new records, one input at a time and in batches.
//!
//! Each step filters its candidates as a batch, and only the survivors are extended. Batches are bounded and steps run
//! depth first, so rejected candidates never use much memory.

use super::formulas::{Formulas, Tuples, report_limits};
use super::layout::{JoinLayout, LookupStep, combined};
use super::side::JoinSide;
use crate::batch::Chunk;
use crate::interface::OperatorContext;
use std::ops::RangeInclusive;

/// The number of combinations per batch. The matches of a single record can exceed it.
const BATCH_ROWS: usize = if cfg!(test) { 16 } else { 4096 };

/// The entries that are prefetched together.
pub const PREFETCHED: usize = 32;

/// A record that enters the join.
#[derive(Clone, Copy, Debug)]
pub struct EnteringRecord {
    pub time: i64,
    /// Its time, or the watermark if that is later. Records more than a window before it have expired.
    pub horizon: i64,
    /// The position of its results.
    pub pos: u64,
    pub input: u32,
    /// Its row at that input.
    pub row: u32,
    /// Its sequence number across all inputs.
    pub number: u64,
}

struct InputLookup {
    step: LookupStep,
    condition: Option<Formulas>,
}

/// The routes of a join.
pub struct Lookups {
    /// Per input.
    routes: Vec<Vec<InputLookup>>,
    /// The candidates from the first step of each route. The routes of a two-way join share one batch.
    first: Vec<Tuples>,
    window: i64,
}

/// The context for joining one chunk.
pub struct EnteringChunk<'p> {
    pub chunk: &'p Chunk,
    /// The entering records, in order.
    pub entries: &'p [EnteringRecord],
    pub context: &'p OperatorContext,
}

impl Lookups {
    /// Compiles the conditions; `window` in ns.
    pub fn new(layout: &JoinLayout, window: i64, context: &OperatorContext) -> Lookups {
        let lookup = |step: &LookupStep| InputLookup {
            condition: step.condition.as_ref().map(|condition| Formulas::compile(&[condition], layout, context)),
            step: step.clone(),
        };
        let inputs = layout.routes.len();
        Lookups {
            routes: layout.routes.iter().map(|route| route.iter().map(lookup).collect()).collect(),
            first: (0..inputs).map(|_| Tuples::new(inputs)).collect(),
            window,
        }
    }

    /// Prefetches what the first steps of some entries will read, one level at a time.
    pub fn prefetch(&self, sides: &[JoinSide], entries: &[EnteringRecord]) {
        let mut probes = [(0, 0, 0); PREFETCHED];
        let mut count = 0;
        for entry in entries.iter().take(PREFETCHED) {
            let Some(InputLookup { step, .. }) = self.routes[entry.input as usize].first() else { continue };
            let Some(index) = step.index else { continue };
            let hash = probe_hash(sides, step, |_| entry.row as usize);
            // Its own index usually has the same hash.
            for input in [step.input, entry.input as usize] {
                sides[input].prefetch_buckets(hash);
            }
            probes[count] = (step.input, index, hash);
            count += 1;
        }
        for (input, index, hash) in &probes[..count] {
            sides[*input].prefetch_newest(*index, *hash);
        }
    }

    /// Finds the matches of an entry among earlier records.
    pub fn look_up(&mut self, index: usize, sides: &[JoinSide], entering: &EnteringChunk, found: &mut Tuples) {
        let entry = &entering.entries[index];
        let from = entry.input as usize;
        let route = if self.routes.len() == 2 { 0 } else { from };
        let Some(InputLookup { step, .. }) = self.routes[from].first() else { return };
        let first = &mut self.first[route];
        let before = first.len();
        if step.input == from {
            first.rows[from].push(entry.row);
        } else {
            let times = entry.horizon.saturating_sub(self.window)..=entry.time.saturating_add(self.window);
            probe(sides, step, |_| entry.row as usize, entry, times, &mut first.rows[step.input]);
        }
        let after = first.rows[step.input].len();
        if after > before {
            first.rows[from].resize(after, entry.row);
            first.entry.resize(after, index as u32);
        }
        if after >= BATCH_ROWS.min(entering.context.output.rows()) {
            self.flush(route, sides, entering, found);
        }
    }

    /// Flushes the pending candidates of all routes.
    pub fn finish(&mut self, sides: &[JoinSide], entering: &EnteringChunk, found: &mut Tuples) {
        for route in 0..self.first.len() {
            self.flush(route, sides, entering, found);
        }
    }

    fn flush(&mut self, route: usize, sides: &[JoinSide], entering: &EnteringChunk, found: &mut Tuples) {
        let inputs = self.routes.len();
        let tuples = std::mem::replace(&mut self.first[route], Tuples::new(inputs));
        self.follow(route, 0, tuples, sides, entering, found);
    }

    /// Filters the candidates of a step, and passes them to the next.
    fn follow(
        &mut self,
        route: usize,
        level: usize,
        tuples: Tuples,
        sides: &[JoinSide],
        entering: &EnteringChunk,
        found: &mut Tuples,
    ) {
        if tuples.len() == 0 {
            return;
        }
        let tuples = match &mut self.routes[route][level].condition {
            Some(condition) => test(condition, tuples, sides, entering),
            None => tuples,
        };
        if level + 1 == self.routes[route].len() {
            found.append(tuples);
            return;
        }
        let inputs = self.routes.len();
        let mut next = Tuples::new(inputs);
        for index in 0..tuples.len() {
            let step = &self.routes[route][level + 1].step;
            let of = |input: usize| tuples.rows[input][index] as usize;
            let entry = &entering.entries[tuples.entry[index] as usize];
            let joined = (0..inputs).filter(|input| *input != step.input && !tuples.rows[*input].is_empty());
            let joined = joined.map(|input| sides[input].records.time[of(input)]);
            let latest = joined.clone().fold(entry.horizon, i64::max);
            let times =
                latest.saturating_sub(self.window)..=joined.fold(entry.time, i64::min).saturating_add(self.window);
            probe(sides, step, of, entry, times, &mut next.rows[step.input]);
            let after = next.rows[step.input].len();
            for input in (0..inputs).filter(|input| *input != step.input && !tuples.rows[*input].is_empty()) {
                next.rows[input].resize(after, tuples.rows[input][index]);
            }
            next.entry.resize(after, tuples.entry[index]);
            if after >= BATCH_ROWS {
                let batch = std::mem::replace(&mut next, Tuples::new(inputs));
                self.follow(route, level + 1, batch, sides, entering, found);
            }
        }
        self.follow(route, level + 1, next, sides, entering, found);
    }
}

/// Keeps the combinations for which the condition is true.
fn test(condition: &mut Formulas, tuples: Tuples, sides: &[JoinSide], entering: &EnteringChunk) -> Tuples {
    let entries = || tuples.entry.iter().map(|index| &entering.entries[*index as usize]);
    let pos = entries().map(|entry| entry.pos).collect();
    let time = (0..tuples.len()).map(|index| tuples.time(index, sides)).collect();
    let table = condition.table(sides, &tuples.rows, pos, time);
    let Some(kernel) = condition.kernels.first_mut() else { return tuples };
    let picked = kernel.select(&table);
    report_limits(entering.chunk, &table, &kernel.limit_hits(), entering.context);
    if picked.len() == tuples.len() { tuples } else { tuples.take(&picked) }
}

#[inline]
fn probe_hash(sides: &[JoinSide], step: &LookupStep, of: impl Fn(usize) -> usize) -> u64 {
    combined(step.keys.iter().map(|key| sides[key.of.0].records.hashes[key.of.1][of(key.of.0)]))
}

/// Appends the rows at these times that match the inputs joined so far, in the order of their entry. `of` returns the row of a joined input.
fn probe(
    sides: &[JoinSide],
    step: &LookupStep,
    of: impl Fn(usize) -> usize,
    entry: &EnteringRecord,
    times: RangeInclusive<i64>,
    rows: &mut Vec<u32>,
) {
    let side = &sides[step.input];
    let since = *times.start();
    let Some(index) = step.index else {
        let entered = |row: &usize| side.entered[*row] < entry.number;
        rows.extend((side.since(since)..side.entered.len()).take_while(entered).map(|row| row as u32));
        return;
    };
    let oldest = since.saturating_sub(side.key_disorder.map_or(0, |disorder| disorder.behind));
    let first = rows.len();
    for row in side.walk(index, probe_hash(sides, step, &of)) {
        let at = row as usize;
        let same = step.keys.iter().all(|key| {
            let (input, _, cell) = key.of;
            side.records.cells[key.cell].same(at, &sides[input].records.cells[cell], of(input))
        });
        let time = side.records.time[at];
        // The records of other keys may be in any order.
        if same && time < oldest {
            break;
        }
        if same && times.contains(&time) && side.entered[at] < entry.number {
            rows.push(row);
        }
    }
    rows[first..].reverse();
}
