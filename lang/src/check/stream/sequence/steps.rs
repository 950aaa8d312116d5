//! Checks sequence steps: validates them, resolves the names in their conditions, and splits the conditions for the
//! engine.

use super::DraftSequence;
use super::elements::{DraftElement, DraftElements, DraftMember, ElementKind};
use super::own_alias::warn_on_self_comparison;
use crate::ast::{AstOp, Ident, PatternExpr, PatternExprKind, SequenceStep, StepTarget, StreamDecl};
use crate::check::stream::Streams;
use crate::check::stream::record::conjuncts;
use crate::check::stream::record::match_scope::{CurrentStep, MatchScope};
use crate::check::stream::record::match_shape::{MatchKind, MatchPart, MatchShape};
use crate::check::stream::record::mentions::reads_alias;
use crate::check::stream::record::shape::RecordShape;
use crate::check::suggestion::did_you_mean;
use crate::diagnostic::Diagnostic;
use crate::limits::AND_MEMBERS;
use crate::plan::{self, Expr, MemberSlot, Note, SequenceEvent, StepGroup, StepRules};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The number of capturing steps for each event type.
type StepTypes<'e> = HashMap<&'e Arc<str>, usize>;

/// A step's condition, split into a filter, equalities with captured values, and a residual.
#[derive(Debug, Default)]
struct StepCondition {
    filter: Option<Expr>,
    equalities: Vec<(Expr, Expr)>,
    rest: Option<Expr>,
}

