//! Reconstructs window membership from the keys and bounds of the results.

use super::reader::{KeyedRow, TraceReader, is_same_key};
use rarog_dataflow::batch::Released;
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::eval::order::same_key;
use rarog_lang::plan::{AggregateCall, Expr, Key, NodeId, Op, Placement, Window};
use rarog_lang::value::Value;
use std::collections::{BTreeSet, HashMap};

/// A window firing of one key: its chunk and position, and its bounds.
type Firing = ((u64, u64), i64, i64);

/// The records in each session or state window of one key.
pub type Segments = HashMap<Firing, Vec<RowId>>;

struct CountedWindow {
    size: usize,
    slide: usize,
    firing: Firing,
}

impl CountedWindow {
    /// Selects the window from its key's records up to its position. `twins` earlier windows have the same firing.
    fn members<'r, 'k>(&self, rows: &'r [&'k KeyedRow], twins: usize) -> &'r [&'k KeyedRow] {
        let (place, start, end) = self.firing;
        let ending_at = |stop: usize| &rows[stop.saturating_sub(self.size)..stop];
        let has_bounds = |stop: &usize| {
            let times = || ending_at(*stop).iter().map(|row| row.time);
            *stop < self.size || (times().min(), times().max()) == (Some(start), Some(end))
        };
        // Several results of one firing upstream share a position.
        let stops = rows.partition_point(|row| row.place < place) + 1..=rows.len();
        // Windows are counted from the key's first record, unless the trace begins after that.
        let mut phases = [self.size].into_iter().chain(stops.clone()).map(|stop| stop % self.slide);
        let stop = phases
            .find_map(|phase| stops.clone().filter(|stop| stop % self.slide == phase).filter(has_bounds).nth(twins));
        ending_at(stop.unwrap_or(rows.len()))
    }
}

