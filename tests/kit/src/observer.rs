//! A subscriber with a persistent session that records every message in order, with its arrival time.
//!
//! Invariant: [`Observer::seen`] contains every message that the client received.

use paho_mqtt as mqtt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Connection timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A received message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    pub at: Instant,
    pub topic: Arc<str>,
    pub payload: Vec<u8>,
    /// User property `rarog-id`.
    pub id: Option<String>,
}

impl Seen {
    /// The payload as JSON.
    pub fn json(&self) -> serde_json::Value {
        let text = || String::from_utf8_lossy(&self.payload).into_owned();
        serde_json::from_slice(&self.payload).unwrap_or_else(|error| panic!("{error}: {}", text()))
    }
}

#[derive(Default)]
struct Log {
    seen: Mutex<Vec<Seen>>,
    arrived: Condvar,
}

impl Log {
    fn lock(&self) -> MutexGuard<'_, Vec<Seen>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A recording subscriber.
pub struct Observer {
    client: mqtt::AsyncClient,
    log: Arc<Log>,
}

impl Observer {
    /// Connects and subscribes with this quality of service.
    pub fn subscribe(uri: &str, client_id: &str, filter: &str, qos: i32) -> Observer {
        let log = Arc::new(Log::default());
        let shared = log.clone();
        let client = subscribe(uri, client_id, filter, qos, move |message| record(&shared, message));
        Observer { client, log }
    }

    /// How many messages have arrived.
    pub fn count(&self) -> usize {
        self.log.lock().len()
    }

    /// Returns the received messages in order.
    pub fn seen(&self) -> Vec<Seen> {
        self.log.lock().clone()
    }

    /// Waits until `done` holds for the received messages. Returns `false` on timeout.
    ///
    /// `done` is called under the lock for every message, so a predicate that scans all messages makes the wait
    /// quadratic.
    pub fn wait_until(&self, timeout: Duration, mut done: impl FnMut(&[Seen]) -> bool) -> bool {
        let deadline = Instant::now() + timeout;
        let mut seen = self.log.lock();
        loop {
            if done(&seen) {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            seen = self.log.arrived.wait_timeout(seen, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits for `count` messages. Panics on timeout.
    pub fn wait_for(&self, count: usize, timeout: Duration) {
        let arrived = self.wait_until(timeout, |seen| seen.len() >= count);
        assert!(arrived, "{} of {count} messages arrived within {timeout:?}", self.count());
    }

    /// Waits for the messages at the indexes `numbers`, and returns the values of the fields `names` for each.
    pub fn members(&self, numbers: std::ops::Range<usize>, names: &[&str], timeout: Duration) -> serde_json::Value {
        self.wait_for(numbers.end, timeout);
        self.seen()[numbers]
            .iter()
            .map(Seen::json)
            .map(|all| names.iter().map(|name| all[name].clone()).collect::<Vec<_>>())
            .collect()
    }

    /// Waits until nothing has arrived for `quiet`.
    pub fn settle(&self, quiet: Duration) {
        let mut before = self.count();
        while self.wait_until(quiet, |seen| seen.len() > before) {
            before = self.count();
        }
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        drop(self.client.disconnect(None).wait_for(Duration::from_secs(1)));
    }
}

/// A QoS 0 subscriber that only counts messages.
pub struct Counter {
    client: mqtt::AsyncClient,
    counts: Arc<(Mutex<Counts>, Condvar)>,
}

#[derive(Default)]
struct Counts {
    wanted: usize,
    count: usize,
    first: Option<Instant>,
    last: Option<Instant>,
}

impl Counter {
    /// Connects and subscribes.
    pub fn subscribe(uri: &str, client_id: &str, filter: &str) -> Counter {
        let counts = Arc::new((Mutex::new(Counts::default()), Condvar::new()));
        let shared = counts.clone();
        let client = subscribe(uri, client_id, filter, 0, move |_| {
            let mut counts = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            counts.first.get_or_insert(now);
            counts.last = Some(now);
            counts.count += 1;
            if counts.count == counts.wanted {
                shared.1.notify_all();
            }
        });
        Counter { client, counts }
    }

    /// Waits for `count` messages and returns the first and last arrival times. Panics on timeout.
    pub fn wait_for(&self, count: usize, timeout: Duration) -> (Instant, Instant) {
        let lock = self.counts.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut counts = lock;
        counts.wanted = count;
        let missing = |counts: &mut Counts| counts.count < count;
        let waited = self.counts.1.wait_timeout_while(counts, timeout, missing);
        let counts = waited.unwrap_or_else(PoisonError::into_inner).0;
        match (counts.first, counts.last) {
            (Some(first), Some(last)) if counts.count >= count => (first, last),
            _ => panic!("{} of {count} messages arrived within {timeout:?}", counts.count),
        }
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        drop(self.client.disconnect(None).wait_for(Duration::from_secs(1)));
    }
}

/// A connected client with a persistent session and a subscription.
fn subscribe(
    uri: &str,
    client_id: &str,
    filter: &str,
    qos: i32,
    mut on_message: impl FnMut(&mqtt::Message) + Send + 'static,
) -> mqtt::AsyncClient {
    let create = mqtt::CreateOptionsBuilder::new()
        .server_uri(uri)
        .client_id(client_id)
        .persistence(mqtt::PersistenceType::None)
        .finalize();
    let client = mqtt::AsyncClient::new(create).expect("the options are valid");
    client.set_message_callback(move |_, message| {
        if let Some(message) = message {
            on_message(&message);
        }
    });
    let mut properties = mqtt::Properties::new();
    for (code, value) in
        [(mqtt::PropertyCode::SessionExpiryInterval, 3600), (mqtt::PropertyCode::ReceiveMaximum, 65_535)]
    {
        properties.push_int(code, value).expect("the property takes an integer");
    }
    let connect = mqtt::ConnectOptionsBuilder::new_v5()
        .clean_start(false)
        .properties(properties)
        .automatic_reconnect(Duration::from_secs(1), Duration::from_secs(1))
        .finalize();
    client.connect(connect).wait_for(TIMEOUT).unwrap_or_else(|error| panic!("cannot connect to {uri}: {error}"));
    client.subscribe(filter, qos).wait_for(TIMEOUT).expect("the broker takes subscriptions");
    client
}

fn record(log: &Log, message: &mqtt::Message) {
    let seen = Seen {
        at: Instant::now(),
        topic: message.topic().into(),
        payload: message.payload().to_vec(),
        id: message.properties().find_user_property("rarog-id"),
    };
    log.lock().push(seen);
    log.arrived.notify_all();
}