/// A step that is bound to a part of the match.
struct BoundStep {
    /// The step as its own condition sees it.
    own: CurrentStep,
    /// The input port.
    port: u32,
    /// The step as later steps and the match see it.
    part: MatchPart,
    /// The member's own part, if `part` belongs to an aliased OR.
    named: Option<MatchPart>,
}

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Checks names, conditions and the rules for the first element, and adds the match's parts to `draft`.
    pub fn steps(&mut self, elements: &DraftElements<'s>, draft: &mut DraftSequence) -> Vec<Vec<plan::Element>> {
        for problem in &elements.problems {
            self.expressions.report(problem.clone());
        }
        let mut alternatives = Vec::with_capacity(elements.alternatives.len());
        let is_aliased_or = |element: &&DraftElement| element.kind == ElementKind::Or && element.alias.is_some();
        let steps = elements.alternatives.iter().flatten().filter(|element| !is_aliased_or(element));
        let names = steps.flat_map(|element| &element.members).map(|step| step.alias.unwrap_or(step.name).name.clone());
        draft.step_names.extend(names);
        for list in &elements.alternatives {
            self.check_first(list);
            self.check_aliases(list);
            let captured = list.iter().filter(|element| element.kind != ElementKind::Absence);
            let mut types: StepTypes = HashMap::new();
            for member in captured.flat_map(|element| &element.members) {
                *types.entry(&member.name.name).or_default() += 1;
            }
            let mut seen = MatchShape::new(draft.composite, MatchKind::Sequence, draft.matched.event.clone());
            let mut elements = Vec::new();
            let first_group = draft.groups.len();
            let mut starts_by_end: HashMap<usize, BTreeSet<usize>> = HashMap::new();
            for (index, element) in list.iter().enumerate() {
                for (_, count) in &element.opens {
                    starts_by_end.entry(index + count).or_default().insert(index);
                }
                let starts = starts_by_end.remove(&(index + 1)).unwrap_or_default();
                elements.push(self.element(element, index == 0, &types, &mut seen, draft));
                self.end_groups(alternatives.len(), &list[..=index], starts, &mut elements[index], &seen, draft);
            }
            // Groups were added innermost first.
            draft.groups[first_group..].reverse();
            draft.groups[first_group..].sort_by_key(|group| group.elements.start);
            self.check_timed_absences(list, &elements, &draft.groups[first_group..]);
            alternatives.push(elements);
        }
        alternatives
    }

    /// Applies the clauses of the last element of `list`, and adds the groups that end with it.
    fn end_groups(
        &mut self,
        alternative: usize,
        list: &[DraftElement<'s>],
        starts: BTreeSet<usize>,
        element: &mut plan::Element,
        seen: &MatchShape,
        draft: &mut DraftSequence,
    ) {
        let end = list.len();
        let group = |start, min, many, rules| StepGroup { alternative, elements: start..end, min, many, rules };
        let optional = |start| group(start, 0, false, StepRules::default());
        if let (plan::Element::Event(event) | plan::Element::Absence(event), Some(last)) = (element, list.last()) {
            let found = self.repetition(last.members[0].step, last.quantifier(end == 1), seen, draft);
            (event.min, event.many, event.rules) = (found.min, found.many, found.rules);
            draft.groups.extend(found.is_skippable.then(|| optional(end - 1)));
        }
        for start in starts.into_iter().rev() {
            for (step, _) in list[start].opens.iter().rev().filter(|(_, count)| start + count == end) {
                let found = self.repetition(step, step.quantifier.map(|(quantifier, _)| quantifier), seen, draft);
                if list[start..].iter().all(|element| element.kind == ElementKind::Absence) {
                    let problem = Diagnostic::new("E0403", step.span, "a group needs a step that captures an event");
                    self.expressions.report(problem.help("write the not step without a group"));
                }
                draft.groups.push(group(start, found.min, found.many, found.rules));
                draft.groups.extend(found.is_skippable.then(|| optional(start)));
            }
        }
    }

    fn element(
        &mut self,
        element: &DraftElement<'s>,
        first: bool,
        types: &StepTypes,
        seen: &mut MatchShape,
        draft: &mut DraftSequence,
    ) -> plan::Element {
        if let (ElementKind::And, Some(beyond)) = (element.kind, element.members.get(AND_MEMBERS)) {
            let message = format!("an AND has {} members; the maximum is {AND_MEMBERS}", element.members.len());
            let problem = Diagnostic::new("E0108", beyond.name.span, message);
            self.expressions
                .report(problem.help("split it into several sequences, and combine their matches in another sequence"));
        }
        if let (ElementKind::And, Some(alias)) = (element.kind, element.alias) {
            let message = format!("alias {} refers to nothing: an AND captures several records", alias.name);
            let help = "give each member an alias: (A as a AND B as b)";
            self.expressions.report(Diagnostic::new("W0510", alias.span, message).help(help));
        }
        let mut taken = Vec::with_capacity(element.members.len());
        for member in &element.members {
            taken.push(self.bind_step(element, member, first, types, draft));
            self.declare_pattern_parts(member.name, seen, draft);
        }
        if element.kind == ElementKind::And {
            // The members of an AND can read each other's captures.
            for step in &taken {
                register_part(step.part.clone(), seen, draft);
            }
        }
        let mut events = Vec::with_capacity(taken.len());
        for (member, step) in element.members.iter().zip(&taken) {
            let mut event = self.event(member, &step.own, step.port, seen);
            event.during = self.during(member, element.kind);
            event.member = step.named.as_ref().map(|part| MemberSlot { slot: part.slot, columns: Vec::new() });
            events.push(event);
        }
        let (parts, named): (Vec<MatchPart>, Vec<Option<MatchPart>>) =
            taken.into_iter().map(|step| (step.part, step.named)).unzip();
        match (element.kind, element.alias) {
            (ElementKind::Absence | ElementKind::And, _) => {}
            (ElementKind::Or, Some(_)) => {
                let union = parts.into_iter().reduce(|mut whole, part| {
                    whole.shape = std::mem::take(&mut whole.shape).union(&part.shape);
                    whole
                });
                for part in union.into_iter().chain(named.into_iter().flatten()) {
                    register_part(part, seen, draft);
                }
            }
            _ => {
                for part in parts {
                    register_part(part, seen, draft);
                }
            }
        }
        match element.kind {
            ElementKind::And => plan::Element::And(events),
            ElementKind::Or => plan::Element::Or(events),
            ElementKind::Event | ElementKind::Absence => match (events.pop(), element.kind) {
                (Some(event), ElementKind::Event) => plan::Element::Event(event),
                (Some(event), _) => plan::Element::Absence(event),
                (None, _) => plan::Element::Or(Vec::new()),
            },
        }
    }

    /// Assigns a step its slot and names.
    fn bind_step(
        &mut self,
        element: &DraftElement<'s>,
        member: &DraftMember<'s>,
        first: bool,
        types: &StepTypes,
        draft: &mut DraftSequence,
    ) -> BoundStep {
        let only = types.get(&member.name.name) == Some(&1);
        let own_name = member.alias.or(only.then_some(member.name));
        let group_alias = element.alias.filter(|_| element.kind == ElementKind::Or);
        let (own, port) = self.resolve_step(member, group_alias.or(own_name), element.repeats(first), draft);
        let slot = match element.kind {
            ElementKind::Absence => u32::MAX,
            _ => draft.slot(&mut self.graph, &own.part),
        };
        let named = own_name.filter(|_| group_alias.is_some());
        let named = named.map(|name| draft.member(&mut self.graph, &name.name, &own.part));
        let part = MatchPart { slot, ..own.part.clone() };
        BoundStep { own: self.with_own_names(own, slot, member), port, part, named }
    }

    /// Resolves a step's source and input port.
    fn resolve_step(
        &mut self,
        member: &DraftMember<'s>,
        named: Option<&Ident>,
        repeats: bool,
        draft: &mut DraftSequence,
    ) -> (CurrentStep, u32) {
        let name = member.name;
        if self.expressions.declared().is_pattern(&name.name) {
            self.report_pattern_as_step(name);
        }
        let reading = self.resolve_source(name, draft.stream);
        self.reject_late(&reading, name.span);
        let node = reading.node;
        let port = draft.port(node, &reading.shape, &name.name, &reading.clock);
        if let Some(alias) = member.alias {
            draft.inputs[port as usize].names.push(alias.name.clone());
        }
        let names: Vec<Arc<str>> = named.iter().map(|name| name.name.clone()).collect();
        let prefix = named.unwrap_or(name).name.clone();
        let part = MatchPart { names, prefix, node, slot: u32::MAX, shape: reading.shape, repeats, visible: true };
        (CurrentStep { part, node, event: name.name.clone() }, port)
    }

    /// Lets a step's condition refer to the candidate record by its alias or its type.
    fn with_own_names(&self, own: CurrentStep, slot: u32, member: &DraftMember) -> CurrentStep {
        let mut names: Vec<Arc<str>> = member.alias.iter().map(|alias| alias.name.clone()).collect();
        names.push(member.name.name.clone());
        CurrentStep { part: MatchPart { names, slot, ..own.part }, ..own }
    }

    /// Conditions, step limit, monotone fields and notes of a step.
    fn event(&mut self, member: &DraftMember<'s>, own: &CurrentStep, port: u32, seen: &MatchShape) -> SequenceEvent {
        let condition = self.step_condition(member, own, seen);
        let within = member.within.and_then(|within| self.expressions.positive_duration("within", within));
        let mut monotone = Vec::new();
        for (rising, word, field) in &member.step.monotone {
            if !own.part.repeats {
                let problem = Diagnostic::new("E0401", *word, "increasing and decreasing need a Kleene step");
                let word = if *rising { "increasing" } else { "decreasing" };
                let help = format!("write {}+.{word}({})", member.name.name, field.name);
                self.expressions.report(problem.help(help));
                continue;
            }
            match own.part.shape.field_type(&field.name) {
                Some(ty) => {
                    let column = self.graph.slot_column(seen.composite, own.part.slot, &field.name, &ty);
                    monotone.push((*rising, column));
                }
                None => self.no_such_field(field, own),
            }
        }
        let notes = member.notes.iter().map(|(word, args)| self.note(word, args, own, seen)).collect();
        SequenceEvent {
            input: port,
            slot: own.part.slot,
            columns: Vec::new(),
            member: None,
            min: 1,
            many: false,
            rules: StepRules::default(),
            filter: condition.filter,
            equalities: condition.equalities,
            condition: condition.rest,
            within,
            during: None,
            monotone,
            notes,
        }
    }

    fn no_such_field(&mut self, field: &Ident, own: &CurrentStep) {
        let problem = Diagnostic::new("E0206", field.span, format!("{} has no field {}", own.event, field.name));
        let help = did_you_mean(&field.name, own.part.shape.fields.keys().map(|name| &**name));
        self.expressions.report(problem.help(help.unwrap_or_else(|| "declare it in the event".into())));
    }

    fn step_condition(&mut self, member: &DraftMember<'s>, own: &CurrentStep, seen: &MatchShape) -> StepCondition {
        let mut parts = Vec::new();
        for condition in member.step.conditions.iter().chain(member.extra_conditions.iter().copied()) {
            let mut scope = MatchScope::for_step(&mut self.graph, seen, own);
            conjuncts::split(self.expressions.condition(condition, &mut scope).expr, &mut parts);
            warn_on_self_comparison(condition, own, &mut self.expressions);
        }
        let mut sorted = StepCondition::default();
        let mut filters = Vec::new();
        let mut rest = Vec::new();
        for part in parts {
            if is_captured(&part) == Some(false) {
                filters.push(part);
                continue;
            }
            let sides =
                conjuncts::equality(&part).map(|(left, right)| (left, right, is_captured(left), is_captured(right)));
            match sides {
                Some((left, right, Some(false), Some(true))) => sorted.equalities.push((left.clone(), right.clone())),
                Some((left, right, Some(true), Some(false))) => sorted.equalities.push((right.clone(), left.clone())),
                _ => rest.push(part),
            }
        }
        (sorted.filter, sorted.rest) = (conjuncts::all(filters), conjuncts::all(rest));
        sorted
    }

    fn note(&mut self, word: &Ident, args: &[crate::ast::Arg], own: &CurrentStep, seen: &MatchShape) -> Note {
        let mut scope = MatchScope::for_step(&mut self.graph, seen, own);
        let note = match &*word.name {
            "print" => Note::Print(crate::check::stream::simple::print_items(&mut self.expressions, &mut scope, args)),
            _ => {
                let (level, message, data) =
                    crate::check::stream::simple::log_items(&mut self.expressions, &mut scope, word, args);
                Note::Log { level, message, data }
            }
        };
        let prints_record = match &note {
            Note::Print(items) => items.is_empty(),
            Note::Log { message, data, .. } => message.is_none() && data.is_none(),
        };
        if prints_record {
            self.graph.need_whole(own.node);
        }
        note
    }

    /// Declares the step names of a pattern that is wrongly used as a step, to avoid follow-on errors.
    fn declare_pattern_parts(&mut self, name: &Ident, seen: &mut MatchShape, draft: &mut DraftSequence) {
        let Some(pattern) = self.expressions.declared().pattern(&name.name) else { return };
        if !draft.patterns.insert(name.name.clone()) {
            return;
        }
        let mut names = Vec::new();
        names_in_pattern(&pattern.expr, &mut names);
        names.retain(|name| seen.find(&name.name).is_none());
        for name in names {
            let node = self.error_node(draft.stream, name);
            let names = vec![name.name.clone()];
            let prefix = name.name.clone();
            let part = MatchPart {
                names,
                prefix,
                node,
                slot: 0,
                shape: RecordShape::unknown(),
                repeats: false,
                visible: true,
            };
            let slot = draft.slot(&mut self.graph, &part);
            register_part(MatchPart { slot, ..part }, seen, draft);
        }
    }

    /// E0403 for leading `not` steps that cannot be decided.
    fn check_first(&mut self, list: &[DraftElement]) {
        let (absences, rest) = list.split_at(list.iter().take_while(|of| of.kind == ElementKind::Absence).count());
        let later: HashSet<&Arc<str>> = rest
            .iter()
            .flat_map(|element| element.members.iter().filter_map(|member| member.alias).chain(element.alias))
            .map(|alias| &alias.name)
            .collect();
        for element in absences {
            let members = element.members.iter();
            let mut conditions =
                members.flat_map(|of| of.step.conditions.iter().chain(of.extra_conditions.iter().copied()));
            if element.members.iter().any(|of| of.during.is_some()) {
                continue;
            }
            let (message, help) = if rest.is_empty() {
                ("a pattern cannot consist of negations only", "add a required event")
            } else if !element.opens.is_empty() {
                ("a pattern cannot start with a negation inside a group", "put the not step before the group")
            } else if element.members.iter().any(|of| of.within.is_some() || !of.step.clauses.is_empty()) {
                ("a leading negation has no step before it to follow", "remove its .follows or time limit")
            } else if conditions.any(|condition| reads_alias(condition, &|name| later.contains(name))) {
                ("a leading negation cannot read later steps", "relate the events with .partition_by(key)")
            } else {
                continue;
            };
            self.expressions.report(Diagnostic::new("E0403", element.span, message).help(help));
        }
    }

    /// Reports duplicate aliases (E0213).
    fn check_aliases(&mut self, list: &[DraftElement]) {
        let mut seen: HashSet<&Arc<str>> = HashSet::new();
        for element in list {
            for alias in element.members.iter().filter_map(|member| member.alias).chain(element.alias) {
                if !seen.insert(&alias.name) {
                    self.used_twice(alias);
                }
            }
            self.check_group(element);
        }
    }

    fn used_twice(&mut self, alias: &Ident) {
        let problem = Diagnostic::new("E0213", alias.span, format!("{} is used twice", alias.name));
        self.expressions.report(problem.help("rename one of them"));
    }

    fn check_group(&mut self, element: &DraftElement) {
        if element.kind != ElementKind::And {
            return;
        }
        let mut seen: HashSet<&Arc<str>> = HashSet::new();
        for member in element.members.iter().filter(|member| member.alias.is_none()) {
            if !seen.insert(&member.name.name) {
                let message = format!("{} is used twice: items of one type in a group need aliases", member.name.name);
                let problem = Diagnostic::new("E0213", member.name.span, message);
                self.expressions.report(problem.help(format!("write {} as a", member.name.name)));
            }
        }
    }

    /// Lowers the `.not(N where …)` operators, whose events end a run in any state.
    pub fn negations(
        &mut self,
        ast: &'s StreamDecl,
        elements: &DraftElements<'s>,
        draft: &mut DraftSequence,
    ) -> Vec<SequenceEvent> {
        let members = elements.alternatives.iter().flatten();
        let aliases =
            members.flat_map(|element| element.members.iter().filter_map(|member| member.alias).chain(element.alias));
        let mut seen: HashSet<&Arc<str>> = aliases.map(|alias| &alias.name).collect();
        let mut events = Vec::new();
        for op in &ast.ops {
            let AstOp::Not(_, step) = op else { continue };
            let taken = DraftElements::from_condition("not", step);
            for problem in taken.problems {
                self.expressions.report(problem);
            }
            for member in taken.alternatives.iter().flatten().flat_map(|element| &element.members) {
                if let Some(alias) = member.alias.filter(|alias| !seen.insert(&alias.name)) {
                    self.used_twice(alias);
                }
                events.push(self.watched_event(member, None, draft));
            }
        }
        events
    }

    /// An event that is not captured. Its condition reads the steps in `seen`, or else all steps.
    pub fn watched_event(
        &mut self,
        member: &DraftMember<'s>,
        seen: Option<&MatchShape>,
        draft: &mut DraftSequence,
    ) -> SequenceEvent {
        let (own, port) = self.resolve_step(member, member.alias, false, draft);
        let own = self.with_own_names(own, u32::MAX, member);
        self.event(member, &own, port, seen.unwrap_or(&draft.matched))
    }
}

