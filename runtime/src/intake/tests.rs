//! The intake on fake sources.

use super::*;
use crate::checkpoint::SourcePosition;
use crate::source::RoutedMessages;
use crate::support::clock::VirtualClock;
use crate::support::secrets::Secrets;
use crate::wiring::{DEFAULT_IDLE, SourceRoute, wire};
use bytes::Bytes;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::Backlog;
use rarog_connectors::connector::MessageCounts;
use rarog_connectors::message::Message;
use rarog_dataflow::batch::Chunk;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

fn parts() -> IntakeParts {
    IntakeParts {
        progress: Arc::default(),
        wakers: Arc::default(),
        gate: Box::new(|| true),
        end_gate: Box::new(|| true),
        chunk_rows: CHUNK_ROWS,
        pace: Arc::default(),
        checkpoints: None,
        keeps_time: false,
        reads_past: false,
        observers: Arc::default(),
        loading: Vec::new(),
        connectors: Vec::new(),
        routes: Vec::new(),
        graph: Arc::default(),
        merge_scope: MergeScope::All,
        clock: Clock::System,
        checkpointed_at: None,
        log: Box::new(|_| {}),
        member: None,
        units: None,
        needs_causes: false,
        alarms: None,
        history_progress: Arc::new(HistoryProgress::new(Box::new(|_| {}))),
        incident: Arc::new(|_| {}),
    }
}

#[test]
fn attach_after_stop_closes_sources() {
    let plan = Arc::default();
    let from = LivePosition { sources: vec![SourcePosition::default()], ..LivePosition::default() };
    let intake = LiveIntake::new(parts(), &plan, &[], 0, from);
    let closed = Arc::new(AtomicBool::new(false));
    let source = OpenSource::Messages(Box::new(RoutedMessages::new(
        Arc::new(Closable(closed.clone())),
        Vec::new(),
        intake.decoder.readings().clone(),
    )));
    intake.stop();
    intake.attach(vec![source]);
    assert!(closed.load(Ordering::Acquire));
    assert!(matches!(intake.pull(), PullResult::End) && intake.sources().is_empty());
}

#[test]
fn polls_again_after_filtered_messages() {
    let woken = Arc::new(AtomicBool::new(false));
    let wakers = Arc::new(Wakers::default());
    let filter = "t".to_owned();
    let position_name = String::new();
    let route = SourceRoute {
        filter,
        source: 0,
        subscriptions: vec![],
        position_name,
        tables: vec![],
        is_history: false,
        history_end: None,
    };
    let parts = IntakeParts { wakers, routes: vec![vec![route.clone()]], ..parts() };
    let from = LivePosition { sources: vec![SourcePosition::default()], ..LivePosition::default() };
    let intake = LiveIntake::new(parts, &Arc::default(), &[DEFAULT_IDLE], 0, from);
    let note = woken.clone();
    intake.on_data(Box::new(move || note.store(true, Ordering::Release)));
    intake.attach(vec![OpenSource::Messages(Box::new(RoutedMessages::new(
        Arc::new(TwoMessages(AtomicUsize::new(0))),
        vec![route],
        intake.decoder.readings().clone(),
    )))]);
    woken.store(false, Ordering::Release);
    if let PullResult::Chunk(decode) = intake.pull() {
        assert_eq!(decode().dead.len(), 0);
    }
    assert!(woken.load(Ordering::Acquire), "sources wake only when an empty buffer gets input");
    let PullResult::Chunk(decode) = intake.pull() else { panic!("it has a message") };
    assert_eq!(decode().chunk.sources(), [0]);
}

/// A source that yields one message per call.
struct TwoMessages(AtomicUsize);

