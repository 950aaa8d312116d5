//! A test case: a program and its input. It passes if the engine matches the reference model for every chunking and
//! distribution.

use crate::definitions::compare::ExpectedOutputs;
use crate::definitions::define;
use crate::definitions::engine::{self, EngineOutput, Refused, Setting};
use crate::definitions::events::{Event, Format};
use crate::definitions::program::{Program, Source};
use crate::definitions::record::Output;
use crate::definitions::sums;
use crate::definitions::text::vpl;
use rarog_lang::input_end::InputEnd;

/// A program and its input.
#[derive(Clone, Debug)]
pub struct Case {
    pub program: Program,
    /// Input events in arrival order.
    pub events: Vec<Event>,
    /// The input encoding.
    pub format: Format,
}

/// The result of checking a case.
pub enum Verdict {
    /// The engine agrees.
    Agrees,
    /// This build does not run the program.
    Unsupported,
    /// The case is too expensive for the reference model.
    TooLong,
    /// The engine disagrees with the reference model.
    Differs(String),
}

impl Case {
    /// Checks the case under each of `settings`, and a sequence also with undecided absences.
    pub fn check(&self, settings: &[Setting]) -> Verdict {
        let text = vpl(&self.program);
        let compiled = match engine::prepare(&text) {
            Ok(compiled) => compiled,
            Err(Refused::Unsupported) => return Verdict::Unsupported,
            Err(Refused::Invalid(diagnostics)) => {
                return Verdict::Differs(format!("the program is refused:\n{diagnostics}"));
            }
        };
        if self.depends_on_keys() {
            return Verdict::Unsupported;
        }
        let lines = self.format.lines(&self.events);
        let has_sequence = self.program.streams.iter().any(|stream| matches!(stream.source, Source::Sequence(_)));
        let closing = settings.last().map(|last| Setting { end: InputEnd::Close, ..*last });
        for settings in [settings, if has_sequence { closing.as_slice() } else { &[] }] {
            let Some(Setting { end, .. }) = settings.first() else { continue };
            let Some(expected) = self.expected(*end) else { return Verdict::TooLong };
            for setting in settings {
                let answer = compiled.run(self.format, &lines, *setting);
                if let Err(message) = answer.and_then(|answer| compare(&answer, &expected)) {
                    return Verdict::Differs(format!("with {setting:?}: {message}"));
                }
            }
        }
        Verdict::Agrees
    }

    /// See [`define::Outcome::depends_on_keys`].
    pub fn depends_on_keys(&self) -> bool {
        let is_default = |stream| !define::is_explicit(&self.program, stream);
        self.program.streams.iter().any(|stream| stream.is_keyed_by_time() && is_default(stream))
            && define::run(&self.program, &self.events, InputEnd::Flush).is_some_and(|outcome| outcome.depends_on_keys)
    }

    /// Returns the reference model's output lines and late record count, or `None` if the case is too expensive.
    pub fn expected(&self, end: InputEnd) -> Option<(String, usize)> {
        let outcome = define::run(&sums::typed(&self.program), &self.events, end)?;
        Some((outcome.outputs.iter().map(Output::line).collect(), outcome.late))
    }
}

pub fn compare(answer: &EngineOutput, (outputs, late): &(String, usize)) -> Result<(), String> {
    ExpectedOutputs::parse(&answer.outputs)?.compare(&ExpectedOutputs::parse(outputs)?)?;
    let wanted = if *late > 0 { [("late", *late)].into() } else { Default::default() };
    if answer.dead == wanted {
        return Ok(());
    }
    Err(format!("dead letters: expected {wanted:?}, got {:?}", answer.dead))
}
