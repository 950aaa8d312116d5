//! The results of one event type as columns.

use crate::output::{ResultChunk, ResultPart};
use crate::{Error, Output, Program};
use indexmap::IndexMap;
use rarog_dataflow::batch::{EventTypes, Rows};
use rarog_dataflow::column::{Column, Prim};
use rarog_dataflow::encode::ResultEncoder;
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::plan::{NodeId, Op, Plan};
use rarog_lang::value::Type;
use serde::{Deserialize, Serialize};
use std::mem::discriminant;
use std::sync::Arc;

/// The column of the event time, unless a field has this name.
const TIME_COLUMN: &str = "timestamp";
/// Batches with fewer rows on average cost their readers more than concatenating them.
const MIN_BATCH_ROWS: usize = 512;

type NamedColumns = IndexMap<Arc<str>, Column>;

pub struct ResultTable {
    pub rows: usize,
    pub columns: Vec<ResultColumn>,
    /// The values of each column, in at least one batch. A column has the same physical type in all batches.
    pub batches: Vec<Vec<Column>>,
}

pub struct ResultColumn {
    pub name: Arc<str>,
    /// The static type, which matters if there is no value.
    pub(super) ty: Type,
}

/// Returns the nodes that have results, with the event type that these have by default.
fn result_nodes(plan: &Plan) -> impl Iterator<Item = (NodeId, &Arc<str>)> {
    let nodes = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.emits_results());
    nodes.map(|(id, node)| (id, plan.event_of(id).unwrap_or(&plan.streams[node.stream as usize].name)))
}

/// Counts the results of the event types that the program is known to emit, and then of the others.
pub fn result_counts(program: &Program, output: &Output) -> Vec<(Arc<str>, usize)> {
    let mut counts: IndexMap<&Arc<str>, usize> = result_nodes(program.plan()).map(|(_, event)| (event, 0)).collect();
    for ResultPart { rows, .. } in output.chunks.iter().flat_map(|chunk| &chunk.parts) {
        match &rows.event {
            EventTypes::One(event) => *counts.entry(event).or_default() += rows.len(),
            EventTypes::Each(events) => {
                for event in events.iter() {
                    *counts.entry(event).or_default() += 1;
                }
            }
        }
    }
    counts.into_iter().map(|(event, count)| (event.clone(), count)).collect()
}

impl ResultTable {
    pub fn of(program: &Program, output: &Output, event: &str) -> Result<ResultTable, Error> {
        let plan = program.plan();
        let known: Vec<_> = result_counts(program, output).into_iter().map(|(name, _)| name).collect();
        let has_functions = plan.nodes.iter().any(|node| matches!(node.op, Op::Process { .. }));
        if !has_functions && known.iter().all(|name| **name != *event) {
            return Err(Error::argument(unknown_name("result type", event, known.iter().map(|name| &**name))));
        }
        let mut pieces = Vec::new();
        let mut order = Vec::new();
        for chunk in &output.chunks {
            add_pieces(chunk, event, &mut pieces, &mut order);
        }
        let mut types = IndexMap::from([(TIME_COLUMN.into(), Type::Time)]);
        for (node, _) in result_nodes(plan).filter(|(_, name)| ***name == *event) {
            let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
            let shown = layout.columns.iter().filter(|column| !column.hidden && (!layout.open || order.is_empty()));
            types.extend(shown.map(|column| (column.name.clone(), column.ty.clone())));
        }
        for name in pieces.iter().flat_map(IndexMap::keys) {
            types.entry(name.clone()).or_default();
        }
        let batch = |piece: &NamedColumns| {
            let nulls = Column::Null(piece[TIME_COLUMN].len());
            types.keys().map(|name| piece.get(name).unwrap_or(&nulls).clone()).collect()
        };
        let mut batches: Vec<Vec<Column>> = pieces.iter().map(batch).collect();
        let is_ordered = order.is_sorted();
        if !is_ordered || order.len() <= MIN_BATCH_ROWS * batches.len() || !have_same_scalar_types(&batches) {
            let column = |index: usize| {
                let values = Column::concat(&batches.iter().map(|batch| &batch[index]).collect::<Vec<_>>());
                if is_ordered { values } else { values.take(&order) }
            };
            batches = vec![(0..types.len()).map(column).collect()];
        }
        let columns = types.into_iter().map(|(name, ty)| ResultColumn { name, ty }).collect();
        Ok(ResultTable { rows: order.len(), columns, batches })
    }
}

