//! Reports a live pipeline's watermarks, as its operators have them, and the inputs that hold them back. Pure.

use rarog_control::worker::StreamClock;
use rarog_dataflow::batch::IdleClock;
use rarog_lang::plan::{ClockTerm, NodeId, Plan};
use rarog_lang::value::text::write_time;
use rarog_runtime::intake::clocks::ClockStatus;
use rarog_runtime::order::UnitState;
use std::collections::BTreeMap;
use std::time::Duration;

/// A source without a record for this long is quiet.
const QUIET_AFTER: Duration = Duration::from_secs(5);

/// Returns the clock of each stream that waits for event time. `now` is the wall-clock time in nanoseconds.
pub fn stream_clocks(
    plan: &Plan,
    watermark: impl Fn(NodeId) -> Option<i64>,
    sources: &[ClockStatus],
    now: i64,
) -> Vec<StreamClock> {
    let clock = |(stream, watermark)| stream_clock(plan, stream, watermark, sources, now);
    stream_watermarks(plan, watermark).into_iter().map(clock).collect()
}

/// Returns the maximum watermark lag over those streams, and for how long the input of that stream has been quiet.
pub fn lag(clocks: &[StreamClock]) -> (Option<i64>, Option<u64>) {
    let slowest = clocks.iter().filter(|clock| clock.lag_ms.is_some()).max_by_key(|clock| clock.lag_ms);
    let has_backlog = clocks.iter().any(|clock| clock.backlog);
    slowest.map_or((None, None), |clock| (clock.lag_ms, if has_backlog { None } else { clock.quiet_ms }))
}

/// Returns the lowest watermark among the waiting operators of each stream.
fn stream_watermarks(plan: &Plan, watermark: impl Fn(NodeId) -> Option<i64>) -> BTreeMap<u32, Option<i64>> {
    let mut streams = BTreeMap::new();
    for (id, node) in (0..).zip(&plan.nodes).filter(|(_, node)| node.op.waits_for_watermark()) {
        let own = watermark(id);
        streams.entry(node.stream).and_modify(|lowest| *lowest = own.min(*lowest)).or_insert(own);
    }
    streams
}

fn stream_clock(plan: &Plan, stream: u32, watermark: Option<i64>, sources: &[ClockStatus], now: i64) -> StreamClock {
    let mut waiting = (0..).zip(&plan.nodes).filter(|(_, node)| node.stream == stream && node.op.waits_for_watermark());
    let has_key_clocks = waiting.all(|(id, _)| plan.key_clock(id).is_some());
    // Each record advances the clock of its key, even if another key is ahead.
    let still = |held: &ClockStatus| if has_key_clocks { held.silent.min(held.still) } else { held.still };
    let stream = &plan.streams[stream as usize];
    let holder = slowest_source(plan, &stream.clock, sources);
    let held = holder.map(|source| &sources[source]);
    let is_read = |source: &usize| stream.clock.iter().any(|term| reads(plan, term, *source, sources.len()));
    let read = || (0..sources.len()).filter(is_read).map(|source| &sources[source]);
    let is_caught_up = read().all(|of| !of.state.is_disconnected() && of.state != UnitState::Backlog);
    let silence = held.map(|held| held.silent).or_else(|| read().map(|source| source.silent).min());
    StreamClock {
        quiet_ms: silence.filter(|silence| is_caught_up && *silence >= QUIET_AFTER).map(millis),
        stream: stream.name.to_string(),
        watermark: watermark.map(moment),
        lag_ms: watermark.map(|watermark| now.saturating_sub(watermark) / 1_000_000),
        held_by: held.map(|held| source_name(plan, held)),
        since: held.map(|held| moment(now.saturating_sub(i64::try_from(still(held).as_nanos()).unwrap_or(i64::MAX)))),
        held_ms: held.map_or(0, |held| millis(still(held))),
        idle_ms: held.map_or(0, |held| millis(held.idle_after)),
        silent_ms: held.map_or(0, |held| millis(held.silent)),
        disconnected: held.is_some_and(|held| held.state.is_disconnected()),
        backlog: held.is_some_and(|held| held.state == UnitState::Backlog),
        tolerance_ms: None,
    }
}

fn reads(plan: &Plan, term: &ClockTerm, source: usize, sources: usize) -> bool {
    let named = plan.sources_of(term.input, sources);
    named.is_empty() || named.contains(&(source as u32))
}

/// Returns the source that holds back a watermark. There is none while all are idle.
fn slowest_source(plan: &Plan, terms: &[ClockTerm], sources: &[ClockStatus]) -> Option<usize> {
    let reads = |term: &ClockTerm, source: usize| reads(plan, term, source, sources.len());
    let read = || {
        let of_term = |term| (0..sources.len()).filter(move |source| reads(term, *source)).map(move |of| (term, of));
        terms.iter().flat_map(of_term)
    };
    let active = read().filter_map(|(term, source)| {
        let (clock, holder) = match sources[source].mark {
            IdleClock::Active => (sources[source].clock, Some(source)),
            IdleClock::AtWallClock(wall) => (sources[source].clock.max(Some(wall)), None),
            IdleClock::Idle | IdleClock::RunsOn(_) => return None,
        };
        Some((clock.map(|clock| clock.saturating_sub(term.delay)), holder))
    });
    active.min_by_key(|(time, _)| *time)?.1
}

