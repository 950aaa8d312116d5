//! Whether the records of a stream come from windows, which decides where a later time window places them.

use crate::definitions::program::{Op, Program, Source, Stream, Window};

/// In a merge, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Records {
    Results,
    /// Computed from results alone, by a join, a sequence, a count window or a running aggregate.
    Derived,
    WithEvents,
}

#[derive(Clone, Copy)]
pub struct Origin {
    records: Records,
    /// Whether a result can arrive when the watermark is at its time.
    has_trailing_results: bool,
}

impl Origin {
    const EVENTS: Origin = Origin { records: Records::WithEvents, has_trailing_results: false };

    /// Returns the origin of the records that enter the first operator of a stream.
    pub fn of_source(program: &Program, stream: &Stream) -> Origin {
        let of = |name: &str| program.streams.iter().find(|other| other.name == name);
        let inputs = stream
            .reads()
            .into_iter()
            .map(|name| of(name).map_or(Origin::EVENTS, |of| Origin::of_results(program, of)));
        let merged = inputs.reduce(|a, b| Origin {
            records: a.records.max(b.records),
            has_trailing_results: a.has_trailing_results || b.has_trailing_results,
        });
        match (&stream.source, merged) {
            (Source::Late(_), _) | (_, None) => Origin::EVENTS,
            (Source::One(_) | Source::Merge(_), Some(merged)) => merged,
            (Source::Join(_) | Source::Sequence(_), Some(merged)) => merged.derived(),
        }
    }

    fn of_results(program: &Program, stream: &Stream) -> Origin {
        let mut origin = Origin::of_source(program, stream);
        let mut is_windowed = false;
        for op in &stream.ops {
            let is_running = matches!(op, Op::Aggregate(_)) && !std::mem::take(&mut is_windowed);
            is_windowed |= matches!(op, Op::Window(_));
            origin = origin.after(op, is_running);
        }
        origin
    }

    pub fn after(self, op: &Op, is_running_aggregate: bool) -> Origin {
        match op {
            Op::Window(Window::Count { .. }) => self.derived(),
            Op::Window(Window::Session { .. }) => Origin { records: Records::Results, has_trailing_results: true },
            Op::Window(_) => Origin { records: Records::Results, has_trailing_results: self.delays_windows() },
            _ if is_running_aggregate => self.derived(),
            _ => self,
        }
    }

    fn derived(self) -> Origin {
        Origin { records: self.records.max(Records::Derived), has_trailing_results: false }
    }

    pub fn is_derived(self) -> bool {
        self.records == Records::Derived
    }

    /// Whether a time window closes only when the watermark is past its end.
    pub fn delays_windows(self) -> bool {
        self.has_trailing_results || self.is_derived()
    }
}
