//! The time of an operator that has one watermark.

use super::history::StreamHistory;
use super::keys::front::AwaitedFronts;
use super::outage_log::OutageLog;
use super::tolerance::Tolerance;
use super::{ClockContext, LookupProgress, Progress, SavedWatermark, Watermark, WatermarkSpan};
use crate::batch::outage::Loss;
use crate::batch::{Chunk, Rows};
use crate::state::gaps::{Gap, Gaps, RecordedGaps};
use crate::state::outages::OutagePeriods;
use crate::state::time::{FOREVER, NEVER, RestoredClock};
use rarog_plan::plan::{ClockTerm, NodeId, Op, Plan, RecordOrder, Window};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(crate) struct StreamClock {
    watermark: Watermark,
    order: RecordOrder,
    /// Set for a table.
    lookups: Option<Box<LookupClocks>>,
    /// See [`Gaps::horizon`].
    horizon: Option<i64>,
    outages: Outages,
    outage_log: OutageLog,
    /// The gaps of `outages` and `outage_log`, including the open ones.
    gaps: Gaps,
    fronts: AwaitedFronts,
}

struct LookupClocks {
    /// The minimum of the watermarks of the table and its lookups.
    slowest: Watermark,
    /// Those of the lookups that wait for rows.
    waiting: Vec<Watermark>,
}

/// The common part of every operator's state begins with an `Option` of this.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedClock {
    pub watermark: SavedWatermark,
    /// For a table, [`LookupClocks::slowest`].
    pub lookups: Option<SavedWatermark>,
    pub outages: Outages,
    pub tolerance: Option<Tolerance>,
    /// That of `lookups`.
    pub lookup_tolerance: Option<Tolerance>,
    /// See [`RestoredClock::records`].
    pub records: i64,
    outage_log: OutageLog,
}

impl SavedClock {
    pub fn without_tolerance(watermark: SavedWatermark, lookups: Option<SavedWatermark>, outages: Outages) -> Self {
        SavedClock {
            records: watermark.now(),
            watermark,
            lookups,
            outages,
            tolerance: None,
            lookup_tolerance: None,
            outage_log: OutageLog::default(),
        }
    }

    /// Returns the gaps and outages that have ended.
    pub fn past(&self) -> (RecordedGaps, OutagePeriods) {
        (self.outages.gaps.without_open(), self.outage_log.closed.clone())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Outages {
    gaps: RecordedGaps,
    after_history: Option<Gap>,
    /// The latest [`Chunk::connected_since`] of its sources.
    connected_since: Option<i64>,
    /// The wall-clock time at which a record last advanced the highest clock.
    last_record: Option<i64>,
}

fn watermark_of(terms: &[ClockTerm], context: &ClockContext<'_>) -> Watermark {
    Watermark::new(context.plan, terms, context.mode.sources, context.mode.is_replay())
        .restored_from(context.restored_sources.cloned())
}

/// Converts a wall-clock time. `last_record` is the one at which the watermark got its highest record.
fn time_at(watermark: &Watermark, last_record: Option<i64>, wall: i64) -> Option<i64> {
    let clock = watermark.highest_record();
    if clock == NEVER {
        return None;
    }
    if wall == FOREVER {
        return Some(FOREVER);
    }
    Some(clock.saturating_add(wall.saturating_sub(last_record.unwrap_or(wall)).max(0)))
}

/// Gives a watermark a tolerance, if any of these nodes has one.
fn tolerating(watermark: Watermark, nodes: &[NodeId], context: &ClockContext<'_>) -> Watermark {
    if nodes.iter().any(|node| context.plan.has_tolerance(*node)) {
        watermark.tolerating(context.restored_disorder)
    } else {
        watermark
    }
}

/// Returns the strict watermark of a node's stream, held back so that it does not overtake upstream operators.
pub(crate) fn stream_watermark(context: &ClockContext<'_>) -> Watermark {
    let plan = context.plan;
    let terms_of = |node: NodeId| &plan.streams[plan.nodes[node as usize].stream as usize].clock;
    let lagging = |term: &ClockTerm| ClockTerm { delay: term.delay.saturating_add(context.producers.lag), ..*term };
    let terms: Vec<ClockTerm> = terms_of(context.node).iter().map(lagging).collect();
    let mut watermark = watermark_of(&terms, context).held_by_backlogs(plan.backlog_delay(context.node));
    if context.mode.sources < 2 || terms.len() < 2 {
        return watermark;
    }
    let inputs_of = |producer: NodeId| terms_of(producer).iter().map(|term| term.input).collect::<BTreeSet<_>>();
    let producers: BTreeSet<_> = context.producers.all(plan, context.node).into_iter().map(inputs_of).collect();
    for inputs in producers.iter().filter(|inputs| inputs.len() < terms.len()) {
        let shared: Vec<ClockTerm> = terms.iter().filter(|term| inputs.contains(&term.input)).cloned().collect();
        watermark = watermark.following(watermark_of(&shared, context));
    }
    watermark
}

impl LookupClocks {
    fn new(context: &ClockContext<'_>) -> LookupClocks {
        let plan = context.plan;
        let mut terms = plan.streams[context.node().stream as usize].clock.clone();
        let mut waiting = Vec::new();
        let mut readers = vec![context.node];
        // Whether a node has the rows of this table, directly or through views.
        let mut is_derived = vec![false; plan.nodes.len()];
        for (id, node) in (0..).zip(&plan.nodes) {
            is_derived[id as usize] = match &node.op {
                Op::Table(table) if !table.is_view => id == context.node,
                _ => node.inputs.iter().any(|input| is_derived[*input as usize]),
            };
            if !matches!(node.op, Op::Lookup(_)) {
                continue;
            }
            let clock = &plan.streams[node.stream as usize].clock;
            if node.inputs[1] == context.node {
                terms.extend_from_slice(clock);
                readers.push(id);
            }
            if is_derived[node.inputs[1] as usize] && node.op.waits_for_watermark() {
                let strict = watermark_of(clock, context).held_by_backlogs(plan.backlog_delay(id));
                waiting.push(tolerating(strict, &[id], context));
            }
        }
        LookupClocks { slowest: tolerating(watermark_of(&terms, context), &readers, context), waiting }
    }

    fn over<'c>(&self, chunk: &'c Chunk) -> LookupProgress<'c> {
        LookupProgress {
            slowest: self.slowest.over(chunk),
            waiting: self.waiting.iter().map(|lookup| lookup.over(chunk)).collect(),
            highest_elsewhere: self.slowest.highest_clock_except(chunk.source),
        }
    }
}

