//! Functions over the arrays of a batch. Their elements form one column, over which a lambda runs like any kernel.
//!
//! ```text
//! [a, b]  null  [c]  ─►  elements a b c, lengths 2 null 1  ─►  x => …  ─►  sum, any, …
//! ```
//! Lambdas and loops count towards the step limit, so a [`KernelNode::Metered`] surrounds them. It evaluates as many rows at once as
//! fit the limit of one, and leaves a row that does not fit to the interpreter.

use crate::call::call;
use crate::eval::{Evaluation, row};
use crate::logic::truth;
use crate::node::{KernelNode, ListNode, ListResult};
use crate::operand::Operand;
use crate::scope::RowScope;
use crate::select::indices;
use rarog_columns::column::json_parts::json_elements;
use rarog_columns::column::{Column, StrColumn, from_values};
use rarog_columns::span::NULL_SPAN;
use rarog_plan::eval::access::{array, position};
use rarog_plan::eval::builtin;
use rarog_plan::eval::sum::Sum;
use rarog_plan::plan::{Builtin, Expr};
use rarog_plan::value::Value;
use std::ops::Range;
use std::sync::Arc;

/// The most work that is done at once, in values or [`WORK_BYTES`] of text. It bounds the memory.
const MAX_WORK: usize = 1 << 21;
const WORK_BYTES: usize = 16;

pub(crate) struct Lists {
    pub elements: Column,
    /// `None` for a row that is not an array.
    lengths: Vec<Option<u32>>,
    /// Whether such a row is not null either.
    pub has_other_values: bool,
}

impl Lists {
    pub fn of(arrays: &Operand, rows: usize) -> Lists {
        if let Some(lists) = Lists::of_json(arrays) {
            return lists;
        }
        if let Operand::Const(Value::Array(items)) = arrays {
            let places: Vec<u32> = (0..rows).flat_map(|_| 0..items.len() as u32).collect();
            let elements = from_values(items.to_vec()).take(&places);
            return Lists { elements, lengths: vec![Some(items.len() as u32); rows], has_other_values: false };
        }
        let mut elements = Vec::new();
        let mut scratch = Value::Null;
        let mut has_other_values = false;
        let length = |row| match arrays.at(row, &mut scratch) {
            Value::Array(items) => {
                elements.extend_from_slice(items);
                Some(items.len() as u32)
            }
            other => {
                has_other_values |= *other != Value::Null;
                None
            }
        };
        let lengths = (0..rows).map(length).collect();
        Lists { elements: from_values(elements), lengths, has_other_values }
    }

    fn of_json(arrays: &Operand) -> Option<Lists> {
        let Operand::Column(Column::Json(json)) = arrays else { return None };
        let (elements, lengths) = json_elements(Some(json).filter(|json| json.is_unparsed())?)?;
        let has_other_values = lengths.iter().enumerate().any(|(row, length)| length.is_none() && !json.is_null(row));
        Some(Lists { elements, lengths, has_other_values })
    }

    fn split(texts: &StrColumn, separator: &str) -> Lists {
        let finder = memchr::memmem::Finder::new(separator);
        let mut spans = Vec::with_capacity(texts.spans.len());
        let length = |row| {
            let text = texts.bytes(row)?;
            let first = spans.len();
            let mut start = 0;
            let mut add = |end: usize| {
                spans.push((texts.spans[row].0 + start as u32, (end - start) as u32));
                start = end + separator.len();
            };
            if let [byte] = separator.as_bytes() {
                for end in memchr::memchr_iter(*byte, text) {
                    add(end);
                }
            } else {
                for end in finder.find_iter(text) {
                    add(end);
                }
            }
            add(text.len());
            Some((spans.len() - first) as u32)
        };
        let lengths = (0..texts.spans.len()).map(length).collect();
        Lists { elements: texts.with_spans(spans), lengths, has_other_values: false }
    }

    /// Returns the range of each row's elements.
    pub fn ranges(&self) -> impl Iterator<Item = Option<Range<usize>>> {
        self.lengths.iter().scan(0, |end, length| {
            let start = *end;
            *end += length.unwrap_or(0) as usize;
            Some(length.map(|_| start..*end))
        })
    }

