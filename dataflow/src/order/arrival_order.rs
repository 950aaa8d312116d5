//! The order in which the results of one record arrive at an operator with several inputs.
//!
//! Direct results propagate breadth-first, so they are ordered by the number of streams that they passed through. Ties
//! are broken where the paths diverge, by the source order of the streams or the order of emission. Results fired by a
//! watermark advance are ordered by result time, and then by the source order of the streams.
//!
//! ```text
//!  A ─► S3 ─► S4 ─┐    paths: A            no stream
//!  ├──► S1 ───────┼─► M       S1           one
//!  └──────────────┘           S3 S4        two
//! ```
//! The paths are known when the graph is built. A row's rank encodes its path as an index among all paths to the last
//! merge that it passed, and the next merge maps that to its own index. Operators that produce several results per
//! record (`.process`, windows that release records, corrections) number them, so paths are compared part by part,
//! interleaved with those numbers.
//!
//! ```text
//!  rank of a direct result    path to the first numbering : number │ to the second : number │ the rest : number
//! ```
//! Invariant: the ranks of rows with the same cause and node do not depend on the number of peers.

use crate::batch::Rows;
use crate::batch::result_rank::{NUMBER_BITS, ResultRank, is_fired};
use crate::order::numbering::NumberedRows;
use rarog_plan::plan::{Node, NodeId, Op, Plan, ResultOrder};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum total length of the paths to all nodes, in streams. Beyond it, direct results arrive in the source order
/// of their streams.
const MAX_STEPS: usize = 1 << 20;
/// The number of path parts that a rank encodes.
const PARTS: usize = 3;

/// The rank of each part of a path, among all paths.
type PartRanks = [u32; PARTS];

/// The path of a record's direct results. Paths sort in arrival order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ResultPath {
    /// The originating timer, if any. Results of different timers never interleave.
    timer: Option<u32>,
    /// The number of streams on the path.
    hops: usize,
    /// The streams, split after each operator that numbers its results.
    parts: Vec<Vec<u32>>,
}

impl ResultPath {
    fn through(mut self, stream: u32) -> ResultPath {
        self.hops += 1;
        match self.parts.last_mut() {
            Some(part) => part.push(stream),
            None => self.parts.push(vec![stream]),
        }
        self
    }

    fn numbered(mut self) -> ResultPath {
        if self.parts.is_empty() {
            self.parts.push(Vec::new());
        }
        if self.parts.len() < PARTS {
            self.parts.push(Vec::new());
        }
        self
    }

    fn part(&self, part: usize) -> &[u32] {
        self.parts.get(part).map_or(&[], Vec::as_slice)
    }
}

/// The paths to a node's output, each with the ranks that its rows carry.
type ResultPaths = Vec<(ResultPath, PartRanks)>;

/// The order in which rows of several ports arrive.
#[derive(Default)]
pub struct ArrivalOrder {
    /// Indexed by port.
    ports: Vec<PortOrder>,
    /// Whether any operator receives rows with the same cause on several ports. If so, rows must carry their path.
    ties: bool,
    /// Whether the port alone is insufficient to order two rows.
    mixed: bool,
    /// Whether rows are numbered within their chunk, instead of among those that one record caused.
    pub numbers_whole_chunk: bool,
}

#[derive(Default)]
struct PortOrder {
    /// The port's rank for fired results.
    fired: u32,
    /// The port's rank for direct results, unless the order is `mixed`.
    direct: u32,
    /// Maps incoming path ranks to ranks among all paths to this operator.
    rank_map: BTreeMap<PartRanks, PartRanks>,
}

/// The arrival orders of all operators with several inputs.
pub struct ArrivalOrders {
    orders: BTreeMap<NodeId, Arc<ArrivalOrder>>,
    numbered: NumberedRows,
}

