//! Determines the cause of each output row, from which its id is derived.
//!
//! ```text
//!  row caused by a record    -> that message
//!  row fired by a window     -> operator, key, end, revision    (one window between source and output)
//!  row fired by anything else, or by time alone -> its content
//! ```
//! Invariant: two rows of one output node get the same id only if one is a replay of the other.

use crate::output::delivery::output_id::{OutputCause, OutputId, ProducerIdentity, output};
use crate::output::delivery::progress::ChunkOrigin;
use rarog_connectors::message::Message;
use rarog_dataflow::batch::result_rank::ResultRank;
use rarog_dataflow::batch::{CauseList, Chunk, RecordCauses, Rows, phase};
use rarog_dataflow::decode::{DecodedChunk, TextChunk, TextSyntax};
use rarog_plan::plan::{NodeId, Op, Plan, Window};
use rarog_plan::value::Value;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub fn has_timer(plan: &Plan) -> bool {
    plan.nodes.iter().any(|node| matches!(node.op, Op::Timer { .. }))
}

/// The kind of operator that fires the rows of an output node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FiringKind {
    /// A single window or session operator on the only path to the node.
    Window {
        operator: NodeId,
        /// The index of the `_revision` column, if the window emits corrections.
        revision: Option<usize>,
    },
    Other,
}

impl FiringKind {
    /// Finds the operator that fires the rows of `node`.
    pub fn of(plan: &Plan, node: NodeId) -> FiringKind {
        let columns = &plan.layouts[plan.nodes[node as usize].layout as usize].columns;
        let revision = columns.iter().position(|column| &*column.name == "_revision");
        let mut at = node;
        loop {
            let here = &plan.nodes[at as usize];
            match &here.op {
                Op::Window {
                    window: Window::Time { .. } | Window::Calendar(_) | Window::Session { .. },
                    allowed_lateness,
                    ..
                } => {
                    let is_distinguishable = *allowed_lateness == 0 || revision.is_some();
                    return if is_distinguishable {
                        FiringKind::Window { operator: at, revision }
                    } else {
                        FiringKind::Other
                    };
                }
                Op::Window { .. } | Op::Table(_) | Op::Changes(_) => return FiringKind::Other,
                op if op.has_late_records() => return FiringKind::Other,
                _ => match here.inputs[..] {
                    [input] => at = input,
                    _ => return FiringKind::Other,
                },
            }
        }
    }
}

/// Where the records of a chunk are within their sources.
#[derive(Default)]
pub struct RecordPositions {
    source: u32,
    /// That of the first record.
    first: u64,
    /// The source and position of each record, if the chunk is mixed.
    mixed: Vec<(u32, u64)>,
}

impl RecordPositions {
    /// `next` has the position of each source's next record. It moves past the chunk with its last batch.
    pub fn of(chunk: &Chunk, next: &mut [u64]) -> RecordPositions {
        let mut after = next.to_vec();
        let mut take = |source: u32, count: u64| {
            after.get_mut(source as usize).map_or(0, |position| std::mem::replace(position, *position + count))
        };
        let mut positions = RecordPositions { source: chunk.source, ..RecordPositions::default() };
        match &chunk.mixed {
            Some(of) => positions.mixed = of.records.iter().map(|(source, _)| (*source, take(*source, 1))).collect(),
            None => positions.first = take(chunk.source, chunk.clocks.len() as u64),
        }
        if chunk.slice.is_none() {
            next.copy_from_slice(&after);
        }
        positions
    }

    fn cause(&self, record: u64) -> OutputCause<'static> {
        let (source, position) = self.mixed.get(record as usize).copied().unwrap_or((self.source, self.first + record));
        OutputCause::Position { source, position }
    }
}

/// Assigns ids to the rows of one output node in one chunk.
pub struct OutputIds<'c> {
    identity: ProducerIdentity,
    node: NodeId,
    firing: FiringKind,
    origin: &'c ChunkOrigin,
    /// For each row the index of its message or record.
    causes: &'c [u64],
    positions: &'c RecordPositions,
    pub counts: OutputCounts,
    /// Whether other workers have outputs of the same chunk and node, which are not counted here.
    is_divided: bool,
    /// The causes that came with the rows, which override `origin`.
    sent_causes: Option<CauseList>,
}