    fn each(&self, value: impl Fn(Range<usize>) -> Value) -> Column {
        from_values(self.ranges().map(|range| range.map_or(Value::Null, &value)).collect())
    }

    fn result(&self, result: &ListResult) -> Column {
        let elements = &self.elements;
        let sum = |range: Range<usize>| {
            let mut sum = Sum::default();
            for element in range {
                sum.add(&elements.get(element));
            }
            sum
        };
        match *result {
            ListResult::Array => self.each(|range| array(range.map(|element| elements.get(element)).collect())),
            ListResult::Function(Builtin::Len) => self.each(|range| Value::Int(range.len() as i64)),
            ListResult::Function(Builtin::Sum) => self.each(|range| sum(range).value()),
            ListResult::Function(Builtin::Avg) => self.each(|range| sum(range).mean()),
            ListResult::Function(function) => {
                let absorbing = function == Builtin::AnyFn;
                let verdicts = truth(&Operand::Column(elements.clone()), elements.len());
                self.each(|range| {
                    let has = |verdict| range.clone().any(|element| verdicts.get(element) == verdict);
                    match has(Some(absorbing)) {
                        false if has(None) => Value::Null,
                        is_decided => Value::Bool(is_decided == absorbing),
                    }
                })
            }
            ListResult::Element(index) => {
                let place = |range: Option<Range<usize>>| {
                    range.and_then(|range| Some((range.start + position(index, range.len())?) as u32))
                };
                elements.take_or_null(&Vec::from_iter(self.ranges().map(place)))
            }
            ListResult::Joined(ref separator) => self.joined(separator),
        }
    }

    fn joined(&self, separator: &Arc<str>) -> Column {
        if let Column::Str(texts) = &self.elements
            && texts.spans.iter().all(|(start, _)| *start != NULL_SPAN)
            && let Some(joined) = StrColumn::build(texts.text_bytes(), self.ranges(), |out, range| {
                for element in range.clone() {
                    out.push_str(if element > range.start { separator } else { "" });
                    out.push_str(texts.get(element).unwrap_or_default());
                }
            })
        {
            return joined;
        }
        self.each(|range| {
            let items = array(range.map(|element| self.elements.get(element)).collect());
            builtin::call(Builtin::Join, &mut [items, Value::Str(separator.clone())])
        })
    }
}

/// Applies a function without a lambda to JSON arrays. Returns `None` if the operand has other values.
pub fn of_json_arrays(arrays: &Operand, result: ListResult) -> Option<Column> {
    Some(Lists::of_json(arrays).filter(|lists| !lists.has_other_values)?.result(&result))
}

pub(super) fn text_size(column: &Column) -> usize {
    match column {
        Column::Str(texts) => texts.text_bytes(),
        Column::Json(json) => json.texts.text_bytes(),
        _ => 0,
    }
}

/// Returns an upper bound on the steps that the interpreter charges for using these values.
pub(crate) fn work(operand: &Operand, rows: usize) -> usize {
    let size = |value: &Value| match value {
        Value::Str(text) => text.len() / WORK_BYTES,
        Value::Array(items) => items.len(),
        Value::Map(entries) => entries.len(),
        _ => 0,
    };
    rows + match operand {
        Operand::Const(value) => rows.saturating_mul(size(value)),
        Operand::Column(Column::Any(values)) => values.iter().map(size).sum(),
        Operand::Column(column) => text_size(column) / WORK_BYTES,
    }
}

