//! Row-wise operations on batches: selection, concatenation, and reordering the parts of a chunk.

use crate::batch::result_rank::ResultRank;
use crate::batch::whole::Whole;
use crate::batch::{EventTypes, Released, Rows, phase};
use crate::column::{Column, StrColumn, gather};
use rarog_plan::plan::Layout;
use rarog_plan::value::Value;
use std::sync::Arc;

impl EventTypes {
    #[inline]
    pub fn get(&self, row: usize) -> &Arc<str> {
        match self {
            EventTypes::One(event) => event,
            EventTypes::Each(events) => &events[row],
        }
    }

    fn take(&self, rows: &[u32]) -> EventTypes {
        match self {
            EventTypes::One(event) => EventTypes::One(event.clone()),
            EventTypes::Each(events) => {
                EventTypes::Each(Arc::new(rows.iter().map(|&row| events[row as usize].clone()).collect()))
            }
        }
    }
}

impl Rows {
    /// Returns a row as a map: the original record if available, or else its visible columns without omitted nulls.
    pub fn record(&self, layout: &Layout, row: usize) -> Value {
        if let Some(whole) = &self.whole {
            return whole.get(row);
        }
        let fields =
            layout.columns.iter().zip(&self.columns).filter(|(def, _)| !def.hidden).filter_map(|(def, column)| {
                let value = column.get(row);
                (def.keep_null || value != Value::Null).then(|| (def.name.clone(), value))
            });
        Value::Map(Arc::new(fields.collect()))
    }

    /// Creates rows without any of the optional hidden columns.
    pub fn new(pos: Vec<u64>, time: Vec<i64>, event: EventTypes, columns: Vec<Column>) -> Rows {
        Rows {
            pos: Arc::new(pos),
            time: Arc::new(time),
            event,
            columns,
            whole: None,
            released: None,
            rank: None,
            tags: None,
        }
    }

    /// Estimates the bytes of text in the widest row. Of values that are not in typed columns, it reads only the first.
    pub fn width(&self) -> usize {
        let longest = |texts: &StrColumn| texts.spans.iter().fold(0, |most, span| most.max(span.1)) as usize;
        let of_column = |column: &Column| match column {
            Column::Str(texts) => longest(texts),
            Column::Json(json) => longest(&json.texts),
            Column::Any(values) => values.first().map_or(0, |value| text_bytes(value, 2)),
            _ => 0,
        };
        let of_records = match &self.whole {
            Some(Whole::Raw { rows, .. }) => rows.iter().fold(0, |most, row| most.max(row.len)) as usize,
            Some(Whole::Values(values)) => values.first().map_or(0, |value| text_bytes(value, 2)),
            _ => 0,
        };
        self.columns.iter().map(of_column).sum::<usize>().max(of_records)
    }

    /// Gathers the rows with these indices, in this order.
    pub fn take(&self, rows: &[u32]) -> Rows {
        Rows {
            pos: Arc::new(gather(&self.pos, rows)),
            time: Arc::new(gather(&self.time, rows)),
            event: self.event.take(rows),
            columns: self.columns.iter().map(|column| column.take(rows)).collect(),
            whole: self.whole.as_ref().map(|whole| whole.take(rows)),
            released: take_all(&self.released, rows),
            rank: take_all(&self.rank, rows),
            tags: take_all(&self.tags, rows),
        }
    }

    /// Keeps the rows with these indices. Returns `None` if there are none, and `self` unchanged if all are selected.
    pub fn select(self, rows: &[u32]) -> Option<Rows> {
        match rows.len() {
            0 => None,
            n if n == self.len() => Some(self),
            _ => Some(self.take(rows)),
        }
    }

    /// Concatenates `parts`, which must have the same layout.
    pub fn concat(mut parts: Vec<Rows>) -> Option<Rows> {
        if parts.len() < 2 {
            return parts.pop();
        }
        let event = match &parts[0].event {
            EventTypes::One(first)
                if parts.iter().all(|part| matches!(&part.event, EventTypes::One(event) if event == first)) =>
            {
                EventTypes::One(first.clone())
            }
            _ => EventTypes::Each(Arc::new(
                parts.iter().flat_map(|part| (0..part.len()).map(|row| part.event.get(row).clone())).collect(),
            )),
        };
        let columns = (0..parts[0].columns.len())
            .map(|index| Column::concat(&parts.iter().map(|part| &part.columns[index]).collect::<Vec<_>>()))
            .collect();
        let wholes = parts.iter().map(|part| part.whole.as_ref()).collect::<Option<Vec<_>>>();
        let released = concat_hidden(&parts, |part| part.released.as_ref(), Released::NONE);
        let rank = concat_hidden(&parts, |part| part.rank.as_ref(), ResultRank::default());
        Some(Rows {
            pos: Arc::new(parts.iter().flat_map(|part| part.pos.iter().copied()).collect()),
            time: Arc::new(parts.iter().flat_map(|part| part.time.iter().copied()).collect()),
            event,
            columns,
            whole: wholes.map(|wholes| Whole::concat(&wholes)),
            released,
            rank,
            tags: None,
        })
    }

    /// Merges the parts of one chunk of a stream into stream order: by position, then (for rows fired by timers or by
    /// one record) by result time, then by rank.
    pub fn in_order(parts: Vec<Rows>) -> Option<Rows> {
        let single = parts.len() < 2;
        let rows = Rows::concat(parts)?;
        Some(if single { rows } else { rows.sorted() })
    }

    /// Sorts the rows into stream order.
    pub fn sorted(self) -> Rows {
        let key = |row: u32| {
            let pos = self.pos[row as usize];
            let timed = phase::of(pos) != phase::DIRECT;
            let rank = ResultRank::of(&self, row as usize);
            (pos, if timed { self.result_time(row as usize) } else { 0 }, rank)
        };
        let mut order: Vec<u32> = (0..self.len() as u32).collect();
        if order.is_sorted_by_key(|&row| key(row)) {
            return self;
        }
        order.sort_by_cached_key(|&row| key(row));
        self.take(&order)
    }
}

fn take_all<T: Copy>(all: &Option<Arc<Vec<T>>>, rows: &[u32]) -> Option<Arc<Vec<T>>> {
    all.as_ref().map(|all| Arc::new(rows.iter().map(|&row| all[row as usize]).collect()))
}

/// Concatenates an optional hidden column, if any part has it. The rows of the other parts get `missing`.
fn concat_hidden<T: Copy>(
    parts: &[Rows],
    column: impl Fn(&Rows) -> Option<&Arc<Vec<T>>>,
    missing: T,
) -> Option<Arc<Vec<T>>> {
    parts.iter().find_map(&column)?;
    let mut all = Vec::with_capacity(parts.iter().map(Rows::len).sum());
    for part in parts {
        match column(part) {
            Some(values) => all.extend_from_slice(values),
            None => all.resize(all.len() + part.len(), missing),
        }
    }
    Some(Arc::new(all))
}

/// Estimates the bytes of a value's strings, down to this depth.
fn text_bytes(value: &Value, depth: u32) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::Array(items) if depth > 0 => items.first().map_or(0, |first| items.len() * text_bytes(first, depth - 1)),
        Value::Map(map) if depth > 0 => map.values().map(|value| text_bytes(value, depth - 1)).sum(),
        _ => 0,
    }
}
