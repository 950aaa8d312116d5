//! A compiled sequence: its step matchers, and which of them are tried in each state of its [`StepGraph`].
//!
//! Invariant: the state fully describes a run's position, except for the assignments of an unfinished AND, which the
//! run stores.

use super::assignments::AmbiguousAnd;
use super::bound::RunBound;
use super::followers::RunTraits;
use super::predicate::{FloatTest, Predicate, slots_of};
use super::prefixes::{PrefixStep, PrefixTests, probes_prefixes};
use super::retries::StepRetry;
use rarog_plan::limits::AND_MEMBERS;
use rarog_plan::plan::{Element, Expr, MatchSkip, Note, SelectionStrategy, Sequence, SequenceEvent};
use rarog_plan::plan::{StateTrigger, StepCandidate, StepGraph, StepState, StepSwitch, StepWait};
use std::collections::HashMap;

/// The number of bits in a record's mask, one per matcher of its input. Excess matchers share the last bit.
const BITS: u32 = 64;

/// Tests whether a record matches a step or guard.
#[derive(Clone)]
pub struct StepMatcher {
    /// Input port.
    pub port: usize,
    /// Its bit in the mask of that port's records.
    pub bit: u64,
    /// The filter, if it must be rechecked because the bit is shared.
    pub recheck: Option<Expr>,
    /// The slot that captures the record.
    pub into: CaptureTarget,
    /// A second slot, for a member of a group.
    pub member: Option<CaptureTarget>,
    /// Longest time since the last captured record, ns.
    pub within: Option<i64>,
    /// Rises (true) or falls: column of the input, column of the slot.
    pub monotone: Vec<(bool, Option<u32>, u32)>,
    /// Whether `monotone` ignores the records of earlier iterations.
    pub starts_afresh: bool,
    /// The part of the condition that the filter does not cover.
    pub predicate: Predicate,
    /// All its conditions, if they have this form.
    pub float_tests: Option<Vec<FloatTest>>,
    /// The predicate and `monotone` as expressions.
    pub conditions: Vec<Expr>,
    /// The slots that the predicate reads.
    pub reads: Vec<usize>,
    /// The `print` and `log` actions for a captured record.
    pub notes: Vec<Note>,
    /// How to find runs by index. With `None`, all runs of the key are scanned.
    pub lookups: Vec<RunLookup>,
}

/// The destination of a captured record.
#[derive(Clone)]
pub struct CaptureTarget {
    pub slot: usize,
    /// For each column of the slot the column of the input.
    pub columns: Vec<Option<u32>>,
    /// For each column of the slot the key that has the same value.
    pub keys: Vec<Option<usize>>,
}

impl CaptureTarget {
    fn new(sequence: &Sequence, input: u32, slot: u32, columns: &[Option<u32>]) -> CaptureTarget {
        let keys = columns.iter().map(|column| key_of(sequence, input, *column)).collect();
        CaptureTarget { slot: slot as usize, columns: columns.to_vec(), keys }
    }
}

/// An index lookup that finds runs without scanning all runs of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLookup {
    /// Index into [`Automaton::signatures`].
    pub signature: usize,
    /// Index into the probes of the port.
    pub probe: usize,
}

/// The captured values by which a run is indexed.
pub struct RunSignature {
    /// Expressions over captured records. If empty, the matcher has a single list.
    pub captured: Vec<Expr>,
    /// An inequality by which the runs of a list are ordered.
    pub bound: Option<RunBound>,
    /// Whether only large partitions are indexed, because scanning the others is faster.
    pub is_lazy: bool,
    /// Slots that they read.
    pub slots: Vec<usize>,
}

#[derive(Clone, Copy)]
pub struct AndMember {
    pub bit: u64,
    /// The bits of all members.
    pub all: u64,
    /// Where the run stays while the AND is unfinished.
    pub unfinished: u32,
    /// An index into [`Automaton::ambiguous`], if a record can fit several members.
    pub ambiguous: Option<usize>,
}

