//! Which sources of a plan share an operator, and how much of their order that operator needs.
//!
//! Before a plan is wired, its sources are its subscriptions.

use rarog_plan::plan::{AggregateFn, Distribution, Expr, InputId, Node, NodeId, Op, Plan, Subscription, Window};
use std::collections::{BTreeMap, BTreeSet};

/// How an operator's results depend on the order of its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OrderNeed {
    Nothing,
    /// It sorts records by time as the watermark passes them, so only the order of equal times matters.
    Ties,
    Arrival,
}

/// Sources whose units have to be read by one worker, and on one MQTT session per connector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedGroup {
    pub sources: BTreeSet<u32>,
    /// An operator that needs their order.
    pub node: NodeId,
    /// Whether `out_of_order` would let several workers read them.
    pub is_lifted_by_out_of_order: bool,
}

#[derive(Clone, Debug, Default)]
pub struct InputRelations {
    /// The distinct sets of sources that feed a stateful operator.
    sets: Vec<BTreeSet<u32>>,
    /// By source, the indices of its sets.
    sets_of: Vec<Vec<usize>>,
    /// By source, the highest need of the operators that it feeds.
    needs: Vec<OrderNeed>,
    /// The groups are disjoint.
    pub groups: Vec<OrderedGroup>,
    /// Those that `out_of_order` or `partitioned_by:` has lifted.
    lifted: Vec<OrderedGroup>,
    pub(crate) waiting_lookups: Vec<LookupSources>,
}

/// The sources of a lookup whose records wait for a watermark, either in its own buffer or upstream.
#[derive(Clone, Debug)]
pub(crate) struct LookupSources {
    pub records: BTreeSet<u32>,
    pub rows: BTreeSet<u32>,
}

/// The guaranteed order of a node's output, regardless of how its units were interleaved.
#[derive(Clone)]
enum OutputOrder {
    Unknown,
    /// It is sorted for the operator that follows.
    Sorted,
    /// Records that agree in these columns are in order.
    PerKey(Vec<u32>),
}

