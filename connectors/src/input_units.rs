//! Groups the `.from` of a connector into units that different workers can read.

use crate::settings::{ConnectorSettings, ORDERED_WITH};

/// Maps each `.from`, given with its filter, to the index of the first `.from` in its unit. Two uses of a connector
/// share a unit if a message can match both, or if the program needs them in order.
pub fn input_units(uses: &[(&ConnectorSettings, &str)], overlaps: impl Fn(&str, &str) -> bool) -> Vec<usize> {
    let mut units: Vec<usize> = Vec::with_capacity(uses.len());
    for (index, (settings, filter)) in uses.iter().enumerate() {
        let order = settings.get(ORDERED_WITH);
        let is_related = |(other, of_other): &(&ConnectorSettings, &str)| {
            other.connector == settings.connector
                && (overlaps(filter, of_other) || order.is_some() && order == other.get(ORDERED_WITH))
        };
        let related: Vec<usize> =
            uses.iter().zip(&units).filter(|(of, _)| is_related(of)).map(|(_, unit)| *unit).collect();
        let first = related.iter().copied().fold(index, usize::min);
        for unit in units.iter_mut().filter(|unit| related.contains(unit)) {
            *unit = first;
        }
        units.push(first);
    }
    units
}