impl MessageSource for TwoMessages {
    fn receive(&self, _limit: usize) -> Vec<Message> {
        let topic = match self.0.fetch_add(1, Ordering::Relaxed) {
            0 => "rarog/marker/other",
            1 => "t",
            _ => return Vec::new(),
        };
        vec![Message::new(topic.into(), Bytes::from_static(b"own"))]
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {}

    fn close(&self, _timeout: Duration) {}

    fn counts(&self) -> MessageCounts {
        MessageCounts::default()
    }
}

/// An empty source that records whether it was closed.
struct Closable(Arc<AtomicBool>);

impl MessageSource for Closable {
    fn receive(&self, _limit: usize) -> Vec<Message> {
        Vec::new()
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {}

    fn close(&self, _timeout: Duration) {
        self.0.store(true, Ordering::Release);
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts::default()
    }
}

/// A connected session whose backlog never ends.
#[derive(Default)]
struct BusySession(Mutex<Vec<Message>>);

impl BusySession {
    fn deliver(&self, topic: &str, payload: &str) {
        self.0.lock().push(Message::new(topic.into(), payload.to_owned().into()));
    }
}

impl MessageSource for BusySession {
    fn receive(&self, _limit: usize) -> Vec<Message> {
        std::mem::take(&mut self.0.lock())
    }