impl InputRelations {
    /// Analyzes a plan. `polled` lists the sources that fetch whole tables, which are not ordered relative to others.
    pub fn new(plan: &Plan, sources: usize, polled: &[u32]) -> InputRelations {
        let mut relations = InputRelations {
            sets_of: vec![Vec::new(); sources],
            needs: vec![OrderNeed::Nothing; sources],
            ..InputRelations::default()
        };
        let mut needs: BTreeMap<&BTreeSet<u32>, OrderNeed> = BTreeMap::new();
        let mut orders: Vec<OutputOrder> = Vec::with_capacity(plan.nodes.len());
        let mut splittable = Vec::new();
        let upstream = upstream_sources(plan, sources, polled);
        for ((id, node), own) in (0..).zip(&plan.nodes).zip(&upstream) {
            let input = match (&node.op, &node.inputs[..]) {
                (_, [records]) => orders[*records as usize].clone(),
                // Commands from other sources have to be merged with the records.
                (Op::Alarm(_), [records, _]) if *own == upstream[*records as usize] => {
                    orders[*records as usize].clone()
                }
                _ => OutputOrder::Unknown,
            };
            let need = match &node.op {
                Op::Lookup(_) if upstream[node.inputs[1] as usize].is_empty() => OrderNeed::Nothing,
                _ if plan.declared_key_clock(id).is_some() => OrderNeed::Arrival,
                op if input.suffices_for(op) => OrderNeed::Nothing,
                op if need_of(op) == OrderNeed::Ties && reads_fired_results(plan, node) => OrderNeed::Arrival,
                op => need_of(op),
            };
            // With `out_of_order`, these get a reorder buffer.
            let would_sort =
                matches!(node.op, Op::Remember(_) | Op::Alarm(_) | Op::Window { window: Window::WhileSame { .. }, .. })
                    && plan.declared_key_clock(id).is_none()
                    && !reads_fired_results(plan, node);
            orders.push(input.after(&node.op));
            if matches!(node.op, Op::Lookup(_)) && (node.op.waits_for_watermark() || reads_fired_results(plan, node)) {
                let [records, rows] = [0, 1].map(|port| upstream[node.inputs[port] as usize].clone());
                relations.waiting_lookups.push(LookupSources { records, rows });
            }
            // Such a lookup treats each record on its own.
            let is_independent =
                matches!(node.op, Op::Lookup(_)) && !node.op.waits_for_watermark() && need == OrderNeed::Nothing;
            if own.is_empty() || !node.op.remembers_records() || is_independent {
                continue;
            }
            let known = needs.entry(own).or_insert(need);
            *known = need.max(*known);
            let terms = &plan.streams[node.stream as usize].clock;
            let is_untimed = |input: u32| {
                plan.subscriptions.iter().any(|of| of.by_arrival && of.event == plan.inputs[input as usize].event)
            };
            let is_timed = !terms.iter().filter_map(|term| term.input).any(is_untimed);
            let can_split = (need == OrderNeed::Ties || would_sort) && is_timed;
            let group = OrderedGroup { sources: own.clone(), node: id, is_lifted_by_out_of_order: can_split };
            match need {
                OrderNeed::Nothing => {}
                _ if plan.partitioned_field(id).is_some() => relations.lifted.push(group),
                OrderNeed::Ties if can_split && terms.iter().all(|term| term.delay > 0) => splittable.push(group),
                OrderNeed::Ties | OrderNeed::Arrival => relations.add_group(group),
            }
        }
        // An operator must break all ties the same way: by unit or in merge order.
        while let Some(index) =
            splittable.iter().position(|group| group.sources.iter().any(|source| relations.group_of(*source).is_some()))
        {
            relations.add_group(splittable.swap_remove(index));
        }
        relations.lifted.extend(splittable);
        for (set, need) in needs {
            for source in set.iter().map(|source| *source as usize) {
                relations.sets_of[source].push(relations.sets.len());
                relations.needs[source] = relations.needs[source].max(need);
            }
            relations.sets.push(set.clone());
        }
        relations
    }

    /// Returns the relations for a run in which one worker reads all input.
    pub fn with_one_reader(mut self) -> InputRelations {
        for group in std::mem::take(&mut self.lifted) {
            self.add_group(group);
        }
        self
    }

    fn add_group(&mut self, mut group: OrderedGroup) {
        let overlapping: Vec<_> = self.groups.extract_if(.., |of| !of.sources.is_disjoint(&group.sources)).collect();
        for other in overlapping {
            if group.is_lifted_by_out_of_order || !other.is_lifted_by_out_of_order && other.sources == group.sources {
                group.node = other.node;
                group.is_lifted_by_out_of_order = other.is_lifted_by_out_of_order;
            }
            group.sources.extend(other.sources);
        }
        self.groups.push(group);
    }

    /// Returns whether two sources feed the same stateful operator. If they are the same source, this applies to its
    /// units.
    pub fn share_operator(&self, one: u32, other: u32) -> bool {
        self.sets_of.get(one as usize).is_some_and(|sets| sets.iter().any(|set| self.sets[*set].contains(&other)))
    }

    /// Returns whether a source feeds the table of a lookup whose records wait for a watermark.
    pub fn has_awaited_rows(&self, source: u32) -> bool {
        self.waiting_lookups.iter().any(|lookup| lookup.rows.contains(&source))
    }

    pub fn need(&self, source: u32) -> OrderNeed {
        self.needs.get(source as usize).copied().unwrap_or(OrderNeed::Nothing)
    }

    /// Returns the index of a source's group, or `None` if its units can be read in parallel with all others.
    pub fn group_of(&self, source: u32) -> Option<usize> {
        self.groups.iter().position(|group| group.sources.contains(&source))
    }
}

