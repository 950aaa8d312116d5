//! Textually expands top-level `for v in a..b:` templates, before lexing.
//!
//! ```text
//! text ─► lines ─► template (a tree of headers and bodies) ─► expanded text and its origin
//! ```
//! Bodies are dedented by the indentation of their first line, so that their declarations start in column 0. Work and
//! output are bounded by [`FOR_ITERATIONS`] and [`EXPANDED_BYTES`].

mod constant;
mod header;
mod lines;
mod template;

pub(crate) use template::{DECLARATIONS, SOFT_DECLARATIONS};

use crate::diagnostic::Diagnostic;
use crate::lexer::OriginMap;
use crate::limits::{EXPANDED_BYTES, FOR_ITERATIONS};
use crate::span::Span;
use lines::{LineKind, TextLine};
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use template::{Template, TemplateNode, TemplateReader};

/// The byte order mark.
pub(crate) const BOM: &str = "\u{feff}";

/// The text after template expansion.
#[derive(Debug)]
pub struct Expanded<'a> {
    pub text: Cow<'a, str>,
    /// Maps the expanded text back to the source.
    pub origin: OriginMap,
}

/// Expands all templates of a program.
pub fn expand<'a>(text: &'a str, file: u16, diagnostics: &mut Vec<Diagnostic>) -> Expanded<'a> {
    let begin = if text.starts_with(BOM) { BOM.len() } else { 0 };
    if !may_have_templates(&text[begin..]) {
        let mut origin = OriginMap::new(file, text.len() as u32);
        origin.push_literal(begin as u32, (text.len() - begin) as u32);
        return Expanded { text: Cow::Borrowed(&text[begin..]), origin };
    }
    let lines = lines::split(text, begin);
    let nodes = TemplateReader { text, file, lines: &lines, diagnostics }.read();
    let mut expander = Expander::new(text, file, &lines, diagnostics);
    expander.nodes(&nodes, "");
    if expander.full {
        // Like an oversized source file, an oversized expansion is not parsed at all.
        return Expanded { text: Cow::Borrowed(""), origin: OriginMap::new(file, text.len() as u32) };
    }
    Expanded { text: Cow::Owned(expander.out), origin: expander.origin }
}

/// Expands each template exactly once and keeps its header, so that the formatter sees every token once. The variable
/// is the absolute value of the lower bound. Also returns the ranges of the bodies.
pub(crate) fn expand_once<'a>(text: &'a str, problems: &mut Vec<Diagnostic>) -> (Expanded<'a>, Vec<Range<usize>>) {
    let begin = if text.starts_with(BOM) { BOM.len() } else { 0 };
    let lines = lines::split(text, begin);
    let nodes = TemplateReader { text, file: 0, lines: &lines, diagnostics: problems }.read();
    let mut expander = Expander::new(text, 0, &lines, problems);
    expander.once = true;
    expander.nodes(&nodes, "");
    (Expanded { text: Cow::Owned(expander.out), origin: expander.origin }, expander.bodies)
}

fn may_have_templates(text: &str) -> bool {
    text.starts_with("for") || text.contains("\nfor")
}

/// Names and values, the innermost last.
type Variables = Vec<(String, String)>;

struct Expander<'a> {
    text: &'a str,
    file: u16,
    lines: &'a [TextLine],
    diagnostics: &'a mut Vec<Diagnostic>,
    out: String,
    origin: OriginMap,
    /// The variables of the enclosing templates, innermost last.
    variables: Variables,
    /// The integer `const`s declared so far.
    consts: HashMap<String, i64>,
    iterations: u64,
    /// The header bytes parsed so far. They count toward the output limit, which bounds the work of empty loops.
    charged: usize,
    /// Whether [`EXPANDED_BYTES`] was exceeded.
    full: bool,
    /// Whether [`FOR_ITERATIONS`] was exceeded.
    iteration_limit_hit: bool,
    /// Whether to expand each template once and keep its header.
    once: bool,
    /// The source byte ranges of the bodies that were expanded once.
    bodies: Vec<Range<usize>>,
}

