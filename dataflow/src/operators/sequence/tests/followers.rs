//! Tests that followers produce the same matches as independent runs.

use super::super::Sequence as Operation;
use super::patterns::*;
use crate::batch::Chunk;
use crate::operators::ClockedOperator;
use crate::state::snapshot::SnapshotWriter;
use rarog_plan::plan::{BinOp, Capture, Expr, MatchSkip, Note, SelectionStrategy, Sequence, StepGroup};
use rarog_testkit::Random;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const PATTERNS: [&str; 17] = [
    "A A",
    "A B C",
    "A B? !N C A",
    "A+ B",
    "A B+ C",
    "A+ B+ C",
    "A B? C+ N",
    "A+ !N C",
    "A+",
    "A B*",
    "A&B C+ N",
    "A|B C+ A",
    "A B C+ A",
    "A+ B/A+ C",
    "A+ B? A* C",
    "B A&N C+ A",
    "A A+ B",
];

/// Adds conditions, limits and a selection strategy.
fn constrained(mut pattern: Sequence, random: &mut Random) -> Sequence {
    if random.below_u64(3) == 0 {
        pattern.mode = SelectionStrategy::Strict;
    }
    pattern.within = (random.below_u64(4) > 0).then(|| (1 + random.below_u64(30) as i64) * SECOND);
    if random.below_u64(3) == 0 {
        pattern.max_runs = Some(1 + random.below_u64(6));
    }
    let elements = pattern.alternatives[0].len();
    let mut slots = 0;
    for element in 0..elements {
        let event = event_mut(&mut pattern, element);
        let own = event.slot;
        let other = random.below_u64(u64::from(slots) + 1) as u32;
        let captured = match random.below_u64(12) {
            0 | 1 => Some(Expr::Of(other, 1)),
            2 if event.many => Some(Expr::Captured(own, Capture::Last(1))),
            3 => Some(Expr::Captured(other, Capture::Count)),
            4 => Some(Expr::Captured(other, Capture::First(1))),
            _ => None,
        };
        if let Some(captured) = captured {
            let op = if random.below_u64(2) == 0 { BinOp::Ge } else { BinOp::Ne };
            event.condition = Some(Expr::Binary(op, Box::new(column(1)), Box::new(captured)));
        } else if element > 0 && random.below_u64(8) == 0 {
            event.equalities = vec![(column(1), Expr::Of(0, 1))];
        }
        if random.below_u64(8) == 0 {
            event.within = Some((1 + random.below_u64(6) as i64) * SECOND);
        }
        if event.many && random.below_u64(8) == 0 {
            event.monotone = vec![(true, 1)];
        }
        slots = own;
    }
    let slot = random.below_u64(u64::from(slots) + 1) as u32;
    let skips = [MatchSkip::PastLast, MatchSkip::ToNext, MatchSkip::ToFirst(slot), MatchSkip::ToLast(slot)];
    pattern.skip = skips.get(random.below_u64(8) as usize).copied();
    pattern
}

/// Makes a group of some elements, whose steps then capture several events.
fn add_group(pattern: &mut Sequence, elements: std::ops::Range<usize>, min: u32) {
    for element in elements.clone() {
        let slot = event_mut(pattern, element).slot;
        pattern.slots[slot as usize].many = true;
    }
    pattern.groups.push(StepGroup { alternative: 0, elements, min, many: true, rules: Default::default() });
}

fn pattern_with_counts(random: &mut Random) -> Sequence {
    let shapes = [
        ("A B C N", 1..3),
        ("A B N", 0..2),
        ("A A B C", 1..3),
        ("A B+ C N", 1..3),
        ("A B C? N", 1..3),
        ("A B C A", 1..3),
        ("A B C", 1..3),
        ("A B C !N", 1..3),
        ("B C", 0..2),
        ("A B+ N", 0..0),
        ("A+ B C", 0..0),
        ("A A+ B+ C", 0..0),
    ];
    let (text, elements) = random.pick(&shapes);
    let mut pattern = constrained(sequence(text), random);
    let min = 1 + random.below(3) as u32;
    let max = random.once_in(3).then(|| min + random.below(3) as u32);
    if elements.is_empty() {
        let repeated = text.split(' ').position(|step| step.ends_with('+')).unwrap();
        let event = event_mut(&mut pattern, repeated);
        (event.min, event.rules.max) = (min, max);
    } else {
        add_group(&mut pattern, elements, min);
        pattern.groups[0].rules.max = max;
    }
    pattern
}

