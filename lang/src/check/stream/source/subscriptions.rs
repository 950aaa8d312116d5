//! Summarizes all `.from` clauses by event type: the fields captured from topics, and whether all readers of a type
//! receive the same records.

use super::from::argument;
use super::time_notation::member_path;
use crate::ast::{Arg, AstOp, ChainKind, ExprKind, StepTarget, StreamDecl, StreamSource};
use crate::check::connector::KnownConnectors;
use crate::check::declared::NameKind;
use crate::check::expression::{Constant, Expressions};
use crate::check::stream::routing;
use crate::connector_kind::KindDeclaration;
use crate::topic::{TopicPattern, TopicSyntax};
use crate::value::Value;
use crate::value::text::to_text;
use rarog_connector_kinds::file::FILE;
use rarog_connector_kinds::http::HTTP;
use rarog_connector_kinds::kafka::KAFKA;
use rarog_connector_kinds::nats::NATS;
use rarog_plan::path_pattern::field_names;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The `.from` parameters that select records.
const SELECTING: [&str; 9] = ["query", "table", "topic", "path", "format", "message", "fields", "each", "retained"];

/// The readers of one event type.
#[derive(Debug, Default)]
struct EventReaders {
    /// The distinct selections of the readers' `.from` clauses.
    selections: HashSet<String>,
    /// Whether any reader has no `.from`.
    has_unfiltered_reader: bool,
    /// Whether any reader is a table.
    has_table: bool,
    has_stream: bool,
    /// Whether a topic, path or query supplies a member `type`.
    captures_type: bool,
    /// The fields captured from topics and paths.
    topic_fields: Vec<Arc<str>>,
}

/// The readers of each input event type.
#[derive(Debug, Default)]
pub struct SubscribedEvents(HashMap<Arc<str>, EventReaders>);

impl SubscribedEvents {
    /// Collects the readers in `asts`. `through` lists the names that patterns read.
    pub fn of(asts: &[&StreamDecl], through: &[&Arc<str>], expressions: &mut Expressions) -> SubscribedEvents {
        let mut events = SubscribedEvents::default();
        for name in through {
            let readers = events.0.entry((*name).clone()).or_default();
            (readers.has_unfiltered_reader, readers.has_stream) = (true, true);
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
                    let mut selection = selection(&all_from, expressions);
                    let query: Vec<_> = all_from.iter().flat_map(|args| query_fields(args, expressions)).collect();
                    let of_paths: Vec<_> = all_from.iter().flat_map(|args| path_fields(args, expressions)).collect();
                    let readers = events.0.entry(name.name.clone()).or_default();
                    readers.captures_type |=
                        selection.topic_fields.iter().chain(&of_paths).chain(&query).any(|field| &**field == "type");
                    for args in all_from.iter().filter(|_| ast.kind != ChainKind::Table) {
                        selection.topic_fields.extend(file_fields(args, expressions));
                    }
                    selection.topic_fields.extend(of_paths);
                    // The body may supply these with any type, so they are strings only in an event that is declared.
                    if expressions.declared().event(&name.name).is_some() {
                        selection.topic_fields.extend(query);
                    }
                    if ast.kind == ChainKind::Table && all_from.iter().any(|args| has_table_reader(args, expressions)) {
                        selection.text += " for a table";
                    }
                    readers.selections.insert(selection.text);
                    for field in selection.topic_fields {
                        if !readers.topic_fields.contains(&field) {
                            readers.topic_fields.push(field);
                        }
                    }
                }
                _ => {
                    for name in routing::reads(ast) {
                        events.0.entry(name.clone()).or_default().has_unfiltered_reader = true;
                    }
                }
            }
        }
        events
    }

    /// Returns the fields captured from topics for an event type.
    pub fn topic_fields(&self, event: &str) -> &[Arc<str>] {
        self.0.get(event).map_or(&[], |readers| &readers.topic_fields)
    }

    /// Returns whether a topic, path or query supplies a member `type` for the event type.
    pub fn captures_type(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| readers.captures_type)
    }

    /// Returns whether the event type's readers receive different records.
    pub fn is_split(&self, event: &str) -> bool {
        self.0
            .get(event)
            .is_some_and(|readers| readers.selections.len() + usize::from(readers.has_unfiltered_reader) > 1)
    }

    /// Returns whether a table reads the event type.
    pub fn has_table(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| readers.has_table)
    }

    /// Returns whether only tables read the event type.
    pub fn is_tables_only(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| !readers.has_stream)
    }

    /// Returns whether every reader of the event type has a `.from`.
    pub fn is_subscribed_only(&self, event: &str) -> bool {
        self.0.get(event).is_some_and(|readers| !readers.selections.is_empty() && !readers.has_unfiltered_reader)
    }
}

