//! The hash of a table's definition. A source loads its tables again if that differs from the one in its position.

use super::expr_text::field;
use super::{ExprText, encoded};
use crate::hash::hash128;
use crate::identity::migrate::earlier_plans;
use crate::plan::{Expr, Node, NodeId, Op, Plan, Subscription, Table};
use crate::value::text::to_text;
use crate::value::{Type, Value};

/// Returns the hash for the table at `node`, as one of its `.from` reads it.
pub fn table_definition(plan: &Plan, node: NodeId, subscription: &Subscription) -> u64 {
    let stream = plan.nodes[node as usize].stream;
    let earlier = if plan.earlier.is_empty() { Vec::new() } else { earlier_plans(plan) };
    let plan = earlier.first().unwrap_or(plan);
    let mut definition = Vec::new();
    for own in plan.nodes.iter().filter(|other| other.stream == stream) {
        if let Op::Table(table) = &own.op {
            definition.push(without_backticks(&operators(plan, own, table)));
            definition.extend(table.fields.iter().map(|field| format!("{}: {}", field.name, type_name(&field.ty))));
        } else if let Some(subscriptions) = plan.kept_subscriptions(own) {
            let all: String = subscriptions.into_iter().map(|subscription| from(plan, subscription)).collect();
            definition.push(without_backticks(&all));
        }
    }
    if subscription.by_arrival {
        definition.push("timestamp: null".into());
    }
    hash128(format!("{} {}", plan.streams[stream as usize].name, encoded(&definition)).as_bytes()).0
}

fn from(plan: &Plan, subscription: &Subscription) -> String {
    let connector = plan.connectors.get(subscription.connector as usize).map_or("?", |connector| &connector.name);
    match &subscription.topic {
        Some(topic) => format!(".from({connector}, topic: \"{topic}\")"),
        None => format!(".from({connector})"),
    }
}

fn operators(plan: &Plan, node: &Node, table: &Table) -> String {
    let text = ExprText { plan, node };
    let key: Vec<String> = table.key.iter().map(|part| field(&part.name)).collect();
    let mut parts = Vec::from_iter(table.condition.iter().map(|condition| format!(".where({})", text.of(condition))));
    parts.push(format!("table .key({})", key.join(", ")));
    parts.extend(table.deletes.iter().map(|condition| match condition {
        Expr::If(kept, a, b) if **a == Expr::Const(Value::Bool(false)) && **b == Expr::Const(Value::Bool(true)) => {
            format!(".where({})", text.of(kept))
        }
        _ => format!(".delete_when({})", text.of(condition)),
    }));
    parts.extend(table.clears.iter().map(|condition| format!(".clear_when({})", text.of(condition))));
    parts.extend(table.ttl.map(|ttl| format!(".ttl({})", to_text(&Value::Duration(ttl)))));
    parts.join(" ")
}

fn type_name(ty: &Type) -> String {
    match ty {
        Type::Any => "any".into(),
        Type::Null => "null".into(),
        Type::Bool => "bool".into(),
        Type::Int => "int".into(),
        Type::Float => "float".into(),
        Type::Str => "str".into(),
        Type::Time => "timestamp".into(),
        Type::Duration => "duration".into(),
        Type::Array(element) => format!("[{}]", type_name(element)),
        Type::Map(key, value) => format!("{{{}: {}}}", type_name(key), type_name(value)),
        Type::Record(record, _) => record.to_string(),
    }
}

fn without_backticks(text: &str) -> String {
    let string_or_name = regex::Regex::new(r#"("(?:[^"\\]|\\.)*")|`([^`]*)`"#).expect("the pattern is valid");
    string_or_name.replace_all(text, "$1$2").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_keep_their_backticks() {
        assert_eq!(without_backticks(r#"`a"b` == "\"`c`" + `d`"#), r#"a"b == "\"`c`" + d"#);
    }
}