/// A candidate of a state.
pub struct Candidate {
    /// Index into [`Automaton::matchers`].
    pub matcher: usize,
    /// Set for a member of an AND.
    pub member: Option<AndMember>,
    /// The bit in [`Run::filled`](super::runs::Run::filled) that disables it, or 0.
    pub taken: u64,
    /// Whether that AND can start a run.
    pub leads: bool,
    /// Set if a copy of the run captures the record, so that the run can try the next one.
    pub retry: Option<StepRetry>,
    pub step: StepCandidate,
}

/// A state of the automaton. See [`StepState`].
#[derive(Default)]
pub struct AutomatonState {
    pub alternative: usize,
    /// The matchers that cancel a run: every `.not` and the active guards.
    pub guards: Vec<usize>,
    /// Whether an event that must be absent would take back the run, or an iteration that its match includes.
    pub is_in_absence: bool,
    /// The matchers that switch to another state without a capture.
    pub switches: Vec<(usize, StepSwitch)>,
    pub candidates: Vec<Candidate>,
    pub wait: Option<StepWait>,
    /// Whether the end of its wait decides a [`StepRetry`].
    pub ends_retries: bool,
    pub on_skip: Option<u32>,
    pub is_final: bool,
    pub reports: bool,
    pub drops: Option<usize>,
    /// By port: bits of guards, switches and candidates.
    pub wants: Vec<u64>,
    /// Signatures under which a run in this state is listed, ascending.
    pub signatures: Vec<usize>,
    /// Slots that a run may still capture into, each once.
    pub ahead: Vec<usize>,
    /// Whether a run may yet drop records that it has, with an unfinished iteration.
    pub may_drop_captures: bool,
    pub prefix_tests: Option<Box<PrefixTests>>,
}

impl AutomatonState {
    fn only_captures(&self) -> bool {
        let is_plain = |Candidate { member, leads, step, .. }: &Candidate| {
            member.is_none() && !leads && step.drops.is_none() && step.opens.is_empty()
        };
        self.wait.is_none() && self.prefix_tests.is_none() && self.candidates.iter().all(is_plain)
    }

    /// For a run with filled members, returns the index of its AND in [`Automaton::ambiguous`].
    pub fn ambiguous(&self) -> Option<usize> {
        self.candidates.iter().find(|candidate| candidate.step.drops.is_none())?.member?.ambiguous
    }

    /// For a run with filled members, returns the element of its AND.
    pub fn element_of_and(&self) -> usize {
        self.candidates[0].step.element
    }

    /// Returns the element whose `.during` is running.
    pub fn awaited_absence(&self) -> Option<usize> {
        self.wait.map(|wait| wait.element)
    }
}

pub struct Alternative {
    /// The state of a run before its first capture.
    pub first: u32,
    /// Whether it has a loop, or several steps that can start a run. One record can then complete a run and also match
    /// by itself.
    pub has_short_matches: bool,
    /// The matchers of its leading `not` steps.
    pub absences: Vec<usize>,
    /// The Kleene step whose prefixes `.each()` reports when a run completes.
    pub prefixes: Option<PrefixStep>,
}

