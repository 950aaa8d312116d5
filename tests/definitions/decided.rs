//! Checks whether the language fully determines a program's result. The order of join rows and matches with the same
//! time and cause is unspecified, as is the order of corrected window results. An order-sensitive operator that reads
//! them is nondeterministic.
//!
//! Value types follow from field names: a field starting with `k` or `v` may hold both 1 and 1.0, which are the same
//! key but print differently.

use crate::definitions::expr::{Agg, Ex};
use crate::definitions::program::{Item, Op, Program, Source, Stream, Window};
use std::collections::BTreeSet;

/// Returns whether the result is independent of all unspecified orders.
pub fn is_deterministic(program: &Program) -> bool {
    is_deterministic_with(program, false)
}

/// Like `is_deterministic`, but for any arrival order. Arrival order determines the order of a window's keys.
pub fn is_deterministic_when_shuffled(program: &Program) -> bool {
    is_deterministic_with(program, true)
}

fn is_deterministic_with(program: &Program, shuffled: bool) -> bool {
    let (mut unordered, mut released): (BTreeSet<&str>, BTreeSet<&str>) = Default::default();
    for index in program.in_order() {
        let stream = &program.streams[index];
        let reads = |names: &BTreeSet<&str>| stream.reads().iter().any(|name| names.contains(name));
        let reads_released = reads(&released);
        let reads_unordered = match &stream.source {
            Source::Late(of) => has_unordered_late_records(program, of, &unordered),
            _ => reads(&unordered),
        };
        let Some(is_unordered) = output_is_unordered(stream, reads_unordered, reads_released, shuffled) else {
            return false;
        };
        if is_unordered {
            unordered.insert(&stream.name);
        }
        if reads_released || releases(stream) {
            released.insert(&stream.name);
        }
    }
    true
}

/// Late records are in the order of the stream's inputs, whatever the order of its results.
fn has_unordered_late_records(program: &Program, of: &str, unordered: &BTreeSet<&str>) -> bool {
    let mut inputs = program.streams.iter().filter(|stream| stream.name == of).flat_map(Stream::reads);
    inputs.any(|input| unordered.contains(input))
}

/// Returns whether the stream releases several records together.
fn releases(stream: &Stream) -> bool {
    stream.ops.iter().any(|op| matches!(op, Op::Window(_)))
        && !stream.ops.iter().any(|op| matches!(op, Op::Aggregate(_)))
}

/// Returns whether the stream's output order is partly unspecified, or `None` if its results depend on an unspecified
/// order.
fn output_is_unordered(stream: &Stream, reads_unordered: bool, reads_released: bool, shuffled: bool) -> Option<bool> {
    let mut unordered = match &stream.source {
        Source::One(_) | Source::Merge(_) | Source::Late(_) => reads_unordered,
        Source::Join(_) => true,
        Source::Sequence(_) if reads_unordered => return None,
        Source::Sequence(_) => true,
    };
    let mut keyed = false;
    let mut windowed = false;
    for op in &stream.ops {
        match op {
            Op::PartitionBy(keys) => {
                if unordered && keys.iter().any(|key| may_print_differently(&key.value)) {
                    return None;
                }
                keyed = true;
            }
            Op::Distinct(..) | Op::Limit(_) | Op::Remember(..) if unordered => return None,
            Op::Window(Window::Count { .. }) if unordered => return None,
            Op::Window(_) => {
                windowed = true;
                unordered |= keyed && (shuffled || stream.allowed_lateness() > 0);
            }
            Op::Aggregate(items) => {
                if unordered && !(windowed && items.iter().all(is_order_independent)) {
                    // Records within a keyed window are ordered if the stream's input is.
                    let inside =
                        windowed && !reads_unordered && !matches!(stream.source, Source::Join(_) | Source::Sequence(_));
                    if !inside {
                        return None;
                    }
                }
                // Records that were released together are partitioned by key and may come back in any order.
                unordered |= keyed && reads_released;
            }
            _ => {}
        }
    }
    Some(unordered)
}

/// Returns whether equal values of the expression may print differently.
fn may_print_differently(value: &Ex) -> bool {
    match value {
        Ex::Name(name) | Ex::Of(_, name) => name.starts_with(['k', 'v']),
        _ => true,
    }
}

fn is_order_independent(item: &Item) -> bool {
    fn free(value: &Ex) -> bool {
        match value {
            Ex::Agg(Agg::First | Agg::Last | Agg::Ema(_) | Agg::Collect, _) => false,
            Ex::Ranked(..) => false,
            Ex::Filtered(call, _) => free(call),
            Ex::Agg(Agg::TopK(_), Some(argument)) => !may_print_differently(argument),
            Ex::Bin(_, left, right) => free(left) && free(right),
            Ex::If(condition, yes, no) => free(condition) && free(yes) && free(no),
            Ex::Not(inner) | Ex::Neg(inner) | Ex::IsNull(inner) => free(inner),
            _ => true,
        }
    }
    free(&item.value)
}