#[test]
fn followers_match_independent_runs() {
    assert_followers_match(|random| constrained(sequence(random.pick(&PATTERNS)), random));
}

#[test]
fn followers_match_independent_runs_in_counts_and_groups() {
    assert_followers_match(pattern_with_counts);
}

fn assert_followers_match(pattern: fn(&mut Random) -> Sequence) {
    let mut random = Random(7);
    let mut matches = 0;
    let mut with_followers = 0;
    for round in rarog_testkit::random::seeds(0..4000, "RAROG_CASES") {
        let pattern = pattern(&mut random);
        // A `print` executes once per run, which disables followers.
        let mut alone = pattern.clone();
        event_mut(&mut alone, 0).notes = vec![Note::Print(vec![])];
        let mut time = 0;
        let count = 5 + random.below_u64(60);
        let letters = [&['A', 'A', 'B', 'C', 'N'][..], &['A', 'A', 'A', 'A', 'B', 'B', 'C', 'N']][round as usize % 2];
        let record = |number| {
            time += random.below_u64(3) as i64;
            let letter = letters[random.below_u64(letters.len() as u64) as usize];
            Record(letter, number, random.below_u64(3) as i64, time)
        };
        let records: Vec<Record> = (0..count as i64).map(record).collect();
        let size = 1 + random.below_u64(12) as usize;
        let checkpoint = random.below_u64(12) as usize;
        let (expected, own) = run_pattern(alone.clone(), &records, size, 0);
        let (lines, context) = run_with_checkpoint(pattern.clone(), &records, size, 0, checkpoint);
        assert_eq!(lines, expected, "round {round}: {pattern:?}\n{records:?}");
        let dropped = |context: &crate::interface::OperatorContext| {
            context.shared.env.counters.run_dropped.load(Ordering::Relaxed)
        };
        assert_eq!(dropped(&context), dropped(&own), "round {round}: {pattern:?}");
        let same: Vec<usize> = (0..TYPES.len()).collect();
        let automaton = super::super::automaton::Automaton::new(&pattern, &same).unwrap();
        with_followers += usize::from(automaton.traits.is_some());
        matches += lines.len();
    }
    assert!(matches > 600 && with_followers > 200, "{matches} matches, {with_followers} with followers");
}

/// This keeps the cost per record independent of the number of runs.
#[test]
fn shared_captures_are_stored_once() {
    let context = context(sequence("A+ B C"), 0);
    let rarog_plan::plan::Op::Sequence(plan) = &context.node().op else { panic!("the node is a sequence") };
    let mut operator = ClockedOperator::new(Box::new(Operation::new(&plan.clone(), &context).unwrap()), &context);
    let mut feed = |seq: u64, letter: char| {
        let records: Vec<Record> = (0..1000).map(|number| Record(letter, number, 0, seq as i64)).collect();
        let chunk = Chunk { seq, clocks: vec![seq as i64 * SECOND; 1000].into(), ..Chunk::default() };
        let ports = TYPES.iter().map(|name| rows(&records, name.chars().next().unwrap())).collect();
        assert!(operator.apply(&Arc::new(chunk), ports, &context).is_none());
        let runs = &mut operator.operator.detector.store.runs;
        let (partition, _) = runs.take_changed(&mut SnapshotWriter::default())[0];
        let of = runs.partition(partition);
        (of.runs, of.captured, runs.of_partition(partition).count())
    };
    assert_eq!(feed(1, 'A'), (1000, 1000, 1));
    assert_eq!(feed(2, 'A'), (2000, 2000, 1));
    assert_eq!(feed(3, 'B'), (2000, 2001, 1));
}

