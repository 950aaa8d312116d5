//! Divides merged records into runs that become chunks, and bounds their clocks.
//!
//! Invariant: the clock of a source never passes the next record of one of its units that is in order.

use super::UnitState;
use super::merge::{Pick, RecordTime, UnitMerge};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::batch::disorder::{Straggler, peaks};
use rarog_dataflow::state::time::{FOREVER, NEVER};
use std::collections::HashMap;
use std::sync::Arc;

/// How the clocks of a class's sources derive from its units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockRule {
    /// The class is one unit with one source.
    #[default]
    Single,
    /// The minimum over the partitions that are not idle.
    Slowest,
    /// Rows are never late, so only units that are behind count.
    Table,
    /// A session with several topics. Its next record does not bound the clocks of the other topics.
    PerTopic,
}

/// How far records may leave the merged order to form larger chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Regrouping {
    #[default]
    Never,
    /// Operators order records by time. Records more than `tolerance` out of order may be late, and are not moved.
    ByClass { tolerance: i64, keeps_ties: bool },
    /// Operators order ties by [`ClockBounds::partition`], so a chunk has one unit.
    ByUnit,
}

/// The bounds that a merge imposes on a chunk's clocks.
#[derive(Clone, Debug, Default)]
pub struct ClockBounds {
    /// Its clocks must not exceed this time.
    pub limit: Option<i64>,
    /// See `Chunk::follows`.
    pub follows: Option<Arc<Vec<i64>>>,
    /// The partition of its first record.
    pub partition: u32,
    /// The disorder within its partitions, which counts from its first record.
    pub stragglers: Vec<Straggler>,
}

impl ClockBounds {
    pub fn apply(self, chunk: &mut Chunk) {
        chunk.disorder.measured = self.stragglers;
        if let Some(limit) = self.limit {
            chunk.move_clocks(|clock| clock.min(limit));
        }
    }
}

/// Consecutive records of one class.
#[derive(Debug)]
pub struct Run {
    pub class: usize,
    pub picks: Vec<Pick>,
    pub bounds: ClockBounds,
    /// The highest time of its records.
    pub highest: i64,
    /// The lowest unit clock at any of its records.
    pub lowest: i64,
}

impl Run {
    fn stragglers(&self, source: u32) -> Vec<Straggler> {
        let behind = self.picks.iter().filter(|pick| pick.time != RecordTime::NONE && pick.time.first < pick.before);
        peaks(behind.map(|pick| Straggler { record: 0, source, time: pick.time.first, clock: pick.before }))
    }
}

/// The combined progress of a source's units.
#[derive(Clone, Copy, Debug)]
pub struct SourceProgress {
    pub state: UnitState,
    /// The highest time of its released records.
    pub reached: i64,
    /// A lower bound on the next in-order record of every active unit.
    pub limit: i64,
    /// The lowest merge key of its units.
    pub front: Option<i64>,
    /// Whether it has buffered records that bound its clock.
    has_records: bool,
}

impl UnitMerge {
    /// Returns the progress of each of `sources` sources.
    pub fn progress(&self, sources: usize) -> Vec<SourceProgress> {
        let none =
            SourceProgress { state: UnitState::Idle, reached: NEVER, limit: FOREVER, front: None, has_records: false };
        let mut all = vec![none; sources];
        for unit in &self.units {
            let class = &self.classes[unit.class];
            let state = match unit.overall_state() {
                UnitState::CaughtUp if class.clock == ClockRule::Table => UnitState::Idle,
                state => state,
            };
            for source in &class.sources {
                let source = &mut all[*source as usize];
                source.state = source.state.min(state);
                source.reached = source.reached.max(unit.clock);
                source.front = source.front.into_iter().chain(unit.front()).min();
                source.has_records |= !unit.times.is_empty() && class.clock != ClockRule::PerTopic;
                if state.is_active() {
                    source.limit = source.limit.min(unit.upcoming());
                }
            }
        }
        all
    }

    /// Releases all unblocked records, in runs of at most `rows`.
    pub fn runs(&mut self, rows: usize, sources: usize) -> Vec<Run> {
        let mut picks = self.pick(rows, usize::MAX);
        let component = |pick: &Pick| self.components[self.units[pick.unit].class];
        picks.sort_by_key(component);
        for picks in picks.chunk_by_mut(|one, next| component(one) == component(next)) {
            self.regroup(picks);
        }
        let mut runs: Vec<Run> = Vec::new();
        for pick in picks {
            let class = self.units[pick.unit].class;
            let clock = pick.before.max(pick.time.first);
            // The clocks of a chunk only rise, and have one limit.
            let can_mix = |run: &Run| self.classes[class].regrouping != Regrouping::ByUnit && run.highest <= clock;
            let is_same_unit = |run: &Run| run.picks.last().is_some_and(|last| last.unit == pick.unit);
            // A row without a usable time takes the limit of its run, which must not include later rows.
            let follows_timeless_row = |run: &Run| {
                self.limits_rows(class)
                    && pick.time != RecordTime::NONE
                    && run.picks.last().is_some_and(|last| last.time == RecordTime::NONE)
            };
            let fits = |run: &Run| {
                run.class == class
                    && run.picks.len() < rows
                    && (is_same_unit(run) || can_mix(run))
                    && !follows_timeless_row(run)
            };
            if !runs.last().is_some_and(fits) {
                let bounds = ClockBounds { partition: self.units[pick.unit].rank.partition, ..ClockBounds::default() };
                runs.push(Run { class, picks: Vec::new(), bounds, highest: NEVER, lowest: FOREVER });
            }
            let run = runs.last_mut().expect("one was just added");
            run.picks.push(pick);
            run.highest = run.highest.max(pick.time.highest);
            run.lowest = run.lowest.min(clock);
        }
        let mut later = self.progress(sources);
        for run in runs.iter_mut().rev() {
            self.bound(run, &mut later);
        }
        runs
    }