/// The Arrow type of any other column depends on all its values.
fn have_same_scalar_types(batches: &[Vec<Column>]) -> bool {
    let mut pairs = batches.iter().flat_map(|batch| batch.iter().zip(&batches[0]));
    pairs.all(|(own, first)| {
        discriminant(own) == discriminant(first) && !matches!(own, Column::Any(_) | Column::Json(_))
    })
}

fn named_columns(encoder: &ResultEncoder, rows: &Rows) -> NamedColumns {
    let mut columns = encoder.record.field_columns(rows);
    let times = Column::Time(Prim { values: rows.time.clone(), valid: None });
    columns.entry(TIME_COLUMN.into()).or_insert(times);
    columns
}

/// Appends the columns of a chunk's results of one type, and the index of each result among the rows of all pieces.
fn add_pieces(chunk: &ResultChunk, event: &str, pieces: &mut Vec<NamedColumns>, order: &mut Vec<u32>) {
    let mut next = order.len() as u32;
    if let [ResultPart { encoder, rows, .. }] = &chunk.parts[..]
        && matches!(&rows.event, EventTypes::One(own) if **own == *event)
    {
        order.extend(next..next + rows.len() as u32);
        return pieces.push(named_columns(encoder, rows));
    }
    let mut indices = Vec::new();
    for ResultPart { encoder, rows, .. } in &chunk.parts {
        let kept: Vec<u32> = match &rows.event {
            EventTypes::One(own) if **own != *event => Vec::new(),
            EventTypes::One(_) => (0..rows.len() as u32).collect(),
            EventTypes::Each(own) => (0..rows.len() as u32).filter(|row| *own[*row as usize] == *event).collect(),
        };
        let mut of_rows = vec![None; kept.last().map_or(0, |last| *last as usize + 1)];
        for (row, index) in kept.iter().zip(next..) {
            of_rows[*row as usize] = Some(index);
        }
        indices.push(of_rows);
        next += kept.len() as u32;
        if !kept.is_empty() {
            let rows = if kept.len() == rows.len() { rows } else { &rows.take(&kept) };
            pieces.push(named_columns(encoder, rows));
        }
    }
    if next as usize > order.len() {
        let places = (0..chunk.len()).map(|index| chunk.locate(index));
        order.extend(places.filter_map(|(part, row)| *indices[part].get(row)?));
    }
}

#[derive(Serialize, Deserialize)]
struct SerializedChunk {
    parts: Vec<(NodeId, Rows)>,
    order: Vec<(usize, usize)>,
}

/// Serializes the results for another process with the same version and program.
pub fn serialize_results(output: &Output) -> Vec<u8> {
    // Taking rows converts whole records to a form that can be serialized.
    let part = |of: &ResultPart| (of.node, of.rows.take(&(0..of.rows.len() as u32).collect::<Vec<_>>()));
    let chunk =
        |of: &ResultChunk| SerializedChunk { parts: of.parts.iter().map(part).collect(), order: of.order.clone() };
    postcard::to_vec(&output.chunks.iter().map(chunk).collect::<Vec<_>>()).expect("rows can be serialized")
}

pub fn deserialize_results(program: &Program, bytes: &[u8]) -> Result<Output, Error> {
    let mismatch = || Error::argument("the results are from another version or program");
    let plan = program.plan();
    let encoders: Vec<_> = ResultEncoder::of_nodes(plan).into_iter().map(|encoder| encoder.map(Arc::new)).collect();
    let part = |(node, rows): (NodeId, Rows)| {
        let encoder = encoders.get(node as usize)?.clone()?;
        let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
        (layout.columns.len() == rows.columns.len()).then_some(ResultPart { node, encoder, rows })
    };
    let chunk = |SerializedChunk { parts, order }| {
        Some(ResultChunk { parts: parts.into_iter().map(part).collect::<Option<_>>()?, order })
    };
    let chunks: Vec<SerializedChunk> = postcard::from_bytes(bytes).map_err(|_| mismatch())?;
    let chunks = chunks.into_iter().map(chunk).collect::<Option<_>>().ok_or_else(mismatch)?;
    Ok(Output { chunks, ..Output::default() })
}