/// Numbers the rows that have the same cause.
#[derive(Default)]
pub struct OutputCounts {
    /// The previous row's record, cause and index within that record. The rows of a record are contiguous.
    last: Option<(u64, OutputId, u64)>,
    /// The number of rows of all other causes, and their time.
    others: HashMap<CauseKey, (u64, i64)>,
}

impl OutputCounts {
    /// Keeps the causes that can have more rows in the slice after this one.
    pub fn after(mut self, slice: &Rows) -> OutputCounts {
        let last = slice.len() - 1;
        let key = ResultRank::of(slice, last).key;
        self.others.retain(|cause, (_, time)| {
            let is_other_key =
                matches!(cause, CauseKey::Window(numbered, ..) if numbered.wrapping_sub(key) > u32::MAX.into());
            *time == slice.time[last] && !is_other_key
        });
        self
    }
}

/// Identifies a cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CauseKey {
    Record(u64),
    Window(u64, i64, i64),
    Content(OutputId),
}

/// Makes the ids unique for rows caused by messages without a position.
static ONCE: AtomicU64 = AtomicU64::new(0);

impl<'c> OutputIds<'c> {
    pub fn new(
        identity: ProducerIdentity,
        node: NodeId,
        firing: FiringKind,
        origin: &'c ChunkOrigin,
        positions: &'c RecordPositions,
        causes: &'c [u64],
    ) -> OutputIds<'c> {
        OutputIds {
            identity,
            node,
            firing,
            origin,
            causes,
            positions,
            counts: OutputCounts::default(),
            is_divided: false,
            sent_causes: None,
        }
    }

    /// Adapts the ids to a pipeline on several workers, using the causes that came with the rows.
    pub fn divided(self, sent_causes: Option<CauseList>) -> OutputIds<'c> {
        OutputIds { is_divided: true, sent_causes, ..self }
    }

    /// Returns the id of a row. Rows must be requested in order.
    pub fn next(&mut self, rows: &Rows, row: usize, content: &[u8]) -> OutputId {
        let mark = match self.cause_key(rows, row, content) {
            window @ CauseKey::Window(..) => window,
            mark if self.is_divided => CauseKey::Content(self.divided_cause(mark, rows, row)),
            mark => mark,
        };
        let (cause, index) = match (mark, self.counts.last) {
            (CauseKey::Record(record), Some((last, cause, index))) if last == record => (cause, index + 1),
            (CauseKey::Record(_), _) => (self.cause(mark), 0),
            (fired, _) => {
                let (count, _) = self.counts.others.entry(fired).or_insert((0, rows.time[row]));
                *count += 1;
                let index = *count - 1;
                (self.cause(fired), index)
            }
        };
        if let CauseKey::Record(record) = mark {
            self.counts.last = Some((record, cause, index));
        }
        output(cause, self.node, index)
    }

    fn cause_key(&self, rows: &Rows, row: usize, content: &[u8]) -> CauseKey {
        let position = rows.pos[row];
        let fired = phase::of(position) != phase::DIRECT;
        match (self.firing, &rows.rank) {
            (FiringKind::Window { revision, .. }, Some(rank)) if fired => {
                let revision = revision.map(|column| rows.columns[column].get(row));
                let revision = if let Some(Value::Int(number)) = revision { number } else { 0 };
                CauseKey::Window(rank[row].in_firing(), rows.time[row], revision)
            }
            _ if fired || self.has_no_record(rows, row) => {
                CauseKey::Content(self.identity.content(rows.time[row], content))
            }
            _ => CauseKey::Record(self.causes[row]),
        }
    }

    /// Distinguishes a row from rows with the same cause on other workers.
    fn divided_cause(&self, mark: CauseKey, rows: &Rows, row: usize) -> OutputId {
        let rank = ResultRank::of(rows, row);
        let (cause, rank) = match (mark, self.sent_cause(rows, row)) {
            (CauseKey::Record(_), Some(sent)) => (sent, rank.fingerprint(0)),
            (CauseKey::Record(_), None) => (self.cause(mark), rank.fingerprint(0)),
            _ => (self.cause(mark), rank.in_firing()),
        };
        cause.nth(rank)
    }

    fn sent_cause(&self, rows: &Rows, row: usize) -> Option<OutputId> {
        RecordCauses::find(self.sent_causes.as_ref()?, (rows.pos[row] >> phase::BITS) as u32).map(OutputId::from)
    }

    /// Returns whether no record of the chunk caused the row.
    fn has_no_record(&self, rows: &Rows, row: usize) -> bool {
        if self.sent_causes.is_some() {
            return self.sent_cause(rows, row).is_none();
        }
        match self.origin {
            ChunkOrigin::Messages(messages) => self.causes[row] >= messages.len() as u64,
            ChunkOrigin::Positions => false,
            ChunkOrigin::Time => true,
        }
    }

    fn cause(&self, mark: CauseKey) -> OutputId {
        let cause = match mark {
            CauseKey::Content(id) => return id,
            CauseKey::Window(key, end, revision) => {
                let operator = if let FiringKind::Window { operator, .. } = self.firing { operator } else { self.node };
                OutputCause::Window { operator, key, end, revision }
            }
            CauseKey::Record(index) => match self.origin {
                ChunkOrigin::Messages(messages) => of_message(&messages[index as usize]),
                _ => self.positions.cause(index),
            },
        };
        self.identity.cause(cause)
    }
}

