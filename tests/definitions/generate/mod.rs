//! Seeded random programs and inputs. The first letter of a field name encodes its type: `k` any key, `v` int or float,
//! `n` int, `s` string, `a` array, `t` timestamp. `r` is a number whose last digits depend on summation order, so it is
//! never used in conditions or keys.

mod events;
mod exprs;
mod joins;
mod late;
mod merges;
mod pace;
mod remember;
mod rollups;
mod sequences;
mod steps;
mod windows;

use crate::definitions::case::Case;
use crate::definitions::decided::is_deterministic;
use crate::definitions::engine::{Setting, has_error};
use crate::definitions::program::{FieldType, Op, Program, Source, Stream};
use crate::definitions::text::vpl;
use pace::Pace;
use rarog_lang::input_end::InputEnd;
use rarog_testkit::Random;

/// The part of the language under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// Windows, aggregates, distinct, limit, merges, running aggregates.
    Windows,
    /// Allowed lateness and `late(S)`.
    Lateness,
    /// Joins, and windows over them.
    Joins,
    /// Sequences and patterns, and windows over them.
    Sequences,
    /// Sequences with counts, contiguity per step, `.until` and groups.
    Steps,
    /// `.remember`, before and after windows.
    Remember,
    /// Streams that fork and merge again.
    Merges,
    /// Windows over the results of windows, also merged with events, and the order of their results.
    Rollups,
    /// The order of the late records of joins and sequences.
    Late,
    /// The order of the keys that a window fires together.
    Keys,
}

/// An event type or stream that can serve as an input.
#[derive(Clone, Debug)]
pub struct Readable {
    /// Type or stream.
    pub name: String,
    /// Field names.
    pub fields: Vec<String>,
    /// Whether this is a stream, or a merge of streams without inexact numbers. If so, nulls are omitted and all values
    /// have the expected type.
    pub derived: bool,
}

impl Readable {
    /// Returns whether whole records can be compared exactly.
    fn is_exact(&self) -> bool {
        self.derived && !self.fields.iter().any(|field| field.starts_with('r'))
    }
}

/// Generates a random program.
pub struct ProgramGenerator<'r> {
    random: &'r mut Random,
    area: Area,
    pace: Pace,
    program: Program,
    readable: Vec<Readable>,
}

/// Input event types.
const TYPES: [&str; 4] = ["A", "B", "C", "D"];
const FIELDS: [&str; 4] = ["k", "v", "n", "s"];

/// Generates the case for a seed. Where the model would need the rules for keys, sequences and joins get the strict rule.
pub fn case(area: Area, seed: u64) -> Case {
    let mut case = any_case(area, seed);
    if case.depends_on_keys() {
        for stream in case.program.streams.iter_mut().filter(|stream| stream.is_keyed_by_time()) {
            if !stream.ops.iter().any(|op| matches!(op, Op::OutOfOrder(_))) {
                stream.ops.insert(0, Op::OutOfOrder(0));
            }
        }
    }
    case
}

pub fn any_case(area: Area, seed: u64) -> Case {
    let mut random = Random::scrambled(seed);
    loop {
        let pace = Pace::pick(area, &mut random);
        let program = program(area, pace, &mut random);
        // The generator tracks neither types nor conflicting step clauses, so retry on these errors. With
        // E0801, a stored program truncates a quotient, which the language does not.
        let unforeseen: &[&str] =
            if area == Area::Steps { &["E0301", "E0403", "E0405", "E0801", "E0905"] } else { &["E0301", "E0801"] };
        if is_deterministic(&program) && !has_error(&vpl(&program), unforeseen) {
            let (events, format) = events::make(&mut random, &program, pace);
            let mut case = Case { program, events, format };
            // Joins of joins have many more rows than there are events.
            while matches!(area, Area::Joins | Area::Late) && case.expected(InputEnd::Flush).is_none() {
                case.events.truncate(case.events.len() / 2);
            }
            return case;
        }
    }
}

