//! Streams with windows, aggregates, distinct and limit over types, streams and merges.

use super::{Area, ProgramGenerator, Readable};
use crate::definitions::expr::{Ex, Op as Binary};
use crate::definitions::program::{Calendar, Input, Item, Op, Period, Source, Stream, Window};
use crate::definitions::value::SECOND;
use crate::definitions::zones::Zone;

impl ProgramGenerator<'_> {
    /// A stream, and the fields of its results.
    pub(super) fn windowed_stream(&mut self, name: String) -> (Stream, Vec<String>) {
        let (source, mut of) = self.merged_source();
        let mut ops = Vec::new();
        self.watermark(&mut ops);
        self.filters(&mut ops, &mut of);
        let windowed = !self.random.once_in(5);
        let keys = self.keys(&of, 2);
        if !keys.is_empty() && (windowed || self.random.once_in(2)) {
            ops.push(Op::PartitionBy(keys.clone()));
        }
        let aggregated = if windowed { self.window(&mut ops, &mut of, &keys) } else { self.running(&mut ops, &mut of) };
        if aggregated && self.random.once_in(4) {
            let least = Ex::int(self.random.within(0..=3));
            ops.push(Op::Where(Ex::bin(Binary::Ge, Ex::name("nc"), least), true));
        }
        if self.random.once_in(8) {
            self.distinct_or_limit(&mut ops, &of);
        }
        if !(aggregated && self.random.once_in(6)) {
            let items = self.items(&of, windowed);
            of.fields = items.iter().map(|item| item.name.clone()).collect();
            let event = self.random.once_in(8).then(|| format!("T{name}"));
            ops.push(Op::Emit(event, items));
            if self.random.once_in(8) {
                // Downstream streams see the output of the last `.emit`.
                let items = self.items(&Readable { derived: true, ..of.clone() }, windowed);
                of.fields = items.iter().map(|item| item.name.clone()).collect();
                ops.push(Op::Emit(None, items));
            }
        }
        of.fields.retain(|field| field != "_partition");
        (Stream { name, source, ops }, of.fields)
    }

    /// Generates a stream over the late records of a windowed stream.
    pub(super) fn late_stream(&mut self, name: String) -> (Stream, Vec<String>) {
        let has_late = |stream: &&Stream| {
            let windowed = |op: &Op| matches!(op, Op::Window(window) if !matches!(window, Window::Count { .. }));
            let made = |op: &Op| matches!(op, Op::Process(_));
            stream.ops.iter().any(windowed) && !stream.ops.iter().any(made) && matches!(stream.source, Source::One(_))
        };
        let with_late: Vec<Stream> = self.program.streams.iter().filter(has_late).cloned().collect();
        if with_late.is_empty() {
            return self.windowed_stream(name);
        }
        let of = self.random.pick(&with_late);
        // A `.select` may precede the window, so read only the fields that reach the window.
        let before = of.ops.iter().take_while(|op| !matches!(op, Op::Window(_)));
        let selected = before.filter_map(|op| if let Op::Select(items) = op { Some(items) } else { None }).last();
        let source = self.readable.iter().find(|readable| of.reads().contains(&readable.name.as_str()));
        let fields = match (selected, source) {
            (Some(items), _) => items.iter().map(|item| item.name.clone()).collect(),
            (None, Some(source)) => source.fields.clone(),
            (None, None) => Vec::new(),
        };
        let readable = Readable { name: of.name.clone(), fields, derived: true };
        let items = self.items(&readable, false);
        let fields = items.iter().map(|item| item.name.clone()).collect();
        (Stream { name, source: Source::Late(of.name), ops: vec![Op::Emit(None, items)] }, fields)
    }

    /// One type or stream, or a merge of several.
    pub(super) fn merged_source(&mut self) -> (Source, Readable) {
        let first = self.readable();
        if !self.random.once_in(3) {
            return (Source::One(first.name.clone()), first);
        }
        let mut fields = first.fields.clone();
        let mut of = vec![first];
        for _ in 0..1 + self.random.below(2) {
            let other = self.readable();
            if !of.iter().any(|known| known.name == other.name) || self.random.once_in(3) {
                fields.retain(|field| other.fields.contains(field));
                of.push(other);
            }
        }
        let mut inputs = Vec::new();
        for readable in &of {
            let condition = self.random.once_in(3).then(|| self.condition(readable, 1));
            let twice = of.iter().filter(|other| other.name == readable.name).count() > 1;
            let name = if twice { format!("I{}", inputs.len()) } else { readable.name.clone() };
            inputs.push(Input { of: readable.name.clone(), name, condition });
        }
        let derived = of.iter().all(Readable::is_exact);
        (Source::Merge(inputs), Readable { name: String::new(), fields, derived })
    }

    pub(super) fn watermark(&mut self, ops: &mut Vec<Op>) {
        if self.random.once_in(3) {
            let tolerance = self.random.pick(&[0, 1, 2, 5, 8]) * self.pace.unit;
            ops.push(Op::OutOfOrder(tolerance));
        }
    }

    /// Adds the operators that precede the window.
    pub(super) fn filters(&mut self, ops: &mut Vec<Op>, of: &mut Readable) {
        if self.random.once_in(3) {
            ops.push(Op::Where(self.condition(of, 2), false));
        }
        if self.random.once_in(5) {
            let items = self.items(of, false);
            of.fields = items.iter().map(|item| item.name.clone()).collect();
            of.derived = true;
            ops.push(Op::Select(items));
        }
        if self.random.once_in(6) {
            self.distinct_or_limit(ops, of);
        }
    }

    pub(super) fn distinct_or_limit(&mut self, ops: &mut Vec<Op>, of: &Readable) {
        if self.random.once_in(4) {
            ops.push(Op::Limit(1 + self.random.below(12)));
            return;
        }
        let mut by: Vec<Ex> = Vec::new();
        for _ in 0..1 + self.random.below(2) {
            by.extend(self.field(of, "kvns").map(Ex::Name));
        }
        // Only compare whole records if they come from a stream, which omits nulls, and have no inexact numbers.
        let whole = of.is_exact();
        if whole && self.random.once_in(3) {
            by.clear();
        }
        let within = self.random.once_in(2).then(|| self.span());
        if whole || !by.is_empty() {
            ops.push(Op::Distinct(by, within));
        }
    }

    /// Picks up to `max` keys, often none.
    pub(super) fn keys(&mut self, of: &Readable, max: usize) -> Vec<Item> {
        let mut keys: Vec<Item> = Vec::new();
        for _ in 0..self.random.below(max + 1) {
            let computed = self.random.once_in(8);
            let Some(field) = self.field(of, "ksnk") else { continue };
            let key = if computed {
                Item { name: "ke".into(), value: Ex::bin(Binary::Coalesce, Ex::Name(field), Ex::int(7)) }
            } else {
                Item { name: field.clone(), value: Ex::Name(field) }
            };
            if !keys.iter().any(|other| other.name == key.name) {
                keys.push(key);
            }
        }
        keys
    }

    pub(super) fn bounds(&mut self) -> Window {
        if let Some(zone) = self.pace.zone(self.random)
            && !self.random.once_in(4)
        {
            return Window::Calendar(self.calendar(zone));
        }
        match self.random.below(8) {
            0..3 => Window::Time { size: self.span(), slide: None },
            3..5 => {
                let a = self.span();
                let b = self.span();
                Window::Time { size: a.max(b), slide: Some(a.min(b)) }
            }
            5 => Window::Session { gap: self.span() },
            6 => Window::Count { size: 1 + self.random.below(5), slide: None },
            _ => {
                let size = 1 + self.random.below(9);
                Window::Count { size, slide: Some(1 + self.random.below(size)) }
            }
        }
    }

    fn calendar(&mut self, zone: &'static Zone) -> Calendar {
        let hour = 3_600 * SECOND;
        let period = match self.random.below(10) {
            0..6 => {
                let size =
                    self.random.pick(&[hour / 2, hour / 4 * 3, hour, hour, 2 * hour, 7 * hour, 24 * hour, 24 * hour]);
                Period::Time { size, slide: None }
            }
            6..8 => {
                let slide = self.random.pick(&[hour / 2, hour, 2 * hour, 6 * hour, 24 * hour]);
                Period::Time { size: slide * self.random.within(1..=9), slide: Some(slide) }
            }
            8 => Period::Week,
            _ => self.random.pick(&[Period::Month, Period::Year]),
        };
        let length = if let Period::Time { size, .. } = period { size } else { 7 * 24 * hour };
        let offset =
            if self.random.once_in(2) { 0 } else { self.random.within(1 - length / SECOND..=length / SECOND - 1) };
        let zone = (!self.random.once_in(8)).then_some(zone);
        Calendar { period, offset: offset / 900 * 900 * SECOND, zone }
    }

    /// Adds a window and usually an aggregate. Returns whether it added an aggregate.
    fn window(&mut self, ops: &mut Vec<Op>, of: &mut Readable, keys: &[Item]) -> bool {
        let bounds = self.bounds();
        let corrects = self.area == Area::Lateness || (self.area == Area::Rollups && self.random.once_in(2));
        let late = corrects && matches!(bounds, Window::Time { .. } | Window::Calendar(_));
        let mut between = true;
        if late && !self.random.once_in(3) {
            let lateness = self.span();
            ops.push(Op::AllowedLateness(lateness));
            between = false;
        }
        if !keys.is_empty() && self.random.once_in(8) {
            // A record keeps its keys when its fields change.
            let items = self.items(of, false);
            if self.random.once_in(2) {
                // Records emitted by a function inherit the key of the input record.
                let mut emits = vec![items.clone()];
                if self.random.once_in(2) {
                    let other = |item: &Item| Item { value: self.number(of, 1), ..item.clone() };
                    emits.push(items.iter().map(other).collect());
                }
                ops.push(Op::Process(emits));
            } else {
                ops.push(Op::Select(items.clone()));
            }
            of.fields = items.iter().map(|item| item.name.clone()).collect();
            of.derived = true;
        }
        ops.push(Op::Window(bounds));
        let aggregated = !self.random.once_in(5);
        between |= !aggregated;
        if between && self.random.once_in(6) {
            let after_start = Ex::bin(Binary::Gt, Ex::EventTime(None), Ex::name("window_start"));
            ops.push(Op::Where(if self.random.once_in(3) { after_start } else { self.condition(of, 1) }, false));
        }
        let by =
            if between && self.random.once_in(if aggregated { 8 } else { 3 }) { self.field(of, "kns") } else { None };
        if let Some(by) = by {
            let within = (aggregated && self.random.once_in(2)).then_some(self.pace.unit);
            ops.push(Op::Distinct(vec![Ex::Name(by)], within));
        }
        if !aggregated {
            return false;
        }
        let mut keys = keys.to_vec();
        if self.random.once_in(8) {
            let other = self.keys(of, 1);
            if !other.is_empty() {
                ops.push(Op::PartitionBy(other.clone()));
                keys = other;
            }
        }
        self.aggregate_op(ops, of, &keys, true);
        true
    }

    fn running(&mut self, ops: &mut Vec<Op>, of: &mut Readable) -> bool {
        if self.random.once_in(2) {
            ops.retain(|op| !matches!(op, Op::PartitionBy(_)));
            return false;
        }
        let keys = ops.iter().find_map(|op| if let Op::PartitionBy(keys) = op { Some(keys.clone()) } else { None });
        self.aggregate_op(ops, of, &keys.unwrap_or_default(), false);
        true
    }

    pub(super) fn aggregate_op(&mut self, ops: &mut Vec<Op>, of: &mut Readable, keys: &[Item], windowed: bool) {
        let items = self.aggregates(of, keys, windowed);
        of.fields = keys.iter().chain(&items).map(|item| item.name.clone()).collect();
        of.fields.dedup();
        if !keys.is_empty() {
            of.fields.push("_partition".into());
        }
        of.derived = true;
        ops.push(Op::Aggregate(items));
    }
}