#[test]
fn equivalent_runs_share_one_leader() {
    let mut pattern = sequence("A A");
    event_mut(&mut pattern, 1).condition = Some(Expr::Binary(BinOp::Ne, Box::new(column(1)), Box::new(Expr::Of(0, 1))));
    pattern.skip = Some(MatchSkip::ToLast(1));
    let context = context(pattern.clone(), 0);
    let mut operator = ClockedOperator::new(Box::new(Operation::new(&pattern, &context).unwrap()), &context);
    let records: Vec<Record> = (0..1000).map(|number| Record('A', number, 7, 1)).collect();
    let chunk = Chunk { clocks: vec![SECOND; 1000].into(), ..Chunk::default() };
    let ports = TYPES.iter().map(|name| rows(&records, name.chars().next().unwrap())).collect();
    assert!(operator.apply(&Arc::new(chunk), ports, &context).is_none());
    assert_eq!(
        (operator.operator.detector.store.runs.open(), operator.operator.detector.store.runs.leaders().count()),
        (1000, 1)
    );
}

#[test]
fn younger_run_keeps_the_iteration_that_an_expired_one_drops() {
    let mut pattern = sequence("A B C");
    add_group(&mut pattern, 1..3, 1);
    pattern.within = Some(20 * SECOND);
    let (lines, _) = run_pattern(pattern, &records("A0 A10 B11 C12 B18 C22"), 10, 0);
    assert_eq!(lines, ["(0,[11],[12])@20", "(10,[11,18],[12,22])@30"]);
}

#[test]
fn leaders_of_counts_and_groups_do_not_grow_with_the_runs() {
    let mut counted = sequence("A B+ N");
    event_mut(&mut counted, 1).min = 5;
    let mut grouped = sequence("A B C N");
    add_group(&mut grouped, 1..3, 1);
    // A run that begins within an iteration captures other records, and remains a leader.
    for (pattern, words) in [(counted, ["A", "B", "C"]), (grouped, ["A", "BC", "BBC"])] {
        let context = context(pattern.clone(), 0);
        let mut operator = ClockedOperator::new(Box::new(Operation::new(&pattern, &context).unwrap()), &context);
        let random = &mut Random(3);
        let letters: String = (0..3000).map(|_| random.pick(&words)).collect();
        let records: Vec<Record> =
            (0..).zip(letters.chars()).map(|(number, letter)| Record(letter, number, 0, 1)).collect();
        let chunk = Chunk { clocks: vec![SECOND; records.len()].into(), ..Chunk::default() };
        let ports = TYPES.iter().map(|name| rows(&records, name.chars().next().unwrap())).collect();
        assert!(operator.apply(&Arc::new(chunk), ports, &context).is_none());
        let runs = &operator.operator.detector.store.runs;
        let open = runs.open();
        let leaders = runs.leaders().count();
        assert!(open > 900 && leaders < 30, "{leaders} of {open}: {pattern:?}");
    }
}

#[test]
fn capture_limit_drops_oldest_runs() {
    let mut pattern = sequence("A A+ B");
    // Each run compares against a different first number, so none can follow another.
    event_mut(&mut pattern, 1).condition = Some(Expr::Binary(BinOp::Gt, Box::new(column(0)), Box::new(Expr::Of(0, 0))));
    let mut records: Vec<Record> = (0..1500).map(|number| Record('A', number, 0, 1)).collect();
    records.push(Record('B', 0, 0, 2));
    let (lines, context) = run_pattern(pattern, &records, 500, 0);
    let dropped = context.shared.env.counters.run_dropped.load(Ordering::Relaxed);
    // Together they would have 1500 * 1501 / 2 records; each of the oldest has nearly 1500 of them.
    assert!((80..100).contains(&dropped), "{dropped}");
    // The oldest that is left contains the others.
    assert_eq!(lines.len(), 1);
}
