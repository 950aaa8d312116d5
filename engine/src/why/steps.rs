//! Per-step statistics: each operator's input and output counts, sequence run counts, and the values seen by string
//! comparisons that never matched.

use super::reader::{loose, value_text};
use parking_lot::Mutex;
use rarog_dataflow::batch::Rows;
use rarog_dataflow::kernel::Kernel;
use rarog_dataflow::observe::gauge::RecordObserver;
use rarog_dataflow::observe::trace::{RunEnd, RunEndCounts};
use rarog_dataflow::run::RunEnvironment;
use rarog_lang::describe::ExprNames;
use rarog_lang::describe::composed;
use rarog_lang::explanation::{OperatorPlace, StepCount, operator_place};
use rarog_lang::plan::{BinOp, Builtin, Element, Expr, Node, NodeId, Op, Plan, Sequence, StepGraph, UnOp};
use rarog_lang::value::Value;
use rarog_runtime::support::reporter::{Reporter, on_one_line};
use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Limits on the sampled records and distinct values per comparison.
const SAMPLED_RECORDS: usize = 20_000;
const SAMPLED_VALUES: usize = 200;
const SHOWN_VALUES: usize = 5;
/// Maximum number of watched comparisons per program.
const COMPARISONS: usize = 100;
/// The same if the steps were not asked for. Each is evaluated on every record until there is output, without an index.
const DEFAULT_COMPARISONS: usize = 8;

/// A string comparison that has not matched yet.
struct TextComparison {
    node: NodeId,
    input: NodeId,
    condition: Expr,
    subject: Expr,
    /// The expected values, normalized by [`loose`].
    texts: Vec<String>,
    /// Compiled on the first record.
    kernels: Option<[Kernel; 2]>,
    sampled: usize,
    /// For each value's text: whether it resembles an expected value, and its count.
    values: HashMap<String, (bool, u64)>,
}

pub struct StepWatch {
    plan: Arc<Plan>,
    env: std::sync::Weak<RunEnvironment>,
    /// Whether all steps are reported. Otherwise only a run without output needs the values.
    reports_all: bool,
    has_output: AtomicBool,
    comparisons: Mutex<Vec<TextComparison>>,
}

impl fmt::Debug for StepWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepWatch").finish_non_exhaustive()
    }
}

impl RecordObserver for StepWatch {
    fn observe(&self, node: NodeId, rows: &Rows) {
        self.has_output.fetch_or(self.plan.nodes[node as usize].op.is_sink(), Relaxed);
        self.comparisons
            .lock()
            .retain_mut(|comparison| comparison.input != node || !comparison.observe(&self.plan, rows));
    }

    /// Empty, so that other workers do not forward rows to this observer.
    fn nodes(&self) -> &[NodeId] {
        &[]
    }

    fn is_done(&self) -> bool {
        !self.reports_all && self.has_output.load(Relaxed) || self.comparisons.lock().is_empty()
    }
}

impl TextComparison {
    /// Samples the rows, and returns whether any of them matches.
    fn observe(&mut self, plan: &Plan, rows: &Rows) -> bool {
        let layout = &plan.layouts[plan.nodes[self.input as usize].layout as usize];
        let compile = |expr| Kernel::compile(expr, layout, plan.functions.clone().into());
        let [condition, subject] = self.kernels.get_or_insert_with(|| [&self.condition, &self.subject].map(compile));
        if !condition.select(rows).is_empty() {
            return true;
        }
        let count = rows.len().min(SAMPLED_RECORDS - self.sampled);
        let column = (count > 0).then(|| subject.eval(rows));
        for value in column.iter().flat_map(|column| (0..count).map(|row| [column.get(row)])) {
            let is_similar = self.texts.contains(&loose(&value));
            let text = value_text(&value[0]);
            if is_similar || self.values.len() < SAMPLED_VALUES || self.values.contains_key(&text) {
                self.values.entry(text).or_insert((is_similar, 0)).1 += 1;
            }
        }
        self.sampled += count;
        false
    }

    fn describe(&self, plan: &Plan) -> String {
        let layout = Some(&plan.layouts[plan.nodes[self.input as usize].layout as usize]);
        let names = ExprNames { plan, layout, aggregate: None, parts: None };
        let mut values: Vec<_> = self.values.iter().collect();
        values.sort_by_key(|(text, count)| (std::cmp::Reverse(**count), *text));
        let shown: Vec<String> =
            values.iter().take(SHOWN_VALUES).map(|(text, (_, count))| format!("{text} ({count})")).collect();
        let more = if values.len() > SHOWN_VALUES { ", …" } else { "" };
        let among = if self.sampled == SAMPLED_RECORDS {
            format!(" in the first {SAMPLED_RECORDS} records")
        } else {
            String::new()
        };
        format!(
            "{} was never true; {} was {}{more}{among}",
            names.expr(&self.condition),
            names.expr(&self.subject),
            shown.join(", ")
        )
    }
}

