//! Saves the positions of partitioned sources.

use super::IntakeState;

/// Updates the positions to those after the last chunk that was cut.
pub(super) fn save(state: &mut IntakeState) {
    for (source, until) in state.sources.iter().zip(&state.taken) {
        if let Some(source) = source.messages().as_deref().and_then(|source| source.partitioned()) {
            state.position.partitions.insert(source.name().into(), source.positions(*until));
        }
    }
}