impl<'a> Expander<'a> {
    fn new(text: &'a str, file: u16, lines: &'a [TextLine], diagnostics: &'a mut Vec<Diagnostic>) -> Expander<'a> {
        Expander {
            text,
            file,
            lines,
            diagnostics,
            out: String::with_capacity(text.len()),
            origin: OriginMap::new(file, text.len() as u32),
            variables: Vec::new(),
            consts: HashMap::new(),
            iterations: 0,
            charged: 0,
            full: false,
            iteration_limit_hit: false,
            once: false,
            bodies: Vec::new(),
        }
    }

    fn nodes(&mut self, nodes: &[TemplateNode], base: &str) {
        for node in nodes {
            if self.full {
                return;
            }
            match node {
                TemplateNode::Lines(lines) => {
                    for at in lines.clone() {
                        self.line(at, base);
                    }
                }
                TemplateNode::For(template) => self.template(template),
            }
        }
    }

    fn template(&mut self, template: &Template) {
        let line = self.lines[template.header];
        self.charged += line.end - line.start;
        let Some(header) = self.header(template.header) else { return };
        if let Some(span) = template.missing_body {
            let missing = Diagnostic::new("E0107", span, "expected an indented block");
            self.diagnostics.push(missing.help("indent the lines that the for repeats"));
            return;
        }
        if self.once {
            return self.single(template, header);
        }
        if self.iterations + header.iterations > FOR_ITERATIONS {
            return self.report_iteration_limit(header.word);
        }
        self.iterations += header.iterations;
        let base = &self.text[template.base.clone()];
        for iteration in 0..header.iterations {
            if self.full || self.is_full(header.word) {
                return;
            }
            let value = header.first.saturating_add_unsigned(iteration);
            self.variables.push((header.variable.clone(), value.to_string()));
            self.nodes(&template.body, base);
            self.variables.pop();
        }
    }

    /// Copies the header, and expands the body once with a value that is valid in an identifier.
    fn single(&mut self, template: &Template, header: header::Header) {
        let line = self.lines[template.header];
        let begin = line.start + line.indent;
        substitute(self.text, begin..line.end, &self.variables, &mut self.out, &mut self.origin);
        self.bodies.push(line.end..self.lines[template.last].end);
        let base = &self.text[template.base.clone()];
        self.variables.push((header.variable, header.first.unsigned_abs().to_string()));
        self.nodes(&template.body, base);
        self.variables.pop();
    }

    fn report_iteration_limit(&mut self, word: Span) {
        if !std::mem::replace(&mut self.iteration_limit_hit, true) {
            let message = format!("for expands to more than {FOR_ITERATIONS} iterations");
            let help =
                "the limit covers all for loops of a program; an inner loop counts once per iteration of the outer one";
            self.diagnostics.push(Diagnostic::new("E0112", word, message).help(help));
        }
    }

    fn is_full(&mut self, word: Span) -> bool {
        self.full = self.out.len() + self.charged > EXPANDED_BYTES + self.text.len();
        if self.full {
            let message = format!("the program is larger than {} MiB when its for is expanded", EXPANDED_BYTES >> 20);
            self.diagnostics
                .push(Diagnostic::new("E0109", word, message).help("use fewer iterations or a smaller loop body"));
        }
        self.full
    }

    /// Copies a line without its base indentation. A line that starts inside a comment is not dedented.
    fn line(&mut self, at: usize, base: &str) {
        let line = self.lines[at];
        let whole = &self.text[line.start..line.end];
        let stripped = match line.content {
            LineKind::InComment => 0,
            _ => whole.bytes().zip(base.bytes()).take_while(|(a, b)| a == b).count(),
        };
        if line.content == LineKind::Code && line.indent == base.len() && whole[line.indent..].starts_with("const") {
            self.constant(at, base);
        }
        let range = line.start + stripped..line.end;
        substitute(self.text, range, &self.variables, &mut self.out, &mut self.origin);
        if !self.variables.is_empty() && !whole.ends_with('\n') {
            // The program's last line has no line break, but another iteration may follow.
            self.out.push('\n');
            self.origin.push_value(line.end as u32, line.end as u32, 1);
        }
    }
}

/// Appends a range of the program with every `{v}` replaced.
fn substitute(text: &str, range: Range<usize>, variables: &Variables, out: &mut String, origin: &mut OriginMap) {
    let mut copied = range.start;
    let mut at = range.start;
    let end = range.end;
    while !variables.is_empty() {
        let Some(open) = text[at..end].find('{').map(|found| at + found) else { break };
        at = open + 1;
        let inner = &text[at..end];
        let length = inner.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
        if !inner[length..].starts_with('}') {
            continue;
        }
        let name = &inner[..length];
        let Some((_, value)) = variables.iter().rev().find(|(variable, _)| *variable == name) else { continue };
        out.push_str(&text[copied..open]);
        origin.push_literal(copied as u32, (open - copied) as u32);
        at = open + length + 2;
        copied = at;
        out.push_str(value);
        origin.push_value(open as u32, at as u32, value.len() as u32);
    }
    out.push_str(&text[copied..end]);
    origin.push_literal(copied as u32, (end - copied) as u32);
}