impl Evaluation<'_> {
    /// `expr` is the source of `node`.
    pub(super) fn metered(&mut self, node: &KernelNode, expr: &Expr, scope: &RowScope) -> Column {
        self.work_left = Some(MAX_WORK.min(self.evaluator.steps() as usize / 2));
        let values = self.eval_unparsed(node, scope);
        if self.work_left.take() != Some(0) {
            return values.into_column(scope.len());
        }
        if std::mem::take(&mut self.has_given_up) || scope.len() <= 1 || self.evaluator.steps() == 0 {
            return row::eval(expr, scope, self);
        }
        let rows: Vec<u32> = (0..scope.len()).map(|index| scope.row(index)).collect();
        let (first, second) = rows.split_at(rows.len() / 2);
        let [first, second] =
            [first, second].map(|half| self.metered(node, expr, &RowScope { picked: Some(half), ..*scope }));
        Column::concat(&[&first, &second])
    }

    /// Deducts the work for an operand. Once none is left, all values are null, and the result is discarded.
    pub(super) fn charged(&mut self, operand: Operand, rows: usize) -> Operand {
        let Some(left) = &mut self.work_left else { return operand };
        *left = left.saturating_sub(work(&operand, rows));
        if *left == 0 { Operand::Const(Value::Null) } else { operand }
    }

    /// Deducts work, and returns whether any is left.
    pub(super) fn spend(&mut self, work: usize) -> bool {
        self.work_left = self.work_left.map(|left| left.saturating_sub(work));
        self.work_left != Some(0)
    }

    /// Leaves all rows of the enclosing metered node to the interpreter.
    pub(super) fn give_up(&mut self) {
        self.work_left = Some(0);
        self.has_given_up = true;
    }

    /// Evaluates strings that may become a value for every few bytes.
    pub(super) fn eval_to_split(&mut self, texts: &KernelNode, scope: &RowScope) -> Operand {
        let texts = self.eval(texts, scope);
        if self.spend(4 * work(&texts, scope.len())) { texts } else { Operand::Const(Value::Null) }
    }

    pub(super) fn list_result(&mut self, list: &ListNode, result: &ListResult, scope: &RowScope) -> Column {
        self.lists(list, scope).result(result)
    }

    pub(super) fn lists(&mut self, list: &ListNode, scope: &RowScope) -> Lists {
        match list {
            ListNode::Of(arrays) => Lists::of(&self.eval_unparsed(arrays, scope), scope.len()),
            ListNode::Map(list, lambda) => {
                let lists = self.lists(list, scope);
                let values = self.with_elements(&lists, lambda.slot, scope, |run, scope| run.eval(&lambda.body, scope));
                Lists { elements: values.into_column(lists.elements.len()), has_other_values: false, ..lists }
            }
            ListNode::Filter(list, lambda) => {
                let lists = self.lists(list, scope);
                let kept =
                    self.with_elements(&lists, lambda.slot, scope, |run, scope| run.holds(&lambda.body, true, scope));
                let kept = kept.into_flags(lists.elements.len());
                let length = |range: Range<usize>| kept[range].iter().filter(|kept| **kept).count() as u32;
                let lengths = lists.ranges().map(|range| range.map(length)).collect();
                Lists { elements: lists.elements.take(&indices(&kept)), lengths, has_other_values: false }
            }
            ListNode::Split(texts, separator) => match self.eval_to_split(texts, scope) {
                Operand::Column(Column::Str(texts)) => Lists::split(&texts, separator),
                texts => {
                    let args = vec![texts, Operand::Const(Value::Str(separator.clone()))];
                    let arrays = call(Builtin::Split, args, scope.len());
                    Lists::of(&self.charged(arrays, scope.len()), scope.len())
                }
            },
        }
    }

    /// Calls `inner` on a scope that has a row for each element, which is in `slot`.
    fn with_elements<T>(
        &mut self,
        lists: &Lists,
        slot: u32,
        scope: &RowScope,
        inner: impl FnOnce(&mut Self, &RowScope) -> T,
    ) -> T {
        let repeated = |(place, length): (u32, &Option<u32>)| std::iter::repeat_n(place, length.unwrap_or(0) as usize);
        let places: Vec<u32> = (0..).zip(&lists.lengths).flat_map(repeated).collect();
        let rows: Vec<u32> = places.iter().map(|place| scope.row(*place as usize)).collect();
        let mut frame = self.frame_at(&places);
        frame.resize(frame.len().max(slot as usize + 1), Operand::Const(Value::Null));
        frame[slot as usize] = self.charged(Operand::Column(lists.elements.clone()), rows.len());
        let outer = std::mem::replace(&mut self.frame, frame);
        let result = inner(self, &RowScope { picked: Some(&rows), ..*scope });
        self.frame = outer;
        result
    }
}
