//! Topic templates that interpolate record fields.

use parking_lot::Mutex;
use rarog_connectors::output_topic::{OutputTopic, TemplateKind, TopicError};
use rarog_dataflow::batch::Rows;
use rarog_dataflow::column::Column;
use rarog_dataflow::kernel::Kernel;
use rarog_plan::plan::{Function, NodeId, Plan, TopicPart};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum number of characters of a value in an error message.
const SHOWN_CHARS: usize = 80;

/// A record has no valid topic. Its output becomes a dead letter.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordTopicError {
    #[error("{field} is null")]
    Null { field: String },
    #[error("{field} is {value}, not a single value")]
    NotScalar { field: String, value: String },
    #[error("{field} is {value}: {error}")]
    Value { field: String, value: String, error: TopicError },
    #[error(transparent)]
    Topic(#[from] TopicError),
}

/// The topic template of one `.to`.
pub struct RecordTopic {
    kind: TemplateKind,
    /// Evaluated by one thread at a time: the one that completes chunks.
    parts: Mutex<Vec<CompiledPart>>,
}

enum CompiledPart {
    Text(Arc<str>),
    Field { name: Arc<str>, value: Box<Kernel>, takes_rest: bool },
}

/// A part with its values in all rows.
enum EvaluatedPart<'p> {
    Text(&'p str),
    Field { name: &'p str, values: Column, takes_rest: bool },
}

impl RecordTopic {
    /// Compiles the topic of a node.
    pub fn new(plan: &Plan, node: NodeId, topic: &[TopicPart], kind: TemplateKind) -> RecordTopic {
        let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
        let functions: Arc<[Function]> = plan.functions.clone().into();
        let part = |part: &TopicPart| match part {
            TopicPart::Text(text) => CompiledPart::Text(text.clone()),
            TopicPart::Field { name, value, takes_rest } => CompiledPart::Field {
                name: name.clone(),
                value: Box::new(Kernel::compile(value, layout, functions.clone())),
                takes_rest: *takes_rest,
            },
        };
        RecordTopic { kind, parts: Mutex::new(topic.iter().map(part).collect()) }
    }

    /// Evaluates the topic for each row.
    pub fn topics(&self, rows: &Rows) -> Vec<Result<Arc<str>, RecordTopicError>> {
        let mut parts = self.parts.lock();
        let evaluated = parts.iter_mut().map(|part| match part {
            CompiledPart::Text(text) => EvaluatedPart::Text(text),
            CompiledPart::Field { name, value, takes_rest } => {
                EvaluatedPart::Field { name, values: value.eval(rows), takes_rest: *takes_rest }
            }
        });
        let evaluated: Vec<EvaluatedPart<'_>> = evaluated.collect();
        (0..rows.len()).map(|row| topic(self.kind, &evaluated, row)).collect()
    }
}

fn topic(kind: TemplateKind, parts: &[EvaluatedPart<'_>], row: usize) -> Result<Arc<str>, RecordTopicError> {
    let mut topic = OutputTopic::new(kind);
    for part in parts {
        match part {
            EvaluatedPart::Text(text) => topic.push_text(text),
            EvaluatedPart::Field { name, values, takes_rest } => {
                let value = values.get(row);
                let text = match &value {
                    Value::Null => return Err(RecordTopicError::Null { field: name.to_string() }),
                    Value::Array(_) | Value::Map(_) => {
                        return Err(RecordTopicError::NotScalar {
                            field: name.to_string(),
                            value: shown(&to_text(&value)),
                        });
                    }
                    value => to_text(value),
                };
                topic.push_value(&text, *takes_rest).map_err(|error| RecordTopicError::Value {
                    field: name.to_string(),
                    value: shown(&text),
                    error,
                })?;
            }
        }
    }
    Ok(topic.finish()?)
}

/// Truncates and quotes a value.
fn shown(text: &str) -> String {
    let short: Cow<'_, str> = match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    };
    format!("{short:?}")
}
