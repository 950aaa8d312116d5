//! Compares the merge with a sort, and tests the rules for lagging units.

use super::*;
use rarog_dataflow::batch::IdleClock;
use rarog_dataflow::state::time::NEVER;
use rarog_testkit::random::{Random, seeds};

const OVERDUE: UnitState = UnitState::Disconnected { is_overdue: true };

/// One unit for each source, on these connectors. Sources 0 to 2 share an operator.
fn merge(connectors: &[&str], regrouping: Regrouping) -> UnitMerge {
    let mut merge = UnitMerge::default();
    for (source, connector) in (0..).zip(connectors) {
        let class =
            UnitClass { sources: vec![source], connector: (*connector).into(), regrouping, ..Default::default() };
        let class = merge.class(class, |one, other| one.sources[0] < 3 && other.sources[0] < 3);
        merge.add(class, UnitRank { source, ..UnitRank::default() }, NEVER);
    }
    merge
}

fn offer(merge: &mut UnitMerge, unit: usize, times: &[i64], state: UnitState) {
    merge.units[unit].times.extend(times.iter().copied().map(RecordTime::at));
    merge.units[unit].state = state;
}

#[test]
fn backlog_order_is_independent_of_fetches() {
    for seed in seeds(0..200, "RAROG_CASES") {
        let mut random = Random(seed);
        let mut logs: Vec<Vec<i64>> =
            (0..3).map(|_| (0..random.below(30)).map(|at| (at + random.below(5)) as i64).collect()).collect();
        let mut expected = Vec::new();
        for (unit, times) in logs.iter().enumerate() {
            expected.extend((0..times.len()).map(|at| (*times[..=at].iter().max().unwrap(), unit)));
        }
        expected.sort_unstable();
        let mut merge = merge(&["a", "a", "b"], Regrouping::Never);
        let mut order = Vec::new();
        while order.len() < expected.len() {
            let unit = random.below(3);
            let count = logs[unit].len().min(random.below(9));
            let fetched: Vec<i64> = logs[unit].drain(..count).collect();
            let state = if logs[unit].is_empty() { UnitState::CaughtUp } else { UnitState::Backlog };
            offer(&mut merge, unit, &fetched, state);
            let runs = merge.runs(1 + random.below(7), 3);
            order.extend(runs.iter().flat_map(|run| &run.picks).map(|pick| (pick.clock(), pick.unit)));
        }
        assert_eq!(order, expected, "seed {seed}");
    }
}

#[test]
fn only_related_lagging_units_block() {
    for (state, released) in [
        (UnitState::Backlog, vec![3]),
        (UnitState::Disconnected { is_overdue: false }, vec![3]),
        (OVERDUE, vec![2, 3]),
        (UnitState::CaughtUp, vec![2, 1, 3]),
        (UnitState::Ended, vec![2, 1, 3]),
    ] {
        let mut merge = merge(&["a", "a", "b", "a"], Regrouping::Never);
        offer(&mut merge, 0, &[], state);
        for (unit, time) in [(1, 6), (2, 5), (3, 7)] {
            offer(&mut merge, unit, &[time], UnitState::CaughtUp);
        }
        assert_eq!(merge.pick(9, 9).iter().map(|pick| pick.unit).collect::<Vec<_>>(), released, "{state:?}");
        assert_eq!(merge.units[1].held_by, state.is_behind().then_some(0));
    }
}

#[test]
fn source_clock_follows_merge_across_gap() {
    let mut merge = merge(&["a", "b"], Regrouping::Never);
    offer(&mut merge, 0, &[1, 2, 3], UnitState::Backlog);
    offer(&mut merge, 1, &[1000], UnitState::CaughtUp);
    assert_eq!(merge.runs(9, 2)[0].bounds.follows.as_deref(), Some(&vec![NEVER, 3]));
}

#[test]
fn interleaved_sources_are_regrouped_around_late_records() {
    let mut merge = merge(&["a", "b"], Regrouping::ByClass { tolerance: 0, keeps_ties: true });
    offer(&mut merge, 0, &[1, 3, 5, 0, 7, 9], UnitState::CaughtUp);
    offer(&mut merge, 1, &[2, 4, 6, 8, 10], UnitState::CaughtUp);
    let times = |run: &Run| run.picks.iter().map(|pick| pick.time.first).collect::<Vec<_>>();
    let runs: Vec<_> = merge.runs(9, 2).iter().map(times).collect();
    assert_eq!(runs, [&[1, 3][..], &[2, 4], &[5, 0, 7, 9], &[6, 8, 10]]);
}

