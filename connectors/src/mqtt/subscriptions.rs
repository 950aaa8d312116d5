//! Batches the subscription requests of a connection and tracks the responses.
//!
//! Brokers limit the filters per request (AWS IoT Core: 8) and the requests in flight. Invariant: at most [`REQUESTS`]
//! requests are in flight.

use super::client::{ConnectionClosed, Requests};
use super::config::SourceConfig;
use super::encoding::Qos;
use super::packets::{Retained, SubscribeRequest};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The maximum number of filters per request.
const FILTERS: usize = 8;
/// The maximum number of requests in flight.
const REQUESTS: usize = 8;

/// A topic filter with its requested QoS.
type WantedTopic = (String, Qos);

/// The pending subscription requests.
#[derive(Clone)]
pub(crate) struct Subscriptions {
    unanswered: VecDeque<SubscribeRequest>,
    /// Filters that are removed only after those that replace them are subscribed.
    replaced: Vec<String>,
    /// The number of unanswered removals, if filters are replaced.
    removals: usize,
    /// Whether the last request is optional.
    ends_with_optional: bool,
    room: Arc<Semaphore>,
}

impl Subscriptions {
    /// Prepares the requests for these filters without sending them.
    pub(crate) fn new(wanted: &[WantedTopic], retained: Retained) -> Subscriptions {
        let room = Arc::new(Semaphore::new(REQUESTS));
        Subscriptions {
            unanswered: VecDeque::new(),
            replaced: Vec::new(),
            removals: 0,
            ends_with_optional: false,
            room,
        }
        .then(wanted, retained)
    }

    /// Appends more filters in separate requests.
    pub(crate) fn then(mut self, wanted: &[WantedTopic], retained: Retained) -> Subscriptions {
        self.unanswered.extend(requests(wanted, retained, false));
        self
    }

    /// Adds the requests of a [filter edit](super::filter_edit).
    pub(crate) fn replace(&mut self, config: &SourceConfig, can_tag: bool) {
        self.replaced = config.edit.old.iter().cloned().collect();
        self.removals = self.replaced.len() + config.unwanted.len();
        let new = config.topics.iter().filter(|(filter, _)| can_tag && config.edit.new.contains(filter));
        let (tables, others): (Vec<_>, Vec<_>) =
            new.cloned().partition(|(filter, _)| config.table_filters.contains(filter));
        // Tables get their rows with the untagged request.
        for request in requests(&tables, Retained::Unwanted, true).chain(requests(&others, Retained::Wanted, true)) {
            self.unanswered.push_front(request);
        }
    }

    /// Appends a final request for optional topics, whose rejection is not an error.
    pub(crate) fn with_optional(mut self, topics: &[String]) -> Subscriptions {
        if !topics.is_empty() {
            let filters = topics.iter().map(|topic| (topic.clone(), Qos::AtLeastOnce)).collect();
            self.unanswered.push_back(SubscribeRequest { filters, retained: Retained::Wanted, is_tagged: false });
            self.ends_with_optional = true;
        }
        self
    }

    /// Returns whether the next SUBACK is for the optional request.
    pub(crate) fn is_optional(&self) -> bool {
        self.ends_with_optional && self.unanswered.len() == 1
    }

    /// Sends all requests and unsubscribes from `unwanted`. The connection must be polled concurrently.
    pub(crate) fn send(&self, client: Requests, unwanted: Vec<String>) -> impl Future<Output = ()> + Send + use<> {
        let wanted = self.clone();
        async move {
            // This fails only if the connection is already closed.
            drop(send_all(&client, &unwanted, wanted).await);
        }
    }

    /// Handles a SUBACK, and returns the filters whose QoS was downgraded.
    pub(crate) fn granted(&mut self, granted: &[Qos]) -> Vec<String> {
        self.room.add_permits(1);
        let asked = self.unanswered.pop_front().map(|request| request.filters).unwrap_or_default();
        let is_less =
            |(wanted, granted): &(WantedTopic, &Qos)| (wanted.1, **granted) == (Qos::AtLeastOnce, Qos::AtMostOnce);
        asked.into_iter().zip(granted).filter(is_less).map(|((filter, _), _)| filter).collect()
    }

    /// Handles an UNSUBACK.
    pub(crate) fn removed(&mut self) {
        self.removals = self.removals.saturating_sub(1);
        self.room.add_permits(1);
    }

    /// Returns whether all requests are acknowledged.
    pub(crate) fn are_complete(&self) -> bool {
        self.unanswered.is_empty() && self.removals == 0
    }
}

fn requests(wanted: &[WantedTopic], retained: Retained, is_tagged: bool) -> impl Iterator<Item = SubscribeRequest> {
    wanted.chunks(FILTERS).map(move |filters| SubscribeRequest { filters: filters.to_vec(), retained, is_tagged })
}

async fn send_all(client: &Requests, unwanted: &[String], wanted: Subscriptions) -> Result<(), ConnectionClosed> {
    let Subscriptions { unanswered: mut first, replaced, room, .. } = wanted;
    let acquire_slot = || async { room.acquire().await.map(|permit| permit.forget()).map_err(|_| ConnectionClosed) };
    let tagged = first.iter().filter(|request| request.is_tagged).count();
    let last = first.split_off(if tagged > 0 { tagged } else { first.len() });
    for (removed, added) in [(unwanted, first), (&replaced[..], last)] {
        for filter in removed {
            acquire_slot().await?;
            client.unsubscribe(filter).await?;
        }
        for request in added {
            acquire_slot().await?;
            client.subscribe(request).await?;
        }
    }
    Ok(())
}
