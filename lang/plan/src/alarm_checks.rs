//! Finds the alarms whose conditions change by time alone, and gives them what they need to evaluate those again.
//!
//! ```text
//! .remember(n: count(over: 10m)) .select(k, rate: n / size) .alarm(when: rate > 2)
//!
//! ranges    count(over: 10m)
//! columns   rate = range 0 / size      `size` reaches the alarm as a hidden column
//! ```
//! The alarm has a trail of its own, so it must get the same records by the same keys as the `.remember`.

use crate::identity::{column_definitions, range_definition};
use crate::plan::{
    Alarm, AlarmChecks, BinOp, Builtin, ColumnDef, ColumnSource, Expr, Key, Node, NodeId, Op, Plan, Remember, Trailing,
    TrailingRange,
};
use crate::value::Type;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

const MINUTE: i64 = 60_000_000_000;
/// The offsets of all time zones are multiples of this.
const QUARTER_HOUR: i64 = 15 * MINUTE;
/// A column that is expanded from more reads than this is taken as it arrives.
const MAX_EXPANDED_READS: u32 = 2_000;

/// The part of an [`Expr::Of`] that indexes [`Expansion::fixed`].
const FIXED: u32 = Remember::TRAILING + 1;

impl Plan {
    /// Sets [`Alarm::checks`].
    pub fn add_alarm_checks(&mut self) {
        for node in Vec::from_iter(self.alarms().map(|(node, ..)| node)) {
            let checks = self.alarm_checks(node);
            if let Op::Alarm(alarm) = &mut self.nodes[node as usize].op {
                alarm.checks = checks;
            }
        }
    }

    fn alarm_checks(&mut self, node: NodeId) -> Option<AlarmChecks> {
        let Op::Alarm(alarm) = self.nodes[node as usize].op.clone() else { return None };
        let input = self.nodes[node as usize].inputs[0];
        let mut fields = Vec::from_iter(alarm.conditions().flat_map(Expr::columns));
        let expansion = Expansion::new(self, input, &alarm.key);
        let width = self.layouts[self.nodes[input as usize].layout as usize].columns.len() as u32;
        let expanded = |column: u32| {
            expansion.reads.set(0);
            let value = expansion.column(0, column)?;
            (expansion.reads.get() <= MAX_EXPANDED_READS).then_some((column, value))
        };
        let mut columns = Vec::from_iter((0..width).filter_map(expanded));
        // A calendar field that no condition reads keeps the value of its record.
        columns.retain(|(column, value)| fields.contains(column) || calendar_interval([value]).is_none());
        let computed = columns.iter().map(|(_, value)| value);
        let own = if alarm.measures_time() { Vec::new() } else { Vec::from_iter(alarm.conditions()) };
        let interval = calendar_interval(own.into_iter().chain(computed));
        let Expansion { path, ranges, fixed, .. } = expansion;
        let mut ranges = ranges.into_inner();
        if !columns.iter().any(|(column, _)| fields.contains(column)) {
            columns.clear();
            ranges.clear();
            interval?;
        }
        let fixed = if columns.is_empty() { Vec::new() } else { fixed.into_inner() };
        let fixed = Vec::from_iter(fixed.into_iter().map(|(depth, value)| self.carry(&path[..=depth], value)));
        for (column, value) in &mut columns {
            *value = value.map(&|part| match part {
                Expr::Of(FIXED, index) => Some(Expr::Column(fixed[*index as usize])),
                _ => None,
            });
            if fields.contains(column) {
                fields.retain(|field| field != column);
                fields.extend(value.columns());
            }
        }
        let range = |(depth, mut range): (usize, Trailing)| {
            range.call.argument = range.call.argument.map(|of| Expr::Column(self.carry(&path[..=depth], of)));
            Trailing { after_items: 0, ..range }
        };
        let ranges = Vec::from_iter(ranges.into_iter().map(range));
        let definition = range_definition(&ranges, &column_definitions(self, input));
        Some(AlarmChecks { ranges, columns, fields, interval, definition })
    }

