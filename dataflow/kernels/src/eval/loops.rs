//! `for` loops over arrays. Each iteration runs over all rows whose arrays have that many elements.

use crate::eval::Evaluation;
use crate::node::LoopNode;
use crate::operand::Operand;
use crate::scope::RowScope;
use crate::select::indices;
use rarog_columns::column::{Column, gather};
use rarog_plan::value::Value;

/// The work of an iteration besides that of its rows.
const ITERATION_WORK: usize = 256;

impl Evaluation<'_> {
    pub(super) fn eval_loop(&mut self, node: &LoopNode, scope: &RowScope) -> Operand {
        let mut assigned: Vec<usize> = node.body.iter().map(|(slot, _)| *slot as usize).collect();
        assigned.sort_unstable();
        assigned.dedup();
        let slots = assigned.last().map_or(0, |last| last + 1).max(node.slot as usize + 1);
        self.frame.resize(self.frame.len().max(slots), Operand::Const(Value::Null));
        let outer = self.frame.clone();
        let values = self.iterate(node, &assigned, scope);
        self.frame.clone_from(&outer);
        for (slot, column) in assigned.into_iter().zip(values) {
            self.frame[slot] = Operand::Column(column);
        }
        let result = self.eval_unparsed(&node.rest, scope);
        self.frame = outer;
        result
    }

    /// Returns the final values of the assigned slots, or nothing if the work has run out.
    fn iterate(&mut self, node: &LoopNode, assigned: &[usize], scope: &RowScope) -> Vec<Column> {
        let lists = self.lists(&node.arrays, scope);
        if lists.has_other_values {
            self.give_up();
        }
        let ranges: Vec<_> = lists.ranges().map(Option::unwrap_or_default).collect();
        let mut active: Vec<u32> = (0..scope.len() as u32).collect();
        let mut results = vec![Vec::new(); assigned.len()];
        // For each row, the index of its values in the concatenated results.
        let mut order = vec![0; scope.len()];
        for position in 0.. {
            if !self.spend(ITERATION_WORK) {
                return Vec::new();
            }
            let goes_on: Vec<bool> = active.iter().map(|place| ranges[*place as usize].len() > position).collect();
            let ended = indices(&Vec::from_iter(goes_on.iter().map(|goes_on| !goes_on)));
            if !ended.is_empty() {
                for (index, place) in (scope.len() - active.len()..).zip(gather(&active, &ended)) {
                    order[place as usize] = index as u32;
                }
                for (slot, parts) in assigned.iter().zip(&mut results) {
                    parts.push(self.frame[*slot].take(&ended).into_column(ended.len()));
                }
                let kept = indices(&goes_on);
                self.frame = self.frame_at(&kept);
                active = gather(&active, &kept);
            }
            if active.is_empty() {
                break;
            }
            let elements: Vec<u32> =
                active.iter().map(|place| (ranges[*place as usize].start + position) as u32).collect();
            self.frame[node.slot as usize] =
                self.charged(Operand::Column(lists.elements.take(&elements)), active.len());
            let rows: Vec<u32> = active.iter().map(|place| scope.row(*place as usize)).collect();
            for (slot, value) in &node.body {
                self.frame[*slot as usize] = self.eval_unparsed(value, &RowScope { picked: Some(&rows), ..*scope });
            }
        }
        results.iter().map(|parts| Column::concat(&Vec::from_iter(parts)).take(&order)).collect()
    }
}
