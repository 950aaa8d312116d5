//! Moves topics between the sessions of a pipeline, without losing or repeating a message.
//!
//! ```text
//!   retiring session   a1 a2 a3 [marker] a4      read up to the marker, then removed
//!   its successor            a3 [marker] a4      drops a3; the next run starts at a4
//! ```
//! While sessions overlap, a topic belongs to the oldest one that has it. All stop at a marker. Once the broker has the
//! acknowledgements up to there, the cluster forgets the retiring sessions and restarts the pipeline.
//!
//! Invariant: nothing after the marker is processed before that. Each run has a marker of its own, so a crash or another
//! edit just starts over, and without markers the sessions stay as they are.

use super::encoding::Qos;
use super::filter_tree::FilterTree;
use super::kind::{SubscribedConnection, position_name, uncovered};
use super::marking::Marking;
use super::split::{KnownSession, SessionPlan};
use super::topic;
use crate::connector::Route;
use crate::random::SplitMix64;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const MARKER_TOPICS: &str = "rarog/marker/";
/// The prefix of a filter that is only recorded, and ends with the generation of its session.
pub(super) const GENERATION_TOPICS: &str = "rarog/marker/generation/";

pub(super) fn is_marker(topic: &str) -> bool {
    topic.starts_with(MARKER_TOPICS)
}

/// The role of one session in a handover.
#[derive(Debug, Clone)]
pub struct Handover {
    /// The filters of older sessions.
    excluded: Vec<String>,
    pub(super) generation: u64,
    pub(super) is_retiring: bool,
    /// `None` if a later run completes the handover.
    pub(super) marker: Option<HandoverMarker>,
}

#[derive(Debug, Clone)]
pub(super) struct HandoverMarker {
    pub marking: Marking,
    /// Matches the markers of all runs.
    pub filter: String,
    /// The number of sessions that still have messages before the marker.
    undrained: Arc<AtomicUsize>,
}

/// The progress of a session in a handover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HandoverStage {
    #[default]
    Reading,
    AtMarker,
    /// All acknowledgements are sent, and a request after them.
    Confirming,
    Drained,
}

impl Handover {
    /// Returns whether an older session delivers the messages of a topic.
    pub(super) fn excludes(&self, topic: &str) -> bool {
        !is_marker(topic) && self.excluded.iter().any(|filter| topic::matches(filter, topic))
    }
}

impl HandoverMarker {
    pub fn note_drained(&self) {
        self.undrained.fetch_sub(1, Ordering::AcqRel);
    }

    pub fn are_all_drained(&self) -> bool {
        self.undrained.load(Ordering::Acquire) == 0
    }
}

/// Adds the sessions of a connector that retire, and returns the indices of all connections in their handover.
pub(super) fn add_retiring(connections: &mut Vec<SubscribedConnection<'_>>, plan: &SessionPlan) -> Vec<usize> {
    let others: Vec<&KnownSession> = plan.known.iter().filter(|known| !plan.is_target(&known.client_id)).collect();
    let takes_over = |SubscribedConnection { config, routes, .. }: &SubscribedConnection| {
        routes.iter().any(|route| others.iter().any(|other| other.overlaps(&route.filter)))
            && plan.is_target(&config.mqtt.client_id)
    };
    let successors: Vec<usize> = (0..connections.len()).filter(|index| takes_over(&connections[*index])).collect();
    let first_retiring = connections.len();
    let mut excluded = Vec::new();
    let handover = |connection: &SubscribedConnection, excluded: &[String]| Handover {
        excluded: excluded.to_vec(),
        generation: plan.generation(&connection.config.mqtt.client_id),
        is_retiring: !plan.is_target(&connection.config.mqtt.client_id),
        marker: None,
    };
    for session in others {
        let Some(mut retiring) = retiring(session, successors.iter().map(|index| &connections[*index])) else {
            continue;
        };
        join(handover(&retiring, &excluded), &mut retiring);
        excluded.extend(session.filters.iter().filter(|filter| !filter.starts_with(topic::SHARED)).cloned());
        connections.push(retiring);
    }
    for &index in &successors {
        join(handover(&connections[index], &excluded), &mut connections[index]);
    }
    successors.into_iter().chain(first_retiring..connections.len()).collect()
}

/// Returns the connection that reads a session with the filters that it has, unless the program needs none of them.
fn retiring<'c, 's: 'c>(
    session: &KnownSession,
    successors: impl Iterator<Item = &'c SubscribedConnection<'s>> + Clone,
) -> Option<SubscribedConnection<'s>> {
    let routes = successors.clone().flat_map(|of| &of.routes).filter(|route| session.overlaps(&route.filter));
    let renamed =
        |route: &Route| Route { position_name: position_name(&session.client_id, &route.filter), ..route.clone() };
    let routes: Vec<Route> = routes.map(renamed).collect();
    let first = successors.clone().next().filter(|_| !routes.is_empty())?;
    let mut config = first.config.clone();
    config.mqtt.client_id.clone_from(&session.client_id);
    config.unwanted.clear();
    config.topics.clear();
    config.table_filters.clear();
    for filter in uncovered(session.filters.clone()) {
        if successors.clone().flat_map(|of| &of.config.table_filters).any(|other| topic::overlap(other, &filter)) {
            config.table_filters.insert(filter.clone());
        }
        let wanted = successors.clone().flat_map(|of| &of.config.topics);
        let qos = wanted.filter(|(other, _)| topic::overlap(other, &filter)).map(|(_, qos)| *qos).max();
        config.topics.push((filter, qos.unwrap_or(Qos::AtLeastOnce)));
    }
    Some(SubscribedConnection { settings: first.settings, config, routes })
}

/// Makes a connection part of a handover. It loses the routes that would only hold back the watermark.
fn join(handover: Handover, connection: &mut SubscribedConnection<'_>) {
    let mut excluded = FilterTree::default();
    for (number, filter) in handover.excluded.iter().enumerate() {
        excluded.insert(number, filter);
    }
    connection.routes.retain(|route| excluded.covering(&route.filter).is_empty());
    if connection.routes.is_empty() {
        // Every source needs a route. No stream waits for this one.
        let position_name = position_name(&connection.config.mqtt.client_id, MARKER_TOPICS);
        connection.routes.push(Route { filter: MARKER_TOPICS.into(), position_name, subscriptions: Vec::new() });
    }
    connection.config.handover = Some(handover);
}

/// Makes these connections stop at a new marker.
pub(super) fn set_marker(connections: &mut [SubscribedConnection<'_>], members: &[usize], plan: &SessionPlan) {
    let prefix = format!("{MARKER_TOPICS}handover/{}", plan.client_ids[0]);
    let topic = format!("{prefix}/{:016x}", SplitMix64::from_process().next_u64());
    let undrained = Arc::new(AtomicUsize::new(members.len()));
    for (index, marking) in members.iter().zip(Marking::of_connections(&topic, members.len())) {
        let config = &mut connections[*index].config;
        let filter = format!("{prefix}/+");
        config.markers.push(filter.clone());
        if let Some(handover) = &mut config.handover {
            handover.marker = Some(HandoverMarker { marking, filter, undrained: undrained.clone() });
        }
    }
}