    /// Returns a column of the first node of a path with a value that the last one computes.
    fn carry(&mut self, path: &[NodeId], value: Expr) -> u32 {
        let name: Arc<str> =
            format!("checked {} ", self.layouts.iter().map(|of| of.columns.len()).sum::<usize>()).into();
        let mut value = value;
        for id in path.iter().rev() {
            let Node { op, layout, .. } = &mut self.nodes[*id as usize];
            let layout = *layout;
            let column = self.layouts[layout as usize].columns.len() as u32;
            match (op, value) {
                (Op::Project { items, .. }, value) => items.push(value),
                (op, Expr::Column(input)) => match op.column_sources_mut() {
                    Some(columns) => columns.sources.push(ColumnSource::Input(input)),
                    None => {
                        value = Expr::Column(input);
                        continue;
                    }
                },
                (Op::Remember(remember), value) => {
                    remember.columns.sources.push(ColumnSource::Item(remember.items.len() as u32));
                    remember.items.push((name.clone(), value));
                }
                _ => unreachable!("only projections and remember compute values"),
            }
            let hidden = ColumnDef { name: name.clone(), ty: Type::Any, keep_null: false, hidden: true };
            self.layouts[layout as usize].columns.push(hidden);
            self.complete_readers(layout, column);
            value = Expr::Column(column);
        }
        value.columns()[0]
    }

    /// Adds a new column of a layout to the late records that have this layout.
    fn complete_readers(&mut self, layout: u32, column: u32) {
        for node in self.nodes.iter_mut().filter(|node| node.layout == layout) {
            if let Op::Late { columns, .. } = &mut node.op {
                columns[0].push(Some(column));
            }
        }
    }
}

/// Expresses the columns of an alarm's input by the trailing aggregates before it.
struct Expansion<'p> {
    plan: &'p Plan,
    /// The nodes before the alarm that pass on every record, from the last one backwards.
    path: Vec<NodeId>,
    /// For each node of the path, whether it is a `.remember` with the keys of the alarm.
    has_key: Vec<bool>,
    /// Each with its place in the path.
    ranges: RefCell<Vec<(usize, Trailing)>>,
    /// The values that time does not change, each with the place of the node that reads it.
    fixed: RefCell<Vec<(usize, Expr)>>,
    reads: Cell<u32>,
}

fn position<T: PartialEq>(all: &RefCell<Vec<T>>, new: T) -> u32 {
    let mut all = all.borrow_mut();
    all.iter().position(|known| *known == new).unwrap_or_else(|| {
        all.push(new);
        all.len() - 1
    }) as u32
}

impl<'p> Expansion<'p> {
    fn new(plan: &'p Plan, input: NodeId, key: &[Key]) -> Expansion<'p> {
        let over = |node: NodeId, key: &[Key]| {
            let columns = column_definitions(plan, node);
            let defined = |part: &Expr| match part {
                Expr::Column(column) => Some(Expr::Const(crate::value::Value::Int(columns[*column as usize].0 as i64))),
                _ => None,
            };
            Vec::from_iter(key.iter().map(|part| part.value.map(&defined)))
        };
        let own = over(input, key);
        let mut path = Vec::new();
        let mut has_key = Vec::new();
        let mut id = input;
        loop {
            let node = &plan.nodes[id as usize];
            has_key.push(match &node.op {
                Op::Remember(remember) => {
                    let other = over(node.inputs[0], &remember.key);
                    own.iter().all(|part| other.contains(part)) && other.iter().all(|part| own.contains(part))
                }
                Op::Project { .. } | Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) | Op::Retype(_) => false,
                Op::Reorder { .. } | Op::Emit | Op::Send { .. } | Op::Alert { .. } | Op::Print(_) | Op::Log { .. } => {
                    false
                }
                _ => break,
            });
            path.push(id);
            id = node.inputs[0];
        }
        Expansion { plan, path, has_key, ranges: RefCell::default(), fixed: RefCell::default(), reads: Cell::new(0) }
    }

