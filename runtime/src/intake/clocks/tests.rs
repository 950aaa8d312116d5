//! Tests of idle sources and timers.

use super::*;
use rarog_plan::plan::{Node, Window};
use rarog_plan::span::Span;

const SECOND: i64 = 1_000_000_000;

fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

fn clocks(op: Option<Op>, idle: &[u64], now: Instant) -> SourceClocks {
    let node = |op| Node { op, inputs: vec![], layout: 0, stream: 0, span: Span::default() };
    let plan = Plan { nodes: op.into_iter().map(node).collect(), ..Plan::default() };
    let idle: Vec<Duration> = idle.iter().map(|idle| seconds(*idle)).collect();
    let mut clocks = SourceClocks::new(&plan, &idle, now);
    clocks.set_backlog(&[0, 1], Backlog::Read, now);
    clocks
}

impl SourceClocks {
    fn marks(&self, now: Instant) -> Option<Arc<Vec<IdleClock>>> {
        self.times(now).of_tick().idle.map(Arc::new)
    }

    fn add_endpoint(&mut self, now: Instant) {
        self.sources[0].endpoint = Some(0);
        self.endpoints.push(EndpointClock {
            sources: vec![0],
            last_delivery: now,
            heard: now,
            ping: None,
            owed: None,
            senders_back: None,
            polled: None,
            offsets_asked: None,
        });
    }

    fn mark(&self, source: usize, now: Instant) -> IdleClock {
        self.times(now).marks()[source]
    }

    fn active_source(&self, now: Instant) -> u32 {
        self.times(now).of_tick().source
    }
}

fn arrival(second: i64, timing: Timing) -> Option<ChunkArrival> {
    Some(ChunkArrival { time: second * SECOND, timing })
}

fn window() -> Option<Op> {
    let window = Window::Time { size: SECOND, slide: SECOND };
    Some(Op::Window {
        window,
        key: vec![],
        aggregate: None,
        allowed_lateness: 0,
        releases_again: false,
        empty: None,
        from_start: false,
    })
}

#[test]
fn history_is_active_until_its_last_chunk_is_decoded() {
    let now = Instant::now();
    let mut clocks = clocks(window(), &[10, 10], now);
    clocks.sources[0].reader = Reader::History;
    assert_eq!(clocks.mark(0, now + seconds(60)), IdleClock::Active);
    clocks.record_activity(0, now);
    clocks.ended(0);
    assert_eq!((clocks.mark(0, now), Vec::from_iter(clocks.ending())), (IdleClock::Active, vec![0]));
    clocks.decoded(0, 0, Some(Timing::Timestamp));
    assert_eq!((clocks.mark(0, now), clocks.ending().count()), (IdleClock::Idle, 0));
}

#[test]
fn idle_clock_advances_from_last_event() {
    let start = Instant::now();
    let mut clocks = clocks(window(), &[10, 2], start);
    clocks.reached(0, 100 * SECOND, None);
    assert_eq!(clocks.marks(start + seconds(1)), None);
    clocks.record_activity(0, start + seconds(1));
    clocks.decoded(0, 0, None);
    let marks = clocks.marks(start + seconds(4)).expect("one is silent");
    assert_eq!(*marks, [IdleClock::Active, IdleClock::Idle], "the second never had a time");
    assert_eq!(clocks.active_source(start + seconds(4)), 0);
    let marks = clocks.marks(start + seconds(14)).expect("both are silent");
    assert_eq!(*marks, [IdleClock::RunsOn(103 * SECOND), IdleClock::Idle]);
    clocks.reached(1, 500 * SECOND, None);
    assert_eq!(clocks.active_source(start + seconds(14)), 1, "the one that is farther");
    clocks.record_activity(0, start + seconds(15));
    assert_eq!(clocks.active_source(start + seconds(15)), 0, "an active source counts immediately");
    clocks.ended(0);
    assert!(!clocks.all_ended(&[]));
    clocks.ended(1);
    assert!(clocks.all_ended(&[]));
}