fn unique<'m>() -> OutputCause<'m> {
    OutputCause::Once(ONCE.fetch_add(1, Ordering::Relaxed))
}

fn of_message(Message { position, topic, payload, .. }: &Message) -> OutputCause<'_> {
    position.as_ref().map_or_else(unique, |position| OutputCause::Message { topic, id: position.id(), payload })
}

/// Returns the cause of each record, given the index of its message.
pub fn of_messages(identity: ProducerIdentity, messages: &[Message], of_records: &[u32]) -> Arc<RecordCauses> {
    let records = |of_one: &[u32]| {
        let cause = identity.cause(of_message(&messages[of_one[0] as usize]));
        (0..of_one.len() as u64).map(move |record| cause.nth(record).into())
    };
    Arc::new(RecordCauses::All(of_records.chunk_by(PartialEq::eq).flat_map(records).collect()))
}

/// Returns the cause of each record of a chunk that has the records of several files: its file, offset and bytes.
pub fn of_mixed_records(identity: ProducerIdentity, part: &TextChunk, decoded: &DecodedChunk) -> Arc<RecordCauses> {
    let part = &*part.as_text();
    let sources = if let TextSyntax::Mixed(sources) = &part.syntax { &sources[..] } else { &[] };
    let dead: HashSet<u64> = decoded.dead.iter().map(|dead| dead.index).collect();
    let cause = |index: usize| {
        let start = index.checked_sub(1).map_or(0, |before| part.ends[before] as usize);
        let source = &sources[index];
        let payload = &part.text[start..part.ends[index] as usize - 1];
        OutputCause::Message { topic: &source.file.name, id: source.position, payload }
    };
    let mut causes: Vec<_> = (0..sources.len()).filter(|index| !dead.contains(&(*index as u64))).map(cause).collect();
    if causes.len() != decoded.chunk.clocks.len() {
        causes = (0..decoded.chunk.clocks.len()).map(|_| unique()).collect();
    }
    Arc::new(RecordCauses::All(causes.into_iter().map(|cause| identity.cause(cause).into()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_connectors::message::MessagePosition;
    use rarog_dataflow::batch::result_rank::ResultRank;
    use rarog_dataflow::batch::{EventTypes, MixedSources};
    use rarog_dataflow::column::from_values;
    use rarog_plan::plan::{Calendar, ColumnDef, Layout, Node, Period};
    use rarog_plan::span::Span;
    use rarog_plan::value::Type;
    use std::collections::HashSet;
    use std::sync::Arc;

    const DIRECT: u64 = phase::DIRECT;
    const FIRED: u64 = phase::FIRED;

    /// Record, phase, time, the record and key of its window, revision.
    type ResultRow = (u64, u64, i64, (u64, u64), i64);

    fn rows(list: &[ResultRow]) -> Rows {
        Rows {
            pos: Arc::new(list.iter().map(|(record, phase, ..)| record << phase::BITS | phase).collect()),
            time: Arc::new(list.iter().map(|row| row.2).collect()),
            event: EventTypes::One("E".into()),
            columns: vec![from_values(list.iter().map(|row| Value::Int(row.4)).collect())],
            whole: None,
            released: None,
            rank: Some(Arc::new(list.iter().map(|row| ResultRank::fired(row.3.0, 0, row.3.1)).collect())),
            tags: None,
        }
    }

    fn message(id: u64, payload: &'static [u8]) -> Message {
        Message { position: Some(MessagePosition::new(id, 1)), ..Message::new("t".into(), payload.into()) }
    }

    fn messages(list: Vec<Message>) -> ChunkOrigin {
        ChunkOrigin::Messages(Arc::new(list))
    }

    fn ids(firing: FiringKind, origin: &ChunkOrigin, rows: &Rows, contents: &[&str]) -> Vec<OutputId> {
        let causes: Vec<u64> = rows.pos.iter().map(|pos| pos >> phase::BITS).collect();
        let positions = RecordPositions::default();
        let mut ids = OutputIds::new(ProducerIdentity::new("n", 0), 7, firing, origin, &positions, &causes);
        (0..rows.len()).map(|row| ids.next(rows, row, contents[row % contents.len()].as_bytes())).collect()
    }

    fn distinct(ids: &[OutputId]) -> usize {
        ids.iter().collect::<HashSet<_>>().len()
    }

    #[test]
    fn records_of_a_mixed_chunk_have_the_positions_of_separate_ones() {
        let sources = [1, 0, 0, 1, 2];
        let identity = ProducerIdentity::new("n", 0);
        let mut next = [4, 7, 0];
        let alone = sources.map(|source| {
            identity.cause(
                RecordPositions::of(&Chunk { source, clocks: vec![0].into(), ..Chunk::default() }, &mut next).cause(0),
            )
        });
        let records = sources.map(|source| (source, 0)).to_vec();
        let mixed = Some(Arc::new(MixedSources { records, ..MixedSources::default() }));
        let mut next_of_mixed = [4, 7, 0];
        let positions =
            RecordPositions::of(&Chunk { mixed, clocks: vec![0; 5].into(), ..Chunk::default() }, &mut next_of_mixed);
        assert_eq!([0, 1, 2, 3, 4].map(|record| identity.cause(positions.cause(record))), alone);
        assert_eq!((next_of_mixed, distinct(&alone)), (next, 5));
    }

    #[test]
    fn ids_are_independent_of_chunking() {
        let a = message(1, b"a");
        let b = message(2, b"b");
        let together = messages(vec![a.clone(), b.clone()]);
        let none = (0, 0);
        let both = rows(&[(0, DIRECT, 5, none, 0), (0, DIRECT, 5, none, 0), (1, DIRECT, 6, none, 0)]);
        let of_both = ids(FiringKind::Other, &together, &both, &["x"]);
        assert_eq!(distinct(&of_both), 3);
        let alone = ids(FiringKind::Other, &messages(vec![b]), &rows(&[(0, DIRECT, 6, none, 0)]), &["y"]);
        assert_eq!(alone[0], of_both[2], "neither the chunk nor the content counts");
        let again = Message { position: None, ..a };
        let unnamed = messages(vec![again]);
        let once = |origin| ids(FiringKind::Other, origin, &rows(&[(0, DIRECT, 5, none, 0)]), &["x"])[0];
        assert_ne!(once(&unnamed), once(&unnamed), "without a position nothing identifies the message");
    }

    #[test]
    fn window_ids_use_key_end_and_revision() {
        let window = FiringKind::Window { operator: 3, revision: Some(0) };
        let list = [
            (0, FIRED, 10, (1, 70), 0),
            (0, FIRED, 10, (2, 71), 0),
            (1, FIRED, 20, (3, 70), 0),
            (1, FIRED, 20, (3, 70), 1),
        ];
        let origin = messages(vec![message(1, b"a"), message(2, b"b")]);
        let first = ids(window, &origin, &rows(&list), &["x"]);
        assert_eq!(distinct(&first), 4);
        // Fired by time instead, with another content, from windows that began elsewhere.
        let list = [(0, FIRED, 20, (9, 70), 0), (0, FIRED, 10, (8, 71), 0)];
        let later = ids(window, &ChunkOrigin::Time, &rows(&list), &["other"]);
        assert_eq!(later, [first[2], first[1]]);
    }

    #[test]
    fn other_firings_use_content_ids() {
        let rank = (0, 0);
        let list = [(0, FIRED, 10, rank, 0), (0, FIRED, 10, rank, 0), (0, FIRED, 10, rank, 0), (0, FIRED, 11, rank, 0)];
        let origin = messages(vec![message(1, b"a")]);
        let fired = ids(FiringKind::Other, &origin, &rows(&list), &["x", "y"]);
        assert_eq!(distinct(&fired), 4, "the third has the content of the first");
        assert_eq!(ids(FiringKind::Other, &ChunkOrigin::Time, &rows(&list), &["x", "y"]), fired);
    }

    #[test]
    fn ids_are_independent_of_slices() {
        let origin = messages(vec![message(1, b"a")]);
        let window = FiringKind::Window { operator: 3, revision: None };
        for (firing, phase) in [(FiringKind::Other, DIRECT), (FiringKind::Other, FIRED), (window, FIRED)] {
            let row = (0, phase, 10, (1, 70), 0);
            let slice = rows(&[row]);
            let mut counts = OutputCounts::default();
            let in_slices = [(); 3].map(|()| {
                let positions = RecordPositions::default();
                let mut ids = OutputIds::new(ProducerIdentity::new("n", 0), 7, firing, &origin, &positions, &[0]);
                ids.counts = std::mem::take(&mut counts);
                let id = ids.next(&slice, 0, b"x");
                counts = ids.counts.after(&slice);
                id
            });
            assert_eq!(in_slices[..], ids(firing, &origin, &rows(&[row; 3]), &["x"]));
        }
    }

    #[test]
    fn finds_window_on_linear_path() {
        let node =
            |op, inputs: &[NodeId]| Node { op, inputs: inputs.to_vec(), layout: 0, stream: 0, span: Span::default() };
        let window = |window, allowed_lateness| Op::Window {
            window,
            key: vec![],
            aggregate: None,
            allowed_lateness,
            releases_again: false,
            empty: None,
            from_start: false,
        };
        let time = Window::Time { size: 5, slide: 5 };
        let revision = ColumnDef { name: "_revision".into(), ty: Type::Int, keep_null: false, hidden: false };
        let plan = |correcting: i64, columns: Vec<ColumnDef>| Plan {
            layouts: vec![Layout { columns, open: false }],
            nodes: vec![
                node(Op::Input(0), &[]),
                node(window(time.clone(), correcting), &[0]),
                node(Op::Emit, &[1]),
                node(window(Window::Count { size: 2, slide: 2 }, 0), &[0]),
                node(Op::Emit, &[3]),
                node(Op::Merge(vec![]), &[1, 3]),
                node(Op::Emit, &[5]),
                node(Op::Emit, &[0]),
            ],
            ..Plan::default()
        };
        let of = |plan: &Plan, node| FiringKind::of(plan, node);
        let plain = plan(0, vec![]);
        assert_eq!(of(&plain, 2), FiringKind::Window { operator: 1, revision: None });
        for node in [4, 6, 7] {
            assert_eq!(of(&plain, node), FiringKind::Other, "node {node}");
        }
        assert_eq!(of(&plan(9, vec![]), 2), FiringKind::Other, "corrections that cannot be told apart");
        let with_revision = plan(9, vec![revision]);
        assert_eq!(of(&with_revision, 2), FiringKind::Window { operator: 1, revision: Some(0) });
        let week = Window::Calendar(Calendar { period: Period::Week, offset: 0, time_zone: None });
        let nodes = vec![node(Op::Input(0), &[]), node(window(week, 0), &[0]), node(Op::Emit, &[1])];
        assert_eq!(of(&Plan { nodes, ..plain }, 2), FiringKind::Window { operator: 1, revision: None });
    }
}