impl ArrivalOrders {
    pub fn new(plan: &Plan) -> ArrivalOrders {
        let several = || (0..).zip(&plan.nodes).filter(|(_, node)| node.inputs.len() > 1);
        let ties = several().any(|(_, node)| has_ties(plan, node));
        let paths = if ties { all_paths(plan) } else { Vec::new() };
        let arrival = |(id, node): (NodeId, &Node)| {
            let mut arrival = ArrivalOrder::by_source_order(plan, node, ties);
            let port_paths = node.inputs.iter().map(|input| paths.get(*input as usize).and_then(Option::as_deref));
            if let Some(port_paths) = port_paths.collect::<Option<Vec<_>>>() {
                arrival.rank_paths(&port_paths);
            }
            (id, Arc::new(arrival))
        };
        ArrivalOrders {
            orders: several().map(arrival).collect(),
            numbered: NumberedRows::of(plan, |node| has_ties(plan, node)),
        }
    }

    /// Returns whether a node needs its rows numbered.
    pub fn numbers(&self, node: NodeId) -> bool {
        self.numbered.at(node)
    }

    pub fn at(&self, node: NodeId) -> Arc<ArrivalOrder> {
        let nothing = || Arc::new(ArrivalOrder { ports: vec![PortOrder::default()], ..ArrivalOrder::default() });
        self.orders.get(&node).cloned().unwrap_or_else(nothing)
    }
}

impl ArrivalOrder {
    /// Orders the ports by source order only.
    fn by_source_order(plan: &Plan, node: &Node, ties: bool) -> ArrivalOrder {
        let inputs = &node.inputs;
        let mut ports: Vec<PortOrder> = inputs.iter().map(|_| PortOrder::default()).collect();
        let mut order: Vec<usize> = (0..inputs.len()).collect();
        order.sort_by_key(|&port| (plan.nodes[inputs[port] as usize].stream, inputs[port]));
        for (&port, ordinal) in order.iter().zip(1..) {
            (ports[port].fired, ports[port].direct) = (ordinal, ordinal);
        }
        ArrivalOrder { ports, ties, mixed: false, numbers_whole_chunk: matches!(node.op, Op::Lookup(_)) }
    }

    /// Ranks the paths to each port.
    fn rank_paths(&mut self, paths: &[&[(ResultPath, PartRanks)]]) {
        let mut all: Vec<&ResultPath> = paths.iter().copied().flatten().map(|(path, _)| path).collect();
        all.sort_unstable();
        all.dedup();
        let ranks = Ranks::new(&all);
        let at = |path: &ResultPath| all.partition_point(|other| *other < path);
        let spans: Vec<Option<(usize, usize)>> = paths
            .iter()
            .map(|paths| {
                let ordinals = || paths.iter().map(|(path, _)| at(path));
                ordinals().min().zip(ordinals().max())
            })
            .collect();
        let mut order: Vec<usize> = (0..paths.len()).collect();
        order.sort_by_key(|&port| (spans[port], self.ports[port].fired));
        let overlaps = |pair: &[usize]| match (spans[pair[0]], spans[pair[1]]) {
            (Some((_, last)), Some((first, _))) => first <= last,
            _ => false,
        };
        let numbers = all.iter().any(|path| path.parts.len() > 1);
        self.mixed =
            numbers || order.windows(2).any(|pair| overlaps(pair) && paths[pair[0]].len() + paths[pair[1]].len() > 2);
        for (&port, ordinal) in order.iter().zip(1..) {
            self.ports[port].direct = ordinal;
            self.ports[port].rank_map =
                paths[port].iter().map(|(path, ordinals)| (*ordinals, ranks.of(path))).collect();
        }
    }

    /// Maps the incoming rank of a row on `port` to its outgoing rank.
    fn rank(&self, port: usize, pos: u64, mut rank: ResultRank) -> ResultRank {
        let port = &self.ports[port];
        if is_fired(pos) {
            rank.parts[0] = u64::from(port.fired.min(255)) << 56 | rank.parts[0] >> 8;
            return rank;
        }
        let incoming = rank.parts.map(|part| (part >> NUMBER_BITS) as u32);
        for (part, ordinal) in rank.parts.iter_mut().zip(port.rank_map.get(&incoming).unwrap_or(&incoming)) {
            *part = u64::from(*ordinal) << NUMBER_BITS | *part & ((1 << NUMBER_BITS) - 1);
        }
        rank
    }

