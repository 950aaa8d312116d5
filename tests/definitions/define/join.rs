//! Joins (section 11), as a brute-force search over all records whenever time advances.

use crate::definitions::expr::holds;
use crate::definitions::program::{Input, Join, Kept};
use crate::definitions::record::{Part, Rec};
use std::rc::Rc;

/// Cases whose join examines more record combinations than this are skipped.
const MAX_COMBINATIONS: usize = 100_000;
/// Limits the output rows, because the downstream operators take quadratic time.
const MAX_ROWS: usize = 5_000;

/// A record of one input.
struct Side {
    input: usize,
    record: Rec,
    /// Whether the watermark had reached the record at the last search.
    entered: bool,
    /// Whether the record has been part of a row.
    matched: bool,
}

/// A running join.
pub struct Joined<'p> {
    join: &'p Join,
    sides: Vec<Side>,
    /// Number of record combinations examined.
    examined: usize,
    /// Number of rows found.
    found: usize,
}

impl<'p> Joined<'p> {
    pub fn new(join: &'p Join) -> Joined<'p> {
        Joined { join, sides: Vec::new(), examined: 0, found: 0 }
    }

    /// Returns whether a work limit was exceeded. If so, the join produces no more rows.
    pub fn is_over_budget(&self) -> bool {
        self.examined > MAX_COMBINATIONS || self.found > MAX_ROWS
    }

    /// Returns whether any input accepts the record.
    pub fn accepts(&self, from: &str, record: &Rec) -> bool {
        self.join.inputs.iter().any(|input| input_accepts(input, from, record))
    }

    /// Adds a record to every input that accepts it.
    pub fn take(&mut self, from: &str, record: Rec) {
        for (input, of) in self.join.inputs.iter().enumerate() {
            if input_accepts(of, from, &record) {
                self.sides.push(Side { input, record: record.clone(), entered: false, matched: false });
            }
        }
    }

    /// Returns the rows released by advancing the watermark, sorted by time, with matches before unmatched records.
    pub fn fire(&mut self, before: i128, w: i128) -> Vec<Rec> {
        let reached = |side: &Side| i128::from(side.record.time) <= w;
        let mut pairs = Vec::new();
        for members in self.combinations(w) {
            let last = members.iter().map(|member| self.sides[*member].record.time).max();
            let row = self.row(&members, last.expect("a join has inputs"));
            if self.join.on.iter().all(|condition| holds(condition, &row)) {
                pairs.push(row);
                for member in &members {
                    self.sides[*member].matched = true;
                }
            }
        }
        self.found += pairs.len();
        if self.is_over_budget() {
            return Vec::new();
        }
        for side in self.sides.iter_mut().filter(|side| reached(side)) {
            side.entered = true;
        }
        let mut rows: Vec<(i64, bool, Rec)> = pairs.into_iter().map(|row| (row.time, false, row)).collect();
        for (index, side) in self.sides.iter().enumerate() {
            let expiry = i128::from(side.record.time + self.join.window);
            if self.keeps(side.input) && !side.matched && before <= expiry && expiry < w {
                rows.push((expiry as i64, true, self.row(&[index], expiry as i64)));
            }
        }
        rows.sort_by_key(|(time, unmatched, _)| (*time, *unmatched));
        rows.into_iter().map(|(_, _, row)| row).collect()
    }

    /// Returns every combination of one record per input that `w` has reached, that fits the window and that includes a
    /// new record.
    fn combinations(&mut self, w: i128) -> Vec<Vec<usize>> {
        let reached = |index: &usize| i128::from(self.sides[*index].record.time) <= w;
        if !(0..self.sides.len()).any(|index| reached(&index) && !self.sides[index].entered) {
            return Vec::new();
        }
        let time = |index: usize| self.sides[index].record.time;
        let mut combinations = vec![Vec::new()];
        for input in 0..self.join.inputs.len() {
            let of_input: Vec<usize> =
                (0..self.sides.len()).filter(|index| self.sides[*index].input == input).filter(reached).collect();
            let near = |members: &[usize], index: usize| {
                members.iter().all(|member| (time(*member) - time(index)).abs() <= self.join.window)
            };
            let mut longer: Vec<Vec<usize>> = Vec::new();
            for members in combinations {
                if self.examined + longer.len() > MAX_COMBINATIONS {
                    break;
                }
                let fitting = of_input.iter().filter(|index| near(&members, **index));
                longer.extend(fitting.map(|index| [members.clone(), vec![*index]].concat()));
            }
            self.examined += longer.len();
            combinations = longer;
        }
        combinations.retain(|members| members.iter().any(|member| !self.sides[*member].entered));
        combinations
    }

    fn keeps(&self, input: usize) -> bool {
        match self.join.kept {
            Kept::Inner => false,
            Kept::Left => input == 0,
            Kept::Right => input == 1,
            Kept::Full => true,
        }
    }

    /// Builds the row for `members`, with the fields `<input>_<field>` in input order.
    fn row(&self, members: &[usize], time: i64) -> Rec {
        let part = |(input, of): (usize, &Input)| {
            let record = members.iter().map(|member| &self.sides[*member]).find(|side| side.input == input);
            Part {
                name: of.name.clone(),
                of: of.of.clone(),
                records: record.iter().map(|s| s.record.clone()).collect(),
            }
        };
        let parts: Vec<Part> = self.join.inputs.iter().enumerate().map(part).collect();
        let fields = parts.iter().flat_map(|part| {
            let fields = part.records.iter().flat_map(|record| &record.fields);
            fields.map(|(name, value)| (format!("{}_{name}", part.name), value.clone()))
        });
        Rec { time, fields: fields.collect(), parts: Rc::new(parts), ..Rec::default() }
    }
}

fn input_accepts(input: &Input, from: &str, record: &Rec) -> bool {
    input.of == from && input.condition.as_ref().is_none_or(|condition| holds(condition, record))
}
