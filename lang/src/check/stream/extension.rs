//! Records that have rows of tables, or answers of servers, beside their own fields, while the plan grows: their columns come to be
//! when something reads them.
//!
//! A row is a field whose value is a map. Where one of its fields is read by its name, that gets a column of its own.

use super::graph::{Graph, LayoutKind, column, count};
use super::shape::RecordShape;
use crate::check::scope::TypedExpr;
use crate::check::types;
use crate::plan::{
    Changes, ColumnDef, ColumnSource, ColumnSources, Enrich, Expr, Layout, LayoutId, Lookup, NodeId, Op, Remember,
    Score, StreamId, TableField, View,
};
use crate::span::Span;
use crate::value::Type;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Index into the extensions of a [`Graph`].
pub(super) type ExtensionId = u32;

/// A field that a node adds.
#[derive(Clone, Debug)]
pub(super) struct AddedField {
    pub name: Arc<str>,
    pub ty: Type,
    pub source: ColumnSource,
    /// Of a row or a key.
    pub members: Option<RecordShape>,
}

impl AddedField {
    /// The row with this number, of a table that has these fields.
    pub fn row(name: &Arc<str>, number: u32, table: &Arc<str>, shape: &RecordShape) -> AddedField {
        let fields = || shape.fields.iter().map(|(name, ty)| (name.clone(), ty.clone())).collect();
        let ty = if shape.open { types::open_map() } else { Type::Record(table.clone(), Arc::new(fields())) };
        AddedField { name: name.clone(), ty, source: ColumnSource::Row(number), members: Some(shape.clone()) }
    }
}

/// What the names of a record are that are not those of added fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherFields {
    /// Fields of the records of this node.
    Of(NodeId),
    /// Fields of the rows.
    OfRows,
    None,
}

/// The records of one node.
#[derive(Clone, Debug)]
pub(super) struct Extension {
    node: NodeId,
    layout: LayoutId,
    others: OtherFields,
    /// Places among the added fields of the graph.
    added: Vec<u32>,
    columns: ColumnSources,
    places: HashMap<ColumnSource, u32>,
}

impl Graph {
    /// Adds a node whose records have these fields. Its operator is set when it is known.
    pub fn extend(
        &mut self,
        inputs: Vec<NodeId>,
        added: Vec<AddedField>,
        others: OtherFields,
        stream: StreamId,
        span: Span,
    ) -> (NodeId, ExtensionId) {
        let id = count(self.extensions.len());
        let layout = self.layout(Layout { columns: Vec::new(), open: true }, LayoutKind::Extended(id));
        let node = self.add(Op::Emit, inputs, layout, stream, span);
        let first = count(self.added.len());
        self.added.extend(added.into_iter().map(|field| (id, field)));
        let added = (first..count(self.added.len())).collect();
        self.extensions.push(Extension {
            node,
            layout,
            others,
            added,
            columns: ColumnSources::default(),
            places: HashMap::new(),
        });
        (node, id)
    }

    /// The extensions that the records of a node have passed, the last one first, and the node before them, if there is one.
    pub fn extensions_of(&self, mut node: NodeId) -> (Vec<ExtensionId>, Option<NodeId>) {
        let mut passed = Vec::new();
        while let LayoutKind::Extended(id) = self.kinds[self.layout_of(node) as usize] {
            passed.push(id);
            match self.extensions[id as usize].others {
                OtherFields::Of(before) => node = before,
                OtherFields::OfRows | OtherFields::None => return (passed, None),
            }
        }
        (passed, Some(node))
    }

    /// The number of the field of this name that was added to the records of a node.
    pub fn find_added(&self, node: NodeId, name: &str) -> Option<u32> {
        let mut added = self.extensions_of(node).0.into_iter().flat_map(|id| &self.extensions[id as usize].added);
        added.find(|number| *self.added_field(**number).name == *name).copied()
    }

    /// The added field of this number.
    pub fn added_field(&self, number: u32) -> &AddedField {
        &self.added[number as usize].1
    }

    /// The rows that a bare name may be a field of: those that declare it, else those that may have any.
    pub fn rows_with(&self, node: NodeId, name: &str) -> Vec<u32> {
        let first = self.extensions_of(node).0.pop().map(|id| &self.extensions[id as usize]);
        let Some(of) = first.filter(|of| of.others == OtherFields::OfRows) else { return Vec::new() };
        let those = |has: &dyn Fn(&RecordShape) -> bool| -> Vec<u32> {
            let has = |number: &u32| self.added_field(*number).members.as_ref().is_some_and(has);
            of.added.iter().copied().filter(has).collect()
        };
        let declared = those(&|shape| shape.fields.contains_key(name));
        if declared.is_empty() { those(&|shape| shape.open) } else { declared }
    }

    /// An added field over the records of a node.
    pub fn added_value(&mut self, node: NodeId, number: u32) -> TypedExpr {
        let (id, AddedField { name, ty, source, .. }) = self.added[number as usize].clone();
        let own = self.sourced(id, source, column(name, ty.clone()));
        TypedExpr { expr: Expr::Column(self.lift(node, Some(id), own)), ty }
    }

