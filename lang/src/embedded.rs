//! Files that are embedded in a program as `data:` URLs, replacing their paths.

use crate::ast::{Arg, AstOp, ExprKind, Item, Program};
pub use crate::hash::fingerprint;
use crate::span::Span;
use std::sync::Arc;

/// Shorter URLs are not abbreviated.
const SHOWN_BYTES: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EmbeddedFile {
    /// `schema:` of `.from` and `.to`.
    Schema,
    /// `model:` of `.score`.
    Model,
}

impl EmbeddedFile {
    pub fn parameter(self) -> &'static str {
        match self {
            EmbeddedFile::Schema => "schema",
            EmbeddedFile::Model => "model",
        }
    }
}

/// Returns the string literals that name files to embed.
pub fn paths(program: &mut Program) -> impl Iterator<Item = (EmbeddedFile, &mut Arc<str>, Span)> {
    let ops = program.items.iter_mut().flat_map(|item| match item {
        Item::Stream(stream) => &mut stream.ops[..],
        _ => &mut [],
    });
    let calls = ops.filter_map(|op| match op {
        AstOp::Call(word, args) => match &*word.name {
            "from" | "to" => Some((EmbeddedFile::Schema, args)),
            "score" => Some((EmbeddedFile::Model, args)),
            _ => None,
        },
        _ => None,
    });
    let args = calls.flat_map(|(kind, args)| args.iter_mut().map(move |arg| (kind, arg)));
    args.filter_map(|(kind, Arg { name, value })| match &mut value.kind {
        ExprKind::Str(path) if *name.as_ref()?.name == *kind.parameter() && !path.starts_with("data:") => {
            Some((kind, path, value.span))
        }
        _ => None,
    })
}

/// Replaces the long URLs in a program with their fingerprints, for display.
pub fn abbreviated(source: &str) -> String {
    let mut parts = source.split("data:;base64,");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| {
        let rest = part.trim_start_matches(|ch: char| ch.is_ascii_alphanumeric() || "+/=".contains(ch));
        match part.len() - rest.len() {
            ..SHOWN_BYTES => shown + "data:;base64," + part,
            length => shown + &format!("data:… {} bytes, {}{rest}", length / 4 * 3, fingerprint(&part[..length])),
        }
    })
}
