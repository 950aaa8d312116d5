//! The reference model: computes a program's output record by record, as specified in docs/language.
//!
//! ```text
//! record ─► its direct results, breadth first, streams in the order of the text
//!        ─► w moves ─► what that fires, producers before readers, each stream by result time
//! ```
//! It is deliberately slow and keeps every record: a window's content is recomputed from the full list each time. It
//! shares no code with the engine.

pub mod aggregate;
mod bounds;
pub mod chain;
pub mod join;
pub mod key;
mod origin;
mod remember;
pub mod sequence;
mod steps;
mod tolerance;
pub mod window;

use crate::definitions::events::Event;
use crate::definitions::program::{FieldType, Program, Source, Stream};
use crate::definitions::record::{Output, Rec};
use crate::definitions::value::V;
use chain::Chain;
use origin::Origin;
use rarog_lang::input_end::InputEnd;
use std::collections::{BTreeMap, VecDeque};
pub use tolerance::is_explicit;
use tolerance::{ShownDisorder, has_tolerance};

/// A watermark before the first record.
pub const BEFORE: i128 = i128::MIN / 4;
/// The watermark after the last record.
pub const END: i128 = i128::MAX / 4;

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Outputs, ordered within each stream.
    pub outputs: Vec<Output>,
    /// Late records that no stream reads.
    pub late: usize,
    /// Whether a sequence or join without `out_of_order` has met disorder. The model lacks its rules for keys, which are
    /// tested by their [properties](crate::definitions::disorder).
    pub depends_on_keys: bool,
}

/// A record on its way to the streams that read a type.
struct Sent {
    /// Type, stream, or `late(S)`.
    from: String,
    record: Rec,
}

/// The name under which late records of a stream are read.
fn late_of(stream: &str) -> String {
    format!("late({stream})")
}

fn reads(stream: &Stream) -> Vec<String> {
    match &stream.source {
        Source::Late(of) => vec![late_of(of)],
        _ => stream.reads().into_iter().map(String::from).collect(),
    }
}

/// The state of a running program.
struct Run<'p> {
    program: &'p Program,
    chains: Vec<Chain<'p>>,
    outcome: Outcome,
    /// Clock of the source: the largest time so far.
    clock: i128,
    shown: ShownDisorder,
}

/// Runs a program. Returns `None` if it exceeds the work limit.
pub fn run(program: &Program, events: &[Event], end: InputEnd) -> Option<Outcome> {
    let chain = |stream| Chain::new(stream, Origin::of_source(program, stream), is_delayed(program, stream));
    let chains = program.streams.iter().map(chain).collect();
    let mut run = Run { program, chains, outcome: Outcome::default(), clock: BEFORE, shown: ShownDisorder::default() };
    for event in events {
        run.direct(&event.of, declared(program, event));
        run.shown.add(run.clock, event.time.into());
        run.clock = run.clock.max(event.time.into());
        run.fire();
        if run.chains.iter().any(Chain::is_over_budget) {
            return None;
        }
    }
    if end == InputEnd::Close {
        for chain in &mut run.chains {
            chain.end_input_at(run.clock);
        }
    }
    run.clock = END;
    run.fire();
    let meets_disorder = |(stream, chain): (&Stream, &Chain)| {
        stream.is_keyed_by_time() && !is_explicit(program, stream) && (chain.has_stragglers || !run.shown.is_empty())
    };
    run.outcome.depends_on_keys = program.streams.iter().zip(&run.chains).any(meets_disorder);
    (!run.chains.iter().any(Chain::is_over_budget)).then_some(run.outcome)
}

/// Whether the stream or one that it reads has an `out_of_order`.
fn is_delayed(program: &Program, stream: &Stream) -> bool {
    let mut producers = program.streams.iter().filter(|other| stream.reads().contains(&other.name.as_str()));
    stream.out_of_order() > 0 || producers.any(|producer| is_delayed(program, producer))
}

