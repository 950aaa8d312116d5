//! Describes the payload formats that the caller of the compiler implements. JSON, text, CSV and hex are built in.

use crate::ast::{Arg, AstOp, ExprKind, Item, Program};
use crate::span::Span;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The prefix of a `schema:` that holds the schema itself instead of a path.
pub const INLINE_SCHEMA: &str = "data:";

/// What the checker knows about a codec.
#[derive(Clone, Copy, Debug)]
pub struct CodecInfo {
    /// The value of `format:` that selects it.
    pub name: &'static str,
    /// Whether `.to` can use it. `.from` can use all codecs.
    pub writes: bool,
    pub framing: Framing,
    /// Whether payloads determine their event type as JSON does. If not, they have the type of their `.from`.
    pub names_event_type: bool,
    /// Whether decoding a message depends on earlier messages.
    pub is_stateful: bool,
    /// The parameters of `.from` and `.to` that it takes.
    pub parameters: &'static [&'static str],
    /// Validates the parameters of a `.from`.
    pub check: fn(&CodecUse) -> Result<(), String>,
}

/// How a byte stream is split into payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    Lines,
    /// Each payload encodes its own length.
    SelfDelimiting,
    /// It cannot be split, so the transport must deliver messages.
    Messages,
}

/// A codec with the parameters of one `.from` or `.to`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CodecUse {
    pub name: Arc<str>,
    /// See [`CodecInfo::is_stateful`].
    pub is_stateful: bool,
    /// A `data:` URL.
    pub schema: Option<Arc<str>>,
    /// The name of a message type in the schema.
    pub message: Option<Arc<str>>,
    /// Whether to ask senders to repeat what the decoder has missed.
    pub rebirth: bool,
    pub measurement: Option<Measurement>,
    pub tags: Vec<Arc<str>>,
}

/// The `measurement:` of a `.to`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Measurement {
    Constant(Arc<str>),
    Field(Arc<str>),
}

/// Returns the `schema:` literals of a program that are paths, so that they can be replaced with the schemas.
pub fn schema_paths(program: &mut Program) -> impl Iterator<Item = (&mut Arc<str>, Span)> {
    let ops = program.items.iter_mut().flat_map(|item| match item {
        Item::Stream(stream) => &mut stream.ops[..],
        _ => &mut [],
    });
    let args = ops.flat_map(|op| match op {
        AstOp::Call(word, args) if matches!(&*word.name, "from" | "to") => &mut args[..],
        _ => &mut [],
    });
    args.filter_map(|Arg { name, value }| match &mut value.kind {
        ExprKind::Str(path) if &*name.as_ref()?.name == "schema" && !path.starts_with(INLINE_SCHEMA) => {
            Some((path, value.span))
        }
        _ => None,
    })
}
