//! Inserts line breaks before declarations and in long operator chains.

use super::lexemes::Lexeme;
use super::spacing::spaces_between;
use super::{LINE_COLUMNS, OPERATORS_IN_LINE};
use crate::parser::notes::Begins;

/// Returns whether each lexeme must start a new line.
pub(super) fn breaks(lexemes: &[Lexeme]) -> Vec<bool> {
    let mut breaks = vec![false; lexemes.len()];
    let is_declaration = |lexeme: &Lexeme| lexeme.begins == Begins::Declaration;
    let mut start = lexemes.iter().position(is_declaration);
    while let Some(from) = start {
        breaks[from] = from > 0 && lexemes[from - 1].is_token();
        let next = lexemes[from + 1..].iter().position(is_declaration).map(|length| from + 1 + length);
        chain(&lexemes[from..next.unwrap_or(lexemes.len())], &mut breaks[from..]);
        start = next;
    }
    breaks
}

/// Breaks the operator chain of one declaration.
fn chain(lexemes: &[Lexeme], breaks: &mut [bool]) {
    let of = |begins: Begins| lexemes.iter().enumerate().filter(move |(_, lexeme)| lexeme.begins == begins);
    let operators: Vec<usize> = of(Begins::Operator).map(|(at, _)| at).collect();
    let arrows: Vec<usize> = of(Begins::Arrow).map(|(at, _)| at).collect();
    let is_broken =
        operators.iter().any(|at| lexemes[*at].begins_line(&lexemes[*at - 1])) || operators.len() > OPERATORS_IN_LINE;
    if is_broken || is_wide(lexemes, breaks) {
        for at in &operators {
            breaks[*at] = true;
        }
    }
    if !arrows.is_empty() && is_wide(lexemes, breaks) {
        for at in &arrows {
            breaks[*at] = true;
        }
    }
}

/// Returns whether the first line is too wide, ignoring indentation.
fn is_wide(lexemes: &[Lexeme], breaks: &[bool]) -> bool {
    let mut columns = lexemes[0].text.chars().count();
    for (at, pair) in lexemes.windows(2).enumerate() {
        if pair[1].begins_line(&pair[0]) || breaks[at + 1] || columns > LINE_COLUMNS {
            break;
        }
        // A trailing comment does not count toward the width.
        if pair[1].is_token() {
            columns += spaces_between(&pair[0], &pair[1]) + pair[1].text.chars().count();
        }
    }
    columns > LINE_COLUMNS
}
