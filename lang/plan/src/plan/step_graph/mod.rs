//! The state machine of a sequence. Counts and iterations are unrolled, so a run stores only a state number.
//!
//! ```text
//! A -> B? -> not X -> C      state     guards   candidates   accepting
//!                            after A   X        C, B         no
//!                            after B   X        C            no
//! ```
//! Invariant: checkpoints hold state numbers, so the numbering must not change. Each position of an alternative has two
//! fixed numbers, before and after its first capture. All other states follow in the order of their discovery.

mod scan;

use super::{Element, SelectionStrategy, Sequence};
use scan::{PositionScan, RunPosition, StepMove, StepToken, StepTokens};
use std::collections::{HashMap, VecDeque};

/// The maximum number of states and transitions that counts, groups and contiguity may add.
const MAX_SIZE: usize = 100_000;

#[derive(Debug, Default)]
pub struct StepGraph {
    pub states: Vec<StepState>,
    /// For each alternative, the state before the first capture. Its candidates are in source order.
    pub starts: Vec<u32>,
}

/// Elements are indices into the state's alternative, and groups are indices into [`Sequence::groups`].
#[derive(Clone, Debug, Default)]
pub struct StepState {
    pub alternative: usize,
    /// The run's current element. `None` if no run can wait in this state.
    pub element: Option<usize>,
    /// The absences that end a run.
    pub guards: Vec<usize>,
    /// The events that change the state without being captured. They are tried again in the new state.
    pub switches: Vec<(StateTrigger, u32)>,
    /// The capturing transitions, in priority order.
    pub candidates: Vec<StepCandidate>,
    /// The next state after a skipped event, if it differs from this one.
    pub on_skip: Option<u32>,
    /// Whether a run ends on entering this state.
    pub is_final: bool,
    /// Whether a run that ends here without capturing an event emits a match.
    pub reports: bool,
    /// The group whose unfinished iteration is not part of that match.
    pub drops: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateTrigger {
    /// An index into [`Sequence::untils`].
    Until(u32),
    Absence(usize),
}

#[derive(Clone, Debug)]
pub struct StepCandidate {
    pub element: usize,
    /// `None` if the capture completes the run.
    pub next: Option<u32>,
    /// For an AND, the state while members are missing.
    pub unfinished: Option<u32>,
    /// Whether a copy of the run captures the event.
    pub forks: bool,
    pub is_greedy: bool,
    /// Whether the run emits a match and continues.
    pub emits: bool,
    /// The groups in which the capture begins an iteration.
    pub opens: Vec<usize>,
    /// The group whose unfinished iteration is dropped first.
    pub drops: Option<usize>,
    /// For a first step, the events in [`Sequence::untils`] that must not start a run.
    pub unless: Vec<u32>,
}

impl StepGraph {
    /// Returns, for each state, the minimum number of elements that a run has passed on reaching it.
    pub fn progress(&self) -> Vec<usize> {
        let mut progress = vec![usize::MAX; self.states.len()];
        let mut open: VecDeque<(u32, usize)> = self.starts.iter().map(|start| (*start, 0)).collect();
        while let Some((state, passed)) = open.pop_front() {
            if progress[state as usize] <= passed {
                continue;
            }
            progress[state as usize] = passed;
            let state = &self.states[state as usize];
            for candidate in &state.candidates {
                open.extend(candidate.next.map(|next| (next, passed.max(candidate.element + 1))));
                open.extend(candidate.unfinished.map(|next| (next, passed)));
            }
            open.extend(state.switches.iter().map(|(_, next)| *next).chain(state.on_skip).map(|next| (next, passed)));
        }
        progress
    }

    /// Returns `None` if the graph would be too large.
    pub fn of(sequence: &Sequence) -> Option<StepGraph> {
        let alternatives: Vec<_> = (0..sequence.alternatives.len()).map(|of| StepTokens::new(sequence, of)).collect();
        let mut graph = StepGraph::default();
        graph.states.resize(alternatives.iter().map(|of| 2 * of.tokens.len()).sum(), StepState::default());
        let mut base = 0;
        let mut size = 0;
        for (alternative, tokens) in alternatives.iter().enumerate() {
            let (known, captured, unvisited) = Default::default();
            let mut builder = GraphBuilder { graph: &mut graph, tokens, alternative, base, known, captured, unvisited };
            builder.start();
            while let Some((state, position)) = builder.unvisited.pop_front() {
                let found = builder.state(&position);
                if state as usize >= base + 2 * tokens.tokens.len() && !found.is_final {
                    size += 1 + found.candidates.len() + found.switches.len();
                }
                builder.graph.states[state as usize] = found;
                if size > MAX_SIZE {
                    return None;
                }
            }
            base += 2 * tokens.tokens.len();
        }
        Some(graph)
    }
}

struct GraphBuilder<'b> {
    graph: &'b mut StepGraph,
    tokens: &'b StepTokens<'b>,
    alternative: usize,
    /// The first of the alternative's fixed state numbers.
    base: usize,
    known: HashMap<RunPosition, u32>,
    /// The results of [`GraphBuilder::after`].
    captured: HashMap<RunPosition, (Option<u32>, bool)>,
    unvisited: VecDeque<(u32, RunPosition)>,
}