#[test]
fn silence_counts_up_to_the_last_answered_ping() {
    let start = Instant::now();
    let after = |number| start + seconds(number);
    let mut clocks = clocks(window(), &[10], start);
    clocks.add_endpoint(start);
    clocks.reached(0, 100 * SECOND, None);
    assert_eq!(clocks.listen(0, true, after(9)), LinkNeed::Nothing);
    assert_eq!(clocks.listen(0, true, after(12)), LinkNeed::Ping);
    assert_eq!((clocks.listen(0, false, after(30)), clocks.mark(0, after(30))), (LinkNeed::Nothing, IdleClock::Active));
    assert_eq!(clocks.listen(0, true, after(31)), LinkNeed::Nothing);
    assert_eq!(clocks.mark(0, after(31)), IdleClock::RunsOn(102 * SECOND));
    assert_eq!(clocks.listen(0, true, after(32)), LinkNeed::Ping);
    clocks.listen(0, true, after(32));
    assert_eq!(clocks.mark(0, after(90)), IdleClock::RunsOn(122 * SECOND));
}

#[test]
fn idle_time_excludes_outages_and_backpressure() {
    let start = Instant::now();
    let after = |number| start + seconds(number);
    let mut clocks = clocks(window(), &[10], start);
    clocks.reached(0, 100 * SECOND, arrival(170, Timing::Timestamp));
    clocks.connected(0, &ConnectionState::Closed, after(5));
    assert_eq!(clocks.marks(after(60)), None, "disconnected");
    clocks.connected(0, &ConnectionState::Connected, after(60));
    assert_eq!(
        clocks.marks(after(69)).as_deref(),
        Some(&vec![IdleClock::RunsOn(100 * SECOND)]),
        "queued messages may still arrive"
    );
    assert_eq!(clocks.marks(after(70)).as_deref(), Some(&vec![IdleClock::RunsOn(160 * SECOND)]), "nothing has come");
    clocks.hold(Some(Hold::Backpressure));
    assert_eq!(clocks.marks(after(90)), None, "under backpressure");
    clocks.add_endpoint(start);
    clocks.hold(None);
    assert_eq!(clocks.marks(after(90)), None, "input may be buffered");
    clocks.found_empty(0);
    assert_eq!(clocks.marks(after(90)).as_deref(), Some(&vec![IdleClock::RunsOn(180 * SECOND)]));
}

#[test]
fn arrival_time_sources_never_hold_back_time() {
    let start = Instant::now();
    let mut clocks = clocks(window(), &[10], start);
    assert_eq!(clocks.are_by_arrival(), None);
    clocks.reached(0, 100 * SECOND, arrival(100, Timing::Arrival));
    clocks.connected(0, &ConnectionState::Closed, start);
    clocks.hold(Some(Hold::Backpressure));
    assert_eq!(clocks.are_by_arrival(), Some(true));
    assert_eq!(clocks.marks(start + seconds(12)).as_deref(), Some(&vec![IdleClock::RunsOn(102 * SECOND)]));
    clocks.reached(0, 101 * SECOND, arrival(102, Timing::Timestamp));
    clocks.reached(0, 103 * SECOND, arrival(103, Timing::Arrival));
    assert_eq!(clocks.are_by_arrival(), Some(false), "one record had a time of its own");
}

#[test]
fn latest_record_selects_wall_clock_mode() {
    let start = Instant::now();
    let mut clocks = clocks(window(), &[10], start);
    clocks.set_backlog(&[0], Backlog::Read, start);
    for _ in 0..2 {
        clocks.record_activity(0, start);
    }
    clocks.decoded(0, 1, Some(Timing::Arrival));
    assert_eq!(clocks.marks(start), None, "a chunk that is not decoded may have timestamps");
    clocks.decoded(0, 0, Some(Timing::Timestamp));
    clocks.cut(100 * SECOND, start);
    assert_eq!(clocks.marks(start + seconds(1)).as_deref(), Some(&vec![IdleClock::AtWallClock(101 * SECOND)]));
    assert_eq!(clocks.next_tick(0, start), Some(MIN_TICK));
    clocks.record_activity(0, start);
    clocks.decoded(0, 2, Some(Timing::Timestamp));
    assert_eq!(clocks.marks(start + seconds(1)), None);
}