    /// Returns a column of the node at this place, or `None` if time does not change it.
    fn column(&self, depth: usize, column: u32) -> Option<Expr> {
        let op = &self.plan.nodes[*self.path.get(depth)? as usize].op;
        match (op, op.column_sources().map(|columns| &columns.sources[column as usize])) {
            (Op::Project { items, .. }, _) => self.expr(depth, &items[column as usize]),
            (Op::Remember(remember), Some(ColumnSource::Item(item))) => {
                self.expr(depth, &remember.items[*item as usize].1)
            }
            (_, Some(ColumnSource::Input(column))) => self.column(depth + 1, *column),
            (_, Some(_)) => None,
            (_, None) => self.column(depth + 1, column),
        }
    }

    fn expr(&self, depth: usize, expr: &Expr) -> Option<Expr> {
        let is_timed = Cell::new(false);
        let timed = |part: &Expr| {
            let value = self.read(depth, part);
            is_timed.set(is_timed.get() || value.is_some());
            value
        };
        expr.map(&timed);
        let leaf = |part: &Expr| match part {
            Expr::Column(_) | Expr::Of(..) | Expr::EventTime | Expr::Record | Expr::EventType => {
                let fixed = || Expr::Of(FIXED, position(&self.fixed, (depth, part.clone())));
                Some(self.read(depth, part).unwrap_or_else(fixed))
            }
            _ if is_calendar_field(part) => Some(part.clone()),
            _ => None,
        };
        is_timed.get().then(|| expr.map(&leaf))
    }

    fn read(&self, depth: usize, leaf: &Expr) -> Option<Expr> {
        self.reads.set(self.reads.get() + 1);
        match (leaf, &self.plan.nodes[self.path[depth] as usize].op) {
            _ if self.reads.get() > MAX_EXPANDED_READS => None,
            _ if is_calendar_field(leaf) => Some(leaf.clone()),
            (Expr::Column(column), _) => self.column(depth + 1, *column),
            (Expr::Of(Remember::ITEMS, item), Op::Remember(remember)) => {
                self.expr(depth, &remember.items[*item as usize].1)
            }
            (Expr::Of(Remember::TRAILING, call), Op::Remember(remember)) => {
                let range = &remember.trailing[*call as usize];
                // A range without the current record is the past of that record.
                let moves =
                    self.has_key[depth] && range.has_current && matches!(range.over, TrailingRange::Duration(_));
                moves.then(|| Expr::Of(Remember::TRAILING, position(&self.ranges, (depth, range.clone()))))
            }
            _ => None,
        }
    }
}

/// Returns whether an expression reads `event_time()` other than as the argument of a function.
fn has_bare_time(expr: &Expr) -> bool {
    match expr {
        Expr::EventTime => true,
        Expr::Binary(BinOp::Add | BinOp::Sub, a, b) => has_bare_time(a) || has_bare_time(b),
        _ => false,
    }
}

impl Alarm {
    /// Returns whether a condition relates `event_time()` to a field, so that it may change at any instant.
    pub fn measures_time(&self) -> bool {
        let found = Cell::new(false);
        for condition in self.conditions() {
            condition.map(&|part| {
                if let Expr::Binary(_, a, b) = part {
                    let relates = |time: &Expr, other: &Expr| has_bare_time(time) && !other.columns().is_empty();
                    found.set(found.get() || relates(a, b) || relates(b, a));
                }
                None
            });
        }
        found.get()
    }
}

/// Returns whether this is a calendar function of `event_time()` in a constant zone.
fn is_calendar_field(expr: &Expr) -> bool {
    use Builtin::{Day, Hour, Minute, Month, Weekday, Year};
    matches!(expr, Expr::Call(Year | Month | Day | Weekday | Hour | Minute, args)
        if args[0] == Expr::EventTime && args[1..].iter().all(|arg| matches!(arg, Expr::Const(_))))
}

fn calendar_interval<'e>(conditions: impl IntoIterator<Item = &'e Expr>) -> Option<i64> {
    use Builtin::{Day, Hour, Month, Weekday, Year};
    let interval = Cell::new(None);
    for condition in conditions {
        condition.map(&|part| match part {
            Expr::Call(Year | Month | Day | Weekday | Hour, args) if args[0] == Expr::EventTime => {
                interval.set(interval.get().or(Some(QUARTER_HOUR)));
                Some(Expr::Record)
            }
            Expr::EventTime => interval.replace(Some(MINUTE)).and(None),
            _ => None,
        });
    }
    interval.get()
}
