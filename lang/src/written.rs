//! Maps the nodes of a plan back to the operators in the source text.
//!
//! Several operators can become one node, as `.partition_by`, `.window` and `.aggregate` do. Other nodes are implicit
//! and have no text.

use crate::ast::{AstOp, Item, StreamDecl, StreamSource};
use crate::check::is_sequence_operator;
use crate::lexer::{OriginMap, Token, TokenKind, lex};
pub use crate::plan::WrittenOperator;
use crate::plan::{Distribution, NodeId, Op, PartitionKey, Plan};
use crate::render::SourceText;
use std::collections::HashMap;
use std::ops::Range;

/// Longer texts are truncated.
const TEXT_BYTES: usize = 600;

struct LexedSource<'s> {
    source: &'s SourceText,
    tokens: Vec<Token>,
}

impl LexedSource<'_> {
    fn token_at(&self, offset: u32) -> usize {
        self.tokens.partition_point(|token| token.end <= offset).min(self.tokens.len() - 1)
    }

    /// Returns the end of the argument list that follows `offset`.
    fn end_of_call(&self, offset: u32) -> u32 {
        let mut depth = 0;
        let closes = |token: &&Token| {
            depth += i32::from(token.kind == TokenKind::OpenParen) - i32::from(token.kind == TokenKind::CloseParen);
            depth == 0 && token.kind == TokenKind::CloseParen
        };
        self.tokens[self.token_at(offset)..].iter().find(closes).map_or(offset, |token| token.end)
    }

    fn call(&self, word: u32) -> Range<u32> {
        self.tokens[self.token_at(word).saturating_sub(1)].start..self.end_of_call(word)
    }

    fn append(&self, range: &Range<u32>, text: &mut String) {
        let mut end = None;
        for token in self.tokens[self.token_at(range.start)..].iter().take_while(|token| token.start < range.end) {
            if text.len() > TEXT_BYTES {
                return text.extend((!text.ends_with('…')).then_some('…'));
            }
            let is_tight = text.ends_with(['(', '[']) || token.kind == TokenKind::CloseParen;
            text.extend((!text.is_empty() && end != Some(token.start) && !is_tight).then_some(' '));
            // A truncated literal could defeat the redaction of secrets.
            let written = &self.source.text[token.start as usize..token.end as usize];
            *text += if written.len() > TEXT_BYTES { "…" } else { written };
            end = Some(token.end);
        }
    }

    /// Returns the source and each operator of a stream, with its keyword.
    fn parts<'d>(&self, stream: &'d StreamDecl) -> Vec<(&'d str, Range<u32>)> {
        let source = match &stream.source {
            StreamSource::Step(step) => step.span.start..step.span.end,
            StreamSource::Pattern(pattern) => pattern.span.start..pattern.span.end,
            StreamSource::Unsupported(name) => name.span.start..name.span.end,
            StreamSource::Merge(word, _)
            | StreamSource::Join(_, word, _)
            | StreamSource::Timer(word, _)
            | StreamSource::Late(word, _)
            | StreamSource::Sequence(word, _) => word.start..self.end_of_call(word.start),
        };
        let operator = |op: &'d AstOp| match op {
            AstOp::Then(arrow, step) => ("->", arrow.start..step.span.end),
            AstOp::EmitAs { word, .. } => ("emit", self.call(word.start)),
            AstOp::Not(word, _) => ("not", self.call(word.start)),
            AstOp::Call(word, _) => (&*word.name, self.call(word.span.start)),
        };
        [("", source)].into_iter().chain(stream.ops.iter().map(operator)).collect()
    }
}

fn is_implicit(plan: &Plan, id: NodeId) -> bool {
    let node = &plan.nodes[id as usize];
    match node.op {
        Op::Input(_) | Op::Retype(_) | Op::Reorder { .. } | Op::Clocks(_) | Op::Emit => true,
        Op::Table(ref table) => table.is_view,
        _ => plan.filters_table_records(node),
    }
}

