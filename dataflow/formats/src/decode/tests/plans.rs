//! Builds test plans without the compiler front end.

use crate::decode::DecodedChunk;
use crate::decode::{DecodedMessages, Decoder, IncomingMessage, TimeCarry, TimeCarryChain, TopicReading};
use rarog_columns::batch::{Chunk, Rows};
use rarog_plan::plan::{ColumnDef, Expr, Input, Layout, Node, Op, Plan, Subscription, TimeNotation, UntypedMessage};
use rarog_plan::span::Span;
use rarog_plan::value::{Type, Value};

/// An input of a plan.
pub struct TestInput {
    pub event: &'static str,
    pub declared: Option<Vec<(&'static str, Type)>>,
    pub time_field: Option<&'static str>,
    pub times: TimeNotation,
    /// Whether a stream that reads it depends on event time.
    pub timed: bool,
    pub columns: Vec<&'static str>,
    /// Paths such as `a.b` that a filter reads.
    pub paths: Vec<&'static str>,
    pub whole: bool,
    pub read: bool,
}

impl TestInput {
    /// An undeclared type of which these columns are read.
    pub fn any(event: &'static str, columns: &[&'static str]) -> TestInput {
        TestInput {
            event,
            declared: None,
            time_field: None,
            times: TimeNotation::default(),
            timed: false,
            columns: columns.to_vec(),
            paths: Vec::new(),
            whole: false,
            read: true,
        }
    }

    /// A declared type of which these columns are read.
    pub fn declared(event: &'static str, fields: &[(&'static str, Type)], columns: &[&'static str]) -> TestInput {
        let time_field = fields.iter().find(|(_, ty)| *ty == Type::Time).map(|(name, _)| *name);
        TestInput { declared: Some(fields.to_vec()), time_field, ..TestInput::any(event, columns) }
    }
}

pub fn plan(inputs: &[TestInput]) -> Plan {
    // Untyped messages take their type from the last topic level.
    let all = Subscription { untyped: UntypedMessage::LastPart, ..Subscription::default() };
    let mut plan = Plan { subscriptions: vec![all], ..Plan::default() };
    for (id, of) in (0..).zip(inputs) {
        let declared = of.declared.as_ref();
        let ty = |name: &str| {
            let field = declared.and_then(|fields| fields.iter().find(|(field, _)| *field == name));
            field.map_or(Type::Any, |(_, ty)| ty.clone())
        };
        let column = |name: &&str| ColumnDef { name: (*name).into(), ty: ty(name), keep_null: false, hidden: false };
        plan.layouts.push(Layout { columns: of.columns.iter().map(column).collect(), open: true });
        plan.inputs.push(Input {
            event: of.event.into(),
            declared: declared.map(|fields| fields.iter().map(|(name, ty)| ((*name).into(), ty.clone())).collect()),
            time_field: of.time_field.map(Into::into),
            times: of.times.clone(),
            layout: id,
            whole: of.whole,
            ..Input::default()
        });
        if of.read {
            let span = Span::default();
            plan.nodes.push(Node { op: Op::Input(id), inputs: vec![], layout: id, stream: 0, span });
            let input = plan.nodes.len() as u32 - 1;
            for path in &of.paths {
                let mut names = path.split('.');
                let first = names.next();
                let Some(column) = of.columns.iter().position(|name| Some(*name) == first) else { continue };
                let member =
                    names.fold(Expr::Column(column as u32), |inner, name| Expr::Member(Box::new(inner), name.into()));
                plan.nodes.push(Node { op: Op::Filter(member), inputs: vec![input], layout: id, stream: 0, span });
            }
            if of.timed {
                let op = Op::Distinct {
                    by: vec![],
                    within: Some(1),
                    per_window: false,
                    corrected: None,
                    forgets: false,
                    keys: 0,
                };
                plan.nodes.push(Node { op, inputs: vec![input], layout: id, stream: 0, span });
            }
        }
    }
    plan
}

pub fn lines(decoder: &Decoder, text: &[u8]) -> DecodedChunk {
    decoder.lines(Chunk::default(), text, &carry())
}

/// Decodes messages, each with an optional topic.
pub fn messages(decoder: &Decoder, chunk: Chunk, list: &[(&[u8], Option<&str>)]) -> DecodedMessages {
    let reading = |topic: Option<&str>| match topic {
        Some(topic) => decoder.readings().of_messages(&[0], &topic.into(), false),
        None => decoder.readings().of_lines(None),
    };
    let readings: Vec<TopicReading> = list.iter().map(|(_, topic)| reading(*topic)).collect();
    let incoming = list.iter().zip(&readings).map(|((payload, _), reading)| IncomingMessage::new(payload, reading));
    decoder.messages(chunk, &incoming.collect::<Vec<_>>())
}

pub fn carry() -> TimeCarry {
    TimeCarryChain::default().carry()
}

/// The columns of all rows, row by row.
pub fn rows(rows: Option<&Rows>) -> Vec<Vec<Value>> {
    let Some(rows) = rows else { return Vec::new() };
    (0..rows.len()).map(|row| rows.columns.iter().map(|column| column.get(row)).collect()).collect()
}

/// Reasons of the dead letters, in order.
pub fn reasons(decoded: &DecodedChunk) -> Vec<(&'static str, u64)> {
    decoded.dead.iter().map(|dead| (dead.reason, dead.index)).collect()
}
