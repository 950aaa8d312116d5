//! Carries the positions and pending outputs of a checkpoint over to a program that may have been edited.

use crate::checkpoint::{LivePosition, SinkOutputs, SourcePosition};
use crate::output::delivery::writers::OutputWriter;
use crate::source::history::HistoryPosition;
use crate::wiring::Wiring;
use rarog_plan::edit::{Edit, Endpoint, Impact, ImpactKind, OperatorOutcome, PositionKeeper};
use std::collections::BTreeMap;

pub(super) struct CarriedPosition {
    pub position: LivePosition,
    /// See [`Wiring::stored_places`].
    pub places: Vec<Option<usize>>,
    pub impacts: Vec<Impact>,
}

/// `fresh` is the position of a first start. The result keeps the stored clients.
pub(super) fn carry_over(
    saved: &LivePosition,
    fresh: LivePosition,
    outputs: &mut [SinkOutputs],
    operators: &OperatorOutcome,
    wiring: &Wiring,
) -> CarriedPosition {
    let mut places = wiring.stored_places(&saved.sources);
    let old = stored_endpoints(saved, &fresh, &places);
    let new = [&wiring.inputs[..], &fresh.writes].concat();
    let edit = Edit::new(&old, &new, PositionKeeper::Checkpoint);
    let mut pending = BTreeMap::new();
    for SinkOutputs { sink, outputs } in outputs {
        *pending.entry(sink.connector.clone()).or_default() += outputs.len() as u64;
        sink.connector = edit.sink_name(&sink.connector).to_owned();
    }
    let mut impacts = edit.impacts(operators, Some(&pending), None);
    if places.contains(&None) {
        // A position that does not say what it has read can only be found by its name.
        let unknown = (0..).zip(&saved.sources).filter(|(place, source)| {
            source.reads.is_empty() && !source.name.is_empty() && !places.contains(&Some(*place))
        });
        let lost =
            |name| Impact { kind: ImpactKind::LostInput, detail: format!("the position of {name} cannot follow") };
        impacts.extend(unknown.map(|(_, source)| lost(&source.name)));
    }
    let mut partitions = BTreeMap::new();
    for (name, positions) in &saved.partitions {
        let (connector, suffix) = name.split_at(name.find(' ').unwrap_or(name.len()));
        partitions.insert(format!("{}{suffix}", edit.source_name(connector)), positions.clone());
    }
    partitions.retain(|name, _| wiring.sources.iter().any(|end| end.setup.partitions_name() == Some(name)));
    let mut sources = fresh.sources;
    let routes = || wiring.sources.iter().flat_map(|end| end.routes.iter().map(move |route| (end, route)));
    for (_, history) in routes().filter(|(_, route)| route.is_history) {
        if places[history.source as usize].is_some() {
            continue;
        }
        if operators.keeps_any {
            sources[history.source as usize].history =
                Some(Box::new(HistoryPosition { is_read: true, ..HistoryPosition::default() }));
            continue;
        }
        // As at a first start, live input continues where the history ends.
        for live in
            history.subscriptions.iter().filter_map(|number| wiring.plan.subscriptions[*number as usize].history_of)
        {
            for (end, route) in routes().filter(|(_, route)| route.subscriptions.contains(&live)) {
                places[route.source as usize] = None;
                if let Some(positions) = end.setup.partitions_name().and_then(|name| partitions.get_mut(name)) {
                    positions.retain(|position| !end.setup.overlaps(&route.filter, &position.id.topic));
                }
            }
        }
    }
    for ((source, place), all) in sources.iter_mut().zip(&places).zip(wiring.predecessors(&saved.sources)) {
        if let Some(place) = place {
            let all: Vec<&SourcePosition> = all.iter().map(|place| &saved.sources[*place]).collect();
            *source = continued(std::mem::take(source), &saved.sources[*place], &all);
        }
    }
    let mut writers = fresh.writers;
    OutputWriter::inherit(&mut writers, &saved.writers);
    CarriedPosition {
        position: LivePosition { sources, partitions, writes: fresh.writes, writers, ..saved.clone() },
        places,
        impacts,
    }
}

/// A source that has kept its name, which includes any client id, has kept its session.
fn stored_endpoints(saved: &LivePosition, fresh: &LivePosition, places: &[Option<usize>]) -> Vec<Endpoint> {
    let mut reads: Vec<Vec<Endpoint>> = saved.sources.iter().map(|source| source.reads.clone()).collect();
    for (source, place) in fresh.sources.iter().zip(places) {
        let Some((place, now)) = place.zip(source.reads.first()) else { continue };
        if reads[place].is_empty() {
            reads[place].clone_from(&source.reads);
        }
        if saved.sources[place].name == source.name {
            for before in &mut reads[place] {
                before.session = now.session;
            }
        }
    }
    [reads.concat(), saved.writes.clone()].concat()
}

fn continued(fresh: SourcePosition, latest: &SourcePosition, all: &[&SourcePosition]) -> SourcePosition {
    let mut source = SourcePosition { name: fresh.name, reads: fresh.reads, ..latest.clone() };
    if source.name != latest.name {
        source.first_name.get_or_insert_with(|| latest.name.clone());
    }
    if source.name != latest.name && source.history.is_none() && source.reads.iter().any(|end| end.kind == "file") {
        source.files = all.iter().flat_map(|before| before.file_positions()).collect();
        source.former_paths = all.iter().flat_map(|before| before.paths()).collect();
        source.has_horizons = all.iter().all(|before| before.has_horizons);
        source.offset = 0;
    }
    source
}