    /// Assigns ranks that order a port's rows among those of all ports. `ranked` is true if some rows already have
    /// ranks.
    pub fn ranked(&self, port: usize, rows: Rows, ranked: bool) -> Rows {
        if !ranked && !self.ties {
            return rows;
        }
        let rank = (0..rows.len()).map(|row| self.rank(port, rows.pos[row], ResultRank::of(&rows, row))).collect();
        Rows { rank: Some(Arc::new(rank)), ..rows }
    }

    /// Returns a tie-breaker for each row of each port in one chunk. Among rows with equal position and time, lower
    /// values come first.
    pub fn order(&self, ports: &[Option<&Rows>]) -> Vec<Vec<u32>> {
        let mut ordinals: Vec<Vec<u32>> = vec![Vec::new(); ports.len()];
        if !self.mixed {
            for (port, rows) in ports.iter().enumerate() {
                let ordinal = |pos: &u64| if is_fired(*pos) { self.ports[port].fired } else { self.ports[port].direct };
                ordinals[port] = rows.map_or_else(Vec::new, |rows| rows.pos.iter().map(ordinal).collect());
            }
            return ordinals;
        }
        let mut all = Vec::new();
        for (port, rows) in ports.iter().enumerate() {
            let Some(rows) = rows else { continue };
            let at = |row: usize| (rows.pos[row], self.rank(port, rows.pos[row], ResultRank::of(rows, row)), port, row);
            all.extend((0..rows.len()).map(at));
            ordinals[port] = vec![0; rows.len()];
        }
        all.sort_unstable();
        for ((.., port, row), ordinal) in all.iter().zip(0..) {
            ordinals[*port][*row] = ordinal;
        }
        ordinals
    }

    /// Returns a row's sort key among the rows of all ports with the same position and time.
    pub fn among_ports(&self, port: usize, rows: &Rows, row: usize) -> (u32, ResultRank) {
        let pos = rows.pos[row];
        let rank = ResultRank::of(rows, row);
        if self.mixed {
            (0, self.rank(port, pos, rank))
        } else if is_fired(pos) {
            (self.ports[port].fired, rank)
        } else {
            (self.ports[port].direct, rank)
        }
    }

    /// Returns the tie-breaker for a port's records in a checkpoint that stores none.
    pub fn assumed_place(&self, port: usize) -> u32 {
        if self.mixed { port as u32 } else { self.ports[port].direct }
    }

    /// Returns the ports in the source order of their streams.
    pub fn ports(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.ports.len()).collect();
        order.sort_by_key(|&port| self.ports[port].fired);
        order
    }
}

