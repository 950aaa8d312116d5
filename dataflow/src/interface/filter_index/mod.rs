//! An index of many conditions over the same rows (ADR 31). It finds each condition's *candidates* in one pass.
//!
//! Invariant: for a row that is not a candidate, the condition is not true and hits no limit.

mod columns;
mod networks;
mod shared;
mod texts;

pub use shared::{IndexedPort, SharedIndex};

use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::kernel::{Traits, normalized};
use columns::{ColumnBound, ColumnIndex};
use foldhash::HashMap;
use indexmap::IndexMap;
use networks::{NetworkIndex, required_network};
use rarog_columns::key_hash::{hash_bytes, hash_value};
use rarog_plan::eval::builtin::places::Network;
use rarog_plan::plan::{BinOp, Expr, Layout};
use rarog_plan::value::Value;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use texts::{Literal, TextIndex, required_literals};

/// Conditions are analyzed recursively, to this depth.
const DEPTH: u32 = 256;
/// A shorter literal is assumed to occur in many texts.
const SELECTIVE_BYTES: usize = 4;

/// Something that a row must satisfy.
enum Probe<'e> {
    Equal(u32, &'e Value),
    Bound(ColumnBound),
    Text(&'e Expr, Literal),
    Network(&'e Expr, Network),
}

impl Probe<'_> {
    /// Returns a hash of what it looks for, unless it is a bound.
    fn constant(&self) -> Option<u64> {
        match self {
            Probe::Equal(column, value) => Some(hash_value(value) ^ u64::from(*column)),
            Probe::Text(_, literal) => Some(hash_bytes(literal)),
            Probe::Network(_, network) => Some(foldhash::fast::FixedState::default().hash_one(network)),
            Probe::Bound(_) => None,
        }
    }
}

/// Appends the leading column-constant comparisons of a conjunction, and returns whether it has no other terms. It
/// stops at any other term, because that could produce a dead letter.
fn leading_comparisons<'e>(condition: &'e Expr, found: &mut Vec<(u32, BinOp, &'e Value)>) -> bool {
    match condition {
        Expr::And(first, second) => leading_comparisons(first, found) && leading_comparisons(second, found),
        Expr::Binary(op, a, b) => {
            let comparison = match (&**a, &**b) {
                (Expr::Column(column), Expr::Const(value)) => Some((*column, *op, value)),
                (Expr::Const(value), Expr::Column(column)) => Some((*column, crate::kernel::mirrored(*op), value)),
                _ => None,
            };
            found.extend(comparison);
            comparison.is_some()
        }
        _ => false,
    }
}

fn leading_bound(condition: &Expr) -> Option<ColumnBound> {
    let mut found = Vec::new();
    leading_comparisons(condition, &mut found);
    found.iter().find_map(ColumnBound::of)
}

fn leading_probe(condition: &Expr) -> Option<Probe<'_>> {
    let mut found = Vec::new();
    leading_comparisons(condition, &mut found);
    let equality = found.iter().find(|(_, op, _)| *op == BinOp::Eq);
    equality.map(|(column, _, value)| Probe::Equal(*column, value)).or(leading_bound(condition).map(Probe::Bound))
}

/// Returns alternative lists of probes for a condition without `and` or `or`. A row must satisfy one probe of each.
fn term_probes(term: &Expr) -> Vec<Vec<Probe<'_>>> {
    if let Expr::In(value, among) = term
        && let (Expr::Column(column), Expr::Const(Value::Array(values))) = (&**value, &**among)
    {
        return vec![values.iter().map(|value| Probe::Equal(*column, value)).collect()];
    }
    if let Some((subject, network)) = required_network(term) {
        return vec![vec![Probe::Network(subject, network)]];
    }
    let Some((subject, lists)) = required_literals(term) else {
        return Vec::from_iter(leading_probe(term).map(|probe| vec![probe]));
    };
    lists.into_iter().map(|list| list.into_iter().map(|literal| Probe::Text(subject, literal)).collect()).collect()
}

/// Chooses the probes that the fewest conditions share, because one that all have selects nothing.
struct ProbeChooser {
    /// How often the conditions have each constant.
    uses: HashMap<u64, usize>,
    conditions: usize,
}

impl ProbeChooser {
    fn new(conditions: &[&Expr]) -> ProbeChooser {
        let mut uses = HashMap::default();
        let mut open = conditions.to_vec();
        while let Some(condition) = open.pop() {
            if let Expr::And(a, b) | Expr::Or(a, b) | Expr::Coalesce(a, b) = condition {
                open.extend([&**a, &**b]);
                continue;
            }
            for constant in term_probes(condition).iter().flatten().filter_map(Probe::constant) {
                *uses.entry(constant).or_default() += 1;
            }
        }
        ProbeChooser { uses, conditions: conditions.len() }
    }