/// Formats a source as `Reading from plant (sensors/#)`.
fn source_name(plan: &Plan, source: &ClockStatus) -> String {
    let Some(subscription) = source.subscription.map(|of| &plan.subscriptions[of as usize]) else {
        return "injected events".into();
    };
    let connector = plan.connectors.get(subscription.connector as usize).map_or("?", |connector| &*connector.name);
    let topic = subscription.params.iter().find(|(name, _)| &**name == "topic");
    let topic = topic.map_or_else(String::new, |(_, topic)| format!(" ({})", rarog_lang::value::text::to_text(topic)));
    format!("{} from {connector}{topic}", subscription.event)
}

fn moment(ns: i64) -> String {
    let mut text = String::new();
    write_time(&mut text, ns / 1_000_000 * 1_000_000);
    text
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// A plan that joins two connectors' events.
    fn plan() -> Plan {
        let text = "connector a = generator(rate: 1)\nconnector b = generator(rate: 1)\n\
                    event A:\n    k: int\nevent B:\n    k: int\n\
                    stream As = A.from(a)\nstream Bs = B.from(b)\n\
                    stream Both = join(As, Bs)\n    .on(As.k == Bs.k)\n    .window(1m)\n    .emit(k: As.k)\n\
                    stream Plain = A\n    .where(k > 1)\n    .emit(k)\n";
        let compiled = rarog_lang::compile::compile(text, &Default::default());
        compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics))
    }

    fn source(clock: Option<i64>, mark: IdleClock, still: u64) -> ClockStatus {
        let still = Duration::from_secs(still);
        let clock = clock.map(|clock| clock * SECOND);
        let state = rarog_runtime::order::UnitState::CaughtUp;
        ClockStatus {
            clock,
            mark,
            state,
            subscription: None,
            still,
            silent: Duration::ZERO,
            idle_after: Duration::from_secs(10),
        }
    }

    #[test]
    fn key_that_is_ahead_holds_no_other_clock() {
        for (watermark, held_ms) in [("per: k", 0), ("out_of_order: 0s", 9000)] {
            let text =
                format!("stream S = A .watermark({watermark}) .partition_by(k) .window(1m) .aggregate(n: count())");
            let plan = rarog_lang::compile::compile(&text, &Default::default()).plan.expect("it compiles");
            let clocks = stream_clocks(&plan, |_| Some(SECOND), &[source(Some(3600), IdleClock::Active, 9)], SECOND);
            assert_eq!(clocks[0].held_ms, held_ms, "{watermark}");
        }
    }

    #[test]
    fn silent_input_is_quiet_unless_records_may_wait() {
        for (state, silent, quiet_ms) in [
            (UnitState::Idle, 60, Some(60_000)),
            (UnitState::CaughtUp, 1, None),
            (UnitState::Backlog, 60, None),
            (UnitState::Disconnected { is_overdue: true }, 60, None),
        ] {
            let source =
                ClockStatus { state, silent: Duration::from_secs(silent), ..source(Some(1), IdleClock::Idle, 0) };
            let clocks = stream_clocks(&plan(), |_| Some(SECOND), &[source; 2], 61 * SECOND);
            assert_eq!(lag(&clocks), (Some(60_000), quiet_ms), "{state:?}");
        }
    }

    #[test]
    fn slowest_active_input_holds_watermark() {
        let plan = plan();
        let active = IdleClock::Active;
        let runs_on = |clock: i64| IdleClock::RunsOn(clock * SECOND);
        let b = Some("B from b");
        let at = "1970-01-01T00:01:10Z";
        let watermark = |_| Some(70 * SECOND);
        for (mut sources, held_by, held_ms) in [
            ([source(Some(100), active, 0), source(Some(40), active, 7)], b, 7000),
            ([source(Some(100), active, 0), source(None, active, 3)], b, 3000),
            ([source(Some(40), runs_on(50), 9), source(Some(60), active, 1)], b, 1000),
            ([source(Some(40), runs_on(50), 9), source(None, IdleClock::Idle, 9)], None, 0),
        ] {
            sources[1].subscription = Some(1);
            let times = stream_clocks(&plan, watermark, &sources, 160 * SECOND);
            let [both] = times.as_slice() else { panic!("only the join waits: {times:?}") };
            assert_eq!((both.watermark.as_deref(), both.held_by.as_deref()), (Some(at), held_by), "{sources:?}");
            assert_eq!((&*both.stream, both.held_ms), ("Both", held_ms));
            assert_eq!([lag(&times).0, both.lag_ms], [Some(90_000); 2]);
        }
    }
}