/// The clocks of an absence with an idle time of 10 s, resumed at second 130 from a checkpoint of second 105.
fn resumed(source: SourcePosition, start: Instant) -> SourceClocks {
    let compiled = rarog_lang::compile::compile("stream S = A -> not B .within(5s)", &Default::default());
    let mut clocks = SourceClocks::new(&compiled.plan.expect("it compiles"), &[seconds(10)], start);
    let position = LivePosition { sources: vec![source], ..LivePosition::default() };
    clocks.resume(&position, Some(105 * SECOND), 130 * SECOND);
    clocks
}

#[test]
fn run_without_a_chunk_keeps_the_start_of_a_silence() {
    // Without a stored one, the time of the checkpoint stands in for it.
    for (stored, expected) in [(Some(100 * SECOND), 100 * SECOND), (None, 105 * SECOND)] {
        let clocks = resumed(SourcePosition { silent_since: stored, ..Default::default() }, Instant::now());
        let mut position = LivePosition { sources: vec![SourcePosition::default()], ..LivePosition::default() };
        clocks.save(&mut position);
        assert_eq!(position.sources[0].silent_since, Some(expected));
    }
}

#[test]
fn downtime_counts_as_idle_after_backlog() {
    let start = Instant::now();
    let saved = SourcePosition { clock: Some(40 * SECOND), silent_since: Some(100 * SECOND), ..Default::default() };
    let mut clocks = resumed(saved, start);
    let mark = |clocks: &SourceClocks, after| clocks.mark(0, start + seconds(after));
    assert_eq!([0, 20].map(|after| mark(&clocks, after)), [IdleClock::Active; 2]);
    // By its timestamp, this message was sent at second 102.
    clocks.record_activity(0, start + seconds(1));
    clocks.reached(0, 42 * SECOND, arrival(131, Timing::Timestamp));
    clocks.decoded(0, 0, Some(Timing::Timestamp));
    clocks.set_backlog(&[0], Backlog::Read, start + seconds(2));
    assert_eq!([2, 11, 20].map(|after| mark(&clocks, after)), [71, 71, 80].map(|at| IdleClock::RunsOn(at * SECOND)));
    let mut position = LivePosition { sources: vec![SourcePosition::default()], ..LivePosition::default() };
    clocks.save(&mut position);
    assert_eq!(position.sources[0].silent_since, Some(102 * SECOND));
    clocks.record_activity(0, start + seconds(21));
    clocks.decoded(0, 1, Some(Timing::Timestamp));
    assert_eq!(mark(&clocks, 22), IdleClock::Active);
}

#[test]
fn downtime_of_a_followed_file_counts_if_it_stays_quiet() {
    let start = Instant::now();
    let saved = SourcePosition { clock: Some(40 * SECOND), silent_since: Some(100 * SECOND), ..Default::default() };
    let mut clocks = resumed(saved, start);
    clocks.defer_downtime(0, start);
    clocks.set_backlog(&[0], Backlog::Unknown, start);
    let mark = |clocks: &SourceClocks, after| clocks.mark(0, start + seconds(after));
    assert_eq!([0, 9].map(|after| mark(&clocks, after)), [IdleClock::Active; 2]);
    assert_eq!(mark(&clocks, 10), IdleClock::RunsOn(79 * SECOND));
    clocks.record_activity(0, start + seconds(5));
    clocks.decoded(0, 0, Some(Timing::Timestamp));
    assert_eq!([14, 16].map(|after| mark(&clocks, after)), [IdleClock::Active, IdleClock::RunsOn(41 * SECOND)]);
}