/// Returns the conditions of a node that read only the records of one input.
fn conditions(node: &Node) -> Vec<(NodeId, &Expr)> {
    let by_port: Vec<(u32, Option<&Expr>)> = match &node.op {
        Op::Filter(condition) => vec![(0, Some(condition))],
        Op::Table(table) => vec![(0, table.condition.as_ref())],
        Op::Alarm(alarm) => vec![(0, alarm.when.as_ref())],
        Op::Merge(branches) => branches.iter().map(|branch| (branch.input, branch.condition.as_ref())).collect(),
        Op::Join(join) => (0..).zip(join.conditions.iter().map(Option::as_ref)).collect(),
        Op::Sequence(sequence) => sequence.captures().map(|event| (event.input, event.filter.as_ref())).collect(),
        _ => Vec::new(),
    };
    by_port.into_iter().filter_map(|(port, condition)| Some((node.inputs[port as usize], condition?))).collect()
}

/// Returns a string comparison's subject and the constants that it is compared with.
fn compared_texts(condition: &Expr) -> Option<(&Expr, Vec<Value>)> {
    use Builtin::{Contains, EndsWith, Like, Matches, StartsWith};
    let (subject, constant) = match condition {
        Expr::Binary(BinOp::Eq, a, b) if matches!(**a, Expr::Const(_)) => (&**b, &**a),
        Expr::Binary(BinOp::Eq, a, b) | Expr::In(a, b) => (&**a, &**b),
        Expr::Call(Contains | StartsWith | EndsWith | Like | Matches, arguments) => {
            (arguments.first()?, arguments.get(1)?)
        }
        _ => return None,
    };
    let texts = match constant {
        Expr::Const(Value::Array(items)) => items.to_vec(),
        Expr::Const(value) => vec![value.clone()],
        _ => return None,
    };
    // A user's function could run for long, and an observer cannot be cancelled.
    let calls_function = subject.map(&|part| matches!(part, Expr::CallFn(..)).then_some(Expr::EventTime)) != *subject;
    (matches!(texts.first(), Some(Value::Str(_))) && !calls_function).then_some((subject, texts))
}

impl StepWatch {
    /// Must be called before the pipeline starts.
    pub fn start(plan: &Arc<Plan>, env: &Arc<RunEnvironment>, reports_all: bool) -> Arc<StepWatch> {
        let limit = if reports_all { COMPARISONS } else { DEFAULT_COMPARISONS };
        let found = RefCell::new(Vec::<TextComparison>::new());
        for (node, (input, condition)) in
            (0..).zip(&plan.nodes).flat_map(|(id, node)| conditions(node).into_iter().map(move |of| (id, of)))
        {
            condition.map(&|part| {
                let mut found = found.borrow_mut();
                let is_new = found.len() < limit
                    && !found.iter().any(|of| (of.node, of.input, &of.condition) == (node, input, part));
                if let Some((subject, texts)) = compared_texts(part).filter(|_| is_new) {
                    let condition = part.clone();
                    let subject = subject.clone();
                    let texts = texts.chunks(1).map(loose).collect();
                    let values = HashMap::new();
                    found.push(TextComparison {
                        node,
                        input,
                        condition,
                        subject,
                        texts,
                        kernels: None,
                        sampled: 0,
                        values,
                    });
                }
                matches!(part, Expr::Unary(UnOp::Not, _) | Expr::Lambda(..) | Expr::Apply(..))
                    .then_some(Expr::EventTime)
            });
        }
        let plan = plan.clone();
        let comparisons = Mutex::new(found.into_inner());
        let watch = StepWatch { plan, env: Arc::downgrade(env), reports_all, has_output: false.into(), comparisons };
        let watch = Arc::new(watch);
        env.gauges.watch(watch.clone());
        watch
    }

    /// Returns the counts of the event types and of the written operators. Call it after the run.
    pub fn counts(&self) -> Vec<StepCount> {
        let Some(env) = self.env.upgrade() else { return Vec::new() };
        let plan = &*self.plan;
        let counts = env.gauges.counts();
        let run_ends = env.counters.run_ends.lock();
        let step = |(id, node): (NodeId, &Node)| {
            let taken = counts[id as usize].taken;
            let given = counts[id as usize].given;
            let mut operator = operator_place(plan, id);
            let is_input = matches!(node.op, Op::Input(_));
            if is_input {
                operator = OperatorPlace { stream: String::new(), ..operator };
            } else if operator.line.is_none() && taken == given {
                return None;
            }
            let comparisons = self.comparisons.lock();
            let unmatched = comparisons.iter().filter(|of| of.node == id && of.sampled > 0).map(|of| of.describe(plan));
            let runs = match &node.op {
                Op::Sequence(sequence) if sequence.trends().is_none() => {
                    runs(plan, node, sequence, run_ends.get(&id).unwrap_or(&Vec::new()))
                }
                _ => Vec::new(),
            };
            let given = env.tables.count(id).map_or(given, |rows| rows as u64);
            let is_dead_end = given == 0 && (is_input || taken > 0) && !matches!(node.op, Op::View(_));
            let details = runs.into_iter().chain(unmatched).collect();
            Some(StepCount {
                operator,
                records_in: (!is_input).then_some(taken),
                records_out: given,
                is_dead_end,
                details,
            })
        };
        let mut steps: Vec<(u32, StepCount)> =
            (0..).zip(&plan.nodes).filter_map(|of| Some((of.1.stream, step(of)?))).collect();
        steps.sort_by_key(|(stream, step)| step.records_in.map(|_| *stream));
        steps.into_iter().map(|(_, step)| step).collect()
    }