/// Returns the settings for a seed: one chunk on one worker, plus a seed-dependent chunk size, thread count and process
/// count, and for every second seed the same with tiny slices. About half of the seeds also restart from checkpoints.
pub fn settings(seed: u64) -> Vec<Setting> {
    let at = seed as usize;
    let rows = [1, 7, 1, 3][at % 4];
    let cut = [None, Some(1), None, Some(3), Some(5)][at / 4 % 5];
    let other = Setting {
        rows,
        workers: [1, 2, 4, 1, 2][at % 5],
        processes: [1, 2, 3][at % 3],
        cut: cut.map(|chunks| chunks * 7usize.div_ceil(rows)),
        ..Setting::PLAIN
    };
    let sliced =
        Setting { rows: [4096, 20][at / 7 % 2], cut: None, slice_rows: Some([1, 2, 1, 5][at / 2 % 4]), ..other };
    [Setting::PLAIN, other].into_iter().chain(at.is_multiple_of(2).then_some(sliced)).collect()
}

fn program(area: Area, pace: Pace, random: &mut Random) -> Program {
    let fields = || FIELDS.map(String::from).to_vec();
    let readable = TYPES[..1 + random.below(3)]
        .iter()
        .map(|name| Readable { name: (*name).into(), fields: fields(), derived: false })
        .collect();
    let mut generator = ProgramGenerator { random, area, pace, program: Program::default(), readable };
    generator.declare();
    let count = match area {
        Area::Merges => 3 + generator.random.below(4),
        Area::Rollups => 2 + generator.random.below(3),
        Area::Steps => 1,
        Area::Keys => 2 + generator.random.below(2),
        Area::Late => 3 + generator.random.below(2),
        _ => 1 + generator.random.below(3),
    };
    for index in 0..count {
        let name = format!("S{index}");
        let (stream, fields) = match area {
            Area::Joins if index == 0 || generator.random.once_in(2) => generator.joined_stream(name),
            Area::Sequences if index == 0 || generator.random.once_in(2) => generator.sequence_stream(name),
            Area::Steps => generator.sequence_stream(name),
            Area::Remember if index + 1 == count || generator.random.once_in(2) => generator.remembering_stream(name),
            Area::Merges if index + 1 < count && !generator.random.once_in(4) => generator.plain_stream(name),
            Area::Merges if !generator.random.once_in(8) => generator.positional_stream(name),
            Area::Rollups if index > 0 && generator.random.once_in(3) => generator.ordered_rollup(name),
            Area::Keys if index + 1 == count => generator.numbered_keys(name),
            Area::Keys => generator.keyed_counts(name),
            Area::Late if index + 1 == count => generator.first_late_records(name),
            Area::Late if index + 2 < count => generator.plain_stream(name),
            Area::Late if generator.random.once_in(2) => generator.joined_stream(name),
            Area::Late => generator.sequence_stream(name),
            _ if generator.random.once_in(8) && matches!(area, Area::Lateness | Area::Rollups) => {
                generator.late_stream(name)
            }
            _ => generator.windowed_stream(name),
        };
        generator.add(stream, fields);
    }
    if generator.random.once_in(2) {
        // Program order need not match dependency order.
        generator.random.shuffle(&mut generator.program.streams);
    }
    generator.program
}

impl ProgramGenerator<'_> {
    fn add(&mut self, stream: Stream, fields: Vec<String>) {
        let late = matches!(stream.source, Source::Late(_));
        if !late && !fields.is_empty() {
            // Streams over late records may not use event-time operators, so they are not offered as inputs.
            self.readable.push(Readable { name: stream.name.clone(), fields, derived: true });
        }
        self.program.streams.push(stream);
    }

    /// Declares some types: their columns have a type, and ints of float fields are converted.
    fn declare(&mut self) {
        for readable in self.readable.clone() {
            if self.random.once_in(3) {
                let fields = readable.fields.iter().map(|field| {
                    let ty = match &field[..1] {
                        "v" if self.random.once_in(2) => FieldType::Float,
                        "n" => FieldType::Int,
                        "s" => FieldType::Str,
                        _ => FieldType::Any,
                    };
                    (field.clone(), ty)
                });
                let fields = fields.collect();
                self.program.events.push((readable.name, fields));
            }
        }
    }

    /// Picks an input, favoring the most recent.
    fn readable(&mut self) -> Readable {
        let all = self.readable.len();
        let is_newest = if self.area == Area::Rollups { !self.random.once_in(4) } else { self.random.once_in(2) };
        let index = if is_newest { all - 1 } else { self.random.below(all) };
        self.readable[index].clone()
    }

    /// Picks a duration.
    fn span(&mut self) -> i64 {
        self.random.pick(&[1, 2, 2, 3, 4, 5, 5, 7, 10, 10, 20]) * self.pace.unit
            / if self.random.once_in(6) { 2 } else { 1 }
    }
}
