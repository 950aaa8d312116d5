//! Test helpers that use connectors as a pipeline does.

use rarog_connectors::connector::{ConnectionState, SourceHooks};
use rarog_connectors::error::ConfigError;
use rarog_connectors::poll::{PollSetup, PolledSource};
use rarog_connectors::request::{Reply, RequestClient, RequestError, RequestSetup};
use rarog_connectors::settings::{ConnectorSettings, SettingValue};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// A generous timeout for loaded hosts.
pub const LIMIT: Duration = Duration::from_secs(30);

pub type Answer = Result<String, RequestError>;

pub fn settings(kind: &str, parameters: &[(&str, &str)]) -> ConnectorSettings {
    let declaration = rarog_connectors::kind(kind).expect("there is such a kind").declaration();
    let of_use = parameters.iter().map(|&(name, text)| (name.into(), SettingValue::Text(text.into()))).collect();
    ConnectorSettings { connector: "c".into(), declaration, of_use, of_connector: Vec::new() }
}

pub fn requests(kind: &str, parameters: &[(&str, &str)]) -> Result<Box<dyn RequestSetup>, ConfigError> {
    rarog_connectors::kind(kind).expect("there is such a kind").requests(&settings(kind, parameters))
}

pub fn polled(kind: &str, parameters: &[(&str, &str)]) -> Option<Box<dyn PollSetup>> {
    rarog_connectors::kind(kind)?.polled(&settings(kind, parameters)).map(|setup| setup.expect("it can be set up"))
}

pub fn hooks() -> SourceHooks {
    let state = Box::new(|_: &_| {});
    let notice = Arc::new(|_: &_| {});
    SourceHooks {
        wake: Arc::new(|| {}),
        state,
        failed: Box::new(drop),
        lost: Box::new(drop),
        notice,
        incident: Arc::new(drop),
    }
}

pub fn wait_for(what: &str, mut is_done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < LIMIT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub struct Client(pub Box<dyn RequestClient>);

impl Client {
    pub fn new(kind: &str, parameters: &[(&str, &str)]) -> Client {
        Client::within(LIMIT, kind, parameters)
    }

    pub fn within(timeout: Duration, kind: &str, parameters: &[(&str, &str)]) -> Client {
        Client(
            requests(kind, parameters)
                .expect("it can be set up")
                .open(timeout, rarog_connectors::request::OnOutage::Fail, Box::new(|_| {}))
                .expect("it opens"),
        )
    }

    pub fn begin(&self, key: &str) -> Receiver<Answer> {
        let (sender, answer) = channel();
        let reply = move |reply: Reply| _ = sender.send(reply.result.map(|json| String::from_utf8_lossy(&json).into()));
        self.0.look_up(key.into(), Box::new(reply));
        answer
    }

    pub fn look_up(&self, key: &str) -> Answer {
        self.begin(key).recv_timeout(LIMIT).expect("there is a reply")
    }

    /// Looks up the keys `0..count` concurrently.
    pub fn look_up_all(&self, count: usize) -> Vec<Answer> {
        let open: Vec<_> = (0..count).map(|key| self.begin(&key.to_string())).collect();
        open.iter().map(|answer| answer.recv_timeout(LIMIT).expect("there is a reply")).collect()
    }

    #[track_caller]
    pub fn assert_fails(&self, key: &str, reason: &str) {
        let answer = self.look_up(key);
        let fits = |why: &str| why.contains(reason) && !why.contains("hush");
        assert!(answer.as_ref().is_err_and(|error| fits(&error.to_string())), "{answer:?}");
    }
}

pub struct Table {
    pub source: Box<dyn PolledSource>,
    wakes: Receiver<()>,
    states: Receiver<ConnectionState>,
}

impl Table {
    pub fn new(kind: &str, parameters: &[(&str, &str)]) -> Table {
        let (wake, wakes) = channel();
        let (state, states) = channel();
        let state = Box::new(move |new: &ConnectionState| _ = state.send(new.clone()));
        let hooks = SourceHooks { wake: Arc::new(move || _ = wake.send(())), state, ..hooks() };
        let source = polled(kind, parameters).expect("it is polled").open(Some(Duration::from_millis(20)), hooks);
        Table { source: source.expect("it opens"), wakes, states }
    }

    pub fn wait_for_text(&self, text: &str) {
        wait_for(text, || self.wakes.try_recv().is_ok() && self.source.take().is_some_and(|new| new.bytes == text));
    }

    pub fn wait_for_failure(&self, reason: &str) {
        let fits = |state| matches!(state, ConnectionState::Disconnected(why) if why.contains(reason));
        wait_for(reason, || self.states.try_iter().any(fits));
    }
}
