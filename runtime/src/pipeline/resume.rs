//! What a live pipeline takes over from a checkpoint: the places of its sources, by their names, and what its connections
//! had taken in.

use crate::checkpoint::{
    self, Checkpoint, CheckpointSettings, Checkpoints, InitialState, InputPosition, LivePosition, NewReplica,
    PreparedState, RedistributedState, ResumePoint, SeenMessages, SharedCheckpoints, SharedContent, SinkOutputs,
    SourcePosition, StandardOutput, StateFit, StatefulProgram, cut_back,
};
use crate::intake::LiveIntake;
use crate::intake::loading::LoadingSource;
use crate::reporter::Reporter;
use crate::wiring::{SourceEndpoint, SourceRoute, Wiring};
use bytes::Bytes;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::StartPoint;
use rarog_lang::plan::{Plan, ReplicaDivision};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Where a live pipeline begins.
#[derive(Default)]
pub struct LiveStart {
    /// Its checkpoints, if it has some.
    pub checkpoints: Option<Arc<Checkpoints>>,
    /// For the engine.
    pub start: StartPoint,
    /// Where the sources of the plan stand, in order.
    pub position: LivePosition,
    /// Standard output, if checkpoints tell how long it is.
    pub standard: Option<Arc<StandardOutput>>,
    /// What became of the states that it goes on with, if the program has changed since.
    pub changes: Option<String>,
    /// What an earlier run has left to deliver.
    pub outputs: Vec<SinkOutputs>,
    /// For each client of the position what an earlier run had taken in.
    pub seen: Vec<SeenMessages>,
    /// Nothing else is to be done: all inputs have ended before.
    pub only_delivers: bool,
}

impl LiveStart {
    /// At the beginning, without checkpoints.
    pub fn fresh(wiring: &Wiring) -> LiveStart {
        let fresh = |name: String| SourcePosition { name, ..SourcePosition::default() };
        let sources = wiring.position_names().into_iter().map(fresh).collect();
        let position = LivePosition { sources, clients: wiring.client_ids(), ..LivePosition::default() };
        LiveStart { position, ..LiveStart::default() }
    }

    /// The sources whose tables are new or edited, and so have to be loaded.
    pub(super) fn loading_sources(&mut self, ends: &mut [SourceEndpoint]) -> Vec<LoadingSource> {
        let mut loading = Vec::new();
        for (inlet, end) in ends.iter_mut().enumerate() {
            let is_for_tables = end.routes.iter().all(SourceRoute::is_for_tables);
            for SourceRoute { source, tables, filter, .. } in &end.routes {
                let Some((limit, table)) =
                    tables.iter().filter_map(|table| Some((table.load?, table.name.clone()))).max()
                else {
                    continue;
                };
                let position = &mut self.position.sources[*source as usize];
                let definitions = tables.iter().fold(0, |all, table| all ^ table.definition);
                position.is_loading |=
                    position.table_definitions.replace(definitions).is_some_and(|before| before != definitions);
                position.is_loading |= tables.iter().any(|table| !self.start.has_state(table.node));
                if position.is_loading {
                    loading.push(LoadingSource { source: *source, inlet, is_for_tables, table, limit });
                } else if !position.has_best_effort_rows {
                    end.setup.skip_snapshot(filter);
                }
            }
        }
        loading
    }
}

/// Opens the checkpoints of a pipeline and goes back to the last one. `several`: others write to standard output, too.
pub fn begin(
    settings: Option<&CheckpointSettings>,
    name: &str,
    wiring: &mut Wiring,
    several: bool,
    reporter: &Reporter,
) -> Result<LiveStart, String> {
    let fresh = LiveStart::fresh(wiring);
    let Some(settings) = settings else {
        let once = wiring.sinks.iter().find(|end| end.setup.delivers_once());
        return once.map_or(Ok(fresh), |end| {
            let connector = &end.name.connector;
            Err(format!(
                "connector {connector}: delivery exactly_once needs checkpoints: give --checkpoint-dir DIR, or leave delivery out"
            ))
        });
    };
    let position = fresh.position;
    if wiring.sources.iter().any(|end| !end.setup.is_repeatable()) {
        return Err(
            "standard input cannot be read again, so there is nothing to go on from; leave out --checkpoint-dir".into(),
        );
    }
    let standard = StandardOutput::of_process();
    let (checkpoints, resumed) = Checkpoints::open(settings, name, &wiring.plan, standard.clone(), reporter)?;
    let (checkpoints, standard) = (Some(checkpoints), (!several).then_some(standard));
    let Some(resumed) = resumed else {
        return Ok(LiveStart { checkpoints, position, standard, ..LiveStart::default() });
    };
    take_over(resumed, name, wiring, LiveStart { checkpoints, position, standard, ..LiveStart::default() }, reporter)
}

