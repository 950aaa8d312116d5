//! Explains why a record has no match in a join.

use super::condition::failure;
use super::reader::{KeyedRow, TraceReader, is_same_key, key_text};
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::describe::{composed, duration};
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::explanation::{StepOutcome, StoryStep};
use rarog_lang::plan::{Capture, Expr, Join, NodeId};
use rarog_lang::value::Value;

impl TraceReader<'_> {
    /// Explains a record that has entered at input `port`.
    pub fn missing_partner(&self, node: NodeId, join: &Join, port: u32, id: RowId) -> StoryStep {
        if let Some(failed) = join.conditions[port as usize].as_ref().and_then(|condition| self.failure(condition, id))
        {
            return self.step(node, StepOutcome::Condition, failed);
        }
        let mut others = (0..join.names.len() as u32).filter(|other| *other != port);
        let found = others.find_map(|other| self.near_miss(node, join, port, other, id));
        let (outcome, detail) =
            found.unwrap_or((StepOutcome::NoPartner, "no combination with its partners was joined".into()));
        self.step(node, outcome, detail)
    }

    /// Returns why the nearest record of another input does not match, or `None` if it does.
    fn near_miss(&self, node: NodeId, join: &Join, port: u32, other: u32, id: RowId) -> Option<(StepOutcome, String)> {
        let side =
            |group: &[(u32, Expr)], input: u32| group.iter().find(|(of, _)| *of == input).map(|(_, expr)| expr.clone());
        let (own, theirs): (Vec<Expr>, Vec<Expr>) =
            join.equalities.iter().filter_map(|of| side(of, port).zip(side(of, other))).unzip();
        let key = self.values(&own, id);
        let time = self.time(id);
        let name = &join.names[other as usize];
        if key.contains(&Value::Null) {
            return Some((StepOutcome::NoPartner, format!("its key is {}, and null equals nothing", key_text(&key))));
        }
        let similar = self.with_similar_key(self.node(node).inputs[other as usize], &theirs, &key);
        let distance = |row: &KeyedRow| row.time.saturating_sub(time).saturating_abs();
        let nearest = similar
            .iter()
            .filter(|row| row.id != id)
            .min_by_key(|row| (distance(row) > join.window, !is_same_key(&row.key, &key), distance(row)));
        let Some(row) = nearest else {
            let with_key = if key.is_empty() { String::new() } else { format!(" with the key {}", key_text(&key)) };
            return Some((StepOutcome::NoPartner, format!("there is no {name}{with_key}")));
        };
        let partner = format!("{name} {}", self.label(Some(row.id)));
        if !is_same_key(&row.key, &key) {
            return Some((
                StepOutcome::OtherKey,
                format!("its key is {}, but {partner} has {}", key_text(&key), key_text(&row.key)),
            ));
        } else if distance(row) > join.window {
            let apart = duration(distance(row));
            let missed = duration(distance(row) - join.window);
            return Some((
                StepOutcome::Within,
                format!("{partner} is {apart} away, which misses the window by {missed}"),
            ));
        } else if self.is_late(node, row.id) {
            return Some((StepOutcome::Late, format!("{partner} would fit, but it was late")));
        }
        let own_failure =
            join.conditions[other as usize].as_ref().and_then(|condition| self.failure(condition, row.id));
        let bound = |part: &Expr| {
            let record = |input: &u32| self.record(if *input == port { id } else { row.id });
            Some(Expr::Const(match part {
                Expr::Of(input, column) => record(input).column(*column),
                Expr::Captured(input, Capture::Time) => Value::Time(record(input).time()),
                Expr::Captured(input, _) => record(input).record(),
                Expr::EventTime => Value::Time(time.max(row.time)),
                _ => return None,
            }))
        };
        let residual = join.residual.as_ref().filter(|_| join.names.len() == 2);
        let names = composed::names(self.plan, self.node(node), port);
        let failed = own_failure.or_else(|| failure(residual?, &names, &|expr| self.eval(&expr.map(&bound), id)))?;
        Some((StepOutcome::Condition, format!("with {partner}, {failed}")))
    }
}