    /// Appends the steps to a run's summary. `name` is the pipeline's name if there are several.
    pub fn report(&self, reporter: &Reporter, name: Option<&str>) {
        let label = name.map(|name| format!("{name}: ")).unwrap_or_default();
        for line in &self.summary() {
            reporter.report(&format!("{label}  {line}"));
        }
    }

    /// Returns the lines for the summary of a run: all steps if they were asked for, and otherwise the dead ends of a run
    /// that had input but no output.
    fn summary(&self) -> Vec<String> {
        let Some(env) = self.env.upgrade() else { return Vec::new() };
        let mut steps = self.counts();
        let counts = env.gauges.counts();
        let mut sinks = self.plan.nodes.iter().zip(&counts).filter(|(node, _)| node.op.is_sink()).peekable();
        let is_silent = sinks.peek().is_some() && sinks.all(|(_, counts)| counts.taken == 0);
        if self.reports_all {
            return table(&steps);
        } else if !is_silent || !steps.iter().any(|step| step.records_in.is_none() && step.records_out > 0) {
            return Vec::new();
        }
        steps.retain(|step| step.is_dead_end);
        let head =
            "no output; everything stopped here (--steps shows all steps, and rarog why follows one key):".into();
        [head].into_iter().chain(table(&steps)).collect()
    }
}

fn table(steps: &[StepCount]) -> Vec<String> {
    let mut lines = vec![format!("{:>9} {:>9}  {}", "in", "out", "step")];
    for StepCount { operator, records_in, records_out, details, .. } in steps {
        let (taken, place) =
            records_in.map_or((String::new(), "event".into()), |taken| (taken.to_string(), format!("{operator}:")));
        lines.push(format!("{taken:>9} {records_out:>9}  {place} {}", on_one_line(&operator.text)));
        lines.extend(details.iter().map(|detail| format!("{:23}{}", "", on_one_line(detail))));
    }
    lines
}

/// Describes how many runs have reached each step, and how they have ended.
fn runs(plan: &Plan, node: &Node, sequence: &Sequence, ends: &RunEndCounts) -> Vec<String> {
    let graph = StepGraph::of(sequence).unwrap_or_default();
    let progress = graph.progress();
    let counts = ends
        .iter()
        .enumerate()
        .flat_map(|(state, counts)| RunEnd::ALL.into_iter().zip(*counts).map(move |of| (state, of)));
    let is_complete = |end| matches!(end, RunEnd::Matched | RunEnd::Suppressed);
    let mut lines = Vec::new();
    for (alternative, elements) in sequence.alternatives.iter().enumerate() {
        let own = counts.clone().filter(|(state, _)| graph.states[*state].alternative == alternative);
        for (index, element) in elements.iter().enumerate() {
            let needed = index + usize::from(!matches!(element, Element::Absence(_)));
            let reached = own.clone().filter(|(state, (end, _))| is_complete(*end) || progress[*state] >= needed);
            let count: u64 = reached.map(|(_, (_, count))| count).sum();
            let runs = if count == 1 { "run" } else { "runs" };
            lines.push(format!(
                "{count} {runs} reached step {}: {}",
                index + 1,
                composed::element(plan, node, sequence, element)
            ));
        }
    }
    let of_end = |end: RunEnd| {
        let how = match end {
            RunEnd::Matched => "matched",
            RunEnd::Suppressed => "complete but suppressed",
            RunEnd::Expired => "expired (.within)",
            RunEnd::Cancelled => "cancelled (not)",
            RunEnd::Interrupted => "interrupted (strict, .until)",
            RunEnd::Consumed => "consumed (.after_match)",
            RunEnd::Dropped => "dropped (.max_runs)",
            RunEnd::Open => "still open",
        };
        Some(ends.iter().map(|counts| counts[end as usize]).sum::<u64>())
            .filter(|count| *count > 0)
            .map(|count| format!("{count} {how}"))
    };
    let ended: Vec<String> = RunEnd::ALL.into_iter().filter_map(of_end).collect();
    lines.extend((!ended.is_empty()).then(|| format!("runs: {}", ended.join(", "))));
    lines
}
