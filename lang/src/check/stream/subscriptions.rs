//! What all `.from` of a program say together of the event types that they stand on: the fields that topics give, and whether
//! the readers of a type all read the same records.

use super::routing;
use super::time_notation::member_path;
use crate::ast::{Arg, AstOp, ChainKind, ExprKind, StepTarget, StreamDecl, StreamSource};
use crate::check::declared::NameKind;
use crate::check::expression::{Constant, Expressions};
use crate::topic::{TopicPattern, TopicSyntax};
use crate::value::Value;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Parameters that decide which records come by a `.from`.
const SELECTING: [&str; 9] = ["query", "table", "topic", "path", "format", "message", "fields", "each", "retained"];

/// The readers of one event type.
#[derive(Debug, Default)]
struct EventReaders {
    /// What their `.from` select, each once.
    selections: HashSet<String>,
    /// Has one of them no `.from`?
    any_way: bool,
    /// Is one of them a table, and one none?
    has_table: bool,
    has_stream: bool,
    /// The fields that topics give.
    topic_fields: Vec<Arc<str>>,
}

/// All event types that are read from outside.
#[derive(Debug, Default)]
pub(super) struct SubscribedEvents(HashMap<Arc<str>, EventReaders>);

impl SubscribedEvents {
    /// Those of these streams; `through`: what the patterns read that they use.
    pub fn of(asts: &[&StreamDecl], through: &[&Arc<str>], expressions: &mut Expressions) -> SubscribedEvents {
        let mut events = SubscribedEvents::default();
        for name in through {
            let readers = events.0.entry((*name).clone()).or_default();
            (readers.any_way, readers.has_stream) = (true, true);
        }
        for ast in asts {
            for name in routing::reads(ast) {
                let readers = events.0.entry(name.clone()).or_default();
                readers.has_table |= ast.kind == ChainKind::Table;
                readers.has_stream |= ast.kind != ChainKind::Table;
            }
            let all_from: Vec<&[Arg]> = all_from(ast).collect();
            match &ast.source {
                StreamSource::Step(step) if !all_from.is_empty() && matches!(&step.target, StepTarget::Name(_)) => {
                    let StepTarget::Name(name) = &step.target else { continue };
                    if !matches!(expressions.declared().named(&name.name), None | Some(NameKind::Event)) {
                        continue;
                    }
                    let selection = selection(&all_from, expressions);
                    let readers = events.0.entry(name.name.clone()).or_default();
                    readers.selections.insert(selection.text);
                    let known = |name: &Arc<str>| readers.topic_fields.contains(name);
                    let new: Vec<Arc<str>> = selection.topic_fields.into_iter().filter(|name| !known(name)).collect();
                    readers.topic_fields.extend(new);
                }
                _ => {
                    for name in routing::reads(ast) {
                        events.0.entry(name.clone()).or_default().any_way = true;
                    }
                }
            }
        }
        events
    }

    /// The fields that topics give the records of an event type.
    pub fn topic_fields(&self, event: &str) -> &[Arc<str>] {
        self.0.get(event).map_or(&[], |readers| &readers.topic_fields)
    }

    /// Do some of its readers get records that others do not?
    pub fn is_split(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| readers.selections.len() + usize::from(readers.any_way) > 1)
    }

    /// Does a table read it?
    pub fn has_table(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| readers.has_table)
    }

    /// Do only tables read it?
    pub fn is_tables_only(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| !readers.has_stream)
    }

    /// Has every stream that reads it a `.from`?
    pub fn is_subscribed_only(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| !readers.selections.is_empty() && !readers.any_way)
    }
}

/// What a `.from` selects.
struct Selection {
    /// Equal for those that select the same.
    text: String,
    topic_fields: Vec<Arc<str>>,
}

/// The arguments of every `.from` of a stream.
pub(super) fn all_from(ast: &StreamDecl) -> impl Iterator<Item = &[Arg]> {
    ast.ops.iter().filter_map(|op| match op {
        AstOp::Call(word, args) if &*word.name == "from" => Some(args.as_slice()),
        _ => None,
    })
}

/// What all `.from` of a stream select together.
fn selection(all_from: &[&[Arg]], expressions: &mut Expressions) -> Selection {
    let mut selection = Selection { text: String::new(), topic_fields: Vec::new() };
    let mut parts = Vec::new();
    for (index, arg) in all_from.iter().enumerate().flat_map(|(index, args)| args.iter().map(move |arg| (index, arg))) {
        let name = arg.name.as_ref().map_or("", |name| &*name.name);
        let path = member_path(&arg.value).filter(|_| name == "each");
        let value = match (&arg.value.kind, path) {
            (_, Some(path)) => format!("{path:?}"),
            (ExprKind::Name(name), _) if expressions.declared().global(name).is_none() => format!("{name:?}"),
            _ if !SELECTING.contains(&name) => continue,
            // What is wrong with it is said where the operator is read; one problem is said once.
            _ => match expressions.constant(&arg.value) {
                Constant::Value(value, _) => {
                    if let (Value::Str(text), "topic") = (&value, name)
                        && let Ok(pattern) =
                            TopicPattern::parse(text).or_else(|_| TopicPattern::parse_as(text, TopicSyntax::Nats))
                    {
                        selection.topic_fields.extend(pattern.names().cloned());
                    }
                    format!("{value:?}")
                }
                Constant::Other | Constant::Refused => format!("{:?}", arg.value.span),
            },
        };
        parts.push(format!("{index} {name}: {value}"));
    }
    // The connector stands first, and has no name.
    parts.sort_unstable();
    selection.text = parts.join(", ");
    selection
}