impl StreamClock {
    /// Returns `None` if the node does not depend on time, or has a clock for each key.
    pub fn new(context: &ClockContext<'_>) -> Option<StreamClock> {
        let op = &context.node().op;
        let is_timed = match op {
            Op::Window { window, .. } => !matches!(window, Window::Count { .. }),
            Op::Sequence(_) | Op::Join(_) | Op::Reorder { .. } | Op::Alarm(_) | Op::Remember(_) => true,
            Op::Distinct { .. } | Op::Table(_) | Op::Lookup(_) | Op::Changes(_) => true,
            _ => false,
        };
        if !is_timed || context.plan.key_clock(context.node).is_some() {
            return None;
        }
        Some(StreamClock {
            watermark: tolerating(stream_watermark(context), &[context.node], context),
            order: context.plan.record_order(context.node),
            lookups: if let Op::Table(_) = op { Some(Box::new(LookupClocks::new(context))) } else { None },
            horizon: Gaps::horizon(op),
            outages: Outages::default(),
            outage_log: OutageLog::default(),
            gaps: Gaps::default(),
            fronts: AwaitedFronts::new(context),
        })
    }

    /// Takes the rows of the side inputs, which precede all others of their chunk.
    pub fn follow_fronts(&mut self, chunk: &Chunk, ports: &[Option<Rows>]) {
        self.watermark.front = self.fronts.follow(chunk, ports, &self.watermark);
    }

    pub fn watermark(&self) -> i64 {
        self.watermark.now()
    }

    /// Returns for how many ns the watermark waits for stragglers.
    pub fn tolerance(&self) -> i64 {
        self.watermark.tolerance().map_or(0, Tolerance::now)
    }

