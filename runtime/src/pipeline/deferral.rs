//! Keeps the outputs of each key in order when its sink has changed, as after a rescale or a restore.
//!
//! ```text
//!   the checkpoint's outputs that may have been sent ──> those that it has deferred ──> new ones
//!           each by its earlier sender                        by the primary            by all members
//! ```
//! Input is read meanwhile, and outboxes [defer](Outbox::defer) what is not due. Each connector advances by itself.
//!
//! Invariant: a deferred output has never been sent, so any sink can send it exactly once.

use super::sinks::successor;
use crate::checkpoint::{SinkManifest, SinkOutputs};
use crate::output::delivery::outbox::Outbox;
use crate::output::sink::OpenSink;
use crate::wiring::SinkEndpoint;
use rarog_dataflow::run::PeerLayout;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the connectors whose new outputs could overtake those in `left`, which are the outputs of all members.
pub(super) fn connectors(sinks: &[SinkEndpoint], left: &[SinkOutputs], layout: Option<PeerLayout>) -> BTreeSet<String> {
    let members = layout.map_or(1, |layout| layout.processes);
    let has_moved = |sink: &SinkManifest| {
        sink.deferred_from.is_some()
            || sink.is_restored
            || sink.member as usize >= members
            || sink.layout != layout.map(|layout| (layout.processes, layout.threads))
    };
    let mut moved = BTreeSet::new();
    let mut pending = BTreeSet::new();
    for SinkOutputs { sink, outputs } in left {
        let Some(heir) = successor(sinks, sink).map(|heir| &sinks[heir].name) else { continue };
        if has_moved(sink) && !["file", "console"].contains(&heir.kind) {
            moved.insert(heir.connector.to_string());
        }
        if !outputs.is_empty() {
            pending.insert(heir.connector.to_string());
        }
    }
    &moved & &pending
}

/// Removes and returns the deferred outputs of a sink.
pub(super) fn take_deferred(of: &mut SinkOutputs) -> SinkOutputs {
    let outputs = of.outputs.split_off(of.undeferred());
    SinkOutputs { sink: of.sink.clone(), outputs }
}

/// Ends this member's deferral of a connector, unless one of its sinks still has earlier outputs. Returns whether all
/// outputs that it has inherited are delivered.
pub(super) fn end(sinks: &[OpenSink], connector: &str) -> bool {
    let of_connector = sinks.iter().filter(|open| *open.name.connector == *connector);
    let outboxes: Vec<&Arc<Outbox>> = of_connector.flat_map(|open| &open.outbox).collect();
    if outboxes.iter().any(|outbox| outbox.is_draining()) {
        return false;
    }
    for outbox in &outboxes {
        outbox.end_deferral();
    }
    !outboxes.iter().any(|outbox| outbox.has_inherited())
}

pub(super) fn is_active(open: &OpenSink) -> bool {
    open.outbox.as_ref().is_some_and(|outbox| outbox.is_deferring())
}
