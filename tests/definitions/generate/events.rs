//! Random inputs with timestamp ties and gaps, out-of-order arrival within and beyond the tolerance, nulls, missing
//! fields, and mixed ints and floats.

use crate::definitions::events::{Event, Format};
use crate::definitions::program::{FieldType, Program, Source, Stream};
use crate::definitions::value::{MILLI, V};
use rarog_testkit::Random;

use super::pace::Pace;
use super::{FIELDS, TYPES};

/// Longest input.
const MAX_EVENTS: usize = 45;
/// A lower limit for multiway or nested joins, because the reference model tries every combination.
const MAX_MULTIWAY_JOIN_EVENTS: usize = 11;

/// Generates input for a program.
pub fn make(random: &mut Random, program: &Program, pace: Pace) -> (Vec<Event>, Format) {
    let format = if random.once_in(2) { Format::Evt } else { Format::Jsonl };
    let reads = |name: &&&str| program.streams.iter().any(|stream| stream.reads().contains(name));
    let mut types: Vec<&str> = TYPES.iter().filter(reads).copied().collect();
    if types.is_empty() || random.once_in(8) {
        types.push("Other");
    }
    let tolerance = program.streams.iter().map(|stream| stream.out_of_order()).max().unwrap_or(0);
    let disorder = random.pick(&[0, 3, 3, 8]);
    let keys = random.pick(&[1, 2, 3, 6]);
    let mut clock = pace.begin + random.pick(&[0, 1, 12]) * pace.unit;
    let mut events = Vec::new();
    let is_join = |name: &str| {
        let named = |stream: &&Stream| stream.name == name;
        program.streams.iter().find(named).is_some_and(|stream| matches!(stream.source, Source::Join(_)))
    };
    let many = |stream: &Stream| match &stream.source {
        Source::Join(join) => join.inputs.len() > 2 || join.inputs.iter().any(|input| is_join(&input.of)),
        _ => false,
    };
    let max_events = if program.streams.iter().any(many) { MAX_MULTIWAY_JOIN_EVENTS } else { MAX_EVENTS };
    for _ in 0..random.below(max_events) {
        clock += step(random, pace.unit);
        let back = if disorder > 0 && random.once_in(disorder) { disordered(random, tolerance, pace.unit) } else { 0 };
        let time = (clock - back).max(0) / MILLI * MILLI;
        let of = random.pick(&types);
        let mut fields = fields(random, program, of, keys);
        if format == Format::Jsonl {
            fields.insert(0, ("ts".into(), V::Int(time / MILLI)));
        }
        events.push(Event { of: of.into(), time, fields });
    }
    (events, format)
}

fn step(random: &mut Random, unit: i64) -> i64 {
    match random.below(12) {
        0..3 => 0,
        3..5 => unit / 2,
        5..9 => unit,
        9 => 2 * unit,
        10 => random.within(1..=3000) * (unit / 1000),
        _ => random.pick(&[5, 11, 30, 200]) * unit,
    }
}

/// Picks an event's lag behind the clock: within, at or beyond the tolerance.
fn disordered(random: &mut Random, tolerance: i64, unit: i64) -> i64 {
    match random.below(4) {
        0 => tolerance,
        1 if tolerance > 0 => random.within(0..=tolerance),
        2 => tolerance + random.pick(&[1, 500, 1000]) * (unit / 1000),
        _ => random.within(0..=15) * unit,
    }
}

fn fields(random: &mut Random, program: &Program, of: &str, keys: usize) -> Vec<(String, V)> {
    let declared = program.events.iter().find(|(name, _)| name == of).map(|(_, fields)| fields);
    let mut fields = Vec::new();
    for name in FIELDS {
        if random.once_in(12) {
            continue;
        }
        let ty = declared.and_then(|fields| fields.iter().find(|(field, _)| field == name)).map(|(_, ty)| *ty);
        let value = if random.once_in(15) { V::Null } else { value(random, name, ty, keys) };
        fields.push((name.into(), value));
    }
    if random.once_in(3) {
        random.shuffle(&mut fields);
    }
    fields
}

fn value(random: &mut Random, name: &str, ty: Option<FieldType>, keys: usize) -> V {
    let small = random.within(-2..=9);
    match name {
        "k" => match random.below(8) {
            0..4 => V::Int(random.below(keys) as i64),
            4 => V::Float(random.below(keys) as f64),
            5 => V::Str(random.below(keys).to_string()),
            _ => V::Str(random.pick(&["a", "b", "c"]).into()),
        },
        "n" => V::Int(small),
        "s" => V::Str(random.pick(&["x", "y", "z", "x y", "é", ""]).into()),
        _ => match random.below(10) {
            0..4 => V::Int(small),
            4..9 => V::Float(small as f64 / 4.0),
            // A string where a number is expected. Fields with a declared type always conform to it.
            _ if ty.is_none_or(|ty| ty == FieldType::Any) => V::Str("none".into()),
            _ => V::Int(small),
        },
    }
}
