//! When time passes without records: sources that fall silent, timers, and the empty chunks that tell operators of it.
//!
//! A source that says nothing for its idle time does not count for watermarks; its clock then runs on with the wall clock,
//! which matters to streams all of whose sources are silent. Pure: both clocks are arguments.
//!
//! Silence counts only while a source could be heard. What waits at a broker that cannot be reached, or that nobody takes from because
//! outputs wait, has older times: if the clock ran on, it would come late.
//!
//! Invariant: an active source is never marked, so a watermark may lag behind the definition but not run ahead of it.

use rarog_dataflow::batch::IdleClock;
use rarog_lang::plan::{Op, Plan};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Shortest time between two empty chunks for a silent source.
const SHORTEST_TICK: Duration = Duration::from_millis(100);
/// Longest time between them: windows that wait long may wait a little longer.
const LONGEST_TICK: Duration = Duration::from_secs(5);
/// The share of its silence by which a source's clock may lag.
const LAG: u32 = 32;

#[derive(Debug)]
struct SourceClock {
    idle_after: Duration,
    last: Instant,
    /// Largest event time so far.
    clock: Option<i64>,
    /// When the records came that brought it.
    moved: Instant,
    /// Have all its records got the time of their arrival? Those never come late. `None`: none has come.
    is_by_arrival: Option<bool>,
    /// Since when what it says is heard; `None`: it is not connected.
    heard_since: Option<Instant>,
    /// Is it known whether something waits, since nobody took what it has?
    is_asked: bool,
    ended: bool,
}

impl SourceClock {
    fn idle_since(&self) -> Instant {
        self.last + self.idle_after
    }

    /// `is_held`: nobody takes what it has.
    fn mark(&self, now: Instant, is_held: bool) -> IdleClock {
        let idle = now.checked_duration_since(self.idle_since());
        match (idle, self.clock) {
            _ if self.ended => IdleClock::Idle,
            (None, _) => IdleClock::Active,
            (Some(idle), Some(clock)) if self.is_silent(now, is_held) => {
                IdleClock::RunsOn(clock.saturating_add(nanos(idle)))
            }
            (Some(_), _) => IdleClock::Idle,
        }
    }

    /// Has it nothing older than its clock, as far as its silence tells?
    fn is_silent(&self, now: Instant, is_held: bool) -> bool {
        let is_asked = self.is_asked && !is_held;
        let is_heard = |since| is_asked && now.saturating_duration_since(since) >= self.idle_after;
        self.is_by_arrival == Some(true) || self.heard_since.is_some_and(is_heard)
    }
}

/// The event-time status of a source.
#[derive(Clone, Copy, Debug)]
pub struct ClockStatus {
    /// The largest event time so far.
    pub clock: Option<i64>,
    /// Whether the source is idle, and so excluded from watermarks.
    pub mark: IdleClock,
    /// The time since event time last advanced.
    pub still: Duration,
    /// The time since the last record.
    pub silent: Duration,
    /// The idle timeout.
    pub idle_after: Duration,
}

/// Tracks idle sources and timers, which advance a pipeline without input.
#[derive(Debug)]
pub struct SourceClocks {
    sources: Vec<SourceClock>,
    /// Does anything fire by event time, or is forgotten?
    by_event_time: bool,
    /// Interval and initial delay of each timer, ns.
    timers: Vec<(i64, i64)>,
    /// Wall clock of the first chunk, ns: what timers count from.
    origin: Option<i64>,
    /// Wall clock of the last chunk, ns.
    last: i64,
    last_chunk: Instant,
    /// Does nobody take what the sources have?
    is_held: bool,
}

impl SourceClocks {
    /// Creates the clocks of a plan, given each source's idle timeout.
    pub fn new(plan: &Plan, idle: &[Duration], now: Instant) -> SourceClocks {
        let source = |idle: &Duration| SourceClock {
            idle_after: *idle,
            last: now,
            clock: None,
            moved: now,
            is_by_arrival: None,
            heard_since: Some(now),
            is_asked: true,
            ended: false,
        };
        let by_event_time = plan.nodes.iter().any(|node| node.op.goes_by_watermark());
        let timers = plan.nodes.iter().filter_map(|node| match &node.op {
            Op::Timer { interval, initial_delay, .. } => Some((*interval, *initial_delay)),
            _ => None,
        });
        SourceClocks {
            sources: idle.iter().map(source).collect(),
            by_event_time,
            timers: timers.collect(),
            origin: None,
            last: i64::MIN,
            last_chunk: now,
            is_held: false,
        }
    }