pub struct Automaton {
    /// The matchers of all steps and guards.
    pub matchers: Vec<StepMatcher>,
    /// States of all alternatives.
    pub states: Vec<AutomatonState>,
    /// Alternatives in order.
    pub alternatives: Vec<Alternative>,
    pub ambiguous: Vec<AmbiguousAnd>,
    /// The index keys of runs.
    pub signatures: Vec<RunSignature>,
    /// The properties that distinguish runs, or `None` if runs never share work.
    pub traits: Option<RunTraits>,
    /// By port: filter of each bit (none: everything passes).
    pub filters: Vec<Vec<Option<Expr>>>,
    /// By port: values of a record by which runs are looked up.
    pub probes: Vec<Vec<Vec<Expr>>>,
    /// By port: the bits of matchers that scan all runs of a partition.
    pub by_partition: Vec<u64>,
    /// By port: the bits of matchers that scan all runs of a small partition.
    pub by_small_partition: Vec<u64>,
    /// By port: the bits and lookups of matchers that use the index.
    pub by_lookup: Vec<Vec<(u64, RunLookup)>>,
    /// By port: the bits of matchers that can open a run.
    pub opening: Vec<u64>,
    /// The matchers of [`Sequence::untils`].
    pub untils: Vec<usize>,
    /// The number of the plan's slots. One follows for each group, with the first record of its latest iteration, and
    /// then [`Automaton::absence_slot`].
    pub slots: usize,
    /// The slot for the records that were captured too soon after the event of a leading `not`, if there is one.
    pub absence_slot: Option<usize>,
    /// Whether skipping a record can affect a run.
    pub is_strict: bool,
    /// Whether runs can fork.
    pub forks: bool,
    /// Whether a candidate has a [`StepRetry`].
    pub retries: bool,
    /// Whether matches contained in another match are suppressed.
    pub contains: bool,
    /// Whether a run can match without capturing a record, such as at its deadline.
    pub ends_at_deadline: bool,
    /// The time limit, in ns.
    pub within: Option<i64>,
    /// The limit on open runs per key.
    pub max_runs: Option<usize>,
    /// The after-match skip strategy.
    pub skip: Option<MatchSkip>,
    /// Whether one run can end another, by a skip strategy or as its reserve.
    pub ends_other_runs: bool,
    /// Whether matches overlap only because that is the default.
    pub may_overlap_unnoticed: bool,
    /// Whether several matches can have the same first record, and end together.
    pub has_rival_matches: bool,
    /// Whether no step has a group, an AND, a wait, a note, a prefix test or a leading absence to attend to.
    pub only_captures: bool,
}

