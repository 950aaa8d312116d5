//! Wires a program to read a period of the past, and to leave no trace.
//!
//! | source | what is read |
//! |---|---|
//! | Kafka, JetStream | the records between two offsets, without a group |
//! | files, a `history:` | the records whose event time is in the period, sorted |
//! | a polled table | its rows of today |
//! | any other with a `history:` | nothing |
//!
//! Invariant: the wiring has no sink, and no source that a server remembers.

use super::{SourceEndpoint, SourceRoute, Wiring, wire};
use crate::support::error::PipelineError;
use crate::support::secrets::Secrets;
use rarog_connectors::access::Resource;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::{MessageCounts, MessageSource, OpenConnectorSource, SourceHooks, SourceSetup};
use rarog_connectors::error::OpenError;
use rarog_connectors::message::{Message, Receipt};
use rarog_connectors::period::Period;
use rarog_plan::plan::{Op, Plan};
use std::sync::Arc;
use std::time::Duration;

/// Plans the sources of a program for a period. The warnings say what its results cannot reflect.
pub fn wire_past(
    client: &ClientIdentity,
    secrets: &Secrets,
    plan: &Plan,
    period: &Period,
) -> Result<Wiring, PipelineError> {
    let mut reading = plan.clone();
    for node in &mut reading.nodes {
        if matches!(node.op, Op::Send { .. } | Op::Alert { .. }) {
            node.op = Op::Emit;
        }
    }
    let mut wiring = wire(client, secrets, &reading)?;
    let wired = Arc::make_mut(&mut wiring.plan);
    wired.nodes.clone_from(&plan.nodes);
    // A period of the past is no live run.
    wired.key_clocks.clone_from(&plan.key_clocks);
    for end in &mut wiring.sources {
        wiring.warnings.extend(restrict(end, plan, period)?);
    }
    for request in &wiring.requests {
        wiring.warnings.push(format!(".enrich gets today's answers from {}", request.name.connector));
    }
    if wiring.sources.is_empty() {
        return Err(PipelineError::Unusable("no stream has a .from; supply events with --input FILE".into()));
    }
    Ok(wiring)
}

/// Returns a warning if the source cannot give all of the period.
fn restrict(end: &mut SourceEndpoint, plan: &Plan, period: &Period) -> Result<Option<String>, PipelineError> {
    let connector = &end.name.connector;
    let table = end.routes.iter().flat_map(|route| &route.tables).next();
    if let Some(table) = table.filter(|table| table.is_polled) {
        return Ok(Some(format!("table {} has its rows of today, because its past is unknown", table.name)));
    }
    // Its scan applies the period.
    let is_history = end.routes.iter().all(|route| route.is_history);
    if is_history || end.setup.read_period(period.clone()) {
        return Ok(None);
    }
    let has_history =
        |route: &SourceRoute| route.subscriptions.iter().all(|of| plan.subscriptions[*of as usize].history.is_some());
    if !end.routes.iter().all(has_history) {
        let remedy = match table {
            Some(table) => format!("run the program with --input FILE and --table {}=FILE", table.name),
            None => "give its .from a history:, or run the program with --input FILE".into(),
        };
        let kind = end.name.kind;
        return Err(PipelineError::Unusable(format!("connector {connector}: {kind} keeps no past to read; {remedy}")));
    }
    end.setup = Box::new(NoPast(end.setup.describe()));
    Ok(Some(format!("connector {connector} keeps no past, so its events end with their history")))
}

/// Stands in for the source with this description, and has ended from the start.
#[derive(Debug)]
struct NoPast(String);

impl SourceSetup for NoPast {
    fn describe(&self) -> String {
        self.0.clone()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn open(self: Box<Self>, _: u64, _: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        Ok(OpenConnectorSource::Messages(Arc::new(*self)))
    }
}

impl MessageSource for NoPast {
    fn receive(&self, _: usize) -> Vec<Message> {
        Vec::new()
    }

    fn acknowledge(&self, _: &mut dyn Iterator<Item = Receipt>) {}

    fn has_ended(&self, _: &str) -> bool {
        true
    }

    fn stop(&self) {}

    fn close(&self, _: Duration) {}

    fn counts(&self) -> MessageCounts {
        MessageCounts::default()
    }
}
