//! Stream dependencies: topological order and cycle detection.

use crate::ast::{
    AstOp, ExprKind, PatternExpr, PatternExprKind, SequenceStep, StepClause, StepTarget, StreamDecl, StreamSource,
};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Every name that a stream reads.
pub(super) fn reads(stream: &StreamDecl) -> Vec<&Arc<str>> {
    let mut names = Vec::new();
    match &stream.source {
        StreamSource::Merge(_, inputs) | StreamSource::Join(_, _, inputs) => {
            names.extend(inputs.iter().map(|input| &input.source.name));
        }
        StreamSource::Late(_, name) => names.push(&name.name),
        StreamSource::Sequence(_, steps) => {
            for (_, step) in steps {
                collect_step_names(step, &mut names);
            }
        }
        StreamSource::Step(step) => collect_step_names(step, &mut names),
        StreamSource::Pattern(pattern) => collect_pattern_names(pattern, &mut names),
        StreamSource::Timer(..) | StreamSource::Unsupported(_) => {}
    }
    for op in &stream.ops {
        if let AstOp::Then(_, step) | AstOp::Not(_, step) = op {
            collect_step_names(step, &mut names);
        }
        if let AstOp::Call(word, args) = op
            && &*word.name == "lookup"
            && let Some(ExprKind::Name(table)) = args.first().map(|arg| &arg.value.kind)
        {
            names.push(table);
        }
    }
    names.extend(super::alarm::commands_of(stream).map(|(name, _)| name));
    names
}

fn collect_step_names<'s>(step: &'s SequenceStep, names: &mut Vec<&'s Arc<str>>) {
    match &step.target {
        StepTarget::Name(name) => names.push(&name.name),
        StepTarget::Group(group) => collect_pattern_names(group, names),
    }
    for clause in &step.clauses {
        if let StepClause::Until(_, end) = clause {
            collect_step_names(end, names);
        }
    }
}

/// Collects the names that a pattern reads.
pub(super) fn collect_pattern_names<'s>(pattern: &'s PatternExpr, names: &mut Vec<&'s Arc<str>>) {
    match &pattern.kind {
        PatternExprKind::Seq(parts) | PatternExprKind::And(parts, _) | PatternExprKind::Or(parts, _) => {
            for part in parts {
                collect_pattern_names(part, names);
            }
        }
        PatternExprKind::Step(step) => collect_step_names(step, names),
    }
}

/// The streams in dependency order, and any cycles. Streams of equal depth are in source order.
pub(super) struct TopologicalOrder {
    pub streams: Vec<usize>,
    /// Each cycle starts with its earliest declared stream.
    pub cycles: Vec<Vec<usize>>,
}

/// Sorts the streams topologically. `uses[i]` lists the streams that stream `i` reads.
pub(super) fn order(uses: &[Vec<usize>]) -> TopologicalOrder {
    let mut readers: Vec<Vec<usize>> = vec![Vec::new(); uses.len()];
    let mut open: Vec<usize> = vec![0; uses.len()];
    for (reader, used) in uses.iter().enumerate() {
        for &used in used {
            readers[used].push(reader);
            open[reader] += 1;
        }
    }
    // Sort by longest path from a source, then by source order, so that a record's effects propagate breadth-first.
    let mut ready: BTreeSet<usize> = (0..uses.len()).filter(|stream| open[*stream] == 0).collect();
    let mut streams = Vec::with_capacity(uses.len());
    while !ready.is_empty() {
        let mut next = BTreeSet::new();
        for stream in std::mem::take(&mut ready) {
            streams.push(stream);
            for &reader in &readers[stream] {
                open[reader] -= 1;
                if open[reader] == 0 {
                    next.insert(reader);
                }
            }
        }
        ready = next;
    }
    let left: BTreeSet<usize> = (0..uses.len()).filter(|stream| open[*stream] > 0).collect();
    let cycles = find_cycles(uses, &left);
    streams.extend(left);
    TopologicalOrder { streams, cycles }
}

/// Finds cycles among the unsorted streams by following dependencies until a stream repeats.
fn find_cycles(uses: &[Vec<usize>], left: &BTreeSet<usize>) -> Vec<Vec<usize>> {
    let mut cycles = Vec::new();
    let mut done: BTreeSet<usize> = BTreeSet::new();
    for &start in left {
        let mut path: Vec<usize> = Vec::new();
        let mut positions: HashMap<usize, usize> = HashMap::new();
        let mut at = Some(start);
        while let Some(stream) = at.filter(|stream| !done.contains(stream)) {
            if let Some(&position) = positions.get(&stream) {
                let mut cycle = path.split_off(position);
                let first =
                    cycle.iter().enumerate().min_by_key(|(_, stream)| **stream).map_or(0, |(position, _)| position);
                cycle.rotate_left(first);
                cycles.push(cycle.clone());
                path.extend(cycle);
                break;
            }
            positions.insert(stream, path.len());
            path.push(stream);
            at = uses[stream].iter().copied().find(|used| left.contains(used) && !done.contains(used));
        }
        done.extend(path);
    }
    cycles
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_come_first() {
        let order = order(&[vec![2], vec![], vec![1], vec![]]);
        assert_eq!(order.streams, [1, 3, 2, 0]);
        assert!(order.cycles.is_empty());
    }

    #[test]
    fn equal_depth_keeps_source_order() {
        assert_eq!(super::order(&[vec![4], vec![2], vec![], vec![], vec![]]).streams, [2, 3, 4, 0, 1]);
    }

    #[test]
    fn cycle_starts_at_first_declaration() {
        let found = order(&[vec![], vec![3], vec![1], vec![2], vec![4], vec![1]]);
        assert_eq!(found.cycles, [vec![1, 3, 2], vec![4]]);
    }
}
