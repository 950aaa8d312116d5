//! Event-time operators must produce the same results for any arrival order within the `out_of_order` tolerance.
//!
//! Uses those programs of the other areas that depend only on event time. Timestamps are made unique, because ties are
//! broken by arrival order.

use crate::definitions::case::{Case, compare};
use crate::definitions::decided::is_deterministic_when_shuffled;
use crate::definitions::engine::{self, EngineOutput, Setting};
use crate::definitions::events::Event;
use crate::definitions::generate::{self, Area};
use crate::definitions::program::{Op, Program, Source, Window};
use crate::definitions::run::{SEED, seeds};
use crate::definitions::text::vpl;
use crate::definitions::value::{MILLI, SECOND, V};
use rarog_testkit::Random;

/// The tolerance of every stream.
const TOLERANCE: i64 = 5 * SECOND;
/// At least one in this many programs must depend only on event time.
const SHARE: u64 = 8;

/// Checks `programs` seeds, unless the environment overrides them.
pub fn all(programs: u64) {
    let seeds = seeds(programs);
    let count = seeds.end - seeds.start;
    let mut agreed = 0;
    for seed in seeds {
        let area = [Area::Windows, Area::Joins, Area::Sequences][(seed % 3) as usize];
        let mut case = generate::case(area, seed);
        if !is_event_time_only(&case.program) || !is_deterministic_when_shuffled(&case.program) {
            continue;
        }
        set_tolerance(&mut case.program);
        make_times_unique(&mut case);
        if let Err(message) = check(&case, seed) {
            let lines = case.format.lines(&case.events);
            panic!("seed {seed}, in order of time:\n{}{lines}{message}\nAgain: {SEED}={seed}", vpl(&case.program));
        }
        agreed += 1;
    }
    assert!(
        count < 2 * SHARE || agreed >= count / SHARE,
        "only {agreed} of {count} programs depend only on event time"
    );
    println!("shuffled: {agreed} programs agree");
}

/// Returns whether no operator depends on arrival order or could need more than the tolerance.
fn is_event_time_only(program: &Program) -> bool {
    program.streams.iter().all(|stream| {
        let mut windowed = false;
        // Records that a window releases together are in arrival order.
        let aggregates = stream.ops.iter().any(|op| matches!(op, Op::Aggregate(_)));
        stream.ops.iter().all(|op| match op {
            Op::Window(window) => {
                windowed = true;
                !matches!(window, Window::Count { .. }) && aggregates
            }
            Op::Aggregate(_) => windowed,
            Op::Distinct(..) | Op::Limit(_) | Op::AllowedLateness(_) => false,
            _ => true,
        }) && !matches!(stream.source, Source::Late(_))
    })
}

fn set_tolerance(program: &mut Program) {
    for stream in &mut program.streams {
        stream.ops.retain(|op| !matches!(op, Op::OutOfOrder(_)));
        stream.ops.insert(0, Op::OutOfOrder(TOLERANCE));
    }
}

/// Sorts the events by time and makes their timestamps unique.
fn make_times_unique(case: &mut Case) {
    case.events.sort_by_key(|event| event.time);
    let mut last = -MILLI;
    for event in &mut case.events {
        event.time = event.time.max(last + MILLI);
        last = event.time;
        if let Some((_, time)) = event.fields.iter_mut().find(|(name, _)| name == "ts") {
            *time = V::Int(event.time / MILLI);
        }
    }
}

/// Reorders the events so that none lags an earlier arrival by more than the tolerance.
fn shuffle(events: &[Event], random: &mut Random) -> Vec<Event> {
    let mut arrivals: Vec<(i64, &Event)> =
        events.iter().map(|event| (event.time + random.within(0..=TOLERANCE / MILLI) * MILLI, event)).collect();
    arrivals.sort_by_key(|(arrives, _)| *arrives);
    arrivals.into_iter().map(|(_, event)| event.clone()).collect()
}

fn check(case: &Case, seed: u64) -> Result<(), String> {
    let Ok(compiled) = engine::prepare(&vpl(&case.program)) else { return Err("the program is refused".into()) };
    let Some((outputs, late)) = case.expected(Setting::PLAIN.end) else { return Ok(()) };
    let expected = (by_time(&outputs), late);
    let mut random = Random::scrambled(seed);
    for setting in generate::settings(seed) {
        let lines = case.format.lines(&shuffle(&case.events, &mut random));
        let answer = compiled.run(case.format, &lines, setting)?;
        let answer = EngineOutput { outputs: by_time(&answer.outputs), ..answer };
        compare(&answer, &expected).map_err(|message| format!("{lines}with {setting:?}: {message}"))?;
    }
    Ok(())
}

/// Sorts outputs by time, because streams without event-time operators emit in arrival order.
fn by_time(outputs: &str) -> String {
    let time = |line: &&str| line.split("\"timestamp\":").nth(1).map(|rest| rest[..rest.len().min(32)].to_string());
    let mut lines: Vec<&str> = outputs.lines().collect();
    lines.sort_by_cached_key(time);
    lines.iter().map(|line| format!("{line}\n")).collect()
}