    /// Returns the wall-clock origin of timers and the largest event time of each source.
    pub fn positions(&self) -> (Option<i64>, Vec<Option<i64>>) {
        (self.origin, self.sources.iter().map(|source| source.clock).collect())
    }

    pub fn clock_statuses(&self, now: Instant) -> Vec<ClockStatus> {
        let standing = |source: &SourceClock| ClockStatus {
            clock: source.clock,
            mark: source.mark(now, self.is_held),
            still: now.saturating_duration_since(source.moved),
            silent: now.saturating_duration_since(source.last),
            idle_after: source.idle_after,
        };
        self.sources.iter().map(standing).collect()
    }

    /// Restores the values that [`Self::positions`] returned.
    pub fn resume(&mut self, origin: Option<i64>, clocks: impl IntoIterator<Item = Option<i64>>) {
        self.origin = origin;
        self.sources.iter_mut().zip(clocks).for_each(|(source, clock)| source.clock = clock);
    }

    /// Returns whether anything is triggered by the wall clock alone.
    pub fn has_timers(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Records that a source has delivered records.
    pub fn spoke(&mut self, source: u32, now: Instant) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.last = now;
        }
    }

    /// Records that a source has connected or disconnected.
    pub fn connected(&mut self, source: u32, is_connected: bool, now: Instant) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.heard_since = is_connected.then(|| source.heard_since.unwrap_or(now));
        }
    }

    /// Records that consumption of the sources is paused or resumed.
    pub fn hold(&mut self, is_held: bool) {
        if std::mem::replace(&mut self.is_held, is_held) && !is_held {
            self.sources.iter_mut().for_each(|source| source.is_asked = false);
        }
    }

    /// Records that these sources have no buffered input, so their silence is real. Returns whether that is now known
    /// of all sources.
    pub fn found_empty(&mut self, sources: &[u32]) -> bool {
        sources.iter().for_each(|source| {
            if let Some(source) = self.sources.get_mut(*source as usize) {
                source.is_asked = true;
            }
        });
        self.sources.iter().all(|source| source.is_asked || source.ended)
    }

    /// Returns whether all clocks follow arrival time, and so advance without input. `None` before the first record.
    pub fn are_by_arrival(&self) -> Option<bool> {
        if self.sources.iter().all(|source| source.ended) {
            return Some(true);
        }
        // Those that have said nothing hold nobody back.
        self.sources
            .iter()
            .filter(|source| !source.ended)
            .filter_map(|source| source.is_by_arrival)
            .reduce(|a, b| a && b)
    }

    /// Records the largest event time of a source's records and their wall-clock arrival time.
    pub fn reached(&mut self, source: u32, clock: i64, arrival: Option<i64>) {
        let Some(source) = self.sources.get_mut(source as usize) else { return };
        source.is_by_arrival = Some(source.is_by_arrival != Some(false) && arrival == Some(clock));
        if source.clock < Some(clock) {
            (source.clock, source.moved) = (Some(clock), source.last);
        }
    }

    /// Records that a source has ended.
    pub fn ended(&mut self, source: u32) {
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.ended = true;
        }
    }

    /// Returns whether all sources except the `passive` ones have ended and nothing else can produce records.
    pub fn all_ended(&self, passive: &[u32]) -> bool {
        !self.sources.is_empty()
            && (0..).zip(&self.sources).all(|(number, source)| source.ended || passive.contains(&number))
    }

    /// Records that a chunk was cut at this wall-clock time, in ns.
    pub fn cut(&mut self, wall: i64, now: Instant) {
        self.origin.get_or_insert(wall);
        self.last = wall;
        self.last_chunk = now;
    }

    /// Returns the idle marks for a chunk, or `None` while all sources are active.
    pub fn marks(&self, now: Instant) -> Option<Arc<Vec<IdleClock>>> {
        let marks: Vec<IdleClock> = self.sources.iter().map(|source| source.mark(now, self.is_held)).collect();
        marks.iter().any(|mark| *mark != IdleClock::Active).then(|| Arc::new(marks))
    }

    /// Returns the source to attribute an empty chunk to: an active source, whose clock it does not move, or else the
    /// most advanced one.
    pub fn active_source(&self, now: Instant) -> u32 {
        let rank = |source: &SourceClock| match source.mark(now, self.is_held) {
            IdleClock::Active => (2, 0),
            IdleClock::RunsOn(clock) => (1, clock),
            IdleClock::Idle => (0, 0),
        };
        let best = self.sources.iter().enumerate().max_by_key(|(_, source)| rank(source));
        best.map_or(0, |(index, _)| index as u32)
    }

    /// Returns the time until the next empty chunk is due.
    pub fn next_tick(&self, wall: i64, now: Instant) -> Option<Duration> {
        let timers = self.timers.iter().map(|timer| self.next_timer(*timer, wall));
        let silences = self.sources.iter().filter(|source| self.by_event_time && !source.ended);
        let silences = silences.map(|source| {
            let since = source.idle_since();
            let due = match now.checked_duration_since(since) {
                // It has just fallen silent: others may move without it.
                _ if self.last_chunk < since => since,
                Some(silence) => self.last_chunk + (silence / LAG).clamp(SHORTEST_TICK, LONGEST_TICK),
                None => since,
            };
            due.saturating_duration_since(now)
        });
        timers.chain(silences).min()
    }

    fn next_timer(&self, (interval, delay): (i64, i64), wall: i64) -> Duration {
        let Some(origin) = self.origin else { return Duration::ZERO };
        let first = origin.saturating_add(delay);
        let passed = self.last.saturating_sub(first);
        let next = match passed < 0 {
            true => first,
            false => first.saturating_add((passed / interval.max(1) + 1).saturating_mul(interval.max(1))),
        };
        Duration::from_nanos(next.saturating_sub(wall).max(0).unsigned_abs())
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_lang::plan::{Node, Window};
    use rarog_lang::span::Span;

    const SECOND: i64 = 1_000_000_000;

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    fn clocks(op: Option<Op>, idle: &[u64], now: Instant) -> SourceClocks {
        let node = |op| Node { op, inputs: vec![], layout: 0, stream: 0, span: Span::default() };
        let plan = Plan { nodes: op.into_iter().map(node).collect(), ..Plan::default() };
        let idle: Vec<Duration> = idle.iter().map(|idle| seconds(*idle)).collect();
        SourceClocks::new(&plan, &idle, now)
    }

    fn window() -> Option<Op> {
        let window = Window::Time { size: SECOND, slide: SECOND };
        Some(Op::Window { window, key: vec![], aggregate: None, allowed_lateness: 0, releases_again: false })
    }

    #[test]
    fn a_silent_source_runs_on_from_where_it_stood() {
        let start = Instant::now();
        let mut clocks = clocks(window(), &[10, 2], start);
        clocks.reached(0, 100 * SECOND, None);
        assert_eq!(clocks.marks(start + seconds(1)), None);
        clocks.spoke(0, start + seconds(1));
        let marks = clocks.marks(start + seconds(4)).expect("one is silent");
        assert_eq!(*marks, [IdleClock::Active, IdleClock::Idle], "the second never had a time");
        assert_eq!(clocks.active_source(start + seconds(4)), 0);
        let marks = clocks.marks(start + seconds(14)).expect("both are silent");
        assert_eq!(*marks, [IdleClock::RunsOn(103 * SECOND), IdleClock::Idle]);
        clocks.reached(1, 500 * SECOND, None);
        assert_eq!(clocks.active_source(start + seconds(14)), 1, "the one that is farther");
        clocks.spoke(0, start + seconds(15));
        assert_eq!(clocks.active_source(start + seconds(15)), 0, "one that speaks counts at once");
        clocks.ended(0);
        assert!(!clocks.all_ended(&[]));
        clocks.ended(1);
        assert!(clocks.all_ended(&[]));
    }

    #[test]
    fn silence_counts_only_while_a_source_could_be_heard() {
        let start = Instant::now();
        let after = |number| start + seconds(number);
        let mut clocks = clocks(window(), &[10], start);
        clocks.reached(0, 100 * SECOND, Some(170 * SECOND));
        clocks.connected(0, false, after(5));
        assert_eq!(clocks.marks(after(60)).as_deref(), Some(&vec![IdleClock::Idle]), "its broker is away");
        clocks.connected(0, true, after(60));
        assert_eq!(
            clocks.marks(after(69)).as_deref(),
            Some(&vec![IdleClock::Idle]),
            "what waited there may still come"
        );
        assert_eq!(
            clocks.marks(after(70)).as_deref(),
            Some(&vec![IdleClock::RunsOn(160 * SECOND)]),
            "nothing has come"
        );
        clocks.hold(true);
        assert_eq!(clocks.marks(after(90)).as_deref(), Some(&vec![IdleClock::Idle]), "nobody takes what it has");
        clocks.hold(false);
        assert_eq!(clocks.marks(after(90)).as_deref(), Some(&vec![IdleClock::Idle]), "something may wait there");
        assert!(clocks.found_empty(&[0]));
        assert_eq!(clocks.marks(after(90)).as_deref(), Some(&vec![IdleClock::RunsOn(180 * SECOND)]));
    }

    #[test]
    fn what_gets_the_time_of_its_arrival_never_holds_time_up() {
        let start = Instant::now();
        let mut clocks = clocks(window(), &[10], start);
        assert_eq!(clocks.are_by_arrival(), None);
        clocks.reached(0, 100 * SECOND, Some(100 * SECOND));
        clocks.connected(0, false, start);
        clocks.hold(true);
        assert_eq!(clocks.are_by_arrival(), Some(true));
        assert_eq!(clocks.marks(start + seconds(12)).as_deref(), Some(&vec![IdleClock::RunsOn(102 * SECOND)]));
        clocks.reached(0, 101 * SECOND, Some(102 * SECOND));
        clocks.reached(0, 103 * SECOND, Some(103 * SECOND));
        assert_eq!(clocks.are_by_arrival(), Some(false), "one record had a time of its own");
    }

    #[test]
    fn empty_chunks_come_when_a_source_falls_silent_and_ever_rarer() {
        let start = Instant::now();
        let mut clocks = clocks(window(), &[10], start);
        assert_eq!(clocks.next_tick(0, start), Some(seconds(10)));
        assert_eq!(clocks.next_tick(0, start + seconds(10)), Some(Duration::ZERO));
        clocks.cut(0, start + seconds(10));
        assert_eq!(clocks.next_tick(0, start + seconds(10)), Some(SHORTEST_TICK));
        clocks.cut(0, start + seconds(42));
        assert_eq!(clocks.next_tick(0, start + seconds(42)), Some(seconds(1)));
        clocks.cut(0, start + seconds(10_000));
        assert_eq!(clocks.next_tick(0, start + seconds(10_000)), Some(LONGEST_TICK));
    }

    #[test]
    fn a_pipeline_that_time_does_nothing_to_has_none() {
        let start = Instant::now();
        assert_eq!(clocks(None, &[1], start).next_tick(0, start + seconds(100)), None);
        let count = Window::Count { size: 5, slide: 5 };
        let count =
            Op::Window { window: count, key: vec![], aggregate: None, allowed_lateness: 0, releases_again: false };
        assert_eq!(clocks(Some(count), &[1], start).next_tick(0, start + seconds(100)), None);
    }

    #[test]
    fn timers_count_from_the_first_chunk() {
        let start = Instant::now();
        let timer = Op::Timer { interval: 5 * SECOND, initial_delay: 2 * SECOND, event: "Timer_S".into() };
        let mut clocks = clocks(Some(timer), &[], start);
        assert_eq!(clocks.next_tick(1000 * SECOND, start), Some(Duration::ZERO), "the first chunk is due at once");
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
}
