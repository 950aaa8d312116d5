//! Splits text into lines for `for` templates, recording each line's offset and indentation and whether it contains
//! code.
//!
//! It recognizes only strings, names in backticks and comments, by the same rules as the lexer.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
    /// Empty, or only comments.
    Blank,
    /// Starts inside a block comment.
    InComment,
    /// Contains code.
    Code,
}

#[derive(Clone, Copy, Debug)]
pub struct TextLine {
    /// First byte.
    pub start: usize,
    /// The offset after the line break.
    pub end: usize,
    /// The number of leading spaces and tabs.
    pub indent: usize,
    pub content: LineKind,
}

/// Splits `text`, from byte `from` on, into lines.
pub fn split(text: &str, from: usize) -> Vec<TextLine> {
    let bytes = text.as_bytes();
    let mut lines = Vec::new();
    let mut start = from;
    let mut in_comment = false;
    while start < bytes.len() {
        let end =
            start + bytes[start..].iter().position(|byte| *byte == b'\n').map_or(bytes.len() - start, |at| at + 1);
        let line = &bytes[start..end];
        let indent = line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        let began_inside = in_comment;
        let has_code = scan(line, &mut in_comment);
        let content = match (began_inside, has_code) {
            (true, _) => LineKind::InComment,
            (false, true) => LineKind::Code,
            (false, false) => LineKind::Blank,
        };
        lines.push(TextLine { start, end, indent, content });
        start = end;
    }
    lines
}

/// Tracks comments and strings through one line, and returns whether it contains code.
fn scan(line: &[u8], in_comment: &mut bool) -> bool {
    let mut has_code = false;
    let mut at = 0;
    while at < line.len() {
        if *in_comment {
            match line[at..].windows(2).position(|pair| pair == b"*/") {
                Some(length) => at += length + 2,
                None => return has_code,
            }
            *in_comment = false;
            continue;
        }
        match line[at] {
            b'#' => return has_code,
            b'/' if line.get(at + 1) == Some(&b'/') => return has_code,
            b'/' if line.get(at + 1) == Some(&b'*') => {
                *in_comment = true;
                at += 2;
            }
            quote @ (b'"' | b'\'' | b'`') => {
                has_code = true;
                let word = line[..at].iter().rev().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_');
                at = after_string(line, at + 1, quote, quote == b'`' || word.eq(b"r"));
            }
            byte => {
                has_code |= !matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
                at += 1;
            }
        }
    }
    has_code
}

fn after_string(line: &[u8], mut at: usize, quote: u8, is_raw: bool) -> usize {
    while at < line.len() && line[at] != quote {
        at += if line[at] == b'\\' && !is_raw { 2 } else { 1 };
    }
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_comments_and_strings() {
        let text = "a /* b\n c */ d\n  # e\n'/*' f\n\"\\\"/*\"\n\n// /*\nz";
        let contents: Vec<_> = split(text, 0).iter().map(|line| line.content).collect();
        use LineKind::{Blank, Code, InComment};
        assert_eq!(contents, [Code, InComment, Blank, Code, Code, Blank, Blank, Code]);
    }
}