/// The sorted distinct parts of all paths, for computing ranks.
struct Ranks<'w> {
    first: Vec<(Option<u32>, usize, &'w [u32])>,
    others: [Vec<&'w [u32]>; PARTS - 1],
}

impl<'w> Ranks<'w> {
    fn new(paths: &[&'w ResultPath]) -> Ranks<'w> {
        let first: BTreeSet<_> = paths.iter().map(|path| (path.timer, path.hops, path.part(0))).collect();
        let other = |part: usize| {
            let parts: BTreeSet<&[u32]> = paths.iter().map(|path| path.part(part)).collect();
            parts.into_iter().collect()
        };
        Ranks { first: first.into_iter().collect(), others: [other(1), other(2)] }
    }

    fn of(&self, path: &ResultPath) -> PartRanks {
        let first = (path.timer, path.hops, path.part(0));
        let other = |part: usize| self.others[part - 1].partition_point(|other| *other < path.part(part)) as u32;
        [self.first.partition_point(|other| *other < first) as u32, other(1), other(2)]
    }
}

/// Returns the nodes whose direct results `node` forwards or transforms.
fn sources<'p>(plan: &'p Plan, node: &'p Node) -> &'p [NodeId] {
    match &node.op {
        Op::Late { .. } => node.inputs.first().map_or(&[], |operator| &plan.nodes[*operator as usize].inputs),
        op if op.properties().order == ResultOrder::Fired => &[],
        Op::Lookup(_) => &node.inputs[..1],
        _ => &node.inputs,
    }
}

/// Returns whether several ports of a node receive records with the same cause.
fn has_ties(plan: &Plan, node: &Node) -> bool {
    if node.inputs.len() < 2 || matches!(node.op, Op::Lookup(_) | Op::View(_)) {
        return false;
    }
    // The port from which each node was reached. All timers count as one node.
    let mut reached: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut timed = None;
    for (port, &input) in node.inputs.iter().enumerate() {
        let mut open = vec![input];
        while let Some(at) = open.pop() {
            match reached.insert(at, port) {
                Some(other) if other == port => continue,
                Some(_) => return true,
                None => {}
            }
            let node = &plan.nodes[at as usize];
            if matches!(node.op, Op::Timer { .. }) && *timed.get_or_insert(port) != port {
                return true;
            }
            open.extend(sources(plan, node));
        }
    }
    false
}

/// Returns the paths to each node's output, or `None` where there are too many.
fn all_paths(plan: &Plan) -> Vec<Option<ResultPaths>> {
    let mut paths: Vec<Option<ResultPaths>> = Vec::with_capacity(plan.nodes.len());
    let mut left = MAX_STEPS;
    for node in &plan.nodes {
        let node_paths = paths_to(plan, node, &paths);
        let steps = node_paths.iter().flatten().map(|(path, _)| path.hops + 1).sum();
        let fits = left.checked_sub(steps);
        left = fits.unwrap_or(0);
        paths.push(node_paths.filter(|_| fits.is_some()));
    }
    paths
}

/// Returns the paths to a node's output, given those to its upstream nodes.
fn paths_to(plan: &Plan, node: &Node, known: &[Option<ResultPaths>]) -> Option<ResultPaths> {
    let of = |input: &NodeId| known.get(*input as usize).cloned().flatten();
    let merged = |node: &Node| {
        let all: Vec<ResultPaths> = node.inputs.iter().map(of).collect::<Option<_>>()?;
        let paths: BTreeSet<ResultPath> = all.into_iter().flatten().map(|(path, _)| path).collect();
        let ranks = Ranks::new(&paths.iter().collect::<Vec<_>>());
        let ordinals: Vec<PartRanks> = paths.iter().map(|path| ranks.of(path)).collect();
        Some(paths.into_iter().map(|path| path.through(node.stream)).zip(ordinals).collect::<ResultPaths>())
    };
    let paths: ResultPaths = match &node.op {
        Op::Input(_) => vec![(ResultPath::default(), PartRanks::default())],
        Op::Timer { .. } => {
            let begun = ResultPath { timer: Some(node.stream), ..ResultPath::default() };
            vec![(begun.through(node.stream), PartRanks::default())]
        }
        Op::Merge(_) => merged(node)?,
        Op::Late { .. } => {
            let Some(operator) = node.inputs.first().map(|operator| &plan.nodes[*operator as usize]) else {
                return Some(ResultPaths::new());
            };
            let upstream = match &operator.inputs[..] {
                [only] => enter(of(only)?, plan, *only, operator.stream),
                _ => merged(operator)?,
            };
            upstream.into_iter().map(|(path, ordinals)| (path.through(node.stream), ordinals)).collect()
        }
        _ => match sources(plan, node).first() {
            Some(input) => enter(of(input)?, plan, *input, node.stream),
            None => ResultPaths::new(),
        },
    };
    Some(match node.op.properties().order {
        ResultOrder::Numbered => paths.into_iter().map(|(path, ordinals)| (path.numbered(), ordinals)).collect(),
        ResultOrder::Direct | ResultOrder::Fired => paths,
    })
}

/// Extends the paths from a node's output to an operator in `stream`.
fn enter(paths: ResultPaths, plan: &Plan, from: NodeId, stream: u32) -> ResultPaths {
    let from = &plan.nodes[from as usize];
    if !matches!(from.op, Op::Input(_)) && from.stream == stream {
        return paths;
    }
    paths.into_iter().map(|(path, ordinals)| (path.through(stream), ordinals)).collect()
}
