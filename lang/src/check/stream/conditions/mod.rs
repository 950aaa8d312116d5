//! Lints for filters that never pass, and for alarms that cannot be raised or cleared as they say.

mod facts;
mod solver;

use crate::check::problems::Problems;
use crate::describe::{ExprNames, constant, duration, input_layout};
use crate::diagnostic::{Diagnostic, Severity};
use crate::eval::interpreter::{EmptyRecord, Evaluator};
use crate::plan::{Alarm, Element, Expr, Node, NodeId, Op, Plan, Sequence, StreamId, Window};
use crate::value::Value;
use facts::{Fact, FactCause, KnownRecords, PeriodTotal, RecordAnalysis, function_ranges};
use solver::Goal;
pub(super) use solver::is_possible;
use std::collections::HashSet;

/// The step budget for evaluating a condition without records.
const STEPS: u32 = 1000;

/// Why a condition cannot have a value.
enum Obstacle {
    /// It contradicts itself.
    Itself,
    /// With a description of the values that are possible.
    Domain(String),
    Filter(NodeId),
    NotEmpty(NodeId),
}

struct ConditionLints<'p> {
    plan: &'p Plan,
    analysis: RecordAnalysis<'p>,
}

/// `with_constants` has the streams that read a global. Another value of it may be meant, so they get only warnings.
pub fn check(plan: &Plan, with_constants: &HashSet<StreamId>, problems: &mut Problems) {
    let lints = ConditionLints { plan, analysis: RecordAnalysis::of(plan) };
    let mut is_configured = Vec::new();
    for (id, node) in (0..).zip(&plan.nodes) {
        let reads_constants = with_constants.contains(&node.stream) && !matches!(node.op, Op::Input(_));
        is_configured.push(reads_constants || node.inputs.iter().any(|input| is_configured[*input as usize]));
        let warnings = match &node.op {
            Op::Filter(condition) if lints.analysis.is_written_filter(node) => vec![lints.filter(node, condition)],
            Op::Alarm(alarm) => vec![lints.alarm(node, alarm), lints.silence(node, alarm)],
            Op::Sequence(sequence) => vec![lints.steps(node, sequence)],
            _ => continue,
        };
        for warning in warnings.into_iter().flatten() {
            let is_uncertain = warning.is_refusal() && is_configured[id as usize];
            problems.report(if is_uncertain {
                Diagnostic { code: "W0520", severity: Severity::Warning, ..warning }
            } else {
                warning
            });
        }
    }
}

/// Returns why no record can satisfy all goals.
fn obstacle(known: &KnownRecords, goals: &[Goal]) -> Option<Obstacle> {
    if !is_possible(goals) {
        return Some(Obstacle::Itself);
    }
    let ranges: Vec<Fact> = goals.iter().flat_map(|(condition, _)| function_ranges(condition)).collect();
    let mut goals = goals.to_vec();
    let fact = ranges.iter().chain(known.facts.iter().map(|fact| &**fact)).find(|fact| {
        goals.push((&fact.condition, true));
        !is_possible(&goals)
    })?;
    Some(match fact.cause {
        FactCause::Filter(node) => Obstacle::Filter(node),
        FactCause::NotEmpty(node) => Obstacle::NotEmpty(node),
        FactCause::Domain => Obstacle::Domain(domain(&fact.condition)),
    })
}

fn checks_ranges(node: &Node) -> bool {
    matches!(&node.op, Op::Alarm(alarm) if alarm.checks.as_ref().is_some_and(|checks| !checks.ranges.is_empty()))
}

fn domain(condition: &Expr) -> String {
    match condition {
        Expr::And(a, b) => format!("{} and {}", domain(a), domain(b)),
        Expr::Binary(op, _, bound) => format!("{} {}", op.symbol(), domain(bound)),
        Expr::In(_, values) => format!("in {}", domain(values)),
        Expr::Const(value) => constant(value),
        _ => "…".into(),
    }
}

