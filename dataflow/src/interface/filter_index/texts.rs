//! Finds the rules whose text patterns a row may satisfy, with one automaton over the literals that they require.

use crate::batch::Rows;
use crate::column::Column;
use crate::kernel::Kernel;
use aho_corasick::AhoCorasick;
use indexmap::IndexMap;
use rarog_plan::plan::{Builtin, Expr};
use rarog_plan::value::Value;
use regex_syntax::hir::literal::{Extractor, Seq};
use regex_syntax::hir::{Hir, HirKind};

/// The number of positions in a regular expression at which a literal is looked for.
const REGEX_PARTS: usize = 16;
/// The most literals that stand for one regular expression.
const REGEX_LITERALS: usize = 64;

pub type Literal = Vec<u8>;

/// If a condition tests a text, returns that and lists of literals. It must contain a literal of each list.
pub fn required_literals(condition: &Expr) -> Option<(&Expr, Vec<Vec<Literal>>)> {
    let (function, subject, pattern) = match condition {
        Expr::In(part, subject) => (Builtin::Contains, &**subject, &**part),
        Expr::Call(function, args) => (*function, args.first()?, args.get(1)?),
        _ => return None,
    };
    let Expr::Const(Value::Str(pattern)) = pattern else { return None };
    let mut lists = match function {
        Builtin::Contains | Builtin::StartsWith | Builtin::EndsWith => vec![vec![pattern.as_bytes().to_vec()]],
        Builtin::Like => pattern.split(['*', '?']).map(|part| vec![part.as_bytes().to_vec()]).collect(),
        Builtin::Matches => regex_literals(&regex_syntax::parse(pattern).ok()?),
        _ => return None,
    };
    lists.retain(|literals| !literals.iter().any(Vec::is_empty));
    Some((subject, lists))
}

/// Returns the possible prefixes from each part of a regular expression on.
fn regex_literals(regex: &Hir) -> Vec<Vec<Literal>> {
    let parts = if let HirKind::Concat(parts) = regex.kind() { &parts[..] } else { std::slice::from_ref(regex) };
    let mut extractor = Extractor::new();
    extractor.limit_total(REGEX_LITERALS);
    let prefixes =
        (0..parts.len().min(REGEX_PARTS)).map(|from| extractor.extract(&Hir::concat(parts[from..].to_vec())));
    let literals = |prefixes: Seq| Some(prefixes.literals()?.iter().map(|prefix| prefix.as_bytes().to_vec()).collect());
    prefixes.filter_map(literals).collect()
}

/// The rules that test one text.
pub struct TextIndex {
    subject: Kernel,
    /// `None` if the literals exceed its limits.
    automaton: Option<AhoCorasick>,
    /// The rules of each literal.
    rules: Vec<Vec<u32>>,
    /// By literal, the number of the last row that had it.
    seen: Vec<u64>,
    rows: u64,
}

impl TextIndex {
    pub fn new(subject: Kernel, literals: IndexMap<Literal, Vec<u32>>) -> TextIndex {
        let automaton = AhoCorasick::new(literals.keys()).ok();
        TextIndex {
            subject,
            automaton,
            seen: vec![0; literals.len()],
            rules: literals.into_values().collect(),
            rows: 0,
        }
    }

    pub fn find(&mut self, rows: &Rows, candidates: &mut [Vec<u32>]) {
        match self.subject.eval(rows) {
            Column::Str(texts) => {
                for row in 0..rows.len() {
                    if let Some(text) = texts.bytes(row) {
                        self.search(Some(text), row as u32, candidates);
                    }
                }
            }
            Column::Any(values) => {
                for (row, value) in (0..).zip(values.iter()) {
                    match value {
                        Value::Str(text) => self.search(Some(text.as_bytes()), row, candidates),
                        // `contains` also takes collections.
                        Value::Array(_) | Value::Map(_) => self.search(None, row, candidates),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Without a text, the row is a candidate of all rules.
    fn search(&mut self, text: Option<&[u8]>, row: u32, candidates: &mut [Vec<u32>]) {
        self.rows += 1;
        let mut add = |literal: usize| {
            if std::mem::replace(&mut self.seen[literal], self.rows) != self.rows {
                for rule in &self.rules[literal] {
                    candidates[*rule as usize].push(row);
                }
            }
        };
        match self.automaton.as_ref().zip(text) {
            Some((automaton, text)) => {
                for found in automaton.find_overlapping_iter(text) {
                    add(found.pattern().as_usize());
                }
            }
            None => (0..self.rules.len()).for_each(add),
        }
    }
}
