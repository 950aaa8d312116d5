//! The plan graph under construction: nodes, layouts and the columns in use.
//!
//! Source and merge columns are created when a name resolves to them, so a layout has only the columns that are read.
//! Merges request columns from their inputs last, once all their readers are known.

use super::aggregate::held;
use super::record::composite::{Composite, CompositeId};
use super::record::extension::{AddedField, Extension, ExtensionId};
use super::record::shape::RecordShape;
use crate::check::scope::TypedExpr;
use crate::plan::{ColumnDef, Expr, Input, Layout, LayoutId, MessageProperty, Node, NodeId, Op, StreamId};
use crate::span::Span;
use crate::value::{Type, Value};
use std::collections::HashMap;
use std::sync::Arc;

/// A null is traced through at most this many projections, which bounds the stack.
const MAX_PROJECTIONS: u32 = 64;

/// How a layout gets its columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LayoutKind {
    /// On first use. The record may have more fields.
    Open,
    /// On first use, from the inputs of this merge.
    Merge(NodeId),
    /// On first use, from the parts of this match or join row.
    Composite(CompositeId),
    /// On first use, from table rows, server responses and the extended record.
    Extended(ExtensionId),
    /// Fixed at creation.
    Closed,
}

/// Nodes and layouts.
#[derive(Clone, Debug, Default)]
pub(super) struct Graph {
    pub nodes: Vec<Node>,
    /// The streams that have `.watermark(per:)`.
    pub streams_with_key_clocks: Vec<StreamId>,
    pub layouts: Vec<Layout>,
    pub(super) kinds: Vec<LayoutKind>,
    /// Maps column names to indices, for each layout.
    pub(super) column_indices: Vec<HashMap<Arc<str>, u32>>,
    pub(super) composites: Vec<Composite>,
    pub(super) extensions: Vec<Extension>,
    /// The fields that the extensions add.
    pub(super) added: Vec<(ExtensionId, AddedField)>,
    /// The total size of the field names of flattened composites.
    pub(super) field_name_bytes: usize,
    /// Whether a composite exceeded the field name budget.
    pub too_many_fields: bool,
    pub inputs: Vec<Input>,
    /// For each merge, the names of the records of each branch.
    pub branch_names: HashMap<NodeId, Vec<Vec<Arc<str>>>>,
    by_event: HashMap<Arc<str>, NodeId>,
    /// The number of projections that [`Graph::sent_null`] is looking through.
    projection_depth: u32,
}

pub(super) fn count(len: usize) -> u32 {
    u32::try_from(len).expect("a program of limited size has fewer than 2^32 parts")
}

/// Returns a column name that cannot clash with an identifier.
pub(super) fn hidden(name: &str) -> String {
    format!("{name} ")
}

/// Returns the name of the column that is true for the records that a merge has got by this name.
pub(super) fn mark_of(name: &str) -> Arc<str> {
    hidden(&format!("through {name}")).into()
}

/// Returns the column name for a message property.
fn name_of(property: &MessageProperty) -> Arc<str> {
    let name = match property {
        MessageProperty::Subscribed(subscription) => format!("from {subscription}"),
        MessageProperty::Header(name) => format!("header(\"{name}\")"),
        MessageProperty::SentNull(name) => format!("sent null {name}"),
        plain => {
            let function = MessageProperty::FUNCTIONS.into_iter().find(|(_, known)| known == plain);
            format!("{}()", function.expect("all other properties have a function").0)
        }
    };
    hidden(&name).into()
}

/// Returns the message property that a column with this name holds.
fn property_of(name: &str) -> Option<MessageProperty> {
    let name = name.strip_suffix(' ')?;
    if let Some(header) = name.strip_prefix("header(\"").and_then(|rest| rest.strip_suffix("\")")) {
        return Some(MessageProperty::Header(header.into()));
    }
    if let Some(field) = name.strip_prefix("sent null ") {
        return Some(MessageProperty::SentNull(field.into()));
    }
    let subscribed = || name.strip_prefix("from ")?.parse().ok().map(MessageProperty::Subscribed);
    name.strip_suffix("()").and_then(MessageProperty::of_function).or_else(subscribed)
}