#[test]
fn multi_event_message_limits_clock() {
    let mut merge = UnitMerge::default();
    let class =
        merge.class(UnitClass { sources: vec![0], clock: ClockRule::Slowest, ..Default::default() }, |_, _| true);
    for (first, highest) in [(1, 10), (5, 12)] {
        let unit = merge.add(class, UnitRank::default(), NEVER);
        merge.units[unit].times.push_back(RecordTime { first, highest });
        merge.units[unit].state = UnitState::CaughtUp;
    }
    assert_eq!(merge.runs(9, 1).iter().map(|run| run.bounds.limit).collect::<Vec<_>>(), [Some(5), Some(10)]);
}

fn relations(streams: &str) -> InputRelations {
    let text = format!(
        "connector m = mqtt(host: \"localhost\")\nstream As = A.from(m, topic: \"a\")\nstream Bs = B.from(m, topic: \"b\")\n{streams}"
    );
    let compiled = rarog_lang::compile::compile(&text, &Default::default());
    InputRelations::new(&compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics)), 2, &[])
}

#[test]
fn order_sensitive_operators_group_sources() {
    let window = "merge(A, B) .partition_by(k) .window(1s)";
    // `Some(true)` means that `out_of_order` would lift the grouping.
    for (stream, expected) in [
        (format!("{window} .aggregate(s: sum(v))"), None),
        (format!("{window} .aggregate(s: sum(v)) .remember(p: prev(s))"), None),
        (format!("{window} .aggregate(s: sum(v)) .limit(3)"), None),
        (format!("{window} .aggregate(s: last(v))"), Some(true)),
        ("A -> B .within(1s)".into(), Some(true)),
        ("A -> B .within(1s) .watermark(out_of_order: 1s)".into(), None),
        ("merge(A, B) .remember(p: prev(v))".into(), Some(true)),
        ("merge(A, B) .watermark(out_of_order: 1s) .remember(p: prev(v))".into(), None),
        ("merge(A, B) .watermark(out_of_order: 1s) .distinct(k)".into(), Some(false)),
    ] {
        let relations = relations(&format!("stream S = {stream} .emit(one: 1)"));
        assert!(relations.share_operator(0, 1), "{stream}");
        assert_eq!(relations.groups.first().map(|group| group.is_lifted_by_out_of_order), expected, "{stream}");
    }
    assert!(!relations("stream X = A .limit(1) .emit(v)\nstream Y = B .limit(1) .emit(v)").share_operator(0, 1));
}

#[test]
fn overdue_source_idles_only_for_other_connectors() {
    for (connector, state, expected) in [
        ("b", UnitState::CaughtUp, IdleClock::Idle),
        ("a", UnitState::CaughtUp, IdleClock::Active),
        ("b", OVERDUE, IdleClock::Active),
    ] {
        let relations = relations("stream S = A -> B .within(1s) .emit(one: 1)");
        let graph = SourceGraph { relations, connectors: vec!["a".into(), connector.into()], ..Default::default() };
        let mut marks = [IdleClock::Active; 2];
        graph.release_overdue(&[OVERDUE, state], &mut marks);
        assert_eq!(marks, [expected, IdleClock::Active]);
    }
}

#[test]
fn wall_clock_waits_for_the_table_of_a_lookup() {
    let streams = "table T = B .key(k)\n\
                   stream S = A .window(1s) .aggregate(k: max(k)) .lookup(T as t, on: k == t.k) .emit(k)";
    let graph = SourceGraph { relations: relations(streams), ..SourceGraph::default() };
    for mark in [IdleClock::RunsOn, IdleClock::AtWallClock] {
        for (table, expected) in [(UnitState::Backlog, 20), (UnitState::CaughtUp, 100)] {
            let mut marks = [mark(100), IdleClock::Active];
            graph.await_tables(&[UnitState::Idle, table], |source| [10, 20][source], &mut marks);
            assert_eq!(marks[0], mark(expected));
        }
    }
}