    fn backlog(&self) -> Backlog {
        Backlog::Unread
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {}

    fn close(&self, _timeout: Duration) {}

    fn counts(&self) -> MessageCounts {
        MessageCounts::default()
    }
}

fn absence(connector_of_b: &str, clock: Clock) -> (LiveIntake, Vec<Arc<BusySession>>) {
    open("A -> not B .within(5s)", connector_of_b, clock)
}

/// Opens a stream, with `A` on the connector `one` and `B` on the given one.
fn open(stream: &str, connector_of_b: &str, clock: Clock) -> (LiveIntake, Vec<Arc<BusySession>>) {
    let text = format!(
        "connector one = mqtt(host: \"localhost\")\nconnector two = mqtt(host: \"localhost\")\n\
         stream As = A.from(one, topic: \"a\")\nstream Bs = B.from({connector_of_b}, topic: \"b\")\n\
         stream S = {stream} .emit(one: 1)"
    );
    let plan = rarog_lang::compile::compile(&text, &Default::default()).plan.unwrap();
    let wiring = wire(&ClientIdentity::of_run("test"), &Secrets::of_run(), &plan).unwrap();
    let parts = IntakeParts {
        connectors: wiring.sources.iter().map(|end| end.name.connector.clone()).collect(),
        routes: wiring.sources.iter().map(|end| end.routes.clone()).collect(),
        graph: Arc::new(SourceGraph::new(&wiring)),
        clock,
        ..parts()
    };
    let from = LivePosition { sources: vec![SourcePosition::default(); wiring.idle.len()], ..LivePosition::default() };
    let intake = LiveIntake::new(parts, &wiring.plan, &wiring.idle, 0, from);
    let sessions: Vec<Arc<BusySession>> = wiring.sources.iter().map(|_| Arc::default()).collect();
    let sources = wiring.sources.into_iter().zip(&sessions).map(|(end, session)| {
        let readings = intake.decoder.readings().clone();
        OpenSource::Messages(Box::new(RoutedMessages::new(session.clone(), end.routes, readings)))
    });
    intake.attach(sources.collect());
    (intake, sessions)
}

/// Returns the next chunk that has records.
fn next_chunk(intake: &LiveIntake) -> Option<Chunk> {
    loop {
        let PullResult::Chunk(decode) = intake.pull() else { return None };
        let decoded = decode();
        if decoded.records > 0 {
            return Some(decoded.chunk);
        }
    }
}

fn virtual_clock() -> Arc<VirtualClock> {
    Arc::new(VirtualClock::new(1_800_000_000_000_000_000))
}

#[test]
fn absences_wait_only_for_untimed_backlog() {
    let (intake, sessions) = absence("one", Clock::Virtual(virtual_clock()));
    let timed = r#"{"ts":1700000000000}"#;
    let waits = [timed, timed, "{}", timed].map(|payload| {
        sessions[0].deliver("a", payload);
        next_chunk(&intake).unwrap().awaits_backlog(Some(0), |_| true)
    });
    assert_eq!(waits, [false, false, true, true]);
}

#[test]
fn mixed_chunk_keeps_per_topic_clocks() {
    let (intake, sessions) = absence("one", Clock::Virtual(virtual_clock()));
    sessions[0].deliver("a", r#"{"ts":1700000060000}"#);
    sessions[0].deliver("b", r#"{"ts":1700000000000}"#);
    assert_eq!(next_chunk(&intake).unwrap().sources(), [0, 1]);
    let seconds: Vec<i64> = intake.clock_statuses().iter().map(|of| of.clock.unwrap() / 1_000_000_000).collect();
    assert_eq!(seconds, [1_700_000_060, 1_700_000_000]);
}

#[test]
fn alternating_backlogs_share_a_chunk() {
    let (intake, sessions) =
        open("merge(As, Bs) .remember(n: prev(v)) .where(n > 1)", "two", Clock::Virtual(virtual_clock()));
    for index in 0..100 {
        let payload = format!(r#"{{"ts":{}}}"#, 1_700_000_000_000 + index);
        sessions[index % 2].deliver(["a", "b"][index % 2], &payload);
    }
    let chunk = next_chunk(&intake).unwrap();
    // The last record waits for the next one of the other backlog.
    assert_eq!(chunk.mixed.unwrap().of_messages, Vec::from_iter((0..99).map(|index| index % 2)));
}

#[test]
fn holdup_names_lagging_unit() {
    let clock = virtual_clock();
    let limit = Duration::from_secs(3);
    let (intake, sessions) = absence("two", Clock::Virtual(clock.clone()));
    sessions[0].deliver("a", r#"{"ts":1700000000000}"#);
    assert!(next_chunk(&intake).is_none() && intake.holdup(limit).is_none());
    clock.advance(2 * limit);
    assert_eq!(intake.holdup(limit).unwrap(), "its input waits for two (b), which has a backlog");
    sessions[1].deliver("b", r#"{"ts":1700000001000}"#);
    assert_eq!(next_chunk(&intake).unwrap().source, 0);
    assert_eq!(intake.holdup(limit), None);
}

#[test]
fn first_reconnect_restarts_idle_timeouts() {
    let clock = virtual_clock();
    let (intake, _) = absence("two", Clock::Virtual(clock.clone()));
    let is_overdue = || intake.clocks.lock().is_overdue(1, intake.parts.clock.now());
    intake.connected(&[0, 1], &ConnectionState::Disconnected("refused".into()));
    clock.advance(Duration::from_secs(14));
    intake.connected(&[0], &ConnectionState::Connected);
    assert!(!is_overdue());
    clock.advance(Duration::from_secs(10));
    assert!(is_overdue());
}

#[test]
fn timestamp_at_the_wall_clock_is_a_timestamp() {
    for (payload, is_untimed) in [(r#"{"ts":1800000000000}"#, false), ("{}", true)] {
        let (intake, sessions) = absence("one", Clock::Virtual(virtual_clock()));
        sessions[0].deliver("a", payload);
        let chunk = next_chunk(&intake).unwrap();
        assert_eq!(chunk.clocks.last().copied(), chunk.now);
        assert_eq!(chunk.untimed.contains(0), is_untimed);
        assert_eq!(chunk.awaits_backlog(Some(0), |_| true), is_untimed);
        assert_eq!(intake.is_by_arrival(), Some(is_untimed));
    }
}

#[test]
fn barrier_has_the_clock_of_a_chunk_that_another_thread_decodes() {
    let (intake, sessions) = absence("one", Clock::Virtual(virtual_clock()));
    sessions[0].deliver("a", r#"{"ts":1700000060000}"#);
    let PullResult::Chunk(decode) = intake.pull() else { panic!("it has a message") };
    let barrier = intake.positions(&mut intake.state.lock(), false);
    std::thread::spawn(move || {
        // A barrier that does not wait overtakes it.
        std::thread::sleep(Duration::from_millis(100));
        decode()
    });
    assert_eq!(barrier.position.complete().sources[0].clock, Some(1_700_000_060_000_000_000));
}
