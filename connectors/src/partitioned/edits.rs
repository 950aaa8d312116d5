//! Carries positions over to edited subject filters, which are partitions with common offsets. Pure.
//!
//! A filter starts at the lowest offset that any of its subjects needs, and skips the others up to their floors.

use crate::partitions::{PartitionId, PartitionPosition};
use std::sync::Arc;

/// Returns the position of a filter that takes its subjects over from `earlier` ones. Other subjects begin at `start`.
pub(super) fn inherited(id: PartitionId, mut earlier: Vec<&PartitionPosition>, start: u64) -> PartitionPosition {
    earlier.sort_by_key(|position| position.rank);
    let mut floors: Vec<(Arc<str>, u64)> = Vec::new();
    for position in &earlier {
        floors.extend(position.floors.iter().map(|(filter, floor)| (filter.clone(), position.offset.max(*floor))));
        floors.push((position.id.topic.clone(), position.offset));
    }
    floors.push((id.topic.clone(), start));
    PartitionPosition {
        id,
        offset: floors.iter().map(|(_, floor)| *floor).fold(start, u64::min),
        clock: earlier.iter().filter_map(|position| position.clock).min(),
        origin: earlier.iter().find_map(|position| position.origin.clone()),
        floors,
        ..PartitionPosition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_edit_keeps_the_floors_of_the_first() {
        let id = |filter: &str| PartitionId { topic: filter.into(), partition: 0 };
        let first = PartitionPosition { id: id("a.b"), offset: 50, ..PartitionPosition::default() };
        let second = inherited(id("a.*"), vec![&first], 1);
        assert_eq!(second.offset, 1);
        let third = inherited(id(">"), vec![&PartitionPosition { offset: 20, ..second }], 90);
        let floor = |wanted: &str| third.floors.iter().find(|(filter, _)| **filter == *wanted).unwrap().1;
        assert_eq!([third.offset, floor("a.b"), floor("a.*"), floor(">")], [20, 50, 20, 90]);
    }
}
