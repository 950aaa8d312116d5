//! Parses the nesting of `for` templates into a tree of headers and bodies, without substituting variables.

use super::lines::{LineKind, TextLine};
use crate::diagnostic::Diagnostic;
use crate::limits::NESTING_LEVELS;
use crate::span::Span;
use std::ops::Range;

/// A run of plain lines, or a template.
#[derive(Debug)]
pub enum TemplateNode {
    /// Lines that are copied.
    Lines(Range<usize>),
    For(Template),
}

/// A `for` at the indentation of its enclosing block, with its indented body.
#[derive(Debug)]
pub struct Template {
    /// The header's line index.
    pub header: usize,
    /// The indentation to strip from the body's lines.
    pub base: Range<usize>,
    pub body: Vec<TemplateNode>,
    /// The index of the body's last line.
    pub last: usize,
    /// Where the body was expected, if it is missing.
    pub missing_body: Option<Span>,
}

/// Keywords that start a declaration.
pub const DECLARATIONS: &[&str] =
    &["event", "type", "stream", "pattern", "connector", "context", "fn", "let", "var", "const", "import", "config"];

/// Soft keywords, which start a declaration only before a name and `=`, and are ordinary identifiers elsewhere.
pub const SOFT_DECLARATIONS: &[&str] = &["table", "view"];

/// Parses the template tree.
pub struct TemplateReader<'a> {
    /// The program.
    pub text: &'a str,
    /// The file number.
    pub file: u16,
    pub lines: &'a [TextLine],
    pub diagnostics: &'a mut Vec<Diagnostic>,
}

impl<'a> TemplateReader<'a> {
    /// Parses the whole text.
    pub fn read(&mut self) -> Vec<TemplateNode> {
        let mut at = 0;
        self.block(&mut at, 0..0, None, 0)
    }

    /// Parses the lines from `at` that are indented more than `outer`, or all lines if it is `None`.
    fn block(&mut self, at: &mut usize, base: Range<usize>, outer: Option<usize>, depth: u32) -> Vec<TemplateNode> {
        let mut nodes = Vec::new();
        let mut copied = *at;
        while let Some(line) = self.lines.get(*at).copied() {
            if line.content == LineKind::Code {
                if outer.is_some_and(|outer| line.indent <= outer) {
                    break;
                }
                if line.indent == base.len() && self.is_header(line) {
                    push_lines(&mut nodes, copied..*at);
                    if let Some(template) = self.template(at, depth) {
                        nodes.push(TemplateNode::For(template));
                    }
                    copied = *at;
                    continue;
                }
                self.check_indent(line, &base);
            }
            *at += 1;
        }
        push_lines(&mut nodes, copied..*at);
        nodes
    }

    fn template(&mut self, at: &mut usize, depth: u32) -> Option<Template> {
        let header = *at;
        let line = self.lines[header];
        *at += 1;
        let next = self.lines[*at..].iter().find(|line| line.content == LineKind::Code).copied();
        let Some(first) = next.filter(|next| next.indent > line.indent) else {
            let span = next.map_or(self.end(), |next| self.first_token(next));
            return Some(Template { header, base: 0..0, body: Vec::new(), last: header, missing_body: Some(span) });
        };
        if depth == NESTING_LEVELS {
            let span = self.first_token(line);
            let message = format!("nested deeper than {NESTING_LEVELS}");
            self.report("E0108", span, &message, "nest fewer for loops");
            while self.lines.get(*at).is_some_and(|next| next.content != LineKind::Code || next.indent > line.indent) {
                *at += 1;
            }
            return None;
        }
        let base = first.start..first.start + first.indent;
        let outer = &self.text[line.start..line.start + line.indent];
        if !self.text[base.clone()].starts_with(outer) {
            let span = self.first_token(first);
            self.report(
                "E0107",
                span,
                "inconsistent indentation",
                "begin the line with the same spaces and tabs as the for",
            );
        }
        let body = self.block(at, base.clone(), Some(line.indent), depth + 1);
        Some(Template { header, base, body, last: *at - 1, missing_body: None })
    }

    /// A declaration in a body must have the body's indentation, or it would silently end up in a different block.
    fn check_indent(&mut self, line: TextLine, base: &Range<usize>) {
        let indent = &self.text[line.start..line.start + line.indent];
        if !indent.starts_with(&self.text[base.clone()]) && DECLARATIONS.contains(&self.first_word(line)) {
            let span = self.first_token(line);
            self.report("E0107", span, "inconsistent indentation", "indent all lines of the for alike");
        }
    }

    /// Returns whether the line starts with `for` and a name. Other uses of `for` are left to the parser.
    fn is_header(&self, line: TextLine) -> bool {
        let Some(rest) = self.text[line.start + line.indent..line.end].strip_prefix("for") else { return false };
        let name = rest.trim_start_matches([' ', '\t']);
        name.len() < rest.len() && name.starts_with(|char: char| char.is_ascii_alphabetic() || char == '_')
    }

    fn first_word(&self, line: TextLine) -> &'a str {
        let rest = &self.text[line.start + line.indent..line.end];
        let length = rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
        &rest[..length]
    }

    /// Returns the span of a line's first word or character.
    fn first_token(&self, line: TextLine) -> Span {
        let start = line.start + line.indent;
        let char = self.text[start..].chars().next().map_or(0, char::len_utf8);
        let length = self.first_word(line).len().max(char);
        Span { file: self.file, start: start as u32, end: (start + length) as u32 }
    }

    fn end(&self) -> Span {
        let end = self.text.len() as u32;
        Span { file: self.file, start: end, end }
    }

    fn report(&mut self, code: &'static str, span: Span, message: &str, help: &str) {
        self.diagnostics.push(Diagnostic::new(code, span, message).help(help));
    }
}

fn push_lines(nodes: &mut Vec<TemplateNode>, lines: Range<usize>) {
    if !lines.is_empty() {
        nodes.push(TemplateNode::Lines(lines));
    }
}