/// Creates a visible column whose nulls are omitted from the output. Only a literal `null` is kept.
pub(super) fn column(name: Arc<str>, ty: Type) -> ColumnDef {
    ColumnDef { name, ty, keep_null: false, hidden: false }
}

impl Graph {
    pub fn add(&mut self, op: Op, inputs: Vec<NodeId>, layout: LayoutId, stream: StreamId, span: Span) -> NodeId {
        self.nodes.push(Node { op, inputs, layout, stream, span });
        count(self.nodes.len() - 1)
    }

    pub(super) fn layout(&mut self, layout: Layout, kind: LayoutKind) -> LayoutId {
        let mut column_indices = HashMap::new();
        for (index, column) in layout.columns.iter().enumerate() {
            column_indices.entry(column.name.clone()).or_insert(count(index));
        }
        self.column_indices.push(column_indices);
        self.layouts.push(layout);
        self.kinds.push(kind);
        count(self.layouts.len() - 1)
    }

    /// Adds a layout with a fixed set of columns.
    pub fn closed(&mut self, columns: Vec<ColumnDef>) -> LayoutId {
        self.layout(Layout { columns, open: false }, LayoutKind::Closed)
    }

    /// Adds a layout whose columns are created on first use.
    pub fn open(&mut self) -> LayoutId {
        self.layout(Layout { columns: Vec::new(), open: true }, LayoutKind::Open)
    }

    /// Adds an open layout that starts with these hidden pass-through columns.
    pub fn open_with(&mut self, columns: Vec<ColumnDef>) -> LayoutId {
        self.layout(Layout { columns, open: true }, LayoutKind::Open)
    }

    /// Returns the hidden pass-through column for `name`, which is distinct from any field of that name.
    pub fn hidden_column(&mut self, node: NodeId, name: &str) -> Option<u32> {
        let before = self.extensions_of(node).1?;
        let column = *self.column_indices[self.layout_of(before) as usize].get(hidden(name).as_str())?;
        Some(self.lift(node, None, column))
    }

    /// The layout of a node's records.
    pub fn layout_of(&self, node: NodeId) -> LayoutId {
        self.nodes[node as usize].layout
    }

    /// Returns the input node for an event type, creating it if needed.
    pub fn input(&mut self, event: &Arc<str>, stream: StreamId, span: Span) -> NodeId {
        if let Some(node) = self.by_event.get(event) {
            return *node;
        }
        let layout = self.add_input(event);
        let node = self.add(Op::Input(count(self.inputs.len() - 1)), Vec::new(), layout, stream, span);
        self.by_event.insert(event.clone(), node);
        node
    }

    fn add_input(&mut self, event: &Arc<str>) -> LayoutId {
        let layout = self.open();
        self.inputs.push(Input { event: event.clone(), layout, ..Input::default() });
        layout
    }

    /// Makes a declared event an input even if no stream reads it, so that its records are validated and advance the
    /// clock.
    pub fn declared_input(&mut self, event: &Arc<str>) {
        if !self.by_event.contains_key(event) {
            self.add_input(event);
        }
    }

    /// Adds a merge; its branches are completed by [`Graph::finish`].
    pub fn merge(&mut self, op: Op, inputs: Vec<NodeId>, shape: &RecordShape, stream: StreamId, span: Span) -> NodeId {
        let open = shape.open || inputs.iter().any(|input| self.is_open(*input)) || self.differ_in_nulls(&inputs);
        let layout = if open {
            self.layout(Layout { columns: Vec::new(), open: true }, LayoutKind::Closed)
        } else {
            let mut columns: Vec<ColumnDef> =
                shape.fields.iter().map(|(name, ty)| column(name.clone(), ty.clone())).collect();
            for def in &mut columns {
                def.keep_null = self.keep_null(&inputs, &def.name);
            }
            self.layout(Layout { columns, open: false }, LayoutKind::Closed)
        };
        let node = self.add(op, inputs, layout, stream, span);
        self.kinds[layout as usize] = LayoutKind::Merge(node);
        node
    }