    /// Returns whether the class is a table whose own backlog limits its clock. During the initial load, nothing fires.
    fn limits_rows(&self, class: usize) -> bool {
        self.classes[class].clock == ClockRule::Table && !self.isolates_endpoints
    }

    /// Sets a run's bounds from the progress after it, then rewinds that progress to before the run.
    fn bound(&self, run: &mut Run, later: &mut [SourceProgress]) {
        let class = &self.classes[run.class];
        let partners = || {
            let sources = self.related(run.class).flat_map(|other| &self.classes[other].sources);
            sources.filter(|source| !class.sources.contains(source)).map(|source| *source as usize)
        };
        run.bounds.limit = match class.clock {
            ClockRule::Slowest => class.sources.iter().map(|source| later[*source as usize].limit).min(),
            // A row without a usable time would move the clock to the present. That would expire rows that a backlog
            // needs, and let streams overtake the table's remaining rows.
            ClockRule::Table => {
                let mut own = class.sources.iter().map(|source| &later[*source as usize]);
                let has_backlog =
                    self.limits_rows(run.class) && own.any(|own| own.state.is_behind() && own.reached != NEVER);
                (has_backlog || partners().any(|source| later[source].state.is_behind())).then_some(run.highest)
            }
            ClockRule::Single | ClockRule::PerTopic => None,
        };
        if class.clock == ClockRule::Slowest {
            run.bounds.stragglers = class.sources.iter().flat_map(|source| run.stragglers(*source)).collect();
        }
        let mut follows = None;
        for source in partners().filter(|source| later[*source].has_records) {
            follows.get_or_insert_with(|| vec![NEVER; later.len()])[source] = later[source].limit.min(run.highest);
        }
        run.bounds.follows = follows.map(Arc::new);
        for source in &class.sources {
            let source = &mut later[*source as usize];
            source.limit = source.limit.min(run.lowest);
            source.state = source.state.min(UnitState::Backlog);
            source.has_records |= class.clock != ClockRule::PerTopic;
        }
    }

    /// Groups the records of one component into longer runs, where that cannot change results.
    fn regroup(&self, picks: &mut [Pick]) {
        let class = |pick: &Pick| self.units[pick.unit].class;
        let component = self.components[class(&picks[0])];
        let classes = self.classes.iter().zip(&self.components).filter(|(_, of)| **of == component);
        match classes.map(|(class, _)| class.regrouping).min().unwrap_or_default() {
            Regrouping::ByUnit => picks.sort_by_key(|pick| self.units[pick.unit].place),
            Regrouping::ByClass { tolerance, keeps_ties } if picks.iter().any(|of| class(of) != class(&picks[0])) => {
                let is_disordered = |pick: &Pick| pick.time != RecordTime::NONE && pick.time.first < pick.before;
                let mut ties = (keeps_ties && picks.iter().any(is_disordered)).then(HashMap::new);
                let mut stays = |pick: &Pick| {
                    let tied = ties.as_mut().and_then(|ties| ties.insert(pick.time.first, class(pick)));
                    let is_tied = tied.is_some_and(|other| other != class(pick));
                    keeps_ties && pick.time.highest > pick.time.first
                        || is_disordered(pick) && (is_tied || pick.time.first < pick.before.saturating_sub(tolerance))
                };
                let mut start = 0;
                let mut next = 0;
                while next < picks.len() {
                    let end = next + picks[next..].iter().take_while(|pick| pick.unit == picks[next].unit).count();
                    // Keep such streaks in place: a streak's first record advances all clocks to the merge position,
                    // and the last streak may continue.
                    if picks[next..end].iter().filter(|pick| stays(pick)).count() > 0 || end == picks.len() {
                        picks[start..next].sort_by_key(|pick| {
                            let rank = &self.units[pick.unit].rank;
                            (rank.is_live, rank.subscription, rank.source)
                        });
                        start = end;
                    }
                    next = end;
                }
            }
            Regrouping::ByClass { .. } | Regrouping::Never => {}
        }
    }
}
