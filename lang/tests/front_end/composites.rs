//! Well-formedness checks for join and sequence plans: every input, slot and column that they read must exist.

use rarog_lang::plan::{Capture, Element, Expr, Forecast, Join, Note, Sequence, SequenceEvent, SequenceSummary};
use std::cell::RefCell;

/// Returns all subexpressions, including those inside captures.
pub fn parts(expr: &Expr) -> Vec<Expr> {
    let found = RefCell::new(Vec::new());
    expr.map(&|part| {
        let inner: Vec<Expr> = match part {
            Expr::Captured(_, Capture::At(_, index)) => parts(index),
            Expr::Captured(_, Capture::Aggregate(call)) => call.argument.iter().flat_map(parts).collect(),
            _ => Vec::new(),
        };
        found.borrow_mut().push(part.clone());
        found.borrow_mut().extend(inner);
        None
    });
    found.into_inner()
}

/// The columns and keys that an expression may read.
struct Readable {
    /// The column count of the candidate record, if there is one.
    record: Option<usize>,
    /// The column count of each input or slot.
    of: Vec<usize>,
    keys: usize,
}

fn invalid_read(expr: &Expr, readable: &Readable) -> Option<String> {
    let of = |slot: u32, column: u32| readable.of.get(slot as usize).is_some_and(|width| (column as usize) < *width);
    parts(expr).into_iter().find_map(|part| {
        let is_valid = match &part {
            Expr::Column(column) => readable.record.is_some_and(|width| (*column as usize) < width),
            Expr::Record => readable.record.is_some(),
            Expr::Of(slot, column) => of(*slot, *column),
            Expr::Captured(slot, capture) => match capture {
                Capture::First(column) | Capture::Last(column) | Capture::Previous(column) | Capture::At(column, _) => {
                    of(*slot, *column)
                }
                _ => (*slot as usize) < readable.of.len(),
            },
            Expr::Key(key) => (*key as usize) < readable.keys,
            Expr::WindowStart | Expr::WindowEnd | Expr::Aggregate(_) | Expr::EventType => false,
            _ => true,
        };
        (!is_valid).then(|| format!("{expr:?} reads {part:?}"))
    })
}

/// Validates a join. `inputs` holds the column count of each input, and `own` that of the output.
pub fn join_errors(join: &Join, inputs: &[usize], own: usize) -> Vec<String> {
    let mut errors = Vec::new();
    if join.names.len() != inputs.len() || join.conditions.len() != inputs.len() || join.items.len() != own {
        errors.push("join arity mismatch".to_string());
    }
    if join.window <= 0 {
        errors.push("a join without a window".to_string());
    }
    let input_scope = |input: usize| Readable { record: inputs.get(input).copied(), of: Vec::new(), keys: 0 };
    for (input, condition) in join.conditions.iter().enumerate() {
        errors.extend(condition.iter().filter_map(|condition| invalid_read(condition, &input_scope(input))));
    }
    for equality in &join.equalities {
        let mut between: Vec<u32> = equality.iter().map(|(input, _)| *input).collect();
        between.dedup();
        if between.len() < 2 || between.len() != equality.len() {
            errors.push(format!("an equality of {between:?}"));
        }
        errors.extend(equality.iter().filter_map(|(input, value)| invalid_read(value, &input_scope(*input as usize))));
    }
    let rows = Readable { record: None, of: inputs.to_vec(), keys: 0 };
    errors.extend(join.residual.iter().chain(&join.items).filter_map(|expr| invalid_read(expr, &rows)));
    errors
}

/// Validates a sequence. `inputs` holds the column count of each input, and `own` that of the output.
pub fn sequence_errors(sequence: &Sequence, inputs: &[usize], own: usize) -> Vec<String> {
    let mut errors = Vec::new();
    if sequence.items.len() != own {
        errors.push("item and column counts differ".to_string());
    }
    let slots: Vec<usize> = sequence.slots.iter().map(|slot| slot.columns.len()).collect();
    for key in &sequence.key {
        if key.values.len() != inputs.len() {
            errors.push(format!("key {} needs one value per input", key.name));
        }
        for (value, width) in key.values.iter().zip(inputs) {
            errors.extend(invalid_read(value, &Readable { record: Some(*width), of: Vec::new(), keys: 0 }));
        }
    }
    let mut event = |event: &SequenceEvent, captures: bool| {
        let Some(&width) = inputs.get(event.input as usize) else {
            errors.push("an event without input".to_string());
            return;
        };
        if captures && slots.get(event.slot as usize) != Some(&event.columns.len()) {
            errors.push("an event that does not fill its slot".to_string());
        }
        if event.columns.iter().flatten().any(|column| *column as usize >= width) {
            errors.push("a captured column is out of range".to_string());
        }
        let alone = Readable { record: Some(width), of: Vec::new(), keys: 0 };
        let captured = Readable { record: None, of: slots.clone(), keys: 0 };
        let both = Readable { record: Some(width), of: slots.clone(), keys: 0 };
        errors.extend(event.filter.iter().filter_map(|filter| invalid_read(filter, &alone)));
        errors.extend(event.condition.iter().filter_map(|condition| invalid_read(condition, &both)));
        for (own, other) in &event.equalities {
            errors.extend(invalid_read(own, &alone).into_iter().chain(invalid_read(other, &captured)));
        }
        for note in &event.notes {
            let exprs: Vec<&Expr> = match note {
                Note::Print(items) => items.iter().collect(),
                Note::Log { message, data, .. } => message.iter().chain(data).collect(),
            };
            errors.extend(exprs.into_iter().filter_map(|expr| invalid_read(expr, &both)));
        }
    };
    for element in sequence.alternatives.iter().flatten() {
        match element {
            Element::Event(one) => event(one, true),
            Element::Absence(one) => event(one, false),
            Element::And(events) | Element::Or(events) => {
                for one in events {
                    event(one, true);
                }
            }
        }
    }
    for one in &sequence.nots {
        event(one, false);
    }
    let matches = Readable { record: None, of: slots, keys: sequence.key.len() };
    let results = match &sequence.summary {
        Some(SequenceSummary::Trends(trends)) => trends.calls.len(),
        Some(SequenceSummary::Forecast(_)) => Forecast::FIELDS.len() + 1,
        None => 0,
    };
    let is_result = |part: &Expr| matches!(part, Expr::Aggregate(at) if (*at as usize) < results);
    let items = sequence.items.iter().map(|item| item.map(&|part| is_result(part).then_some(Expr::MatchStart)));
    errors.extend(items.filter_map(|item| invalid_read(&item, &matches)));
    errors
}
