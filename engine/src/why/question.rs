//! A validated [`WhyQuery`].

use rarog_dataflow::observe::trace::RowId;
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::explanation::{WHY_LIMIT, WhyQuery};
use rarog_lang::plan::{NodeId, Op, Plan, StreamId};
use rarog_lang::value::time::parse_timestamp_literal;
use std::ops::RangeInclusive;

const DEFAULT_LIMIT: usize = 100;

#[derive(Clone, Debug)]
pub enum Subject {
    /// The events whose field has this value, or from which it is computed. A dotted name selects a nested field.
    Key {
        field: String,
        value: String,
    },
    /// The result with this one-based number.
    Numbered(u64),
    Last,
    Row(RowId),
    /// The last `"raised"` of a key in a chunk.
    Raised {
        chunk: u64,
        node: NodeId,
        key_hash: u64,
    },
}

#[derive(Clone, Debug)]
pub struct Question {
    pub subject: Subject,
    pub stream: Option<StreamId>,
    pub times: RangeInclusive<i64>,
    pub limit: usize,
}

impl Question {
    /// `result` parses the forms of a result other than `last`.
    pub fn new(
        query: &WhyQuery,
        plan: &Plan,
        result: impl Fn(&str) -> Result<Subject, String>,
    ) -> Result<Question, String> {
        let subject = match (query.key.as_deref(), query.result.as_deref()) {
            (Some(key), None) => {
                let parts = key.split_once('=').filter(|(field, _)| !field.trim().is_empty());
                let (field, value) = parts.ok_or(format!("the key {key} must be FIELD=VALUE, such as user=bob"))?;
                Subject::Key { field: field.trim().into(), value: value.into() }
            }
            (None, Some(_)) if query.from.is_some() || query.to.is_some() => {
                return Err("from and to select the events of a key; they do not apply to a result".into());
            }
            (None, Some("last")) => Subject::Last,
            (None, Some(text)) => result(text)?,
            _ => return Err("ask for either a key, such as user=bob, or a result".into()),
        };
        let names = || plan.streams.iter().map(|stream| &*stream.name);
        let stream = query
            .stream
            .as_deref()
            .map(|name| names().position(|known| known == name).ok_or_else(|| unknown_name("stream", name, names())));
        let time = |text: &Option<String>, default| {
            let invalid = |text| format!("{text} is not a time; write it like 2026-01-31T08:00:00Z");
            text.as_deref().map_or(Ok(default), |text| parse_timestamp_literal(text).ok_or_else(|| invalid(text)))
        };
        let times = time(&query.from, i64::MIN)?..=time(&query.to, i64::MAX)?;
        let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
        if times.is_empty() {
            return Err("from is later than to".into());
        } else if !(1..=WHY_LIMIT).contains(&limit) {
            return Err(format!("the limit must be between 1 and {WHY_LIMIT}"));
        }
        Ok(Question { subject, stream: stream.transpose()?.map(|stream| stream as StreamId), times, limit })
    }

    /// Parses a question about a file.
    pub fn about_file(query: &WhyQuery, plan: &Plan) -> Result<Question, String> {
        Question::new(query, plan, |text| {
            let number = text.parse().ok().filter(|number| *number > 0).map(Subject::Numbered);
            number.ok_or(format!("{text} is not a result; use its number, from 1, or last"))
        })
    }
}

/// Returns the nodes whose rows count as the results of a stream, or of the program.
pub fn result_nodes(plan: &Plan, stream: Option<StreamId>) -> Vec<NodeId> {
    let of_kind = |is_kind: fn(&Op) -> bool| -> Vec<NodeId> {
        let nodes = (0..).zip(&plan.nodes).filter(|(_, node)| stream.is_none_or(|stream| node.stream == stream));
        nodes.filter(|(_, node)| is_kind(&node.op)).map(|(id, _)| id).collect()
    };
    Some(of_kind(Op::emits_results)).filter(|nodes| !nodes.is_empty()).unwrap_or_else(|| of_kind(Op::is_sink))
}
