//! The subscriptions of one connection: asked for in requests that every broker takes, and what it grants.
//!
//! Brokers limit the filters of a request (AWS IoT Core: 8), and the requests under way.
//! Invariant: a request is sent only while fewer than [`REQUESTS`] wait for their answers.

use super::client::{ConnectionClosed, Requests};
use super::encoding::Qos;
use super::packets::Retained;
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
pub(crate) struct Subscriptions {
    unanswered: VecDeque<(Vec<WantedTopic>, Retained)>,
    /// Is the last request one that may be refused?
    ends_with_optional: bool,
    room: Arc<Semaphore>,
}

impl Subscriptions {
    /// None is asked for so far.
    pub(crate) fn new(wanted: &[WantedTopic], retained: Retained) -> Subscriptions {
        let room = Arc::new(Semaphore::new(REQUESTS));
        Subscriptions { unanswered: VecDeque::new(), ends_with_optional: false, room }.then(wanted, retained)
    }

    /// The same and, in later requests, more.
    pub(crate) fn then(mut self, wanted: &[WantedTopic], retained: Retained) -> Subscriptions {
        self.unanswered.extend(wanted.chunks(FILTERS).map(|filters| (filters.to_vec(), retained)));
        self
    }

    /// The same and, behind all others, a few that the connection does without if the broker refuses them.
    pub(crate) fn with_optional(mut self, topics: &[String]) -> Subscriptions {
        if !topics.is_empty() {
            let filters = topics.iter().map(|topic| (topic.clone(), Qos::AtLeastOnce)).collect();
            self.unanswered.push_back((filters, Retained::Wanted));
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
        let (wanted, room) = (self.unanswered.clone(), self.room.clone());
        async move {
            // Fails only if the connection is gone, which ends it as well.
            drop(ask_all(&client, &unwanted, &wanted, &room).await);
        }
    }

    /// A request was answered; gives the filters that are granted less than was asked for.
    pub(crate) fn granted(&mut self, granted: &[Qos]) -> Vec<String> {
        self.answered();
        let asked = self.unanswered.pop_front().map(|(filters, _)| filters).unwrap_or_default();
        let is_less =
            |(wanted, granted): &(WantedTopic, &Qos)| (wanted.1, **granted) == (Qos::AtLeastOnce, Qos::AtMostOnce);
        asked.into_iter().zip(granted).filter(is_less).map(|((filter, _), _)| filter).collect()
    }

    /// A request was answered, of whatever kind.
    pub(crate) fn answered(&self) {
        self.room.add_permits(1);
    }

    /// Is every subscription made?
    pub(crate) fn are_complete(&self) -> bool {
        self.unanswered.is_empty()
    }
}

async fn ask_all(
    client: &Requests,
    unwanted: &[String],
    wanted: &VecDeque<(Vec<WantedTopic>, Retained)>,
    room: &Semaphore,
) -> Result<(), ConnectionClosed> {
    let under_way = || async { room.acquire().await.map(|permit| permit.forget()).map_err(|_| ConnectionClosed) };
    for filter in unwanted {
        under_way().await?;
        client.unsubscribe(filter).await?;
    }
    for (filters, retained) in wanted {
        under_way().await?;
        client.subscribe(filters, *retained).await?;
    }
    Ok(())
}