impl Automaton {
    /// Compiles a sequence whose node reads `ports` inputs; `same[p]` is the port that stands for p.
    pub fn new(sequence: &Sequence, same: &[usize]) -> Result<Automaton, String> {
        let ports = same.len();
        let forks = sequence.forks();
        let graph = StepGraph::of(sequence).ok_or("the sequence has too many states")?;
        let retries = StepRetry::all(sequence);
        // A match ends its own reserves, and the copies of a run differ from it.
        let leads =
            |state: &StepState| state.candidates.iter().any(|step| step.unfinished.is_some() && step.next.is_some());
        let are_distinct =
            !retries.is_empty() || graph.starts.iter().any(|start| leads(&graph.states[*start as usize]));
        let mut automaton = Automaton {
            matchers: Vec::new(),
            states: Vec::new(),
            alternatives: Vec::new(),
            ambiguous: Vec::new(),
            signatures: Vec::new(),
            // Each run has its own forecasts.
            traits: RunTraits::of(sequence).filter(|_| sequence.summary.is_none() && !are_distinct),
            filters: vec![Vec::new(); ports],
            probes: vec![Vec::new(); ports],
            by_partition: vec![0; ports],
            by_small_partition: vec![0; ports],
            by_lookup: vec![Vec::new(); ports],
            opening: vec![0; ports],
            untils: Vec::new(),
            slots: sequence.slots.len(),
            absence_slot: sequence.starts_with_absence().then_some(sequence.slots.len() + sequence.groups.len()),
            is_strict: sequence.uses(SelectionStrategy::Strict),
            forks,
            retries: !retries.is_empty(),
            contains: sequence.mode == SelectionStrategy::Next && !forks && !sequence.each && sequence.has_loops(),
            ends_at_deadline: graph.states.iter().any(|state| state.reports || state.wait.is_some()),
            within: sequence.within,
            max_runs: sequence.run_limit().map(|limit| usize::try_from(limit).unwrap_or(usize::MAX)),
            skip: sequence.skip,
            ends_other_runs: sequence.skip.is_some(),
            only_captures: false,
            has_rival_matches: forks || sequence.each,
            may_overlap_unnoticed: sequence.skip.is_none() && !forks && !sequence.each,
        };
        // In strict mode, every record scans all runs of its key, as does one that matches a `.not` without an
        // equality.
        let has_index = !automaton.is_strict;
        let looked_up = |keyed: bool| has_index.then_some(keyed);
        let keyed = !sequence.key.is_empty();
        let not = |event: &SequenceEvent| {
            automaton.matcher(sequence, event, same, looked_up(true).filter(|_| !probes_prefixes(sequence, event)))
        };
        let nots: Vec<usize> = sequence.nots.iter().map(not).collect();
        automaton.untils =
            sequence.untils.iter().map(|of| automaton.matcher(sequence, of, same, looked_up(keyed))).collect();
        let mut of_alternative = |alternative: usize| {
            let scanned = reads_dropped_iterations(sequence, &graph, alternative);
            automaton.matchers_of(sequence, &sequence.alternatives[alternative], &scanned, same, looked_up(keyed))
        };
        let matchers: Vec<_> = (0..sequence.alternatives.len()).map(&mut of_alternative).collect::<Result<_, _>>()?;
        for members in sequence.alternatives.iter().flatten().zip(matchers.iter().flatten()) {
            if let (Element::And(events), members) = members {
                automaton.ambiguous.extend(AmbiguousAnd::of(sequence, events, members, &automaton.matchers));
            }
        }
        let mut afresh = HashMap::new();
        automaton.states.reserve_exact(graph.states.len());
        for state in &graph.states {
            let first = &graph.states[graph.starts[state.alternative] as usize];
            let mut state = automaton.state(sequence, state, first, &matchers[state.alternative], &nots);
            let alternative = state.alternative;
            let own = || retries.iter().filter(|retry| retry.alternative == alternative);
            state.ends_retries = own().any(|retry| Some(retry.last_absence) == state.awaited_absence());
            for candidate in &mut state.candidates {
                candidate.retry = own().find(|retry| retry.element == candidate.step.element).copied();
            }
            for candidate in state.candidates.iter_mut().filter(|candidate| candidate.step.starts_afresh) {
                let matcher = candidate.matcher;
                candidate.matcher = *afresh.entry(matcher).or_insert_with(|| automaton.afresh(matcher));
            }
            state.candidates.shrink_to_fit();
            automaton.states.push(state);
        }
        for (index, first) in graph.starts.into_iter().enumerate() {
            automaton.add_alternative(sequence, first, &matchers[index]);
        }
        if automaton.traits.is_some() && !sequence.groups.is_empty() {
            automaton.analyze_iterations(sequence);
        }
        automaton.only_captures = automaton.absence_slot.is_none()
            && automaton.matchers.iter().all(|matcher| matcher.notes.is_empty())
            && automaton.states.iter().all(AutomatonState::only_captures);
        Ok(automaton)
    }

    /// Returns the matcher for a step's first event in an iteration.
    fn afresh(&mut self, matcher: usize) -> usize {
        let mut first = self.matchers[matcher].clone();
        let monotone = first.monotone.iter().filter(|(_, column, _)| column.is_some()).count();
        if monotone == 0 {
            return matcher;
        }
        first.starts_afresh = true;
        first.float_tests = None;
        first.conditions.truncate(first.conditions.len() - monotone);
        self.matchers.push(first);
        self.matchers.len() - 1
    }