/// Continues from the state that another placement of a pipeline has left, or starts without one. The pipeline stores its
/// checkpoints with `shared`, one every so often, or keeps its state in memory.
pub fn go_on(
    state: Option<InitialState>,
    (name, incarnation): (&str, u64),
    wiring: &mut Wiring,
    shared: Option<(Arc<dyn SharedCheckpoints>, Duration)>,
    reporter: &Reporter,
) -> Result<LiveStart, String> {
    let (checkpoints, resumed) = Checkpoints::of_cluster((name, incarnation), &wiring.plan, state, shared, reporter)?;
    let fresh = LiveStart { checkpoints: Some(checkpoints), ..LiveStart::fresh(wiring) };
    let mut start = match resumed {
        None => fresh,
        Some(resumed) => take_over(resumed, name, wiring, fresh, reporter)?,
    };
    start.start.hands_over = wiring.sources.iter().any(|end| end.markers.ends_at.is_some());
    Ok(start)
}

/// Takes over a state for a pipeline that is to begin soon, with a later one. `None`: it has to be taken over when that begins.
pub fn prepare(content: SharedContent, wiring: &Wiring) -> Result<Option<PreparedState>, String> {
    let clock_mode = ClockMode { sources: wiring.idle.len(), replay: false };
    let names = wiring.position_names();
    PreparedState::new(&wiring.plan, content, clock_mode, |saved| numbers(&places(&names, saved)))
}

