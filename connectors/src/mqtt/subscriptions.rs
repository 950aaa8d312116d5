//! The subscriptions of one connection: asked for in requests that every broker takes, and what it grants.
//!
//! Brokers limit the filters of a request (AWS IoT Core: 8), and the requests under way.
//! Invariant: a request is sent only while fewer than [`REQUESTS`] wait for their answers.

use super::client::{ConnectionClosed, Requests};
use super::config::SourceConfig;
use super::encoding::Qos;
use super::packets::{Retained, SubscribeRequest};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Filters in one request.
const FILTERS: usize = 8;
/// Requests under way.
const REQUESTS: usize = 8;

/// A topic filter, with the quality of service that is asked for.
type WantedTopic = (String, Qos);

/// What is still to be answered.
#[derive(Clone)]
pub(crate) struct Subscriptions {
    unanswered: VecDeque<SubscribeRequest>,
    /// Filters that are removed only after those that replace them are subscribed.
    replaced: Vec<String>,
    /// The number of unanswered removals, if filters are replaced.
    removals: usize,
    /// Is the last request one that may be refused?
    ends_with_optional: bool,
    room: Arc<Semaphore>,
}

impl Subscriptions {
    /// None is asked for so far.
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

    /// The same and, in later requests, more.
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

    /// The same and, behind all others, a few that the connection does without if the broker refuses them.
    pub(crate) fn with_optional(mut self, topics: &[String]) -> Subscriptions {
        if !topics.is_empty() {
            let filters = topics.iter().map(|topic| (topic.clone(), Qos::AtLeastOnce)).collect();
            self.unanswered.push_back(SubscribeRequest { filters, retained: Retained::Wanted, is_tagged: false });
            self.ends_with_optional = true;
        }
        self
    }

    /// Is the next answer to a request that may be refused?
    pub(crate) fn is_optional(&self) -> bool {
        self.ends_with_optional && self.unanswered.len() == 1
    }

    /// Asks for all of them, and for the end of the unwanted ones. The connection is to be polled meanwhile.
    pub(crate) fn ask(&self, client: Requests, unwanted: Vec<String>) -> impl Future<Output = ()> + Send + use<> {
        let wanted = self.clone();
        async move {
            // Fails only if the connection is gone, which ends it as well.
            drop(ask_all(&client, &unwanted, wanted).await);
        }
    }

    /// A request was answered; gives the filters that are granted less than was asked for.
    pub(crate) fn granted(&mut self, granted: &[Qos]) -> Vec<String> {
        self.room.add_permits(1);
        let asked = self.unanswered.pop_front().map(|request| request.filters).unwrap_or_default();
        let is_less =
            |(wanted, granted): &(WantedTopic, &Qos)| (wanted.1, **granted) == (Qos::AtLeastOnce, Qos::AtMostOnce);
        asked.into_iter().zip(granted).filter(is_less).map(|((filter, _), _)| filter).collect()
    }

    /// The removal of a filter was answered.
    pub(crate) fn removed(&mut self) {
        self.removals = self.removals.saturating_sub(1);
        self.room.add_permits(1);
    }

    /// Is every subscription made?
    pub(crate) fn are_complete(&self) -> bool {
        self.unanswered.is_empty() && self.removals == 0
    }
}

fn requests(wanted: &[WantedTopic], retained: Retained, is_tagged: bool) -> impl Iterator<Item = SubscribeRequest> {
    wanted.chunks(FILTERS).map(move |filters| SubscribeRequest { filters: filters.to_vec(), retained, is_tagged })
}

async fn ask_all(client: &Requests, unwanted: &[String], wanted: Subscriptions) -> Result<(), ConnectionClosed> {
    let Subscriptions { unanswered: mut first, replaced, room, .. } = wanted;
    let under_way = || async { room.acquire().await.map(|permit| permit.forget()).map_err(|_| ConnectionClosed) };
    let tagged = first.iter().filter(|request| request.is_tagged).count();
    let last = first.split_off(if tagged > 0 { tagged } else { first.len() });
    for (removed, added) in [(unwanted, first), (&replaced[..], last)] {
        for filter in removed {
            under_way().await?;
            client.unsubscribe(filter).await?;
        }
        for request in added {
            under_way().await?;
            client.subscribe(request).await?;
        }
    }
    Ok(())
}