/// Returns the sources that feed each node.
fn upstream_sources(plan: &Plan, sources: usize, polled: &[u32]) -> Vec<BTreeSet<u32>> {
    let mut upstream: Vec<BTreeSet<u32>> = Vec::with_capacity(plan.nodes.len());
    for node in &plan.nodes {
        let mut own: BTreeSet<u32> = node.inputs.iter().flat_map(|of| &upstream[*of as usize]).copied().collect();
        if let Op::Input(input) = node.op {
            own.extend(plan.sources_of(Some(input), sources));
            if own.is_empty() {
                own.extend(0..sources as u32);
            }
            own.retain(|source| !polled.contains(source) && !is_live_command(plan, input));
        }
        upstream.push(own);
    }
    upstream
}

/// Returns whether an input has only commands, and these are not read from files. No other input waits for them.
fn is_live_command(plan: &Plan, input: InputId) -> bool {
    let input = &plan.inputs[input as usize];
    let is_file = |of: &Subscription| plan.connectors.get(of.connector as usize).is_some_and(|of| &*of.kind == "file");
    input.commands_only && !plan.subscriptions.iter().any(|of| of.event == input.event && is_file(of))
}

/// Results that fire together are ordered by the arrival of their first records.
fn reads_fired_results(plan: &Plan, node: &Node) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = node.inputs.clone();
    while let Some(id) = pending.pop() {
        let node = &plan.nodes[id as usize];
        if node.op.waits_for_watermark() {
            return true;
        }
        pending.extend(node.inputs.iter().filter(|input| seen.insert(**input)));
    }
    false
}

fn need_of(op: &Op) -> OrderNeed {
    match op {
        Op::Window {
            window: Window::Time { .. } | Window::Calendar(_) | Window::Session { .. }, aggregate, ..
        } => {
            let commutes = aggregate.as_ref().is_some_and(|of| of.calls.iter().all(|call| commutes(call.function)));
            if commutes { OrderNeed::Nothing } else { OrderNeed::Ties }
        }
        Op::Sequence(_) | Op::Join(_) | Op::Reorder { .. } => OrderNeed::Ties,
        _ if op.remembers_records() => OrderNeed::Arrival,
        _ => OrderNeed::Nothing,
    }
}

/// Returns whether the order of its values affects at most the last digits of a float.
fn commutes(function: AggregateFn) -> bool {
    use AggregateFn::*;
    match function {
        Count | CountValues | Sum | Avg | Min | Max | Variance | Stddev => true,
        CountDistinct | ApproxCountDistinct | TopK(_) | Percentile(_) => true,
        First | Last | FirstWhere | LastWhere | Ema(_) | Collect | MaxBy | MinBy | TopBy(_) => false,
        TimeAvg | TimeIn | Integral(_) => false,
    }
}

impl OutputOrder {
    fn suffices_for(&self, op: &Op) -> bool {
        match (self, op.properties().distribution) {
            (OutputOrder::Unknown, _) => false,
            (OutputOrder::Sorted, _) => true,
            (OutputOrder::PerKey(columns), Distribution::ByKey(key)) => {
                columns.iter().all(|column| key.of_input(0).contains(&Expr::Column(*column)))
            }
            (OutputOrder::PerKey(columns), _) => columns.is_empty(),
        }
    }

    fn after(self, op: &Op) -> OutputOrder {
        let per_key = |items: &[Expr], key: &mut dyn Iterator<Item = Expr>| {
            let columns = key.map(|part| items.iter().position(|item| *item == part).map(|column| column as u32));
            columns.collect::<Option<_>>().map_or(OutputOrder::Unknown, OutputOrder::PerKey)
        };
        match (op, self) {
            (Op::Reorder { .. }, _) => OutputOrder::Sorted,
            (Op::Window { key, aggregate: Some(aggregate), .. }, _) => {
                per_key(&aggregate.items, &mut (0..key.len() as u32).map(Expr::Key))
            }
            (Op::Project { items, .. }, OutputOrder::PerKey(columns)) => {
                per_key(items, &mut columns.into_iter().map(Expr::Column))
            }
            (Op::Filter(_) | Op::Retype(_) | Op::Emit | Op::Send { .. }, order @ OutputOrder::PerKey(_)) => order,
            _ => OutputOrder::Unknown,
        }
    }
}