/// The records that a stream's `.from` clauses select.
struct Selection {
    /// A canonical form, for comparing selections.
    text: String,
    topic_fields: Vec<Arc<str>>,
}

/// The arguments of every `.from` of a stream.
pub fn all_from(ast: &StreamDecl) -> impl Iterator<Item = &[Arg]> {
    ast.ops.iter().filter_map(|op| match op {
        AstOp::Call(word, args) if &*word.name == "from" => Some(args.as_slice()),
        _ => None,
    })
}

/// Returns a parameter of a `.from`, or else of its connector, if that is of the given kind.
fn parameter(kind: &KindDeclaration, name: &str, args: &[Arg], expressions: &mut Expressions) -> Option<Value> {
    let ExprKind::Name(connector) = &args.first()?.value.kind else { return None };
    let KnownConnectors { overrides, registered, .. } = expressions.known;
    let mut all = expressions.connectors.iter().chain(overrides.iter().map(|of| &of.connector)).chain(registered);
    let connector = all.find(|of| of.name == *connector).filter(|of| *of.kind == *kind.name)?;
    let declared = connector.params.iter().find(|(of, _)| **of == *name).map(|(_, value)| value.clone());
    match argument(args, name).map(|own| expressions.constant(own)) {
        Some(Constant::Value(own, _)) => Some(own),
        _ => declared,
    }
}

/// Returns whether tables read the connector apart from streams, so that each record arrives twice.
fn has_table_reader(args: &[Arg], expressions: &mut Expressions) -> bool {
    [&KAFKA, &NATS].into_iter().any(|kind| parameter(kind, "topic", args, expressions).is_some())
}

/// Returns the fields that a `.from` captures from the paths of files.
fn file_fields(args: &[Arg], expressions: &mut Expressions) -> Vec<Arc<str>> {
    let Some(Value::Str(path)) = parameter(&FILE, "path", args, expressions) else { return Vec::new() };
    field_names(&path).collect()
}

/// Returns the fields that a `.from` captures from the paths of HTTP requests.
fn path_fields(args: &[Arg], expressions: &mut Expressions) -> Vec<Arc<str>> {
    let path = parameter(&HTTP, "path", args, expressions).map(|path| to_text(&path));
    let pattern = path.and_then(|path| TopicPattern::parse_as(&path, TopicSyntax::Path).ok());
    pattern.iter().flat_map(TopicPattern::names).cloned().collect()
}

/// Returns the fields that a `.from` takes from the queries of HTTP requests.
fn query_fields(args: &[Arg], expressions: &mut Expressions) -> Vec<Arc<str>> {
    match parameter(&HTTP, "query", args, expressions) {
        Some(Value::Array(names)) => names.iter().map(|name| to_text(name).into()).collect(),
        Some(Value::Str(names)) => names.split(',').map(|name| name.trim().into()).collect(),
        _ => Vec::new(),
    }
}

/// Returns the combined selection of a stream's `.from` clauses.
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
            // Errors are also reported when the operator is checked, but duplicates are dropped.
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
                Constant::Other | Constant::Invalid => format!("{:?}", arg.value.span),
            },
        };
        parts.push(format!("{index} {name}: {value}"));
    }
    // The connector argument is unnamed, so it sorts first.
    parts.sort_unstable();
    selection.text = parts.join(", ");
    selection
}