    /// `scanned` has the elements that cannot use the index.
    fn matchers_of(
        &mut self,
        sequence: &Sequence,
        elements: &[Element],
        scanned: &[usize],
        same: &[usize],
        lookup: Option<bool>,
    ) -> Result<Vec<Vec<usize>>, String> {
        let mut matchers = Vec::with_capacity(elements.len());
        for (index, element) in elements.iter().enumerate() {
            // A step that can only open a run needs no lookup.
            let single = matches!(element, Element::Event(SequenceEvent { many: false, .. }) | Element::Or(_));
            let scans = matches!(element, Element::Absence(guard) if probes_prefixes(sequence, guard));
            let only_opens = index == 0 && single && sequence.groups.is_empty();
            let lookup = lookup.filter(|_| !only_opens && !scans && !scanned.contains(&index));
            let events = element.events();
            if matches!(element, Element::And(_)) && events.len() > AND_MEMBERS {
                return Err(format!("an AND has {} members, more than {AND_MEMBERS}", events.len()));
            }
            matchers.push(events.iter().map(|event| self.matcher(sequence, event, same, lookup)).collect());
        }
        Ok(matchers)
    }

    /// `lookup` is `None` to disable the index, and otherwise whether a partition key already narrows down the runs.
    fn matcher(&mut self, sequence: &Sequence, event: &SequenceEvent, same: &[usize], lookup: Option<bool>) -> usize {
        let port = same[event.input as usize];
        let filters = &mut self.filters[port];
        let shared = filters.len() as u32 == BITS;
        let bit = if shared { BITS - 1 } else { filters.len() as u32 };
        // The filter of the shared bit lets everything pass.
        let unsure = (bit == BITS - 1).then(|| event.filter.clone()).flatten();
        if !shared {
            filters.push(if bit == BITS - 1 { None } else { event.filter.clone() });
        }
        let monotone = event
            .monotone
            .iter()
            .map(|&(rises, column)| (rises, event.columns.get(column as usize).copied().flatten(), column));
        let captured = event.equalities.iter().map(|(_, captured)| captured).chain(&event.condition);
        let monotone: Vec<_> = monotone.collect();
        let predicate = Predicate::of(&event.equalities, event.condition.as_ref());
        let matcher = StepMatcher {
            float_tests: predicate.float_tests(&monotone, event.slot as usize).filter(|_| unsure.is_none()),
            port,
            bit: 1 << bit,
            recheck: unsure,
            into: CaptureTarget::new(sequence, event.input, event.slot, &event.columns),
            member: event
                .member
                .as_ref()
                .map(|member| CaptureTarget::new(sequence, event.input, member.slot, &member.columns)),
            within: event.within,
            monotone,
            starts_afresh: false,
            predicate,
            conditions: event.conditions().split_off(event.filter.iter().count()),
            reads: slots_of(&captured.cloned().collect::<Vec<_>>()),
            notes: event.notes.clone(),
            lookups: lookup.map(|keyed| self.lookups(sequence, event, port, keyed)).unwrap_or_default(),
        };
        self.matchers.push(matcher);
        self.matchers.len() - 1
    }

    /// Plans the index lookups that together find the runs for a step. Without any, the partition is scanned.
    fn lookups(&mut self, sequence: &Sequence, event: &SequenceEvent, port: usize, keyed: bool) -> Vec<RunLookup> {
        // A guard can match a prefix although the whole run is out of its bound.
        let condition = event.condition.as_ref().filter(|_| !sequence.each || sequence.branches());
        let mut bounds: Vec<_> = condition.into_iter().flat_map(RunBound::of).map(Some).collect();
        let is_lazy = keyed && event.equalities.is_empty();
        if bounds.is_empty() && !is_lazy {
            bounds.push(None);
        }
        bounds.into_iter().map(|bound| self.lookup(event, port, bound, is_lazy)).collect()
    }

