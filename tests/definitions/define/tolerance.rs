//! For how long a stream without `out_of_order` waits (docs/language/time.md, "Disorder").

use crate::definitions::program::{Op, Program, Stream, Window};
use crate::definitions::value::SECOND;

const MINUTE: i128 = 60 * SECOND as i128;

/// For each record that was out of order, the clock at its arrival and how far it was behind.
#[derive(Default)]
pub struct ShownDisorder(Vec<(i128, i128)>);

impl ShownDisorder {
    pub fn add(&mut self, clock: i128, time: i128) {
        if (1..=MINUTE).contains(&(clock - time)) {
            self.0.push((clock, clock - time));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ten minutes are counted in whole seconds.
    pub fn tolerance(&self, now: i128) -> i128 {
        let seconds = |time: i128| time.div_euclid(SECOND.into());
        let recent = self.0.iter().filter(|(clock, _)| seconds(now) - seconds(*clock) <= 600);
        recent.map(|(_, behind)| MINUTE.min(2 * behind)).max().unwrap_or(0)
    }
}

fn producers<'p>(program: &'p Program, stream: &'p Stream) -> impl Iterator<Item = &'p Stream> {
    program.streams.iter().filter(|other| stream.reads().contains(&other.name.as_str()))
}

/// Whether the stream or one that it reads sets `out_of_order`, even to zero.
pub fn is_explicit(program: &Program, stream: &Stream) -> bool {
    stream.ops.iter().any(|op| matches!(op, Op::OutOfOrder(_)))
        || producers(program, stream).any(|producer| is_explicit(program, producer))
}

/// A stream with `out_of_order` still waits for the windows that it reads.
pub fn has_tolerance(program: &Program, stream: &Stream) -> bool {
    !is_explicit(program, stream) || reads_tolerant_window(program, stream)
}

fn reads_tolerant_window(program: &Program, stream: &Stream) -> bool {
    let fires = |op: &Op| matches!(op, Op::Window(window) if !matches!(window, Window::Count { .. }));
    producers(program, stream).any(|producer| {
        producer.ops.iter().any(fires) && !is_explicit(program, producer) || reads_tolerant_window(program, producer)
    })
}