    /// Returns whether some, but not all, of these computed inputs keep a field's nulls. If so, each record must carry
    /// its own set of visible fields.
    fn differ_in_nulls(&self, nodes: &[NodeId]) -> bool {
        let columns = nodes.iter().flat_map(|node| &self.layouts[self.layout_of(*node) as usize].columns);
        let mut kept = columns.filter(|column| !column.hidden && column.keep_null);
        kept.any(|column| !self.keep_null(nodes, &column.name))
    }

    /// Returns whether all these nodes keep the field's nulls.
    fn keep_null(&self, nodes: &[NodeId], name: &str) -> bool {
        nodes.iter().all(|node| {
            let layout = &self.layouts[self.layout_of(*node) as usize];
            layout.columns.iter().any(|column| !column.hidden && column.keep_null && *column.name == *name)
        })
    }

    /// Returns whether the node's records may have fields that are not columns.
    pub fn is_open(&self, node: NodeId) -> bool {
        self.layouts[self.layout_of(node) as usize].open
    }

    /// Returns the column for a field, creating it on first use. Returns `None` if there is no such field.
    pub fn column(&mut self, node: NodeId, name: &Arc<str>, ty: &Type) -> Option<u32> {
        let id = self.layout_of(node) as usize;
        if let Some(index) = self.column_indices[id].get(name) {
            return Some(*index);
        }
        match self.kinds[id] {
            LayoutKind::Closed => return self.projected_null(id, name),
            LayoutKind::Composite(composite) => return self.composite_field(composite, name),
            LayoutKind::Extended(_) => return self.extended_column(node, name, ty),
            LayoutKind::Open | LayoutKind::Merge(_) => {}
        }
        let property = property_of(name);
        let columns = &mut self.layouts[id].columns;
        let index = count(columns.len());
        columns.push(ColumnDef {
            hidden: property.is_some() || name.starts_with("through ") && name.ends_with(' '),
            ..column(name.clone(), ty.clone())
        });
        self.column_indices[id].insert(name.clone(), index);
        if let Some(property) = property {
            let matching_inputs = self.inputs.iter_mut().filter(|input| input.layout as usize == id);
            for input in matching_inputs {
                input.properties.push((index, property.clone()));
            }
        }
        Some(index)
    }

    /// Returns the column for a property of the source message, or `None` for computed records.
    pub fn property(&mut self, node: NodeId, property: MessageProperty) -> Option<TypedExpr> {
        if !self.has_input_records(node) {
            return None;
        }
        let ty = match property {
            MessageProperty::Topic | MessageProperty::Key | MessageProperty::KeyHex | MessageProperty::Header(_) => {
                Type::Str
            }
            MessageProperty::Partition | MessageProperty::Offset => Type::Int,
            MessageProperty::BrokerTime => Type::Time,
            MessageProperty::Retained | MessageProperty::Subscribed(_) | MessageProperty::SentNull(_) => Type::Bool,
        };
        let column = self.column(node, &name_of(&property), &ty)?;
        Some(TypedExpr { expr: Expr::Column(column), ty })
    }

    /// See [`Scope::sent_null`](crate::check::scope::Scope::sent_null).
    pub fn sent_null(&mut self, node: NodeId, column: u32) -> Option<Expr> {
        let layout = self.layout_of(node) as usize;
        let ColumnDef { name, hidden: false, .. } = &self.layouts[layout].columns[column as usize] else { return None };
        let name = name_of(&MessageProperty::SentNull(name.clone()));
        let is_composite =
            matches!(self.kinds[self.layout_of(self.extensions_of(node).1?) as usize], LayoutKind::Composite(_));
        if is_composite { None } else { self.column(node, &name, &Type::Bool).map(Expr::Column) }
    }

