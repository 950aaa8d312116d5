//! Links a pass-through operator's output rows to its input rows.
//!
//! Rows carry no identity. Within a chunk they are matched by position, and where that is ambiguous by their values.
//! Rows that agree in all of these are interchangeable, and are matched in order.

use super::reader::TraceReader;
use rarog_dataflow::batch::phase;
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::plan::{NodeId, Op};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

#[derive(Default)]
pub struct LinkTable {
    parents: HashMap<RowId, RowId>,
    children: HashMap<RowId, Vec<RowId>>,
}

impl LinkTable {
    fn add(&mut self, outputs: &[RowId], inputs: &[RowId]) {
        for (index, output) in outputs.iter().enumerate().filter(|_| !inputs.is_empty()) {
            let input = inputs[if outputs.len() > inputs.len() { index * inputs.len() / outputs.len() } else { index }];
            self.parents.insert(*output, input);
            self.children.entry(input).or_default().push(*output);
        }
    }
}

impl TraceReader<'_> {
    /// Returns the input row from which a row was derived.
    pub fn parent(&self, id: RowId) -> Option<RowId> {
        if self.is_one_to_one(id.node) {
            return Some(RowId { node: self.node(id.node).inputs[0], ..id });
        }
        let direct = self.links_of_chunk(id.node, id.chunk).parents.get(&id).copied();
        direct.or_else(|| self.delayed_links(id.node)?.parents.get(&id).copied())
    }

    /// Returns the rows that a node derived from an input row.
    pub fn children(&self, node: NodeId, id: RowId) -> Vec<RowId> {
        if self.is_one_to_one(node) {
            return Some(RowId { node, ..id }).filter(|child| self.has(*child)).into_iter().collect();
        }
        let direct = self.links_of_chunk(node, id.chunk).children.get(&id).cloned();
        direct.or_else(|| self.delayed_links(node)?.children.get(&id).cloned()).unwrap_or_default()
    }

    fn is_one_to_one(&self, node: NodeId) -> bool {
        let op = &self.node(node).op;
        op.is_sink()
            || matches!(op, Op::Project { .. } | Op::Retype(_) | Op::Print(_) | Op::Log { .. })
            || matches!(op, Op::AggregateRunning { .. } | Op::Remember(_))
    }

    /// Returns the nodes whose rows a node passes on, and for each the pairs of output and input columns.
    fn passed_columns(&self, id: NodeId) -> Vec<(NodeId, Vec<(u32, u32)>)> {
        let node = self.node(id);
        let pairs =
            |columns: &[Option<u32>]| (0..).zip(columns).filter_map(|(own, input)| Some((own, (*input)?))).collect();
        let all = 0..self.plan.layouts[node.layout as usize].columns.len() as u32;
        let mut inputs: Vec<_> = match &node.op {
            Op::Merge(branches) => {
                branches.iter().map(|of| (node.inputs[of.input as usize], pairs(&of.columns))).collect()
            }
            Op::Late { columns, .. } => {
                self.node(node.inputs[0]).inputs.iter().copied().zip(columns.iter().map(|of| pairs(of))).collect()
            }
            Op::Process { .. } => vec![(node.inputs[0], Vec::new())],
            op if op.column_sources().is_some() => {
                vec![(node.inputs[0], all.filter_map(|own| Some((own, op.passed_column(own)?))).collect())]
            }
            _ => vec![(node.inputs[0], all.map(|column| (column, column)).collect())],
        };
        let mut seen = HashSet::new();
        inputs.retain(|(input, _)| seen.insert(*input));
        inputs
    }

    fn link_by_values(&self, table: &mut LinkTable, outputs: &[RowId], inputs: &[RowId], columns: &[(u32, u32)]) {
        let fingerprint = |id: RowId, columns: &mut dyn Iterator<Item = u32>| {
            let record = self.record(id);
            format!("{} {:?}", record.time(), columns.map(|column| record.column(column)).collect::<Vec<_>>())
        };
        let mut groups: HashMap<String, (Vec<RowId>, Vec<RowId>)> = HashMap::new();
        for output in outputs.iter().filter(|output| !table.parents.contains_key(output)) {
            groups.entry(fingerprint(*output, &mut columns.iter().map(|(own, _)| *own))).or_default().0.push(*output);
        }
        for input in inputs {
            let group = groups.get_mut(&fingerprint(*input, &mut columns.iter().map(|(_, column)| *column)));
            if let Some((_, inputs)) = group {
                inputs.push(*input);
            }
        }
        for (outputs, inputs) in groups.values() {
            table.add(outputs, inputs);
        }
    }

    fn links_of_chunk(&self, node: NodeId, chunk: u64) -> Rc<LinkTable> {
        self.links.get((node, Some(chunk)), || {
            let by_position = |rows: &mut dyn Iterator<Item = RowId>| {
                let mut groups: BTreeMap<u64, Vec<RowId>> = BTreeMap::new();
                for id in rows {
                    groups.entry(self.place(id).1).or_default().push(id);
                }
                groups
            };
            let mut table = LinkTable::default();
            let outputs = by_position(&mut self.in_chunk(chunk, node));
            let passed = self.passed_columns(node);
            let op = &self.node(node).op;
            for (input, columns) in &passed {
                for (pos, inputs) in
                    by_position(&mut self.in_chunk(chunk, *input).filter(|id| self.can_pass(node, *id)))
                {
                    let Some(outputs) = outputs.get(&pos) else { continue };
                    let is_direct = pos & ((1 << phase::BITS) - 1) == phase::DIRECT;
                    if inputs.len() == 1 && passed.len() == 1 && (is_direct || !op.uses_watermark()) {
                        table.add(outputs, &inputs);
                    } else if matches!(op, Op::Process { .. }) {
                        self.link_calls(&mut table, node, outputs, &inputs);
                    } else {
                        self.link_by_values(&mut table, outputs, &inputs, columns);
                    }
                }
            }
            table
        })
    }

    fn can_pass(&self, node: NodeId, id: RowId) -> bool {
        let node = self.node(node);
        match &node.op {
            Op::Late { .. } => self.is_late(node.inputs[0], id),
            Op::Merge(branches) => branches.iter().any(|branch| {
                node.inputs[branch.input as usize] == id.node
                    && branch.condition.as_ref().is_none_or(|of| self.holds(of, id))
            }),
            _ => true,
        }
    }

    /// Reruns a `.process` function to count the records that each input produced.
    fn link_calls(&self, table: &mut LinkTable, node: NodeId, mut outputs: &[RowId], inputs: &[RowId]) {
        let Op::Process { function, args, .. } = &self.node(node).op else { return };
        let mut evaluator = rarog_lang::eval::interpreter::Evaluator::new(&self.plan.functions[..]);
        for input in inputs {
            let count = evaluator.process(*function, self.values(args, *input)).len().min(outputs.len());
            table.add(&outputs[..count], &[*input]);
            outputs = &outputs[count..];
        }
    }

    /// Links the rows that an operator has held back.
    fn delayed_links(&self, node: NodeId) -> Option<Rc<LinkTable>> {
        let link = || {
            let mut table = LinkTable::default();
            let (input, columns) = self.passed_columns(node).swap_remove(0);
            let is_linked = |id: &RowId| {
                let direct = self.links_of_chunk(node, id.chunk);
                direct.parents.contains_key(id) || direct.children.contains_key(id) || self.is_late(node, *id)
            };
            let [outputs, inputs] =
                [node, input].map(|of| self.all(of).filter(|id| !is_linked(id)).collect::<Vec<_>>());
            let inputs: Vec<RowId> = inputs.into_iter().filter(|id| self.can_find_row(node, *id)).collect();
            self.link_by_values(&mut table, &outputs, &inputs, &columns);
            table
        };
        matches!(self.node(node).op, Op::Reorder { .. } | Op::Lookup(_)).then(|| self.links.get((node, None), link))
    }

    /// Returns the matches or joined rows that contain a row.
    pub fn results_with(&self, node: NodeId, id: RowId) -> Vec<RowId> {
        let index = self.results_by_part.get(node, || {
            let mut index: HashMap<RowId, Vec<RowId>> = HashMap::new();
            for result in self.all(node) {
                for part in self.parts(result).iter().flat_map(|(_, part)| *part) {
                    index.entry(part).or_default().push(result);
                }
            }
            index
        });
        index.get(&id).cloned().unwrap_or_default()
    }

    pub fn parts(&self, id: RowId) -> &[rarog_dataflow::observe::trace::RowPart] {
        self.trace.node(id.chunk, id.node).and_then(|of| of.parts.get(id.row as usize)).map_or(&[], |parts| parts)
    }
}