    fn lookup(&mut self, event: &SequenceEvent, port: usize, bound: Option<RunBound>, is_lazy: bool) -> RunLookup {
        let mut equalities: Vec<&(Expr, Expr)> = event.equalities.iter().collect();
        equalities.sort_by_cached_key(|(_, captured)| format!("{captured:?}"));
        let captured: Vec<Expr> = equalities.iter().map(|(_, captured)| captured.clone()).collect();
        let is_shared = !captured.is_empty() && bound.is_none();
        let is_same = |other: &RunSignature| is_shared && other.captured == captured && other.bound.is_none();
        let known = self.signatures.iter().position(is_same);
        let signature = known.unwrap_or_else(|| {
            let read: Vec<Expr> = captured.iter().chain(bound.iter().flat_map(RunBound::captured)).cloned().collect();
            self.signatures.push(RunSignature { captured, bound, is_lazy, slots: slots_of(&read) });
            self.signatures.len() - 1
        });
        let values: Vec<Expr> = equalities.iter().map(|(value, _)| value.clone()).collect();
        let probes = &mut self.probes[port];
        let probe = probes.iter().position(|other| *other == values).unwrap_or_else(|| {
            probes.push(values);
            probes.len() - 1
        });
        RunLookup { signature, probe }
    }

    /// `first` is the state in which the alternative's runs start.
    fn state(
        &mut self,
        sequence: &Sequence,
        of: &StepState,
        first: &StepState,
        matchers: &[Vec<usize>],
        nots: &[usize],
    ) -> AutomatonState {
        let switch = |switch: &StepSwitch| match switch.trigger {
            StateTrigger::Until(until) => (self.untils[until as usize], *switch),
            StateTrigger::Absence(element) => (matchers[element][0], *switch),
        };
        let mut state = AutomatonState {
            alternative: of.alternative,
            guards: nots.iter().chain(of.guards.iter().flat_map(|element| &matchers[*element])).copied().collect(),
            is_in_absence: !nots.is_empty()
                || !of.guards.is_empty()
                || of.drops.is_none() && of.switches.iter().any(|switch| switch.drops.is_some()),
            switches: of.switches.iter().map(switch).collect(),
            candidates: of
                .candidates
                .iter()
                .flat_map(|step| self.candidates(sequence, step, first, &matchers[step.element]))
                .collect(),
            wait: of.wait,
            on_skip: of.on_skip,
            is_final: of.is_final,
            reports: of.reports,
            drops: of.drops,
            wants: vec![0; self.filters.len()],
            ..AutomatonState::default()
        };
        let Some(position) = of.element else { return state };
        let elements = &sequence.alternatives[of.alternative];
        state.ahead = elements[position..].iter().flat_map(slots_captured_by).collect();
        // The members of an OR share a slot.
        state.ahead.sort_unstable();
        state.ahead.dedup();
        self.finish(&mut state);
        let cut = PrefixStep::of(sequence, of.alternative);
        state.prefix_tests = cut.and_then(|cut| cut.tests(&state, position, &self.matchers)).map(Box::new);
        state
    }

    /// Returns a candidate for each member of a step.
    fn candidates(
        &self,
        sequence: &Sequence,
        step: &StepCandidate,
        first: &StepState,
        matchers: &[usize],
    ) -> Vec<Candidate> {
        let all = u64::MAX >> AND_MEMBERS.saturating_sub(matchers.len().max(1));
        let ambiguous = self.ambiguous.binary_search_by_key(&matchers.first(), |and| and.matchers.first()).ok();
        let is_forked_once = sequence.branches() && (step.forks_once || !step.forks);
        let leads = step.unfinished.is_some() && first.candidates.iter().any(|opens| opens.element == step.element);
        let candidate = |(index, &matcher): (usize, &usize)| {
            let member = step.unfinished.map(|unfinished| AndMember { bit: 1 << index, all, unfinished, ambiguous });
            let forked = if is_forked_once { 1_u64.wrapping_shl(step.element as u32) } else { 0 };
            Candidate {
                matcher,
                member,
                taken: member.map_or(forked, |member| member.bit),
                leads,
                retry: None,
                step: step.clone(),
            }
        };
        matchers.iter().enumerate().map(candidate).collect()
    }