    /// If this is the layout of a projection and the name of a [`MessageProperty::SentNull`], adds that column.
    fn projected_null(&mut self, layout: usize, name: &Arc<str>) -> Option<u32> {
        let MessageProperty::SentNull(field) = property_of(name)? else { return None };
        let item = *self.column_indices[layout].get(&field)?;
        let node = self.nodes.iter().position(|node| node.layout as usize == layout)?;
        let Node { op: Op::Project { items, .. }, inputs, .. } = self.nodes[node].clone() else { return None };
        if self.projection_depth == MAX_PROJECTIONS {
            return None;
        }
        self.projection_depth += 1;
        let is_stated = held::is_stated(&items[item as usize], &mut |column| self.sent_null(inputs[0], column));
        self.projection_depth -= 1;
        if let Op::Project { items, .. } = &mut self.nodes[node].op {
            items.push(is_stated);
        }
        self.layouts[layout].columns.push(ColumnDef { hidden: true, ..column(name.clone(), Type::Bool) });
        self.column_indices[layout].insert(name.clone(), count(items.len()));
        Some(count(items.len()))
    }

    /// Reads a hidden event member that controls tables and is not a row field.
    pub fn table_member(&mut self, node: NodeId, name: &str) -> Expr {
        let Some(column) = self.column(node, &name.into(), &Type::Any) else { return Expr::Const(Value::Null) };
        let layout = self.layout_of(node) as usize;
        self.layouts[layout].columns[column as usize].hidden = true;
        Expr::Column(column)
    }

    /// Records that a member of a column is read.
    pub fn reads_member(&mut self, node: NodeId, column: u32, member: &Arc<str>) {
        let layout = self.layout_of(node);
        for input in self.inputs.iter_mut().filter(|input| input.layout == layout) {
            if !input.members.iter().any(|(of, name)| *of == column && name == member) {
                input.members.push((column, member.clone()));
            }
        }
    }

    /// Returns whether any of the node's records are original input records.
    fn has_input_records(&self, node: NodeId) -> bool {
        let layout = self.layout_of(node);
        match self.kinds[layout as usize] {
            LayoutKind::Open => self.inputs.iter().any(|input| input.layout == layout),
            LayoutKind::Merge(merge) => {
                self.nodes[merge as usize].inputs.iter().any(|input| self.has_input_records(*input))
            }
            LayoutKind::Extended(_) => self.extensions_of(node).1.is_some_and(|before| self.has_input_records(before)),
            LayoutKind::Composite(_) | LayoutKind::Closed => false,
        }
    }

    /// Marks a node's records as needed whole, with all their original fields.
    pub fn need_whole(&mut self, node: NodeId) {
        let mut nodes = vec![node];
        let mut seen = vec![false; self.nodes.len()];
        while let Some(node) = nodes.pop() {
            if let LayoutKind::Composite(composite) = self.kinds[self.layout_of(node) as usize] {
                nodes.extend(self.need_composite(composite));
                continue;
            }
            if let LayoutKind::Extended(extension) = self.kinds[self.layout_of(node) as usize] {
                nodes.extend(self.need_extension(extension));
                continue;
            }
            if !self.is_open(node) || std::mem::replace(&mut seen[node as usize], true) {
                continue;
            }
            let draft = &self.nodes[node as usize];
            match draft.op {
                Op::Input(input) => self.inputs[input as usize].whole = true,
                // Late records are always whole.
                Op::Process { .. } | Op::Late { .. } => {}
                Op::Merge(_) => {
                    nodes.extend(&draft.inputs);
                    self.add_computed_fields(node);
                }
                _ => nodes.extend(&draft.inputs),
            }
        }
    }

