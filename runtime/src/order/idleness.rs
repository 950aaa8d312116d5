//! Decides how disconnected and ended sources affect a chunk's watermarks, based on the sources with which they share
//! operators.

use super::{InputRelations, UnitRank, UnitState};
use crate::wiring::{SourceEndpoint, Wiring};
use rarog_dataflow::batch::IdleClock;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The sources of a wired plan.
#[derive(Clone, Debug, Default)]
pub struct SourceGraph {
    pub relations: InputRelations,
    /// The connector of each source.
    pub connectors: Vec<Arc<str>>,
    /// The display name of each source: its connector and topic.
    pub names: Vec<String>,
    /// The sources that fetch whole tables. They are never behind.
    pub polled: Vec<u32>,
    /// The sources that have more than commands or rows of tables; see [`rarog_lang::plan::Plan::sources_of`].
    pub with_events: Vec<u32>,
    /// The idle timeout of each source.
    pub idle: Vec<Duration>,
    /// Whether the run outlasts its files, so that their last results have to fire by the wall clock.
    pub is_endless: bool,
    /// By connector, the rank of its sessions. It does not depend on how its topics are divided among them.
    pub session_ranks: BTreeMap<Arc<str>, UnitRank>,
}

/// Input that is blocked by a lagging unit.
#[derive(Clone, Debug)]
pub struct InputWait {
    pub since: Instant,
    pub holder: String,
    pub state: UnitState,
}

impl fmt::Display for InputWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = if self.state.is_disconnected() { "is disconnected" } else { "has a backlog" };
        write!(f, "its input waits for {}, which {cause}", self.holder)
    }
}

/// Formats a unit's name, such as `plant (sensors/#)`.
pub fn unit_name(connector: &str, topic: &str) -> String {
    if topic.is_empty() { connector.into() } else { format!("{connector} ({topic})") }
}

impl SourceGraph {
    pub fn new(wiring: &Wiring) -> SourceGraph {
        let sources = wiring.idle.len();
        let mut connectors = vec![Arc::default(); sources];
        let mut names = vec![String::new(); sources];
        let mut polled = Vec::new();
        for end in &wiring.sources {
            for route in &end.routes {
                connectors[route.source as usize] = end.name.connector.clone();
                names[route.source as usize] = unit_name(&end.name.connector, &route.filter);
                polled.extend(route.tables.iter().any(|table| table.is_polled).then_some(route.source));
            }
        }
        let mut session_ranks = BTreeMap::new();
        for end in &wiring.sources {
            let rank = UnitRank::of_routes(&end.routes);
            let joint = session_ranks.entry(end.name.connector.clone()).or_insert(rank.clone());
            joint.has_events |= rank.has_events;
            joint.subscription = joint.subscription.min(rank.subscription);
        }
        let is_live = |end: &SourceEndpoint| {
            !matches!(end.name.kind, "file" | "postgres" | "database") && !polled.contains(&end.routes[0].source)
        };
        let is_endless = wiring.plan.follows_files() || wiring.sources.iter().any(is_live);
        let relations = InputRelations::new(&wiring.plan, sources, &polled);
        SourceGraph {
            is_endless,
            session_ranks,
            with_events: wiring.plan.sources_of(None, sources),
            idle: wiring.idle.clone(),
            relations: if wiring.reads_history() { relations.with_one_reader() } else { relations },
            connectors,
            names,
            polled,
        }
    }

    pub fn is_same_connector(&self, one: usize, other: usize) -> bool {
        self.connectors.get(one) == self.connectors.get(other)
    }

    /// Returns the other sources that share an operator with one.
    fn partners(&self, source: usize) -> impl Iterator<Item = usize> + Clone {
        (0..self.connectors.len())
            .filter(move |other| *other != source && self.relations.share_operator(source as u32, *other as u32))
    }

    /// Returns for each connected partner of a source whether it has to wait for that source.
    pub fn waiting_for(&self, source: usize, states: &[UnitState]) -> impl Iterator<Item = bool> {
        let is_up = |other: &usize| !matches!(states[*other], UnitState::Disconnected { .. } | UnitState::Ended);
        self.partners(source)
            .filter(is_up)
            .map(move |other| states[source].holds_back(self.is_same_connector(source, other)))
    }

    /// Marks a source as idle if it has been disconnected for too long and only other connectors wait for it.
    pub fn release_overdue(&self, states: &[UnitState], marks: &mut [IdleClock]) {
        for (source, state) in states.iter().enumerate() {
            if *state != (UnitState::Disconnected { is_overdue: true }) || marks[source] != IdleClock::Active {
                continue;
            }
            if self.waiting_for(source, states).max() == Some(false) {
                marks[source] = IdleClock::Idle;
            }
        }
    }

    /// Keeps the wall clock from moving sources past a table that is behind and that their records wait for. The watermark of a
    /// lookup does not include its table, so it would release them before the table's earlier rows arrive.
    pub fn await_tables(&self, states: &[UnitState], clock_of: impl Fn(usize) -> i64, marks: &mut [IdleClock]) {
        for lookup in &self.relations.waiting_lookups {
            for source in lookup.records.iter().map(|source| *source as usize) {
                let holds = |table: &usize| {
                    marks[*table] == IdleClock::Active
                        && states[*table].holds_back(self.is_same_connector(source, *table))
                };
                if let Some(limit) = lookup.rows.iter().map(|table| *table as usize).filter(holds).map(&clock_of).min()
                    && let IdleClock::RunsOn(time) | IdleClock::AtWallClock(time) = &mut marks[source]
                {
                    *time = limit.max(clock_of(source)).min(*time);
                }
            }
        }
    }

    /// Returns the source of a chunk without input; see [`IdleClock::rank`].
    pub fn time_source(states: &[UnitState], marks: &[IdleClock], clock: impl Fn(usize) -> i64) -> u32 {
        let rank = |&of: &usize| {
            let (kind, time) = marks[of].rank();
            // Ended sources follow the chunk's own, so that must be the furthest.
            if states[of] == UnitState::Ended { (kind, false, time, clock(of)) } else { (kind, true, time, NEVER) }
        };
        (0..marks.len()).max_by_key(rank).unwrap_or(0) as u32
    }

    /// Advances ended sources with their partners, so that their last results are not late at shared operators. Returns
    /// the value of `Chunk::follows` for a chunk of the source `own`.
    pub fn follow_ended(&self, own: u32, states: &[UnitState], marks: &mut [IdleClock]) -> Option<Vec<i64>> {
        let mut follows = None;
        for source in (0..states.len()).filter(|source| states[*source] == UnitState::Ended) {
            if self.partners(source).any(|other| other == own as usize) {
                follows.get_or_insert_with(|| vec![NEVER; states.len()])[source] = FOREVER;
            }
            let open = || self.partners(source).filter(|other| states[*other] != UnitState::Ended);
            let has_events = |other: &usize| self.with_events.contains(&(*other as u32));
            let any_has_events = open().any(|other| has_events(&other));
            let leaders = open().filter(|other| !any_has_events || has_events(other));
            let times = leaders.filter_map(|other| match marks[other] {
                IdleClock::RunsOn(time) | IdleClock::AtWallClock(time) => Some(time),
                IdleClock::Active | IdleClock::Idle => None,
            });
            if let Some(time) = times.min() {
                marks[source] = IdleClock::RunsOn(time);
            } else if open().any(|other| marks[other] == IdleClock::Active) {
                marks[source] = IdleClock::Idle;
            }
        }
        follows
    }
}