/// Returns `Some(true)` if `expr` reads only captured records, `Some(false)` if it reads none, and `None` if it also
/// reads the candidate.
fn is_captured(expr: &Expr) -> Option<bool> {
    let reads = conjuncts::reads(expr);
    match (reads.record || reads.other, !reads.parts.is_empty()) {
        (true, true) => None,
        (_, captured) => Some(captured),
    }
}

/// Makes a part visible to later steps and to the match.
fn register_part(part: MatchPart, seen: &mut MatchShape, draft: &mut DraftSequence) {
    seen.push(part.clone());
    draft.add(part);
}

/// Collects the aliases, and the types of unaliased steps.
fn names_in_pattern<'p>(pattern: &'p PatternExpr, names: &mut Vec<&'p Ident>) {
    match &pattern.kind {
        PatternExprKind::Seq(parts) => {
            for part in parts {
                names_in_pattern(part, names);
            }
        }
        PatternExprKind::And(parts, alias) | PatternExprKind::Or(parts, alias) => {
            names.extend(alias);
            for part in parts {
                names_in_pattern(part, names);
            }
        }
        PatternExprKind::Step(step) => names_in_step(step, names),
    }
}

fn names_in_step<'p>(step: &'p SequenceStep, names: &mut Vec<&'p Ident>) {
    match &step.target {
        StepTarget::Name(name) => names.push(step.alias.as_ref().unwrap_or(name)),
        StepTarget::Group(group) => {
            names.extend(&step.alias);
            names_in_pattern(group, names);
        }
    }
}
