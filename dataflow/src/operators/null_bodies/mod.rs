//! Reports the outputs whose body, message, member of a body or computed text a null has made null. They are sent all the
//! same.

mod causes;
mod contents;

use super::row_expr::RowEvaluator;
use crate::batch::{Chunk, Rows};
use crate::column::Column;
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::{Kernel, RowRecord};
use causes::{CauseSearch, NullMember};
use contents::{SinkContents, has_null};
use rarog_plan::describe::ExprNames;
use rarog_plan::plan::{Expr, Op};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Further null outputs of a batch are only counted.
const MAX_EXPLAINED_ROWS: usize = 64;

pub struct NullCheck {
    /// See [`SinkContents::checked`].
    checked: Expr,
    kernel: Kernel,
    evaluator: RowEvaluator,
}

impl NullCheck {
    /// Returns `None` if the node's outputs have no such nulls.
    pub fn new(context: &OperatorContext) -> Option<NullCheck> {
        let checked = SinkContents { plan: context.plan(), node: context.node }.checked()?;
        Some(NullCheck { kernel: context.kernel(&checked, context.layout()), checked, evaluator: context.evaluator() })
    }

    /// Checks rows that are sent.
    pub fn check(&mut self, rows: &Rows, context: &OperatorContext) {
        if let Expr::Map(members) = &self.checked
            && members.iter().all(|(_, member)| is_complete_text(member, rows))
        {
            return;
        }
        let values = self.kernel.eval(rows);
        // A body that exceeds a limit is not sent.
        let limit_hits = self.kernel.limit_hits();
        let is_null = |row: &usize| has_null(&values.get(*row)) && limit_hits.binary_search(&(*row as u32)).is_err();
        let nulls: Vec<usize> = (0..rows.len()).filter(is_null).collect();
        if nulls.is_empty() {
            return;
        }
        context.shared.env.counters.null_bodies.count.fetch_add(nulls.len() as u64, Ordering::Relaxed);
        let layout = context.layout();
        let names = ExprNames { plan: context.plan(), layout: Some(layout), aggregate: None, parts: None };
        for row in nulls.into_iter().take(MAX_EXPLAINED_ROWS) {
            let record = RowRecord { rows, layout, row, parts: &[] };
            let mut search = CauseSearch { record, evaluator: &mut self.evaluator, names: &names, found: Vec::new() };
            search.visit(&self.checked, "");
            for member in &search.found {
                report(member, context);
            }
        }
    }
}

fn is_complete_text(member: &Expr, rows: &Rows) -> bool {
    let Expr::Column(column) = member else { return false };
    let Column::Str(texts) = &rows.columns[*column as usize] else { return false };
    (0..rows.len()).all(|row| texts.bytes(row).is_some())
}

impl StatelessOperator for NullCheck {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        if let Some(sent) = context.unmuted(&rows) {
            self.check(&sent, context);
        }
        Some(rows)
    }
}

fn report(member: &NullMember, context: &OperatorContext) {
    let text = describe(member, context);
    if context.shared.env.counters.null_bodies.add(context.stream(), &text) {
        let nodes = &context.plan().nodes;
        let mut before =
            std::iter::successors(Some(context.node()), |node| Some(&nodes[*node.inputs.first()? as usize]));
        let may_be_alarm =
            before.any(|node| matches!(&node.op, Op::Alarm(of) if of.when.is_some() && of.record.is_latest()));
        let of_alarm = if may_be_alarm {
            "if other records have it, add record: \"decisive\" to the .alarm; otherwise "
        } else {
            ""
        };
        let warning = format!(
            "stream {}: {text}; {of_alarm}give it a default with ??, or write ?? null after the whole value if null is meant. Further outputs \
             are counted",
            context.stream()
        );
        context.shared.host.log("warn", warning);
    }
}

fn describe(NullMember { path, cause }: &NullMember, context: &OperatorContext) -> String {
    let sink = match &context.node().op {
        Op::Send { connector, .. } => &*context.plan().connectors[*connector as usize].name,
        Op::Alert { payload, .. } if payload.body.is_none() => {
            return format!("{cause} is null, so the message of .alert says \"null\"");
        }
        Op::Emit => return format!("the result has no {cause}, because a value in that text is null"),
        _ => ".alert",
    };
    match path.strip_prefix('.').unwrap_or(path) {
        "" => format!("{cause} is null, so the body for {sink} is empty"),
        member => format!("{cause} is null, so the body for {sink} has no value for {member}"),
    }
}
