//! A simulated sink, which confirms every output at once and notes its `rarog-id`.

use crate::outcome::{compare, field};
use parking_lot::Mutex;
use rarog_connectors::access::Resource;
use rarog_connectors::connector::{OutcomeHook, Sink, SinkHooks, SinkSetup};
use rarog_connectors::error::OpenError;
use rarog_connectors::message::{Outcome, Output, Ticket};
use rarog_runtime::wiring::Wiring;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The outputs of all placements, including those that a restart sends again.
#[derive(Debug, Default)]
pub struct SentOutputs(Mutex<Vec<SentOutput>>);

#[derive(Debug)]
struct SentOutput {
    placement: u64,
    id: Arc<str>,
    payload: String,
}

impl SentOutputs {
    /// Makes the sinks of a worker send here.
    pub fn substitute(self: &Arc<Self>, wiring: &mut Wiring, placement: u64) {
        for end in &mut wiring.sinks {
            end.setup = Box::new(SimulatedSetup { sent: self.clone(), placement });
        }
    }

    /// Checks that no placement has sent different outputs with one id.
    pub fn check_placements(&self) -> Result<(), String> {
        self.check_ids_differ(|output| output.placement)
    }

    /// Checks what a consumer gets that deduplicates by id. This assumes that a restart computes the same results again.
    pub fn check_deduplicated(&self, lines: &[String]) -> Result<(), String> {
        self.check_ids_differ(|_| 0)?;
        let sent = self.0.lock();
        let mut ids: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for output in sent.iter().filter(|output| is_repeatable(&output.payload)) {
            ids.entry(&output.payload).or_default().insert(&output.id);
        }
        let results = Vec::from_iter(lines.iter().filter(|line| is_repeatable(line)).map(|line| payload_of(line)));
        let distinct = Vec::from_iter(BTreeSet::from_iter(results.clone()));
        let payloads = Vec::from_iter(ids.keys().map(ToString::to_string));
        compare("the sink gets other outputs than the results", &distinct, &payloads)?;
        for (payload, ids) in ids {
            match ids.len().cmp(&results.iter().filter(|result| *result == payload).count()) {
                Ordering::Greater => return Err(format!("a repeated output has a new id: {ids:?}\n  {payload}")),
                Ordering::Less => return Err(format!("equal outputs have one id: {ids:?}\n  {payload}")),
                Ordering::Equal => {}
            }
        }
        Ok(())
    }

    fn check_ids_differ(&self, scope: fn(&SentOutput) -> u64) -> Result<(), String> {
        let sent = self.0.lock();
        let mut payloads = BTreeMap::new();
        for output in sent.iter().filter(|output| is_repeatable(&output.payload)) {
            let first = *payloads.entry((scope(output), &output.id)).or_insert(&output.payload);
            if *first != output.payload {
                return Err(format!("different outputs have one id: {}\n  {first}\n  {}", output.id, output.payload));
            }
        }
        Ok(())
    }
}

/// A message has the fields of a result at its top level.
fn payload_of(result: &str) -> String {
    result.replacen(r#""data":{"#, "", 1).strip_suffix('}').unwrap().replace(",}", "}")
}

/// Timers follow the wall clock, and dead letters are not sent.
fn is_repeatable(line: &str) -> bool {
    line.starts_with('{') && field(line, "tick").is_none()
}

#[derive(Debug)]
struct SimulatedSetup {
    sent: Arc<SentOutputs>,
    placement: u64,
}

impl SinkSetup for SimulatedSetup {
    fn describe(&self) -> String {
        "simulated".into()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn sends_messages(&self) -> bool {
        true
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        Ok(Box::new(SimulatedSink { setup: *self, on_outcomes: hooks.outcomes }))
    }
}

struct SimulatedSink {
    setup: SimulatedSetup,
    on_outcomes: OutcomeHook,
}

impl Sink for SimulatedSink {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        let mut outcomes = Vec::new();
        for output in outputs {
            let payload = String::from_utf8_lossy(&output.payload).into_owned();
            let sent = SentOutput { placement: self.setup.placement, id: output.rarog_id.clone(), payload };
            self.setup.sent.0.lock().push(sent);
            outcomes.push(Outcome::Confirmed { ticket: Ticket(0), tag: output.tag });
        }
        (self.on_outcomes)(&outcomes);
        Ok(())
    }
}