#[test]
fn first_record_in_backlog_does_not_inherit_earlier_silence() {
    let start = Instant::now();
    for (timestamp, expected) in [
        (110, [IdleClock::RunsOn(129 * SECOND), IdleClock::RunsOn(132 * SECOND)]),
        (10, [IdleClock::Active, IdleClock::RunsOn(12 * SECOND)]),
        (40, [IdleClock::Active, IdleClock::RunsOn(42 * SECOND)]),
        (140, [IdleClock::Active, IdleClock::RunsOn(142 * SECOND)]),
    ] {
        let mut clocks = resumed(SourcePosition { silent_since: Some(20 * SECOND), ..Default::default() }, start);
        clocks.record_activity(0, start);
        clocks.reached(0, timestamp * SECOND, arrival(130, Timing::Timestamp));
        clocks.decoded(0, 0, Some(Timing::Timestamp));
        clocks.set_backlog(&[0], Backlog::Read, start);
        assert_eq!([0, 12].map(|after| clocks.mark(0, start + seconds(after))), expected, "{timestamp}");
    }
}

#[test]
fn silence_is_inferred_from_checkpoints_of_0_2_0() {
    let start = Instant::now();
    for (clock, expected) in [
        (100 * SECOND + 123, IdleClock::AtWallClock(130 * SECOND)),
        (100 * SECOND, IdleClock::RunsOn(129 * SECOND)),
        (-100_000 * SECOND, IdleClock::RunsOn(-99_976 * SECOND)),
    ] {
        let stored = format!(r#"{{"name":"in","offset":0,"records":0,"time":0,"batch":0,"clock":{clock}}}"#);
        let sources = vec![serde_json::from_str(&stored).expect("it is a position")];
        let mut position = LivePosition { sources, ..LivePosition::default() };
        crate::checkpoint::migrate::formats::infer_silences(&mut position, 105 * SECOND);
        let mut clocks = resumed(position.sources.remove(0), start);
        assert_eq!(clocks.marks(start), None);
        clocks.set_backlog(&[0], Backlog::Read, start);
        assert_eq!(clocks.marks(start).as_deref(), Some(&vec![expected]));
    }
}

#[test]
fn idle_ticks_back_off() {
    let start = Instant::now();
    let mut clocks = clocks(window(), &[10], start);
    assert_eq!(clocks.next_tick(0, start), Some(seconds(10)));
    assert_eq!(clocks.next_tick(0, start + seconds(10)), Some(Duration::ZERO));
    clocks.cut(0, start + seconds(10));
    assert_eq!(clocks.next_tick(0, start + seconds(10)), Some(MIN_TICK));
    clocks.cut(0, start + seconds(42));
    assert_eq!(clocks.next_tick(0, start + seconds(42)), Some(seconds(1)));
    clocks.cut(0, start + seconds(10_000));
    assert_eq!(clocks.next_tick(0, start + seconds(10_000)), Some(MAX_TICK));
}

#[test]
fn no_ticks_without_time_operators() {
    let start = Instant::now();
    assert_eq!(clocks(None, &[1], start).next_tick(0, start + seconds(100)), None);
    let count = Window::Count { size: 5, slide: 5 };
    let count = Op::Window {
        window: count,
        key: vec![],
        aggregate: None,
        allowed_lateness: 0,
        releases_again: false,
        empty: None,
        from_start: false,
    };
    assert_eq!(clocks(Some(count), &[1], start).next_tick(0, start + seconds(100)), None);
}

#[test]
fn timers_count_from_the_first_chunk() {
    let start = Instant::now();
    let timer = Op::Timer { interval: 5 * SECOND, initial_delay: 2 * SECOND, event: "Timer_S".into() };
    let mut clocks = clocks(Some(timer), &[], start);
    assert_eq!(clocks.next_tick(1000 * SECOND, start), Some(Duration::ZERO), "the first chunk is due immediately");
    clocks.cut(1000 * SECOND, start);
    assert_eq!(clocks.next_tick(1000 * SECOND, start), Some(seconds(2)));
    clocks.cut(1001 * SECOND, start);
    assert_eq!(clocks.next_tick(1001 * SECOND, start), Some(seconds(1)));
    clocks.cut(1002 * SECOND, start);
    assert_eq!(clocks.next_tick(1002 * SECOND, start), Some(seconds(5)));
    assert_eq!(clocks.next_tick(1008 * SECOND, start), Some(Duration::ZERO), "it is overdue");
    clocks.cut(1019 * SECOND, start);
    assert_eq!(clocks.next_tick(1019 * SECOND, start), Some(seconds(3)));
}