impl TraceReader<'_> {
    /// Returns the key of a stateful operator over its input and over its output.
    fn keys(&self, node: NodeId) -> (Vec<Expr>, Vec<Expr>) {
        let (key, aggregate): (&[Key], _) = match &self.node(node).op {
            Op::Window { key, aggregate, .. } => (key, aggregate.as_ref()),
            Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
                (key, Some(aggregate))
            }
            Op::Remember(remember) => (&remember.key, None),
            _ => (&[], None),
        };
        let inputs: Vec<Expr> = key.iter().map(|key| key.value.clone()).collect();
        let Some(aggregate) = aggregate else { return (inputs.clone(), inputs) };
        let column = |item: Expr| Some(Expr::Column(aggregate.items.iter().position(|known| *known == item)? as u32));
        (0..).zip(inputs).filter_map(|(index, input)| Some((input, column(Expr::Key(index))?))).unzip()
    }

    fn of_key(&self, node: NodeId, exprs: &[Expr], key: &[Value]) -> Vec<KeyedRow> {
        self.with_similar_key(node, exprs, key).iter().filter(|row| is_same_key(&row.key, key)).cloned().collect()
    }

    /// Returns whether a record replaces the value that holds for a call.
    fn sets_value(&self, call: &AggregateCall, id: RowId) -> bool {
        call.argument.iter().any(|argument| call.function.accumulator().held_value(&self.eval(argument, id)).is_some())
    }

    /// Returns a node's input rows that precede `id` and have the same key, as far back as its results depend on them.
    pub fn earlier_of_key(&self, node: NodeId, id: RowId) -> Vec<RowId> {
        let exprs = self.keys(node).0;
        let mut rows = self.of_key(id.node, &exprs, &self.values(&exprs, id));
        rows.retain(|row| row.id <= id);
        let mut first = 0;
        let mut carried = BTreeSet::new();
        if let Op::Remember(remember) = &self.node(node).op
            && let Some(reach) = remember.reach()
        {
            let newest = rows.iter().map(|row| row.time).max().unwrap_or_default();
            let is_covered = |row: &KeyedRow| row.time.abs_diff(newest) < reach.duration.unsigned_abs();
            let by_count = rows.len().saturating_sub(1).saturating_sub(reach.records as usize);
            first = rows.iter().position(is_covered).map_or(by_count, |by_time| by_time.min(by_count));
            for trailing in remember.trailing.iter().filter(|trailing| trailing.carries) {
                carried.extend(rows[..first].iter().map(|row| row.id).rfind(|id| self.sets_value(&trailing.call, *id)));
            }
        }
        carried.into_iter().chain(rows[first..].iter().map(|row| row.id).filter(|row| *row < id)).collect()
    }

    pub fn bounds(&self, id: RowId) -> Released {
        self.rows(id).released.as_ref().map_or(Released::NONE, |released| released[id.row as usize])
    }

    fn firing(&self, id: RowId) -> Firing {
        (self.place(id), self.bounds(id).start, self.bounds(id).end)
    }

    /// Returns the instant by which a time window places a row.
    fn instant(&self, row: &KeyedRow, placement: Placement) -> i64 {
        placement.instant(row.time, placement == Placement::Results && self.bounds(row.id) != Released::NONE)
    }

    /// Returns the records of the window or group that has produced a row.
    pub fn members(&self, result: RowId) -> Vec<RowId> {
        let node = self.node(result.node);
        let (of_input, of_output) = self.keys(result.node);
        let key = self.values(&of_output, result);
        let firing @ (place, start, end) = self.firing(result);
        let similar = self.with_similar_key(node.inputs[0], &of_input, &key);
        let before = similar[..similar.partition_point(|row| row.place <= place)].iter();
        let before = before.filter(|row| is_same_key(&row.key, &key) && !self.is_late(result.node, row.id));
        match &node.op {
            Op::Window { window: Window::Time { .. } | Window::Calendar(_), aggregate, .. } => {
                let placement = Placement::of(&self.plan.nodes, node.inputs[0]);
                let mut carried = Vec::new();
                let calls = aggregate.iter().flat_map(|aggregate| &aggregate.calls);
                for call in calls.filter(|call| call.function.holds_values()) {
                    let earlier = before.clone().filter(|row| self.instant(row, placement) < start);
                    let mut earlier: Vec<&KeyedRow> = earlier.collect();
                    earlier.sort_by_key(|row| row.time);
                    let mut earlier = earlier.into_iter().map(|row| row.id);
                    carried.extend(earlier.rfind(|id| self.sets_value(call, *id)));
                }
                carried.sort_unstable();
                carried.dedup();
                let within = before.filter(|row| (start..end).contains(&self.instant(row, placement)));
                carried.into_iter().chain(within.map(|row| row.id)).collect()
            }
            Op::Window { window: Window::Count { size, slide }, .. } => {
                let rows: Vec<&KeyedRow> = before.collect();
                let results = self.with_similar_key(result.node, &of_output, &key);
                let results = results[results.partition_point(|other| other.place < place)..].iter();
                let mut twins: Vec<RowId> = results
                    .take_while(|other| other.id <= result)
                    .filter(|other| is_same_key(&other.key, &key) && self.firing(other.id) == firing)
                    .map(|other| other.id)
                    .collect();
                // The records that one window releases have the same instance.
                twins.dedup_by(|a, b| {
                    self.bounds(*a).instance > 0 && self.bounds(*a).instance == self.bounds(*b).instance
                });
                let window = CountedWindow { size: *size as usize, slide: *slide as usize, firing };
                window.members(&rows, twins.len().saturating_sub(1)).iter().map(|row| row.id).collect()
            }
            Op::Window { window, .. } => {
                let segments = self
                    .segments
                    .get((result.node, format!("{key:?}")), || self.assign_segments(result.node, window, &key));
                segments.get(&firing).cloned().unwrap_or_default()
            }
            _ => before
                .rev()
                .take_while(|row| row.place == place)
                .filter(|row| self.firing(row.id) == firing)
                .map(|row| row.id)
                .collect::<Vec<_>>()
                .into_iter()
                .rev()
                .collect(),
        }
    }

    /// Assigns each record to the first window that fires after it and covers it.
    fn assign_segments(&self, node: NodeId, window: &Window, key: &[Value]) -> Segments {
        let (of_input, of_output) = self.keys(node);
        let mut arriving = self.of_key(self.node(node).inputs[0], &of_input, key).into_iter().peekable();
        let mut segments = Segments::new();
        let mut waiting = Vec::new();
        for firing @ (place, start, end) in
            self.of_key(node, &of_output, key).iter().map(|result| self.firing(result.id))
        {
            waiting.extend(
                std::iter::from_fn(|| arriving.next_if(|row| row.place <= place))
                    .filter(|row| !self.is_late(node, row.id)),
            );
            let members = |waiting: &mut Vec<KeyedRow>| match window {
                Window::WhileSame { value, max } => {
                    waiting.drain(..waiting.iter().take_while(|row| row.time < start).count());
                    let first = waiting.first().map(|row| self.eval(value, row.id)).unwrap_or_default();
                    let is_within = |row: &KeyedRow| max.is_none_or(|max| row.time < start.saturating_add(max));
                    let same =
                        waiting.iter().take_while(|row| is_within(row) && same_key(&self.eval(value, row.id), &first));
                    waiting.drain(..same.count()).map(|row| row.id).collect()
                }
                _ => waiting.extract_if(.., |row| (start..end).contains(&row.time)).map(|row| row.id).collect(),
            };
            segments.entry(firing).or_insert_with(|| members(&mut waiting));
        }
        segments
    }

    /// Returns whether a row that a window has released is a copy of an input row.
    fn is_copy(&self, released: RowId, input: RowId) -> bool {
        let copy = self.record(released);
        let original = self.record(input);
        let has_own_time = copy.time() != self.bounds(released).end;
        (0..original.rows.columns.len() as u32).all(|column| copy.column(column) == original.column(column))
            && (!has_own_time || copy.time() == original.time())
            && (copy.rows.whole.is_none() || original.rows.whole.is_none() || copy.record() == original.record())
    }

    /// Returns the input row of which a window has released a copy.
    pub fn released_original(&self, id: RowId) -> Option<RowId> {
        let equal: Vec<RowId> = self.members(id).into_iter().filter(|member| self.is_copy(id, *member)).collect();
        let firing =
            self.caused_with(id, id.node).filter(|other| *other > id && self.firing(*other) == self.firing(id));
        let later = if equal.len() > 1 { firing.filter(|other| self.is_copy(*other, equal[0])).count() } else { 0 };
        equal.iter().rev().nth(later).or(equal.first()).copied()
    }

    /// Returns the results of a window or a released aggregate that contain an input row.
    pub fn windows_with(&self, node: NodeId, id: RowId, limit: usize) -> Vec<RowId> {
        let op = &self.node(node).op;
        let (of_input, of_output) = self.keys(node);
        let key = self.values(&of_input, id);
        let own = KeyedRow { id, time: self.time(id), place: self.place(id), key };
        let similar = self.with_similar_key(node, &of_output, &own.key);
        let later = similar[similar.partition_point(|result| result.place < own.place)..].iter();
        let placement = if op.is_time_window() { Placement::of(&self.plan.nodes, id.node) } else { Placement::None };
        let instant = self.instant(&own, placement);
        let is_release = matches!(op, Op::Window { aggregate: None, .. });
        let mut later =
            later.filter(|result| is_same_key(&result.key, &own.key) && (!is_release || self.is_copy(result.id, id)));
        let covers = |result: RowId| (self.bounds(result).start..self.bounds(result).end).contains(&instant);
        let mut found: Vec<RowId> = match op {
            _ if op.is_time_window() => {
                later.map(|result| result.id).filter(|result| covers(*result)).take(limit).collect()
            }
            Op::Window { window: Window::Count { .. }, .. } => later
                .map(|result| result.id)
                .take_while(|result| self.members(*result).contains(&id))
                .take(limit)
                .collect(),
            Op::Window { .. } => {
                later.find(|result| self.members(result.id).contains(&id)).map(|result| result.id).into_iter().collect()
            }
            _ => later
                .find(|result| self.firing(result.id) == self.firing(id))
                .map(|result| result.id)
                .into_iter()
                .collect(),
        };
        found.dedup_by_key(|result| self.firing(*result));
        found
    }
}
