//! Per-key clocks and watermarks: those of `.watermark(per:)`, and the default ones of alarms in a live run.

use super::{ClockTerm, Expr, InputId, Node, NodeId, Op, Plan, StateKind, Subscription, TimeDependence};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The default of `.watermark(idle:)`, in ns.
pub const IDLE_NS: i64 = 10_000_000_000;

/// A separate clock for each value of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClock {
    /// The input columns that hold the key. Every record of these inputs advances the clock of its key. A default clock has
    /// none: the records of its alarm advance it.
    pub columns: Vec<(InputId, u32)>,
    /// The operators that use these clocks.
    pub operators: Vec<KeyClockOperator>,
}

/// An operator that uses per-key clocks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClockOperator {
    pub node: NodeId,
    /// The key expression for each input of the node. A default clock has none: it has the whole key of its alarm.
    pub key: Vec<Expr>,
    /// How far a key's watermark lags its clock, in ns.
    pub out_of_order: i64,
    /// How much further a key's clock must be than its time, in ns, to fire the same.
    pub idle: i64,
}

impl KeyClockOperator {
    /// See [`Plan::add_default_clocks`].
    pub fn is_default(&self) -> bool {
        self.key.is_empty()
    }
}

impl Plan {
    /// Returns the index and settings of the per-key clock that a node uses, or `None` if it uses its stream's
    /// watermark.
    pub fn key_clock(&self, node: NodeId) -> Option<(usize, &KeyClockOperator)> {
        self.key_clocks.iter().enumerate().find_map(|(number, clock)| {
            let operator = clock.operators.iter().find(|operator| operator.node == node)?;
            Some((number, operator))
        })
    }

    /// Like [`Plan::key_clock`], for the clocks of `per:`.
    pub fn declared_key_clock(&self, node: NodeId) -> Option<(usize, &KeyClockOperator)> {
        self.key_clock(node).filter(|(_, operator)| !operator.is_default())
    }

    /// Prepares the plan for a live run or its recording: each keyed alarm that reads live events directly gets a clock for
    /// each key. The identities of its operators stay the same.
    pub fn add_default_clocks(&mut self) {
        for node in 0..self.nodes.len() as NodeId {
            if let Some(idle) = self.idle_of_default_clock(node) {
                let operator = KeyClockOperator { node, key: Vec::new(), out_of_order: 0, idle };
                self.key_clocks.push(KeyClock { columns: Vec::new(), operators: vec![operator] });
            }
        }
    }

    /// Returns `None` if the node gets no default clock.
    fn idle_of_default_clock(&self, node: NodeId) -> Option<i64> {
        let Node { op: Op::Alarm(alarm), stream, .. } = &self.nodes[node as usize] else { return None };
        let is_direct = |id: NodeId| match &self.nodes[id as usize].op {
            Op::Late { .. } | Op::Changes(_) => false,
            Op::Lookup(_) => true,
            op => op.properties().state == StateKind::Stateless,
        };
        if alarm.key.is_empty()
            || self.key_clock(node).is_some()
            || !self.streams[*stream as usize].clock.iter().all(ClockTerm::is_default)
            || !self.upstream(node).into_iter().all(is_direct)
        {
            return None;
        }
        let mut sources = Vec::new();
        for input in self.upstream_events(node) {
            let event = &self.inputs[input as usize].event;
            let of_streams = || self.subscriptions.iter().filter(|of| of.table.is_none() && of.history_of.is_none());
            let is_named = of_streams().any(|of| of.event == *event);
            sources.extend(of_streams().filter(|of| of.event == *event || !is_named));
        }
        // Without a `.from`, the events are injected.
        let is_live = sources.is_empty() || sources.iter().any(|of| self.has_many_senders(of));
        is_live.then(|| sources.iter().filter_map(|of| of.idle).max().unwrap_or(IDLE_NS))
    }

    /// Returns whether senders write to a source while it is read. The others are stored data, or one program's output.
    fn has_many_senders(&self, subscription: &Subscription) -> bool {
        let kind = &*self.connectors[subscription.connector as usize].kind;
        self.is_followed(subscription) || !matches!(kind, "file" | "stdin" | "generator" | "postgres" | "database")
    }

    /// Returns the operators that the records of a node derive from, other than through a looked-up table.
    pub fn upstream(&self, node: NodeId) -> BTreeSet<NodeId> {
        let mut open = vec![node];
        let mut upstream = BTreeSet::new();
        while let Some(id) = open.pop() {
            open.extend(self.nodes[id as usize].record_inputs().iter().filter(|input| upstream.insert(**input)));
        }
        upstream
    }

    /// Returns the inputs that the records of a node derive from.
    fn upstream_events(&self, node: NodeId) -> Vec<InputId> {
        let input = |id: NodeId| if let Op::Input(input) = self.nodes[id as usize].op { Some(input) } else { None };
        self.upstream(node).into_iter().filter_map(input).collect()
    }

    /// Returns the inputs whose records advance a clock.
    pub fn clock_inputs(&self, clock: &KeyClock) -> Vec<InputId> {
        match &clock.operators[..] {
            [alarm] if alarm.is_default() => self.upstream_events(alarm.node),
            _ => clock.columns.iter().map(|(input, _)| *input).collect(),
        }
    }

    /// Returns whether an input advances per-key clocks. Its records may then be ahead of the wall clock.
    pub fn has_own_clocks(&self, input: InputId) -> bool {
        self.key_clocks.iter().any(|clock| self.clock_inputs(clock).contains(&input))
    }

    /// Returns whether a node has a single watermark that knows nothing of per-key clocks.
    pub fn has_plain_watermark(&self, node: NodeId) -> bool {
        let op = &self.nodes[node as usize].op;
        let is_clocked = |id: NodeId| self.key_clock(id).is_some();
        op.uses_watermark()
            && !matches!(op, Op::Lookup(_))
            && !is_clocked(node)
            && !self.upstream(node).into_iter().any(is_clocked)
            && self.awaited_operators(node).is_empty()
    }

    /// Returns whether a node has to refuse the records from the future, which are accepted for the clocks of another.
    pub fn refuses_future(&self, node: NodeId) -> bool {
        !self.key_clocks.is_empty()
            && self.has_plain_watermark(node)
            && self.upstream_events(node).into_iter().any(|input| self.has_own_clocks(input))
    }

    /// Returns the operators with per-key clocks that one with a single watermark waits for.
    pub fn awaited_operators(&self, node: NodeId) -> Vec<NodeId> {
        let time = self.nodes[node as usize].op.properties().time;
        if self.key_clocks.is_empty() || !matches!(time, TimeDependence::Fires | TimeDependence::Expires) {
            return Vec::new();
        }
        let mut open = vec![node];
        let mut seen = BTreeSet::new();
        let mut streams = BTreeSet::new();
        let mut awaited = Vec::new();
        while let Some(id) = open.pop() {
            let of = &self.nodes[id as usize];
            if !seen.insert(id) || matches!(of.op, Op::Table(_) | Op::Input(_)) {
                continue;
            }
            if self.key_clock(id).is_some() {
                awaited.push(id);
            } else {
                streams.insert(of.stream);
                open.extend(of.record_inputs());
            }
        }
        let follows_events = |id: &NodeId| {
            let of = &self.nodes[*id as usize];
            matches!(of.op, Op::Clocks(_)) && streams.contains(&of.stream)
        };
        let clocked = self.key_clocks.iter().flat_map(|clock| &clock.operators).map(|operator| operator.node);
        awaited.extend(clocked.filter(follows_events));
        awaited
    }
}