/// Converts an event's fields to their declared types. The generator produces no type mismatches.
fn declared(program: &Program, event: &Event) -> Rec {
    let mut fields = event.fields.clone();
    if let Some((_, types)) = program.events.iter().find(|(name, _)| *name == event.of) {
        for (name, value) in &mut fields {
            let ty = types.iter().find(|(field, _)| field == name).map(|(_, ty)| *ty);
            if let (Some(FieldType::Float), V::Int(int)) = (ty, &value) {
                *value = V::Float(*int as f64);
            }
        }
    }
    Rec { time: event.time, fields, ..Rec::default() }
}

impl Run<'_> {
    /// A stream's watermark for a clock of the source, without its tolerance.
    fn watermark(&self, stream: &Stream, clock: i128) -> i128 {
        let of = |name: &str| match self.program.streams.iter().find(|other| other.name == name) {
            Some(producer) => self.watermark(producer, clock),
            None => clock,
        };
        let least = stream.reads().into_iter().map(of).min().unwrap_or(clock);
        if least == BEFORE || least == END { least } else { least - i128::from(stream.out_of_order()) }
    }

    /// Direct results, breadth first.
    fn direct(&mut self, from: &str, record: Rec) {
        let mut queue = VecDeque::from([Sent { from: from.into(), record }]);
        while let Some(sent) = queue.pop_front() {
            for index in 0..self.program.streams.len() {
                let stream = &self.program.streams[index];
                if reads(stream).contains(&sent.from) {
                    let results = self.chains[index].take(&sent.from, sent.record.clone());
                    for sent in self.collect(index, results) {
                        queue.push_back(sent);
                    }
                }
            }
        }
    }

    /// Moves a chain's outputs to the outcome, and returns its results and late records for downstream streams.
    fn collect(&mut self, index: usize, results: Vec<Rec>) -> Vec<Sent> {
        let chain = &mut self.chains[index];
        let name = &self.program.streams[index].name;
        self.outcome.outputs.append(&mut chain.outputs);
        let late = std::mem::take(&mut chain.late);
        let is_read =
            self.program.streams.iter().any(|stream| matches!(&stream.source, Source::Late(of) if of == name));
        if !is_read {
            self.outcome.late += late.len();
        }
        let results = results.into_iter().map(|record| Sent { from: name.clone(), record });
        results.chain(late.into_iter().map(|record| Sent { from: late_of(name), record })).collect()
    }

    /// Fires each stream after the clock has advanced.
    fn fire(&mut self) {
        let mut fired: BTreeMap<String, Vec<Rec>> = BTreeMap::new();
        for index in self.program.in_order() {
            let stream = &self.program.streams[index];
            let earlier = self.outcome.outputs.len();
            let mut sent: Vec<Sent> = Vec::new();
            for from in in_program_order(self.program, reads(stream)) {
                let records = fired.get(&from).cloned().unwrap_or_default();
                sent.extend(records.into_iter().map(|record| Sent { from: from.clone(), record }));
            }
            // Results fired by one record enter in time order, with ties in the producers' program order.
            sent.sort_by_key(|sent| sent.record.time);
            let taken = self.chains[index].take_all(sent.into_iter().map(|sent| (sent.from, sent.record)), true);
            let mut results = self.collect(index, taken);
            let mut w = self.watermark(stream, self.clock);
            if has_tolerance(self.program, stream) {
                w = (w - self.shown.tolerance(w)).max(self.chains[index].fired_up_to);
            }
            let of_time = self.chains[index].fire(w);
            results.extend(self.collect(index, of_time));
            // Sort by result time: a count window's result may have a later time than results completed after it.
            self.outcome.outputs[earlier..].sort_by_key(|output| output.record.time);
            let (mut results, late): (Vec<Sent>, Vec<Sent>) =
                results.into_iter().partition(|sent| sent.from == stream.name);
            results.sort_by_key(|sent| sent.record.time);
            results.extend(late);
            for Sent { from, record } in results {
                fired.entry(from).or_default().push(record);
            }
        }
    }
}

fn in_program_order(program: &Program, names: Vec<String>) -> Vec<String> {
    let place = |name: &String| program.streams.iter().position(|stream| stream.name == *name);
    let mut names = names;
    names.sort_by_key(place);
    names
}