    /// Estimates the relative number of candidates.
    fn cost(&self, probes: &[Probe]) -> usize {
        let of = |probe: &Probe| match (probe, probe.constant().map(|constant| self.uses[&constant])) {
            (Probe::Text(_, literal), Some(uses)) => uses << (2 * SELECTIVE_BYTES.saturating_sub(literal.len())),
            (_, Some(uses)) => uses,
            (_, None) => self.conditions + 1,
        };
        probes.iter().map(of).sum()
    }

    /// Returns probes of which a row must satisfy one, for a condition that cannot hit a limit.
    fn choose<'e>(&self, condition: &'e Expr, depth: u32) -> Option<Vec<Probe<'e>>> {
        let depth = depth.checked_sub(1)?;
        let lists = match condition {
            Expr::Or(a, b) => return Some(self.choose(a, depth)?.into_iter().chain(self.choose(b, depth)?).collect()),
            Expr::And(a, b) => [a, b].into_iter().filter_map(|side| self.choose(side, depth)).collect(),
            Expr::Coalesce(term, default) if **default == Expr::Const(Value::Bool(false)) => {
                return self.choose(term, depth);
            }
            Expr::Const(Value::Bool(false)) => return Some(Vec::new()),
            term => term_probes(term),
        };
        lists.into_iter().min_by_key(|probes| self.cost(probes))
    }
}

pub struct FilterIndex {
    columns: BTreeMap<u32, ColumnIndex>,
    texts: Vec<TextIndex>,
    networks: Vec<NetworkIndex>,
    is_indexed: Vec<bool>,
}

impl FilterIndex {
    /// Indexes conditions over rows of this layout, except those that have only numeric bounds unless `uses_bounds`.
    pub fn new(conditions: &[&Expr], layout: &Layout, uses_bounds: bool, context: &OperatorContext) -> FilterIndex {
        let traits = Traits::new(&context.functions);
        let plain: Vec<_> = conditions.iter().map(|condition| normalized(condition)).collect();
        let conditions: Vec<&Expr> = plain.iter().map(|condition| &**condition).collect();
        let mut columns: BTreeMap<u32, ColumnIndex> = BTreeMap::new();
        let mut texts: Vec<(&Expr, IndexMap<Literal, Vec<u32>>)> = Vec::new();
        let mut networks: Vec<(&Expr, NetworkIndex)> = Vec::new();
        let mut is_indexed = Vec::new();
        let chooser = ProbeChooser::new(&conditions);
        for (rule, condition) in (0..).zip(conditions) {
            let found = if traits.can_hit(condition) {
                leading_probe(condition).map(|probe| vec![probe])
            } else {
                chooser.choose(condition, DEPTH)
            };
            let found = found.filter(|probes| uses_bounds || probes.iter().all(|probe| probe.constant().is_some()));
            let bound = leading_bound(condition);
            is_indexed.push(found.is_some());
            for probe in found.into_iter().flatten() {
                match probe {
                    Probe::Equal(column, value) => columns.entry(column).or_default().add_equality(rule, value, bound),
                    Probe::Bound(bound) => columns.entry(bound.column).or_default().add_bound(rule, bound),
                    Probe::Network(subject, network) => {
                        let known = networks.iter().position(|(known, _)| *known == subject).unwrap_or(networks.len());
                        if known == networks.len() {
                            networks.push((subject, NetworkIndex::new(context.kernel(subject, layout))));
                        }
                        networks[known].1.add(rule, network);
                    }
                    Probe::Text(subject, literal) => {
                        let known = texts.iter().position(|(known, _)| *known == subject).unwrap_or(texts.len());
                        texts.extend((known == texts.len()).then(|| (subject, IndexMap::new())));
                        texts[known].1.entry(literal).or_default().push(rule);
                    }
                }
            }
        }
        let texts =
            texts.into_iter().map(|(subject, of)| TextIndex::new(context.kernel(subject, layout), of)).collect();
        FilterIndex { columns, texts, networks: networks.into_iter().map(|(_, index)| index).collect(), is_indexed }
    }

    /// Every row is a candidate of a condition that is not indexed.
    pub fn is_indexed(&self, condition: usize) -> bool {
        self.is_indexed[condition]
    }

    /// Fills an empty list for each indexed condition with its candidates, in ascending order.
    pub fn find(&mut self, rows: &Rows, candidates: &mut [Vec<u32>]) {
        for (column, index) in &self.columns {
            index.find(&rows.columns[*column as usize], rows, candidates);
        }
        for index in &mut self.texts {
            index.find(rows, candidates);
        }
        for index in &mut self.networks {
            index.find(rows, candidates);
        }
        for rows in candidates.iter_mut().filter(|rows| !rows.is_sorted_by(|a, b| a < b)) {
            rows.sort_unstable();
            rows.dedup();
        }
    }
}