/// Returns the text of each node.
pub(crate) fn operators(plan: &Plan, items: &[&Item], sources: &[SourceText]) -> Vec<Option<WrittenOperator>> {
    let lexed = |(file, source): (u16, _)| {
        let source: &SourceText = source;
        let origin = OriginMap::identity(file, source.text.len() as u32);
        LexedSource { source, tokens: lex(&source.text, &origin, &mut Vec::new()).tokens }
    };
    let files: Vec<LexedSource> = (0..).zip(sources).map(lexed).collect();
    let mut by_stream: HashMap<&str, Vec<NodeId>> = HashMap::new();
    for (id, node) in (0..).zip(&plan.nodes).filter(|(id, _)| !is_implicit(plan, *id)) {
        by_stream.entry(&plan.streams[node.stream as usize].name).or_default().push(id);
    }
    let mut written = vec![None; plan.nodes.len()];
    for item in items {
        let Item::Stream(stream) = item else { continue };
        let number = stream.name.span.file;
        let nodes = by_stream.remove(&*stream.name.name).unwrap_or_default();
        let file = &files[usize::from(number)];
        let parts = file.parts(stream);
        for ((_, range), (node, is_own)) in parts.iter().zip(assign(plan, &nodes, &parts)) {
            let Some(node) = node else { continue };
            let line = file.source.position(range.start).line as u32;
            let name = || (number > 0).then(|| file.source.name.clone());
            let entry = written[node as usize].get_or_insert_with(|| WrittenOperator {
                line,
                file: name(),
                text: String::new(),
            });
            entry.line = if is_own { line } else { entry.line };
            file.append(range, &mut entry.text);
        }
    }
    written
}

/// Returns for each part of a stream the node that it is compiled into, and whether the node is located there.
fn assign(plan: &Plan, nodes: &[NodeId], parts: &[(&str, Range<u32>)]) -> Vec<(Option<NodeId>, bool)> {
    let op = |id: &NodeId| &plan.nodes[*id as usize].op;
    let mut own = vec![None; parts.len()];
    for id in nodes.iter().rev() {
        let start = plan.nodes[*id as usize].span.start;
        let part = parts.partition_point(|(_, range)| range.end <= start);
        if parts.get(part).is_some_and(|(_, range)| range.contains(&start)) {
            own[part] = Some(*id);
        }
    }
    let head = nodes.iter().copied().find(|id| matches!(op(id), Op::Sequence(_) | Op::Table(_) | Op::View(_)));
    let timed = nodes.iter().copied().find(|id| op(id).uses_watermark());
    let is_keyed = |id: &NodeId| {
        matches!(op(id), Op::AggregateReleased { .. })
            || matches!(op(id).properties().distribution, Distribution::ByKey(key) if !matches!(key, PartitionKey::Values(_)))
    };
    let mut previous = head;
    let node_of = |(index, (word, _)): (usize, &(&str, _))| {
        if own[index].is_some() {
            previous = own[index];
            return (previous, true);
        }
        let node = match *word {
            "from" | "context" => None,
            "watermark" | "allowed_lateness" => timed,
            "partition_by" => head
                .filter(|head| previous == Some(*head) || is_keyed(head))
                .or_else(|| own[index..].iter().flatten().copied().find(is_keyed)),
            word if word == "->" || is_sequence_operator(word) => head.or(previous),
            _ => previous.filter(|node| head.is_none() || !matches!(op(node), Op::Filter(_))).or(head),
        };
        (node, false)
    };
    parts.iter().enumerate().map(node_of).collect()
}

#[cfg(test)]
mod tests {
    use crate::compile::{CompileOptions, compile};

    #[test]
    fn nodes_map_to_source_text() {
        let program = "stream A = E where x > 1 # big\n  .partition_by(k)\n  .window(1m)\n  .aggregate(\n n: count() # all\n)\n  \
                       .emit as Total(n)\n\
                       stream B = A as a\n  -> F where k == a.n .within(5s) .emit(a.n)\n\
                       table T = R .key(k)\n\
                       stream C = join(E, F) .on(E.k == F.k) .window(2s) .emit(E.k)\n";
        let plan = compile(program, &CompileOptions::default()).plan.expect("it compiles");
        let mut written: Vec<_> = plan.written.iter().flatten().map(|of| (of.line, of.text.as_str())).collect();
        written.sort_by_key(|(line, _)| *line);
        let expected = [
            (1, "E where x > 1"),
            (3, ".partition_by(k) .window(1m) .aggregate(n: count())"),
            (7, ".emit as Total(n)"),
            (8, "A as a -> F where k == a.n .within(5s)"),
            (9, ".emit(a.n)"),
            (10, "R .key(k)"),
            (11, "join(E, F) .on(E.k == F.k) .window(2s)"),
            (11, ".emit(E.k)"),
        ];
        assert_eq!(written, expected);
    }
}