    /// Returns the progress over the next batch.
    pub fn over<'c>(&'c mut self, chunk: &'c Chunk, context: &ClockContext<'_>) -> Progress<'c> {
        let history = context.history.get();
        if let Some(horizon) = self.horizon {
            let op = &context.node().op;
            let has_changed = self.note_gaps(chunk, history, op) | self.note_outages(chunk, op, horizon);
            if has_changed {
                self.update_gaps();
            }
        }
        let mut progress = match self.order {
            RecordOrder::ByKey => self.watermark.with_strict(chunk),
            RecordOrder::Sorted | RecordOrder::SortedOrByKey => self.watermark.over(chunk),
        };
        progress.first = self.watermark.first(chunk, &progress);
        progress.highest = self.watermark.highest_clock(chunk);
        progress.gaps = &self.gaps;
        progress.lookups = self.lookups.as_ref().map(|lookups| Box::new(lookups.over(chunk)));
        if let Op::Alarm(_) = context.node().op {
            progress.current = chunk.now.and_then(|now| self.time_at(now));
        }
        if let Some(history) = history {
            history.tell(context, &mut progress);
        }
        progress
    }

    /// Returns the event time that corresponds to a wall-clock time since the last record.
    fn time_at(&self, wall: i64) -> Option<i64> {
        time_at(&self.watermark, self.outages.last_record, wall)
    }

    fn update_gaps(&mut self) {
        let outages = self.outage_log.periods(self.horizon.unwrap_or(FOREVER));
        self.gaps = self.outages.gaps.with(self.outages.after_history).with_outages(outages);
    }

    /// Returns whether the outages have changed. An alarm takes all, and a `.ttl` none.
    fn note_outages(&mut self, chunk: &Chunk, op: &Op, horizon: i64) -> bool {
        let (Some(now), false) = (chunk.now, matches!(op, Op::Remember(_) | Op::Table(_))) else { return false };
        let outages = chunk.outages_of(|source| self.watermark.reads(source)).copied();
        let outages = outages.filter(|outage| outage.loss == Loss::Inferred || matches!(op, Op::Alarm(_)));
        self.outage_log.note(outages, now, horizon, |wall| time_at(&self.watermark, self.outages.last_record, wall))
    }

    /// Returns whether the gaps may have changed.
    fn note_gaps(&mut self, chunk: &Chunk, history: Option<StreamHistory>, op: &Op) -> bool {
        let since = chunk.connected_since(|source| self.watermark.reads(source) && !matches!(op, Op::Alarm(_)));
        if history.is_none() && since == self.outages.connected_since {
            return false;
        }
        // A table derives from the gaps which rows have expired, so they must not reach back.
        let earliest = if self.lookups.is_some() { self.watermark.now() } else { NEVER };
        if let Some(history) = history {
            self.outages.after_history = match (self.outages.after_history, history.gap) {
                (Some(known), Some(gap)) if known.end <= earliest || known.end == gap.end => Some(known),
                (Some(known), Some(gap)) => Some(Gap { start: known.start, end: gap.end.max(earliest) }),
                (Some(known), None) if known.start < earliest => Some(Gap { end: known.end.min(earliest), ..known }),
                (None, Some(gap)) if earliest < gap.end => Some(Gap { start: gap.start.max(earliest), ..gap }),
                _ => None,
            };
        }
        if std::mem::replace(&mut self.outages.connected_since, since) != since
            && let Some(end) = since.or(chunk.now).and_then(|wall| self.time_at(wall))
        {
            let start = self.watermark.highest_record().max(earliest);
            self.outages.gaps.note(start, end.max(earliest), self.horizon.unwrap_or(FOREVER));
        }
        true
    }

    /// Advances past a batch.
    pub fn pass(&mut self, chunk: &Chunk, context: &ClockContext<'_>) {
        let needs_wall_clock = self.horizon.is_some() || matches!(context.node().op, Op::Alarm(_));
        let before = if needs_wall_clock { self.watermark.highest_record() } else { FOREVER };
        self.watermark.pass(chunk);
        if needs_wall_clock && self.watermark.highest_record() > before {
            self.outages.last_record = chunk.now;
        }
        if let Some(lookups) = &mut self.lookups {
            lookups.slowest.pass(chunk);
            for lookup in &mut lookups.waiting {
                lookup.pass(chunk);
            }
        }
    }

    pub fn saved(&self) -> SavedClock {
        let slowest = self.lookups.as_ref().map(|lookups| &lookups.slowest);
        SavedClock {
            watermark: self.watermark.saved(),
            lookups: slowest.map(Watermark::saved),
            outages: self.outages.clone(),
            outage_log: self.outage_log.clone(),
            tolerance: self.watermark.tolerance().cloned(),
            lookup_tolerance: slowest.and_then(Watermark::tolerance).cloned(),
            records: if self.order == RecordOrder::ByKey { self.watermark.strict() } else { self.watermark.now() },
        }
    }

    pub fn restore(&mut self, saved: SavedClock, plan: &Plan) -> RestoredClock {
        let highest = saved.watermark.highest_clock();
        self.watermark.restore(saved.watermark);
        self.watermark.restore_tolerance(saved.tolerance.as_ref());
        if let Some((lookups, slowest)) = self.lookups.as_mut().zip(saved.lookups) {
            lookups.slowest.restore(slowest);
            lookups.slowest.restore_tolerance(saved.lookup_tolerance.as_ref());
            for lookup in &mut lookups.waiting {
                lookup.adopt_clocks(&lookups.slowest);
            }
        }
        self.outages = saved.outages;
        self.outage_log = saved.outage_log;
        // An edit may have removed a history whose gap had no end yet.
        if let Some(gap) = &mut self.outages.after_history
            && gap.end == FOREVER
            && !plan.has_history()
        {
            gap.end = highest.max(gap.start);
        }
        self.update_gaps();
        RestoredClock { watermark: self.watermark.now(), records: saved.records, gaps: self.gaps.clone() }
    }

    /// See [`Watermark::step_back`].
    pub fn step_back(&mut self, span: WatermarkSpan) {
        self.watermark.step_back(span);
    }
}
