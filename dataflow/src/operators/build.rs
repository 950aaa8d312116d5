//! Builds the operator of a plan node.

use super::keyed::contract::KeyedState;
use super::window::grid::Grid;
use super::window::segment::{SegmentBounds, SegmentWindow};
use super::{
    aggregate, alarm, alert, distinct, enrich, filter, join, limit, lookup, merge, print, process, project, remember,
    retype, score, sequence, table, timer, watermark, window,
};
use crate::batch::{Chunk, Rows};
use crate::interface::{Operator, OperatorContext, StatelessOperator};
use rarog_plan::plan::{Expr, NodeId, Op, Plan, Window};
use std::sync::Arc;

/// Returns the ports at which an operator ignores the rows that fail a condition, with that condition.
pub(crate) fn port_conditions(plan: &Plan, id: NodeId) -> Vec<(usize, Expr)> {
    let node = &plan.nodes[id as usize];
    match &node.op {
        Op::Filter(condition) => vec![(0, condition.clone())],
        Op::Sequence(of) if plan.key_clock(id).is_none() => sequence::port_conditions(of, &node.inputs),
        _ => Vec::new(),
    }
}

/// Builds the operator of a node. Inputs are built by the source, and views on the thread that runs them.
pub(super) fn build_operator(context: &OperatorContext) -> Result<Box<dyn Operator + Send>, String> {
    Ok(match &context.node().op {
        Op::Merge(branches) => Box::new(merge::Merge::new(branches, context)),
        Op::Timer { interval, initial_delay, event } => {
            Box::new(timer::Timer::new(*interval, *initial_delay, event.clone(), context))
        }
        Op::Filter(condition) => Box::new(filter::Filter::new(condition, context)),
        Op::Project { items, event } => Box::new(project::Project::new(items, event.clone(), context)),
        Op::Retype(event) => Box::new(retype::Retype::new(event.clone())),
        Op::Window { window: Window::Count { size, slide }, key, aggregate, .. } => {
            Box::new(window::count::CountWindow::new(*size, *slide, key, aggregate.as_ref(), context))
        }
        Op::Window { .. } | Op::Join(_) | Op::Sequence(_) | Op::Alarm(_) => build_keyed(context)?,
        Op::AggregateReleased { key, aggregate } => {
            Box::new(aggregate::released::AggregateReleased::new(key, aggregate, context))
        }
        Op::ReleasedFilter(condition) => Box::new(window::released_filter::ReleasedFilter::new(condition, context)),
        Op::AggregateRunning { key, aggregate } => {
            Box::new(aggregate::running::AggregateRunning::new(key, aggregate, context))
        }
        Op::Distinct { by, within, per_window, corrected, forgets, keys } => {
            let inherited = (*keys > 0).then(|| distinct::InheritedValues::new(by.len() - keys));
            Box::new(distinct::Distinct::new(by, *within, *corrected, *per_window, *forgets, inherited, context))
        }
        Op::Limit(n) => Box::new(limit::Limit::new(*n)),
        Op::KeyedLimit { n, key } => Box::new(limit::KeyedLimit::new(*n, key, context)),
        Op::Process { function, args, carried } => Box::new(process::Process::new(*function, args, carried, context)),
        Op::Print(items) => Box::new(print::Print::new(items, context)),
        Op::Log { level, message, data } => {
            Box::new(print::Log::new(level.clone(), message.as_ref(), data.as_ref(), context))
        }
        Op::Alert { .. } => Box::new(alert::Alert),
        Op::Send { .. } | Op::Emit | Op::Clocks(_) => Box::new(PassThrough),
        Op::Table(table) => Box::new(table::Table::new(table, context)),
        Op::Lookup(lookup) => Box::new(lookup::Lookup::new(lookup, context)),
        Op::Changes(changes) => Box::new(table::changes::TableChanges::new(changes, context)),
        Op::Score(score) => Box::new(score::Score::new(score, context)?),
        Op::Enrich(enrich) => Box::new(enrich::Enrich::new(enrich, context)),
        Op::Remember(remember) => Box::new(remember::Remember::new(remember, context)),
        Op::Reorder { key } => Box::new(watermark::reorder::Reorder::new(key, context)),
        Op::View(_) | Op::Input(_) | Op::Late { .. } => {
            return Err(format!("operator {} of the plan cannot run in this build", context.node));
        }
    })
}

/// Builds an operator that has deadlines for its keys.
pub(super) fn build_keyed(context: &OperatorContext) -> Result<Box<dyn KeyedState + Send>, String> {
    Ok(match &context.node().op {
        Op::Join(join) => Box::new(join::Join::new(join, context)),
        Op::Sequence(sequence) => Box::new(sequence::Sequence::new(sequence, context)?),
        Op::Alarm(of) => Box::new(alarm::Alarms::new(of, context)),
        op => build_window(op, context)?,
    })
}

fn build_window(op: &Op, context: &OperatorContext) -> Result<Box<dyn KeyedState + Send>, String> {
    let Op::Window { window, key, aggregate, allowed_lateness, releases_again, empty, .. } = op else {
        return Err(format!("operator {} of the plan is not a window", context.node));
    };
    let aggregate = aggregate.as_ref();
    let grid = match window {
        Window::Time { size, slide } => Grid::new(*size, *slide),
        Window::Calendar(calendar) => Grid::of_calendar(calendar)?,
        Window::Session { gap } => {
            return Ok(Box::new(window::session::SessionWindow::new(*gap, key, aggregate, context)));
        }
        Window::LimitedSession { gap, max } => {
            let bounds = SegmentBounds { gap: Some(*gap), max: Some(*max) };
            return Ok(Box::new(SegmentWindow::new(bounds, None, key, aggregate, context)));
        }
        Window::WhileSame { value, max } => {
            let bounds = SegmentBounds { gap: None, max: *max };
            return Ok(Box::new(SegmentWindow::new(bounds, Some(value), key, aggregate, context)));
        }
        Window::Count { .. } => return Err(format!("operator {} of the plan has no deadlines", context.node)),
    };
    let lateness = *allowed_lateness;
    Ok(match aggregate {
        Some(aggregate) if grid.tumbles() && lateness == 0 && empty.is_none() && !aggregate.holds_values() => {
            Box::new(window::tumbling::TimeWindow::new(grid, key, aggregate, context))
        }
        Some(aggregate) => {
            Box::new(window::sliding::SlidingWindow::new(grid, lateness, *empty, key, aggregate, context))
        }
        None => Box::new(window::time_release::TimeRelease::new(grid, lateness, *releases_again, key, context)),
    })
}

/// Passes rows on: outputs are taken by the collector, which reads the same edge.
struct PassThrough;

impl StatelessOperator for PassThrough {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, _: &OperatorContext) -> Option<Rows> {
        ports.pop().flatten()
    }
}
