//! Sequences and patterns: every kind of element, every strategy.

use super::{Area, ProgramGenerator, Readable};
use crate::definitions::expr::{Agg, Ex, Op as Binary};
use crate::definitions::program::{Clauses, Element, Item, Mode, Op, Sequence, Skip, Source, Step, Stream, Times};
use crate::definitions::value::SECOND;

/// A step that already has an alias.
#[derive(Clone)]
pub(super) struct Named {
    alias: String,
    of: Readable,
    pub many: bool,
}

impl ProgramGenerator<'_> {
    /// A sequence, and the fields of its results.
    pub(super) fn sequence_stream(&mut self, name: String) -> (Stream, Vec<String>) {
        let mut sequence = Sequence {
            mode: self.random.pick(&[Mode::Next, Mode::Next, Mode::Strict, Mode::Any]),
            ..Sequence::default()
        };
        let mut named = Vec::new();
        let has_clauses = self.area == Area::Steps;
        // Guards, keys and limits would end most of these runs before they meet.
        if self.area == Area::Sequences && self.random.once_in(6) {
            let alternatives = vec![self.converging_steps(&mut named)];
            let sequence =
                Sequence { mode: Mode::Next, alternatives, within: Some(30 * SECOND), ..Sequence::default() };
            return self.emitting_matches(name, sequence, &named);
        }
        if has_clauses && self.random.once_in(2) {
            sequence.mode = Mode::Next;
        }
        let kleene = self.random.once_in(2);
        let prefixes = !has_clauses && kleene && sequence.mode != Mode::Any && self.random.once_in(3);
        let alternatives = if self.random.once_in(6) { 2 } else { 1 };
        let mut per_alternative = Vec::new();
        for _ in 0..alternatives {
            let before = named.len();
            let elements = if has_clauses {
                self.elements_with_clauses(&mut sequence, &mut named)
            } else if prefixes {
                self.steps_after_kleene(sequence.mode, &mut named)
            } else {
                self.elements(sequence.mode, kleene, &mut named)
            };
            per_alternative.push(before..named.len());
            sequence.alternatives.push(elements);
        }
        if !has_clauses && self.random.once_in(4) {
            self.limit_steps(&mut sequence);
        }
        if self.random.once_in(6) {
            let not = self.guard(&named);
            sequence.nots.push(not);
        }
        if !self.random.once_in(3) {
            let field = self.random.pick(&["n", "k", "k", "s"]).to_string();
            let of = |name: &str| self.readable.iter().find(|readable| readable.name == name);
            let everywhere = |step: &Step| of(&step.of).is_some_and(|readable| readable.fields.contains(&field));
            if sequence.steps().all(everywhere) {
                sequence.keys.push(field);
            }
        }
        let has_kleene = named.iter().any(|named| named.many);
        let has_choice = has_kleene || sequence.steps().any(|step| step.times == Times::Optional);
        let may_branch = !has_kleene || sequence.mode == Mode::Any;
        let has_and = sequence.alternatives.iter().flatten().any(|element| matches!(element, Element::And(_)));
        sequence.each = prefixes || has_choice && !(may_branch && has_and) && self.random.once_in(4);
        if !(sequence.each && has_and) {
            self.time_absences(&mut sequence);
        }
        let has_timed_absence = sequence.clauses().any(|clauses| clauses.during.is_some());
        if self.random.once_in(8) {
            sequence.max_runs = Some(1 + self.random.below(3));
        } else if has_clauses || sequence.each && has_timed_absence {
            // Forks multiply the runs with every event.
            sequence.max_runs = Some(60);
        }
        if self.random.once_in(4) {
            let alias = self.random.pick(&named).alias;
            sequence.skip = Some(match self.random.below(5) {
                0 | 1 => Skip::PastLast,
                2 => Skip::ToNext,
                3 => Skip::ToFirst(alias),
                _ => Skip::ToLast(alias),
            });
        }
        let needed = sequence.mode == Mode::Any || sequence.alternatives.iter().any(|elements| needs_within(elements));
        if needed || has_clauses || !self.random.once_in(3) {
            sequence.within = Some(self.random.pick(&[1, 2, 3, 5, 10, 30]) * SECOND);
        }
        self.emitting_matches(name, sequence, &named)
    }

    fn emitting_matches(&mut self, name: String, sequence: Sequence, named: &[Named]) -> (Stream, Vec<String>) {
        let items = self.match_items(named);
        let fields = items.iter().map(|item| item.name.clone()).collect();
        let mut ops = Vec::new();
        self.watermark(&mut ops);
        ops.push(Op::Emit(None, items));
        (Stream { name, source: Source::Sequence(sequence), ops }, fields)
    }

    /// Adds time limits between steps, as in `sequence(a: A, …)`.
    fn limit_steps(&mut self, sequence: &mut Sequence) {
        let [elements] = &mut sequence.alternatives[..] else { return };
        if elements.iter().all(|element| matches!(element, Element::Event(_))) {
            for element in &mut elements[1..] {
                if let (Element::Event(step), true) = (element, self.random.once_in(2)) {
                    step.within = Some(self.random.pick(&[1, 2, 5]) * SECOND);
                }
            }
        }
    }

    fn elements(&mut self, mode: Mode, kleene: bool, named: &mut Vec<Named>) -> Vec<Element> {
        let groups = mode != Mode::Any;
        let count = 1 + self.random.pick(&[1, 1, 1, 2, 2, 3]);
        let mut elements: Vec<Element> = Vec::new();
        // Conditions may read what the same alternative has captured before.
        let from = named.len();
        let mut captured = from;
        for index in 0..count {
            let last = index + 1 == count;
            let before = named[from..captured].to_vec();
            let element = match self.random.below(12) {
                0 if groups => self.group(true, &before, named),
                1 => self.group(false, &before, named),
                2 if index > 0
                    && !matches!(elements[index - 1], Element::Absence(_))
                    && (!last || mode == Mode::Next) =>
                {
                    Element::Absence(self.guard(&before))
                }
                pick => {
                    let times = match pick {
                        3..7 if kleene && (index > 0 || pick == 3) => Times::Plus,
                        7 if kleene && index > 0 && !(last && mode == Mode::Any) => Times::Star,
                        8 if index > 0 && !(last && mode == Mode::Any) => Times::Optional,
                        _ => Times::Once,
                    };
                    Element::Event(self.step(times, &before, named))
                }
            };
            elements.push(element);
            captured = named.len();
        }
        elements
    }

    /// Steps whose conditions read no capture. Runs then wait alike, and one event advances or completes many of them.
    fn converging_steps(&mut self, named: &mut Vec<Named>) -> Vec<Element> {
        let first = Element::Event(self.step(Times::Once, &[], named));
        let middle = match self.random.pick(&[Times::Star, Times::Plus, Times::Once, Times::Once]) {
            Times::Once => self.group(false, &[], named),
            times => Element::Event(self.step(times, &[], named)),
        };
        let last = match self.random.below(6) {
            0 => Element::Event(self.step(Times::Once, &[], named)),
            1 => self.group(true, &[], named),
            2 => self.group(false, &[], named),
            _ => self.aliased_alternatives(named),
        };
        vec![first, middle, last]
    }

    /// An OR whose members capture under one alias.
    fn aliased_alternatives(&mut self, named: &mut Vec<Named>) -> Element {
        let steps = vec![self.step(Times::Once, &[], named), self.step(Times::Once, &[], named)];
        let alias = format!("e{}", named.len());
        named.push(Named { alias: alias.clone(), ..named[named.len() - 2].clone() });
        Element::Or(steps, Some(alias))
    }

    /// A Kleene step followed by steps that read it, whose conditions `.each()` must hold for every prefix.
    fn steps_after_kleene(&mut self, mode: Mode, named: &mut Vec<Named>) -> Vec<Element> {
        let mut elements = Vec::new();
        if self.random.once_in(2) {
            elements.push(Element::Event(self.step(Times::Once, &[], named)));
        }
        elements.push(Element::Event(self.step(Times::Plus, &[], named)));
        let kleene = named[named.len() - 1..].to_vec();
        let count = self.random.pick(&[1, 2]);
        for index in 0..count {
            let last = index + 1 == count;
            let mut element = match self.random.below(8) {
                0 => self.group(true, &kleene, named),
                1 => self.group(false, &kleene, named),
                2 => Element::Event(self.step(Times::Optional, &kleene, named)),
                3..5 if index == 0 && (!last || mode == Mode::Next) => Element::Absence(self.guard(&kleene)),
                _ => Element::Event(self.step(Times::Once, &kleene, named)),
            };
            if let Element::Event(step) | Element::Absence(step) = &mut element {
                let of = self.readable.iter().find(|readable| readable.name == step.of).cloned();
                step.condition = of.map(|of| self.step_condition(&of, &kleene, None));
            }
            elements.push(element);
        }
        elements
    }

    pub(super) fn step(&mut self, times: Times, before: &[Named], named: &mut Vec<Named>) -> Step {
        let of = self.readable();
        let many = times.repeats();
        let alias = format!("e{}", named.len());
        let own = many.then_some(alias.as_str());
        let condition = self.random.once_in(2).then(|| self.step_condition(&of, before, own));
        let monotone = match self.field(&of, "vn") {
            Some(field) if many && self.random.once_in(4) => Some((self.random.once_in(2), field)),
            _ => None,
        };
        named.push(Named { alias: alias.clone(), of: of.clone(), many });
        Step { of: of.name, alias: Some(alias), times, condition, within: None, monotone, clauses: Clauses::default() }
    }

    /// Generates a negated step.
    pub(super) fn guard(&mut self, before: &[Named]) -> Step {
        let of = self.readable();
        let condition = self.random.once_in(2).then(|| self.step_condition(&of, before, None));
        Step {
            of: of.name,
            alias: None,
            times: Times::Once,
            condition,
            within: None,
            monotone: None,
            clauses: Clauses::default(),
        }
    }

    fn group(&mut self, and: bool, before: &[Named], named: &mut Vec<Named>) -> Element {
        let count = self.random.pick(&[2, 2, 3]);
        let from = named.len();
        let mut steps: Vec<Step> = Vec::new();
        for _ in 0..count {
            // A member of an AND may read the other members' captures.
            let seen = if and { [before, &named[from..]].concat() } else { before.to_vec() };
            steps.push(self.step(Times::Once, &seen, named));
        }
        if and {
            return Element::And(steps);
        }
        if self.random.once_in(4) {
            // The group has an alias in addition to those of its members.
            let alias = format!("e{}", named.len());
            let of = named[from].of.clone();
            named.push(Named { alias: alias.clone(), of, many: false });
            return Element::Or(steps, Some(alias));
        }
        let alias = self.random.once_in(3).then(|| {
            // Members without an alias are identified by type, so their types must differ.
            let of = named[from].of.clone();
            named.truncate(from);
            let alias = format!("e{from}");
            named.push(Named { alias: alias.clone(), of, many: false });
            alias
        });
        if alias.is_some() {
            let mut kept: Vec<Step> = Vec::new();
            for step in steps {
                if !kept.iter().any(|other| other.of == step.of) {
                    kept.push(Step { alias: None, ..step });
                }
            }
            steps = kept;
            if steps.len() < 2 {
                let mut only = steps.remove(0);
                only.alias = alias;
                return Element::Event(only);
            }
        }
        Element::Or(steps, alias)
    }

    /// Generates a condition on the record, on earlier captures, or on the step's own captures so far.
    fn step_condition(&mut self, of: &Readable, before: &[Named], own: Option<&str>) -> Ex {
        if let (Some(own), Some(field), true) = (own, self.field(of, "vn"), self.random.once_in(3)) {
            let alias = own.to_string();
            return match self.random.below(3) {
                0 => {
                    let count = Ex::Agg(Agg::Count, Some(Box::new(Ex::Name(alias))));
                    Ex::bin(Binary::Lt, count, Ex::int(self.random.within(1..=3)))
                }
                1 => {
                    let before = Ex::bin(Binary::Coalesce, Ex::Prev(alias, field.clone()), Ex::int(0));
                    Ex::bin(Binary::Ge, Ex::Name(field), before)
                }
                _ => {
                    let sum = Ex::Agg(Agg::Sum, Some(Box::new(Ex::Of(alias, field))));
                    Ex::bin(Binary::Lt, sum, Ex::int(10))
                }
            };
        }
        let Some(earlier) = before.last().cloned().filter(|_| !self.random.once_in(3)) else {
            return self.condition(of, 1);
        };
        let earlier = if self.random.once_in(3) { self.random.pick(before) } else { earlier };
        if earlier.many && self.random.once_in(4) {
            let count = Ex::Agg(Agg::Count, Some(Box::new(Ex::Name(earlier.alias))));
            return Ex::bin(self.random.pick(&[Binary::Eq, Binary::Ge]), count, Ex::int(2));
        }
        let letters = self.random.pick(&["k", "k", "vn", "s", "n"]);
        match (self.field(of, letters), self.field(&earlier.of, letters)) {
            (Some(field), Some(other)) => {
                let op = match letters {
                    "vn" => self.random.pick(&[Binary::Lt, Binary::Ge, Binary::Gt]),
                    _ => Binary::Eq,
                };
                Ex::bin(op, Ex::Name(field), Ex::Of(earlier.alias, other))
            }
            _ => self.condition(of, 1),
        }
    }

    fn match_items(&mut self, named: &[Named]) -> Vec<Item> {
        let mut items = Vec::new();
        for (place, Named { alias, of, many }) in named.iter().enumerate() {
            let mut add = |name: &str, value: Ex| items.push(Item { name: format!("{name}{place}"), value });
            let field = self.field(of, "nvsk").unwrap_or_else(|| of.fields[0].clone());
            let letter = &field[..1];
            add(letter, Ex::Of(alias.clone(), field.clone()));
            if !many {
                if self.random.once_in(4) {
                    add("te", Ex::EventTime(Some(alias.clone())));
                }
                continue;
            }
            let all = Ex::Of(alias.clone(), field.clone());
            match self.random.below(6) {
                0 => add("nl", Ex::Len(alias.clone())),
                1 => add(&format!("{letter}f"), Ex::First(alias.clone(), field.clone())),
                2 => add(&format!("{letter}i"), Ex::At(alias.clone(), self.random.within(-1..=2), field.clone())),
                3 => add("nc", Ex::Agg(Agg::Count, Some(Box::new(Ex::Name(alias.clone()))))),
                4 => add("vs", Ex::Agg(Agg::Sum, Some(Box::new(all.clone())))),
                _ => add(&format!("{letter}m"), Ex::Agg(Agg::Max, Some(Box::new(all.clone())))),
            }
            add("ac", Ex::Agg(Agg::Collect, Some(Box::new(all))));
        }
        for (name, bound) in [("tms", "match_start"), ("tme", "match_end"), ("nmd", "match_duration_ms")] {
            if self.random.once_in(3) {
                items.push(Item { name: name.into(), value: Ex::name(bound) });
            }
        }
        items
    }
}

/// Returns whether only a timeout can end the sequence.
fn needs_within(elements: &[Element]) -> bool {
    match elements.last() {
        Some(Element::Absence(step)) => step.clauses.during.is_none(),
        Some(Element::Event(step)) => step.times != Times::Once,
        _ => false,
    }
}