    /// A member of an added row or key over the records of a node; `None`: it has none of this name.
    pub fn added_member(&mut self, node: NodeId, number: u32, member: &Arc<str>) -> Option<TypedExpr> {
        let (id, field) = &self.added[number as usize];
        let id = *id;
        let shape = field.members.as_ref()?;
        let ty = shape.fields.get(member).cloned().or(shape.open.then_some(Type::Any))?;
        let source = match field.source {
            ColumnSource::Row(row) => ColumnSource::Field(row, member.clone()),
            _ => ColumnSource::KeyPart(0, count(shape.fields.get_index_of(member)?)),
        };
        let def = ColumnDef { hidden: true, ..column(format!("{}.{member}", field.name).into(), ty.clone()) };
        let own = self.sourced(id, source, def);
        Some(TypedExpr { expr: Expr::Column(self.lift(node, Some(id), own)), ty })
    }

    /// The column of a field of such records.
    pub(super) fn extended_column(&mut self, node: NodeId, name: &Arc<str>, ty: &Type) -> Option<u32> {
        let value = match (self.find_added(node, name), self.extensions_of(node).1) {
            (Some(number), _) => self.added_value(node, number),
            (None, Some(before)) => return self.column(before, name, ty).map(|column| self.lift(node, None, column)),
            (None, None) => self.added_member(node, *self.rows_with(node, name).first()?, name)?,
        };
        if let Expr::Column(column) = value.expr { Some(column) } else { None }
    }

    /// Where the records of a node have a column of an extension that they have passed; `None`: of what they were before all.
    pub fn lift(&mut self, node: NodeId, from: Option<ExtensionId>, column: u32) -> u32 {
        let behind: Vec<ExtensionId> =
            self.extensions_of(node).0.into_iter().take_while(|id| Some(*id) != from).collect();
        behind.into_iter().rev().fold(column, |column, id| self.carry(id, column))
    }

    /// Where an extension has a column of the records that it extends.
    pub fn carry(&mut self, id: ExtensionId, column: u32) -> u32 {
        let before = self.nodes[self.extensions[id as usize].node as usize].inputs[0];
        // In a program that is refused, there may be no such column.
        let def = self.layouts[self.layout_of(before) as usize].columns.get(column as usize).cloned();
        self.sourced(id, ColumnSource::Input(column), def.unwrap_or_else(|| self::column("".into(), Type::Any)))
    }

    /// The column that comes from there.
    pub fn sourced(&mut self, id: ExtensionId, source: ColumnSource, def: ColumnDef) -> u32 {
        let of = &mut self.extensions[id as usize];
        *of.places.entry(source.clone()).or_insert_with(|| {
            of.columns.sources.push(source);
            self.layouts[of.layout as usize].columns.push(def);
            count(of.columns.sources.len() - 1)
        })
    }

    /// Where a column comes from.
    pub fn source_of(&self, id: ExtensionId, column: u32) -> &ColumnSource {
        &self.extensions[id as usize].columns.sources[column as usize]
    }

    /// Says that the records are needed as a whole. Gives the node that is needed whole for it.
    pub(super) fn need_extension(&mut self, id: ExtensionId) -> Option<NodeId> {
        let Extension { added, others, .. } = self.extensions[id as usize].clone();
        let whole = added.into_iter().map(|number| {
            let AddedField { name, ty, source, .. } = self.added_field(number).clone();
            self.sourced(id, source, column(name, ty))
        });
        let whole = whole.collect();
        let was_needed = self.extensions[id as usize].columns.whole.replace(whole).is_some();
        match others {
            OtherFields::Of(before) if !was_needed => Some(before),
            _ => None,
        }
    }

    /// What is read of rows whose fields are not declared is read of the records that they are made of.
    pub(super) fn read_fields_of_rows(&mut self) {
        let mut read = BTreeSet::new();
        for of in &self.extensions {
            let node = &self.nodes[of.node as usize];
            for source in &of.columns.sources {
                let ColumnSource::Field(row, name) = source else { continue };
                let table =
                    if matches!(node.op, Op::View(_)) { node.inputs.get(*row as usize) } else { node.inputs.last() };
                read.extend(table.map(|table| (*table, name.clone())));
            }
        }
        while let Some((node, name)) = read.pop_last() {
            let Op::Table(table) = &self.nodes[node as usize].op else { continue };
            let input = self.nodes[node as usize].inputs[0];
            if table.others.is_none() || table.fields.iter().any(|field| field.name == name) {
                continue;
            }
            if table.is_view {
                read.insert((self.nodes[input as usize].inputs[0], name));
            } else if let (Some(column), Op::Table(table)) =
                (self.column(input, &name, &Type::Any), &mut self.nodes[node as usize].op)
            {
                table.read_others.push(TableField { name, ty: Type::Any, value: Expr::Column(column) });
            }
        }
    }

    /// Gives the operators their columns, when all that reads them is known.
    pub(super) fn finish_extensions(&mut self) {
        for of in &self.extensions {
            if let Op::Lookup(Lookup { columns, .. })
            | Op::View(View { columns, .. })
            | Op::Changes(Changes { columns, .. })
            | Op::Remember(Remember { columns, .. })
            | Op::Score(Score { columns, .. })
            | Op::Enrich(Enrich { columns, .. }) = &mut self.nodes[of.node as usize].op
            {
                columns.clone_from(&of.columns);
            }
        }
    }
}