impl GraphBuilder<'_> {
    fn number(&mut self, position: RunPosition) -> u32 {
        if let Some(state) = self.known.get(&position) {
            return *state;
        }
        let is_fixed = position.count <= 1
            && position.iterations.is_empty()
            && position.closed.is_empty()
            && !position.has_skipped;
        let state = if is_fixed {
            self.base + 2 * position.token + position.count as usize
        } else {
            self.graph.states.push(StepState::default());
            self.graph.states.len() - 1
        } as u32;
        self.known.insert(position.clone(), state);
        self.unvisited.push_back((state, position));
        state
    }

    fn start(&mut self) {
        let position =
            RunPosition { token: self.tokens.sequence.leading_absences(self.alternative), ..RunPosition::default() };
        let mut moves = self.tokens.scan(&position).moves;
        moves.sort_by_key(|step| step.token);
        let mut candidates = Vec::new();
        for mut step in moves {
            // The steps after an optional group start separate runs.
            for iteration in &mut step.iterations {
                iteration.is_optional = false;
            }
            let loops = step.opens.iter().chain([&step.token]);
            let unless = loops.flat_map(|token| &self.tokens.bounds(*token).2.until).copied().collect();
            candidates.push(StepCandidate { forks: false, unless, ..self.candidate(&position, step) });
        }
        self.graph.starts.push(self.base as u32);
        self.graph.states[self.base] = StepState { alternative: self.alternative, candidates, ..StepState::default() };
    }

    fn state(&mut self, position: &RunPosition) -> StepState {
        let tokens = self.tokens;
        let sequence = self.tokens.sequence;
        let scan = tokens.scan(position);
        let emits_immediately = sequence.each && sequence.trailing_loop(self.alternative).is_some()
            || sequence.mode == SelectionStrategy::Any && scan.only_forks();
        let state = StepState {
            alternative: self.alternative,
            is_final: scan.is_final(),
            reports: scan.is_accepting && !position.is_reported && !emits_immediately,
            drops: scan.drops.map(|open| tokens.index(open)),
            ..StepState::default()
        };
        if state.is_final {
            return state;
        }
        let is_element = |token: &&StepToken| matches!(token, StepToken::Element(_));
        StepState {
            element: Some(tokens.tokens[..position.token].iter().filter(is_element).count()),
            switches: self.switches(position, &scan),
            on_skip: scan.has_strict.then(|| self.number(RunPosition { has_skipped: true, ..position.clone() })),
            candidates: scan.moves.into_iter().map(|step| self.candidate(position, step)).collect(),
            guards: scan.guards,
            ..state
        }
    }

    fn switches(&mut self, position: &RunPosition, scan: &PositionScan) -> Vec<(StateTrigger, u32)> {
        let mut switches = Vec::new();
        for &token in &scan.loops {
            let mut next = position.clone();
            next.closed.insert(next.closed.partition_point(|closed| *closed < token), token);
            let state = self.number(next);
            switches.extend(self.tokens.bounds(token).2.until.iter().map(|until| (StateTrigger::Until(*until), state)));
        }
        for &(element, open) in &scan.commits {
            let mut next = position.clone();
            for iteration in &mut next.iterations {
                iteration.is_optional &= iteration.open != open;
            }
            switches.push((StateTrigger::Absence(element), self.number(next)));
        }
        switches
    }

    fn candidate(&mut self, from: &RunPosition, step: StepMove) -> StepCandidate {
        let tokens = self.tokens;
        let StepMove { token, count, mut iterations, opens, strategy, is_greedy, drops } = step;
        let element = tokens.index(token);
        let forks = strategy == SelectionStrategy::Any;
        // After a fork, the original run already covers the case without this iteration.
        for iteration in &mut iterations {
            iteration.is_optional &= !forks;
        }
        let is_reopened = |closed: usize| opens.iter().any(|open| (*open..tokens.end(*open)).contains(&closed));
        let closed = from.closed.iter().copied().filter(|closed| *closed > token && !is_reopened(*closed)).collect();
        let position = RunPosition { token, count: 1, iterations, closed, ..RunPosition::default() };
        let unfinished = matches!(tokens.elements[element], Element::And(_)).then(|| self.number(position.clone()));
        let (next, emits) = self.after(
            element,
            match tokens.bounds(token) {
                (_, Some(max), _) if count + 1 >= max => RunPosition { token: token + 1, count: 0, ..position },
                (min, max, _) => RunPosition { count: (count + 1).min(max.unwrap_or(min.max(1))), ..position },
            },
        );
        let opens = opens.iter().map(|open| tokens.index(*open)).collect();
        let drops = drops.map(|of| tokens.index(of));
        StepCandidate { element, next, unfinished, forks, is_greedy, emits, opens, drops, unless: Vec::new() }
    }

    /// Returns [`StepCandidate::next`] and [`StepCandidate::emits`] for a capture by `element` that leads to `position`.
    fn after(&mut self, element: usize, position: RunPosition) -> (Option<u32>, bool) {
        if let Some(known) = self.captured.get(&position) {
            return *known;
        }
        let scan = self.tokens.scan(&position);
        let sequence = self.tokens.sequence;
        let is_match = scan.is_accepting && scan.drops.is_none();
        let found = if is_match && scan.is_final() {
            (None, false)
        } else {
            let is_trailing = sequence.trailing_loop(self.alternative).is_some_and(|first| element >= first);
            let is_reported = is_match && is_trailing && (sequence.each || scan.only_forks());
            (Some(self.number(RunPosition { is_reported, ..position.clone() })), is_reported)
        };
        self.captured.insert(position, found);
        found
    }
}