    /// Marks a node's records as needed whole if they are late. Input records that were only filtered can be recovered
    /// from the chunk by position. All others must be carried whole.
    pub fn need_late(&mut self, node: NodeId) {
        let mut nodes = vec![node];
        while let Some(node) = nodes.pop() {
            let draft = &self.nodes[node as usize];
            let closed = |inputs: &[NodeId]| inputs.iter().any(|input| !self.is_open(*input));
            match &draft.op {
                Op::Input(_) | Op::Process { .. } | Op::Late { .. } => {}
                _ if !self.is_open(node) => {}
                Op::Merge(_) if closed(&draft.inputs) => self.need_whole(node),
                // Results that fire on time are never late.
                Op::Window { allowed_lateness: 0, .. } | Op::Join(_) | Op::Sequence(_) | Op::Reorder { .. } => {}
                Op::Alarm(_) => {}
                Op::Window { .. } | Op::Changes(_) => self.need_whole(node),
                Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) | Op::Remember(_) if self.has_input_records(node) => {
                    nodes.push(draft.inputs[0])
                }
                Op::Lookup(_) | Op::Enrich(_) | Op::Score(_) | Op::Remember(_) => self.need_whole(node),
                _ => nodes.extend(&draft.inputs),
            }
        }
    }

    /// Adds a node for the late input records of an event-time operator.
    pub fn late(&mut self, operator: NodeId, of: StreamId, stream: StreamId, span: Span) -> NodeId {
        for input in self.nodes[operator as usize].inputs.clone() {
            // The records in the chunk lack the added fields.
            if !self.extensions_of(input).0.is_empty() {
                self.need_whole(input);
            }
        }
        let layout = match self.nodes[operator as usize].inputs[..] {
            [input] => self.layout_of(input),
            _ => self.open(),
        };
        self.add(Op::Late { of, columns: Vec::new() }, vec![operator], layout, stream, span)
    }

    /// Adds all fields of a merge's computed inputs to its layout, because those records exist only as columns.
    fn add_computed_fields(&mut self, merge: NodeId) {
        let inputs = &self.nodes[merge as usize].inputs;
        let computed: Vec<NodeId> = inputs.iter().copied().filter(|input| !self.is_open(*input)).collect();
        for &input in &computed {
            if let LayoutKind::Composite(composite) = self.kinds[self.layout_of(input) as usize] {
                self.need_composite(composite);
            }
            let columns = self.layouts[self.layout_of(input) as usize].columns.clone();
            for ColumnDef { name, ty, .. } in columns.into_iter().filter(|column| !column.hidden) {
                if let Some(index) = self.column(merge, &name, &ty) {
                    let layout = self.layout_of(merge) as usize;
                    let keep_null = self.keep_null(&computed, &name);
                    self.layouts[layout].columns[index as usize].keep_null = keep_null;
                }
            }
        }
    }

    /// Maps the columns of merges, matches, join rows and late records to their inputs. Nodes are in topological order,
    /// so one backward pass suffices.
    pub fn finish(&mut self) {
        self.propagate_row_reads();
        for node in (0..count(self.nodes.len())).rev() {
            if let LayoutKind::Composite(composite) = self.kinds[self.layout_of(node) as usize]
                && self.is_composite(composite, node)
            {
                self.finish_composite(composite);
                continue;
            }
            match self.nodes[node as usize].op.clone() {
                Op::Merge(mut branches) => {
                    let inputs = self.nodes[node as usize].inputs.clone();
                    let names = self.branch_names.remove(&node).unwrap_or_default();
                    let indices = &self.column_indices[self.layout_of(node) as usize];
                    for (branch, names) in branches.iter_mut().zip(names) {
                        branch.marks = names.iter().filter_map(|name| indices.get(&mark_of(name)).copied()).collect();
                    }
                    let marks = Vec::from_iter(branches.iter().flat_map(|branch| branch.marks.clone()));
                    for branch in &mut branches {
                        branch.columns = self.columns_of(inputs[branch.input as usize], node, &marks);
                    }
                    self.nodes[node as usize].op = Op::Merge(branches);
                }
                Op::Late { of, .. } => {
                    let operator = self.nodes[node as usize].inputs[0];
                    let inputs = self.nodes[operator as usize].inputs.clone();
                    let columns = inputs.iter().map(|input| self.columns_of(*input, node, &[])).collect();
                    self.nodes[node as usize].op = Op::Late { of, columns };
                }
                _ => {}
            }
        }
        self.finish_extensions();
    }

    /// Returns the column of `from` for each column of `to`, other than those that `to` computes.
    fn columns_of(&mut self, from: NodeId, to: NodeId, computed: &[u32]) -> Vec<Option<u32>> {
        let columns = self.layouts[self.layout_of(to) as usize].columns.clone();
        (0..)
            .zip(columns)
            .map(|(index, def)| if computed.contains(&index) { None } else { self.column(from, &def.name, &def.ty) })
            .collect()
    }
}