    fn add_alternative(&mut self, sequence: &Sequence, first: u32, matchers: &[Vec<usize>]) {
        let index = self.alternatives.len();
        let opens = &self.states[first as usize].candidates;
        for matcher in opens.iter().map(|of| &self.matchers[of.matcher]) {
            self.opening[matcher.port] |= matcher.bit;
        }
        self.ends_other_runs |= opens.iter().any(|of| of.leads);
        let has_optional_start = opens.iter().any(|of| of.step.element != opens[0].step.element);
        self.has_rival_matches |= has_optional_start;
        let has_loop = sequence.alternatives[index].iter().any(Element::is_kleene)
            || sequence.groups_of(index).any(|(_, group)| group.many);
        self.alternatives.push(Alternative {
            first,
            has_short_matches: has_optional_start || has_loop,
            absences: matchers[..sequence.leading_absences(index)].concat(),
            prefixes: PrefixStep::of(sequence, index),
        });
    }

    /// Returns the slot that `.each()` cuts into prefixes, for a run in this state.
    pub fn prefix_slot(&self, state: u32) -> Option<usize> {
        self.alternatives[self.states[state as usize].alternative].prefixes.map(|step| step.slot)
    }

    /// The number of slots after those of the plan.
    pub fn hidden_slots(sequence: &Sequence) -> usize {
        sequence.groups.len() + usize::from(sequence.starts_with_absence())
    }

    /// Derives a state's masks and signatures from its guards and candidates.
    fn finish(&mut self, state: &mut AutomatonState) {
        let watched = state.guards.iter().copied().chain(state.switches.iter().map(|(matcher, _)| *matcher));
        for matcher in watched.chain(state.candidates.iter().map(|candidate| candidate.matcher)) {
            let StepMatcher { port, bit, ref lookups, .. } = self.matchers[matcher];
            state.wants[port] |= bit;
            if lookups.is_empty() {
                self.by_partition[port] |= bit;
            }
            for &lookup in lookups {
                state.signatures.push(lookup.signature);
                if self.signatures[lookup.signature].is_lazy {
                    self.by_small_partition[port] |= bit;
                }
                if !self.by_lookup[port].contains(&(bit, lookup)) {
                    self.by_lookup[port].push((bit, lookup));
                }
            }
        }
        state.signatures.sort_unstable();
        state.signatures.dedup();
    }
}

/// Returns the elements that are tested without an unfinished iteration, and that read the records of a group.
fn reads_dropped_iterations(sequence: &Sequence, graph: &StepGraph, alternative: usize) -> Vec<usize> {
    let elements = &sequence.alternatives[alternative];
    let grouped = sequence.groups_of(alternative).flat_map(|(_, group)| &elements[group.elements.clone()]);
    let slots: Vec<usize> = grouped.flat_map(slots_captured_by).collect();
    let candidates = graph.states.iter().filter(|state| state.alternative == alternative).flat_map(|of| &of.candidates);
    let mut dropping: Vec<usize> = candidates.filter(|step| step.drops.is_some()).map(|step| step.element).collect();
    dropping.sort_unstable();
    dropping.dedup();
    let reads_group = |event: &SequenceEvent| slots_of(&event.conditions()).iter().any(|slot| slots.contains(slot));
    dropping.retain(|element| elements[*element].events().iter().any(reads_group));
    dropping
}

/// Returns the slots into which an element captures.
pub fn slots_captured_by(element: &Element) -> impl Iterator<Item = usize> {
    let events = if let Element::Absence(_) = element { &[] } else { element.events() };
    let slots = |event: &SequenceEvent| [Some(event.slot), event.member.as_ref().map(|member| member.slot)];
    events.iter().flat_map(slots).flatten().map(|slot| slot as usize)
}

/// Returns the index of the key that equals this input column.
fn key_of(sequence: &Sequence, input: u32, column: Option<u32>) -> Option<usize> {
    let column = Expr::Column(column?);
    sequence.key.iter().position(|key| key.values[input as usize] == column)
}
