//! A view's join: its conditions, and the key and fields of the joined rows.

use super::{DraftView, alias};
use crate::ast::{AstExpr, AstOp, InputClause, JoinKind};
use crate::check::stream::graph::column;
use crate::check::stream::record::conjuncts;
use crate::check::stream::record::extension::ExtensionId;
use crate::check::stream::table::KnownTable;
use crate::diagnostic::Diagnostic;
use crate::plan::{ColumnSource, Expr, TableField, ViewStep};
use crate::value::Type;
use std::collections::BTreeSet;
use std::sync::Arc;

impl DraftView<'_, '_> {
    /// Checks the join conditions, from both the input clauses and `.on`.
    pub(super) fn join(&mut self, extension: ExtensionId, inputs: &[InputClause], tables: &[KnownTable]) {
        self.view.conditions = vec![None; inputs.len()];
        let mut conditions: Vec<&AstExpr> = inputs.iter().flat_map(|input| &input.on).map(|(_, on)| on).collect();
        let mut words = Vec::new();
        for op in &self.chain.ast.ops {
            let AstOp::Call(word, args) = op else { continue };
            words.push(&*word.name);
            if &*word.name == "on" {
                conditions.extend(self.chain.bind(word, &["condition"], 1, args).args[0].map(|arg| &arg.value));
            }
        }
        if inputs.len() > 1 && conditions.is_empty() && !words.contains(&"on") {
            let problem = Diagnostic::new("E0507", self.chain.ast.name.span, "join needs .on(condition)");
            self.chain.expressions.report(problem.help("add a join condition: .on(a.id == b.id)"));
        }
        for (input, number) in inputs.iter().zip(0..) {
            for condition in &input.conditions {
                self.join_condition(extension, condition, Some(number));
            }
        }
        for condition in conditions {
            self.join_condition(extension, condition, None);
        }
        // Create only the columns in use, so that rows that agree on them are consolidated.
        let groups = words.iter().any(|word| matches!(*word, "aggregate" | "group_by" | "distinct"));
        let replaces = words.iter().find(|word| matches!(**word, "aggregate" | "group_by" | "select" | "distinct"));
        let keeps_fields = replaces.is_none_or(|word| *word == "distinct");
        let keyed = if groups { BTreeSet::new() } else { self.keyed_inputs(extension, tables) };
        for ((input, table), number) in inputs.iter().zip(tables).zip(0..) {
            let prefix = (inputs.len() > 1).then(|| &*alias(input).name);
            self.add_input_columns(extension, number, prefix, table, keyed.contains(&number), keeps_fields);
        }
    }

    /// Classifies the conjuncts of a condition. `own` is the input whose clause contains it.
    fn join_condition(&mut self, extension: ExtensionId, condition: &AstExpr, own: Option<u32>) {
        let mut parts = Vec::new();
        let error_count = self.chain.expressions.error_count();
        self.chain.expressions.quotients.need_integer_keys(condition);
        conjuncts::split(self.condition(condition), &mut parts);
        let kind = self.view.kind;
        let can_push_down = |input: &u32| own == Some(*input) || !kind.keeps(*input);
        for part in parts {
            let side = |value: &Expr| Some((self.only_input(extension, value)?, value.clone()));
            let sides = conjuncts::equality(&part).and_then(|(left, right)| Some([side(left)?, side(right)?]));
            if let Some(sides) = sides.filter(|[left, right]| left.0 != right.0) {
                self.view.equalities.push(sides);
            } else if let Some(input) = self.only_input(extension, &part).filter(can_push_down) {
                let known = &mut self.view.conditions[input as usize];
                *known = conjuncts::all(known.take().into_iter().chain([part]));
            } else if kind == JoinKind::Inner {
                self.view.steps.push((ViewStep::Filter(part), self.view.joined));
            } else if self.chain.expressions.error_count() == error_count {
                let problem =
                    Diagnostic::new("E0704", condition.span, "an outer join of tables supports only == conditions");
                self.chain.expressions.report(problem.help("move the other conditions to a .where after it"));
            }
        }
    }

    /// Returns the input that `value` reads, if it reads exactly one.
    fn only_input(&self, extension: ExtensionId, value: &Expr) -> Option<u32> {
        let sources = value.columns().into_iter().map(|column| self.chain.graph.source_of(extension, column));
        let inputs: BTreeSet<u32> = sources.filter_map(ColumnSource::row).collect();
        inputs.first().copied().filter(|_| inputs.len() == 1)
    }

    /// Returns the inputs whose keys identify a joined row. Functionally dependent inputs, such as an order's customer,
    /// are omitted.
    fn keyed_inputs(&self, extension: ExtensionId, tables: &[KnownTable]) -> BTreeSet<u32> {
        let all: BTreeSet<u32> = (0..).take(tables.len()).collect();
        let is_determined = |input: u32, known: &BTreeSet<u32>| {
            tables[input as usize].key.iter().all(|(part, _)| {
                let field = ColumnSource::Field(input, part.clone());
                let is_part = |value: &Expr| matches!(value, Expr::Column(column) if *self.chain.graph.source_of(extension, *column) == field);
                let determines = |own: &(u32, Expr), other: &(u32, Expr)| is_part(&own.1) && known.contains(&other.0);
                self.view.equalities.iter().any(|[left, right]| determines(left, right) || determines(right, left))
            })
        };
        let mut keyed = all.clone();
        for &input in all.iter().rev().filter(|input| !self.view.kind.keeps(**input)) {
            let mut known: BTreeSet<u32> = keyed.iter().copied().filter(|other| *other != input).collect();
            while let Some(next) = all.difference(&known).copied().find(|next| is_determined(*next, &known)) {
                known.insert(next);
            }
            if known == all {
                keyed.remove(&input);
            }
        }
        keyed
    }

    /// Adds an input's key and fields to the joined rows.
    fn add_input_columns(
        &mut self,
        extension: ExtensionId,
        input: u32,
        prefix: Option<&str>,
        table: &KnownTable,
        has_key: bool,
        has_fields: bool,
    ) {
        let named = |name: &Arc<str>| prefix.map_or_else(|| name.clone(), |prefix| format!("{prefix}_{name}").into());
        let mut field = |name: Arc<str>, ty: &Type, source: ColumnSource| {
            let value =
                Expr::Column(self.chain.graph.column_for_source(extension, source, column(name.clone(), ty.clone())));
            TableField { name, ty: ty.clone(), value }
        };
        for ((name, ty), part) in table.key.iter().zip(0..).filter(|_| has_key) {
            let is_field = table.shape.fields.contains_key(name);
            let source =
                if is_field { ColumnSource::Field(input, name.clone()) } else { ColumnSource::KeyPart(input, part) };
            self.table.key.push(field(named(name), ty, source));
        }
        if has_key && table.is_view && prefix.is_some() && self.view.kind == JoinKind::Full {
            // A view's key can be null, so a flag must distinguish it from a missing side.
            let TableField { name, value, .. } = field(named(&"missing".into()), &Type::Any, ColumnSource::Row(input));
            self.table.key.push(TableField { name, ty: Type::Bool, value: Expr::IsNull(Box::new(value)) });
        }
        if !has_fields {
            return;
        }
        for (name, ty) in table.shape.fields.iter() {
            self.table.fields.push(field(named(name), ty, ColumnSource::Field(input, name.clone())));
        }
        match prefix {
            _ if !table.shape.open => {}
            Some(prefix) => self.table.fields.push(field(prefix.into(), &Type::Any, ColumnSource::Row(input))),
            None => self.table.others = Some(field("row".into(), &Type::Any, ColumnSource::Row(input)).value),
        }
    }
}
