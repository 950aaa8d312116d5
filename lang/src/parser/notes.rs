//! Token annotations for the formatter: spacing, and the construct that each token starts.
//!
//! They are only collected when formatting, for example to tell unary from binary `-`, or an operator's `.` from a
//! member access.

use super::cursor::Parser;
use std::ops::Range;

/// A token's spacing, where its kind does not determine it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Glue {
    /// The default for the token's kind.
    #[default]
    Usual,
    /// An opening bracket that attaches to the previous token.
    Call,
    /// A prefix operator.
    Prefix,
    /// A suffix: a quantifier, the `?` of `T?`, or the `>` of a type.
    Postfix,
    /// No space on either side: `..`, the `:` of a slice, the `<` of a type.
    Tight,
    /// A brace with a space on the inside.
    Padded,
    /// A `.` with a space before it.
    Apart,
    /// Keeps the original spacing, because the text is not parsed.
    AsIs,
}

/// The construct that a token starts. `header` is the index of the first token of the block's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Begins {
    #[default]
    Nothing,
    /// A declaration, or the header of a `for` template.
    Declaration,
    /// An operator of a stream.
    Operator,
    /// `->` of a stream.
    Arrow,
    /// A line of an indented block.
    Item { header: usize },
    /// `elif` or `else`.
    Arm { header: usize },
    /// A statement in the braces of a lambda.
    Statement,
    /// A line of a block that is skipped; `first` is the block's first token.
    Skipped { header: usize, first: usize },
}

/// The annotations, indexed by token.
#[derive(Clone, Debug)]
pub(crate) struct Notes {
    pub glue: Vec<Glue>,
    pub begins: Vec<Begins>,
}

impl Notes {
    pub fn new(tokens: usize) -> Notes {
        Notes { glue: vec![Glue::Usual; tokens], begins: vec![Begins::Nothing; tokens] }
    }
}

impl Parser<'_> {
    /// Records the spacing of token `at`.
    pub(super) fn glue_at(&mut self, at: usize, glue: Glue) {
        if let Some(notes) = &mut self.notes {
            notes.glue[at] = glue;
        }
    }

    /// Records the spacing of the current token.
    pub(super) fn glue(&mut self, glue: Glue) {
        self.glue_at(self.at, glue);
    }

    /// Preserves the original spacing of these tokens.
    pub(super) fn glue_as_is(&mut self, tokens: Range<usize>) {
        for at in tokens {
            self.glue_at(at, Glue::AsIs);
        }
    }

    /// Records the construct that the current token starts.
    pub(super) fn begins(&mut self, begins: Begins) {
        if let Some(notes) = &mut self.notes {
            notes.begins[self.at] = begins;
        }
    }
}