/// Divides the states that replicas have left anew among others: what the one of this number begins with. `field_before`: by what records
/// were divided so far. `marker`: the topic of the message behind which it begins.
pub fn redistribute(
    old: BTreeMap<usize, SharedContent>,
    wiring: &Wiring,
    (replica, division): (usize, ReplicaDivision<'_>),
    (field_before, marker): (Option<&str>, &str),
) -> Result<Option<RedistributedState>, String> {
    let clients = wiring.client_ids().into_iter().filter(|client| !client.is_empty());
    let markers = clients.map(|client| (client, marker.to_owned())).collect();
    let (sources, markers) = (&wiring.position_names()[..], &markers);
    checkpoint::redistribute(old, &wiring.plan, &NewReplica { replica, division, field_before, sources, markers })
}

/// Prepares a copy of a state for `rarog restore`, and refuses one that does not fit the plan. The pipeline has run on
/// since the copy was made: brokers do not send again what was acknowledged meanwhile, and output files are not cut
/// back. Also says for which operators it has a state.
pub fn put_back(state: &[u8], plan: &Plan) -> Result<(Arc<[u8]>, StateFit), String> {
    let mut checkpoint = Checkpoint::read(state)?;
    let InputPosition::Live(position) = &mut checkpoint.manifest.input else {
        return Err("it is one of a run with --input".into());
    };
    if position.ended {
        return Err("all inputs were read to their ends before it was taken".into());
    }
    position.clients.clear();
    // Those that have not come are known to the pipeline.
    position.markers.clear();
    checkpoint.manifest.outputs.clear();
    // The pipeline has delivered them, or still has them.
    checkpoint.take_outputs()?;
    let fit = StatefulProgram::of(plan).fit(&checkpoint.manifest.operators);
    let state: Arc<[u8]> = checkpoint.bytes().into();
    let begins = InitialState::of(Bytes::from_owner(state.clone()));
    Checkpoints::of_cluster(("", 0), plan, Some(begins), None, &Reporter::new(|_| ()))?;
    Ok((state, fit))
}

/// A copy that was [put back](put_back) as if it had been made where this intake has ended, with outputs that are still to be delivered. What
/// follows is then newer than all that the pipeline has stored since the copy was made.
pub fn go_on_behind(state: &[u8], intake: &LiveIntake, outputs: Vec<SinkOutputs>) -> Result<Arc<[u8]>, String> {
    let mut checkpoint = Checkpoint::read(state)?;
    checkpoint.manifest.chunk = checkpoint.manifest.chunk.max(intake.next_chunk());
    if let InputPosition::Live(position) = &mut checkpoint.manifest.input {
        position.markers = intake.markers();
    }
    checkpoint.add_outputs(outputs);
    Ok(checkpoint.bytes().into())
}

/// For each source the one that it was when a state was written.
fn places(names: &[String], saved: &LivePosition) -> Vec<Option<usize>> {
    names.iter().map(|name| saved.sources.iter().position(|source| source.name == *name)).collect()
}

fn numbers(places: &[Option<usize>]) -> Vec<Option<u32>> {
    places.iter().map(|place| place.map(|place| place as u32)).collect()
}

/// Where a program begins that goes on: its sources find their places by their names.
fn take_over(
    resumed: ResumePoint,
    name: &str,
    wiring: &mut Wiring,
    fresh: LiveStart,
    reporter: &Reporter,
) -> Result<LiveStart, String> {
    let (names, LiveStart { checkpoints, position, standard, .. }) = (wiring.position_names(), fresh);
    let ResumePoint { mut start, input, outputs, seen, sinks, changes } = resumed;
    let InputPosition::Live(saved) = input else {
        return Err(format!(
            "the checkpoints of {name} are those of a run with --input; give another --name or --checkpoint-dir"
        ));
    };
    let left: usize = sinks.iter().map(|sink| sink.outputs.len()).sum();
    if saved.ended && left == 0 {
        return Err("all inputs were read to their ends before; --forget begins anew".into());
    }
    if saved.ended {
        reporter
            .report(&format!("  all inputs were read to their ends before; {left} outputs are still to be confirmed"));
    }
    let places = places(&names, &saved);
    for (name, place) in names.iter().zip(&places) {
        if place.is_none() {
            reporter.report(&format!("  new source, read from where it stands: {name}"));
        }
    }
    for source in saved.sources.iter().filter(|source| !names.contains(&source.name)) {
        reporter.report(&format!("  a source that is not read any more: {}", source.name));
    }
    start.sources = Some(Arc::new(numbers(&places)));
    let sources = places.iter().zip(position.sources);
    let sources = sources.map(|(place, fresh)| place.map_or(fresh, |place| saved.sources[place].clone())).collect();
    let mut recognised = vec![SeenMessages::default(); position.clients.len()];
    for (end, recognised) in wiring.sources.iter_mut().zip(&mut recognised) {
        let client_id = end.setup.session().map(|session| session.client_id);
        end.markers.begins_behind = client_id.as_ref().and_then(|client| saved.markers.get(client).cloned());
        end.markers.begins_behind.iter().for_each(|marker| end.setup.begin_behind(marker));
        if let Some(index) = saved.clients.iter().position(|client| Some(client) == client_id.as_ref()) {
            *recognised = seen.get(index).cloned().unwrap_or_default();
            end.setup.resume(recognised);
        }
    }
    for end in &wiring.sinks {
        let Some(path) = end.setup.file() else { continue };
        let to = outputs.iter().find(|output| Path::new(&output.path) == path);
        let Some(Ok(file)) = to.map(|_| File::options().write(true).open(path)) else { continue };
        if let Some(Err(note)) = to.map(|to| cut_back(&file, &path.display().to_string(), to)) {
            reporter.report(&note);
        }
    }
    Ok(LiveStart {
        checkpoints,
        start,
        only_delivers: saved.ended,
        position: LivePosition { sources, clients: position.clients, ..saved },
        standard,
        changes,
        outputs: sinks,
        seen: recognised,
    })
}