impl ConditionLints<'_> {
    fn input(&self, node: &Node, port: u32) -> &KnownRecords {
        &self.analysis.nodes[node.inputs[port as usize] as usize]
    }

    /// An alarm that checks its ranges also sees them empty.
    fn alarm_input(&self, node: &Node) -> KnownRecords {
        let mut known = self.input(node, 0).clone();
        if checks_ranges(node) {
            known.facts.retain(|fact| !matches!(fact.cause, FactCause::NotEmpty(of) if self.is_remember(of)));
        }
        known
    }

    fn is_remember(&self, node: NodeId) -> bool {
        matches!(self.plan.nodes[node as usize].op, Op::Remember(_))
    }

    /// Formats an expression over the records of a node's first input.
    fn text(&self, node: &Node, expr: &Expr) -> String {
        ExprNames { plan: self.plan, layout: input_layout(self.plan, node), aggregate: None, parts: None }.expr(expr)
    }

    fn filter_text(&self, filter: NodeId) -> String {
        let node = &self.plan.nodes[filter as usize];
        if let Op::Filter(condition) = &node.op { self.text(node, condition) } else { "…".into() }
    }

    /// Returns the window that also has results for periods without records.
    fn with_empty(&self, node: NodeId) -> String {
        match &self.plan.nodes[node as usize].op {
            Op::Window { window: Window::Time { size, slide }, .. } => {
                let sliding = if size == slide { String::new() } else { format!(", sliding: {}", duration(*slide)) };
                format!("add empty: to the window: `.window({}{sliding}, empty: {})`", duration(*size), empty(*size))
            }
            Op::Window { window: Window::Calendar(calendar), .. } => {
                format!("add `empty: {}` to the window", empty(calendar.period.length().1))
            }
            op => {
                let length = if let Op::Remember(remember) = op { remember.own_expiry() } else { None };
                let size = length.unwrap_or(MINUTE);
                let sliding = if size > MINUTE { format!(", sliding: {}", duration(size / 5)) } else { String::new() };
                format!(
                    "count in a time window instead: `.window({}{sliding}, empty: {}) .aggregate(…)`",
                    duration(size),
                    empty(size)
                )
            }
        }
    }

    /// Returns the code, reason and help for a condition that is never true.
    fn explain(&self, obstacle: Obstacle) -> (&'static str, String, String) {
        match obstacle {
            Obstacle::Itself => {
                ("E0822", "it contradicts itself".into(), "if one of its parts is enough, join them with `or`".into())
            }
            Obstacle::Domain(values) => (
                "E0822",
                format!("the value that it tests is always {values}"),
                "compare it with one of those values, or change the operator that computes it".into(),
            ),
            Obstacle::Filter(filter) => (
                "E0822",
                format!("all its records have passed `{}`", self.filter_text(filter)),
                "remove that filter, or read the records before it".into(),
            ),
            Obstacle::NotEmpty(node) => (
                "E0818",
                "the count is never 0, because there is no result without a record".into(),
                format!("{}; or detect missing events with `.alarm(silent: 5m)`", self.with_empty(node)),
            ),
        }
    }

    fn never_true(&self, node: &Node, port: u32, condition: &Expr, subject: &str) -> Option<Diagnostic> {
        // A constant is a switch.
        if matches!(condition, Expr::Const(_)) {
            return None;
        }
        let known =
            &if matches!(node.op, Op::Alarm(_)) { self.alarm_input(node) } else { self.input(node, port).clone() };
        let (code, reason, help) = self.explain(obstacle(known, &[(&known.translate(condition)?, true)])?);
        Some(Diagnostic::new(code, node.span, format!("{subject}: {reason}")).help(help))
    }

    fn filter(&self, node: &Node, condition: &Expr) -> Option<Diagnostic> {
        self.never_true(node, 0, condition, "this condition is never true")
    }

    fn steps(&self, node: &Node, sequence: &Sequence) -> Option<Diagnostic> {
        let events = sequence.alternatives.iter().flatten().flat_map(Element::events).chain(&sequence.nots);
        let subject = "the condition of a step is never true";
        events.into_iter().find_map(|event| self.never_true(node, event.input, event.filter.as_ref()?, subject))
    }

    fn alarm(&self, node: &Node, alarm: &Alarm) -> Option<Diagnostic> {
        let written = alarm.when.as_ref().filter(|when| !matches!(when, Expr::Const(_)))?;
        if let Some(warning) = self.never_true(node, 0, written, "when: never raises this alarm") {
            return Some(warning);
        }
        let known = &self.alarm_input(node);
        let when = known.translate(written)?;
        let clear = match &alarm.clear {
            Some(Expr::Const(_)) => return None,
            Some(clear) => Some(known.translate(clear)?),
            None => None,
        };
        let clears: Vec<Goal> = clear.iter().map(|clear| (clear, true)).chain([(&when, false)]).collect();
        if let Some(obstacle) = obstacle(known, &clears) {
            return Some(self.never_clears(node, alarm, obstacle));
        }
        self.without_records(node, alarm, &when).or_else(|| {
            let clear = clear.as_ref()?;
            let overlaps = is_possible(&[(&when, true), (clear, true)]);
            let has_band = is_possible(&[(&when, false), (clear, false)]);
            let message = "clear: has no effect, because it is true whenever when: is false";
            let help = "for hysteresis, put the limit of clear: on the normal side: `when: x > 8.0, clear: x < 7.0`";
            (overlaps && !has_band).then(|| Diagnostic::new("W0518", node.span, message).help(help))
        })
    }

    fn never_clears(&self, node: &Node, alarm: &Alarm, obstacle: Obstacle) -> Diagnostic {
        let (reason, help) = match obstacle {
            Obstacle::Itself if alarm.clear.is_some() => (
                "when: is true whenever clear: is, and wins".into(),
                "clear: describes the normal state: `when: x > 8.0, clear: x < 7.0`".into(),
            ),
            Obstacle::Itself => {
                ("when: is always true".into(), "if all of its parts must hold, join them with `and`".into())
            }
            Obstacle::Filter(filter) => {
                let filter = self.filter_text(filter);
                let when = alarm.when.as_ref().map(|when| self.text(node, when)).unwrap_or_default();
                (
                    format!("the filter `{filter}` drops the records that would clear it"),
                    format!("remove that filter, and let the alarm decide: `.alarm(when: {when})`"),
                )
            }
            Obstacle::NotEmpty(source) => {
                ("the count is never 0, because there is no result without a record".into(), self.with_empty(source))
            }
            Obstacle::Domain(_) => {
                let (_, reason, help) = self.explain(obstacle);
                (reason, help)
            }
        };
        Diagnostic::new("E0823", node.span, format!("this alarm never clears: {reason}")).help(help)
    }

    /// W0522: the alarm should change when a count falls to 0, but no record says so.
    fn without_records(&self, node: &Node, alarm: &Alarm, when: &Expr) -> Option<Diagnostic> {
        let is_checked = |total: &PeriodTotal| checks_ranges(node) && self.is_remember(total.node);
        let total = |symbol: u32| self.analysis.totals[symbol as usize].filter(|total| !is_checked(total));
        let totals: Vec<PeriodTotal> = when.columns().into_iter().filter_map(total).collect();
        let shortest = totals.iter().min_by_key(|total| total.length)?;
        let at_rest = |is_zero: fn(PeriodTotal) -> bool| {
            let when = when.map(&|part| match part {
                Expr::Column(symbol) if total(*symbol).is_some_and(is_zero) => Some(Expr::Const(Value::Int(0))),
                Expr::Column(_) => Some(Expr::Const(Value::Null)),
                _ => None,
            });
            Evaluator::new(self.plan.functions.as_slice()).with_steps(STEPS).eval(&when, &EmptyRecord)
        };
        let outcome = if alarm.silent.is_none() && at_rest(|_| true) == Value::Bool(true) {
            "is not raised"
        } else if totals.iter().any(|total| total.needs_silence)
            && at_rest(|total| total.needs_silence) == Value::Bool(false)
        {
            "stays active"
        } else {
            return None;
        };
        let cause = match self.plan.nodes[shortest.node as usize].op {
            Op::Remember(_) => {
                "a trailing aggregate has a result only when a record arrives, unless it covers that record and the \
                 alarm follows it with the same keys and without a filter"
            }
            _ => "an empty window produces no result",
        };
        let message = format!("this alarm {outcome} when its records stop: {cause}");
        Some(Diagnostic::new("W0522", node.span, message).help(self.with_empty(shortest.node)))
    }

    /// W0523: `silent:` is shorter than what its input can show.
    fn silence(&self, node: &Node, alarm: &Alarm) -> Option<Diagnostic> {
        let silent = alarm.silent?;
        let interval = self.input(node, 0).interval.filter(|interval| *interval > silent)?;
        let message =
            format!("silent: raises every key, because the window has a result only every {}", duration(interval));
        let help =
            format!("write `silent: {}`, or let another alarm read the events", duration(interval.saturating_mul(2)));
        Some(Diagnostic::new("W0523", node.span, message).help(help))
    }
}

const MINUTE: i64 = 60_000_000_000;

/// Suggests an `empty:` for windows of this size.
fn empty(size: i64) -> String {
    duration(if size <= 30 * MINUTE { 60 * MINUTE } else { size.saturating_mul(3) })
}
