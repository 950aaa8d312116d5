//! Compares syntax trees, ignoring spans.

use crate::ast::Program;
use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hasher};

/// Hashes a syntax tree, ignoring spans.
pub(super) fn fingerprint(program: &Program) -> u64 {
    let mut filter = SpanFilter { hasher: DefaultHasher::new(), state: 0 };
    write!(filter, "{program:?}").expect("hashing cannot fail");
    filter.hasher.finish()
}

/// The start of a span in `Debug` output.
const SPAN_PREFIX: &[u8] = b"Span {";

/// A writer that hashes its input, skipping `Span { … }`.
struct SpanFilter {
    hasher: DefaultHasher,
    /// The number of bytes of [`SPAN_PREFIX`] matched. It stays at the full length while inside a span.
    state: usize,
}

impl Write for SpanFilter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            if self.state == SPAN_PREFIX.len() {
                self.state = if byte == b'}' { 0 } else { self.state };
            } else if byte == SPAN_PREFIX[self.state] {
                self.state += 1;
            } else {
                self.hasher.write(&SPAN_PREFIX[..self.state]);
                self.state = usize::from(byte == SPAN_PREFIX[0]);
                if self.state == 0 {
                    self.hasher.write_u8(byte);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::parse;

    #[test]
    fn fingerprint_ignores_only_spans() {
        let print = |text| fingerprint(&parse(text, 0).0);
        assert_eq!(print("let a = (b + SSpan)"), print("\n\nlet  a=b+SSpan"));
        assert_ne!(print("let a = b + SSpan"), print("let a = b + SSpam"));
        assert_ne!(print("let a = 'Sp'"), print("let a = 'S'"));
    }
}
