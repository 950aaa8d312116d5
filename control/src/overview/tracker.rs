//! Derives rates, history and timeline events by comparing successive observations.
//!
//! This module is pure: the time is passed in. Invariant: a removed pipeline leaves only its timeline entries.

use super::counters::CounterWindow;
use super::outline::ProgramOutline;
use super::series::Series;
use super::timeline::Timeline;
use super::{Observation, ObservedMove, ObservedPipeline};
use rarog_api::types::{
    Activity, CheckpointSummary, History, Moment, PipelineName, PipelineStatus, Problem, ServerKind, TimelineKind,
};
use rarog_model::ids::{CoordinatorId, EpochNumber, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The delay before a server problem without a start time is reported. Elections and restarts finish sooner.
const GRACE_PERIOD_MS: u64 = 1_500;

/// The first dead letter after this long without any creates a timeline entry.
const QUIET_MS: u64 = 300_000;

/// A worker that nobody watches skips one observation for this many pipelines.
const PIPELINES_PER_SKIP: usize = 100;
const MAX_SKIPS: usize = 9;
/// How long a worker counts as watched after a request.
const WATCHED_MS: u64 = 10_000;

/// The latest observation, with values derived from earlier ones.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub at: Moment,
    /// The observation without its pipelines and moves. All its problems have a start time.
    pub server: Observation,
    /// Sorted by name.
    pub pipelines: Vec<PipelineSnapshot>,
    pub activity: Option<Activity>,
    /// The count for the last hour.
    pub dead_letters: u64,
}

/// A pipeline in a snapshot.
#[derive(Debug)]
pub(super) struct PipelineSnapshot {
    pub observed: ObservedPipeline,
    pub activity: Option<Activity>,
    /// The count for the last hour, and the time of the latest dead letter.
    pub dead_letters: (u64, Moment),
    /// When its number of results was last seen to change.
    pub last_result: Option<Moment>,
    /// Messages per second in and out, in the order of the connectors in its metrics.
    pub messages: Vec<[f64; 2]>,
    /// The last error of each connector, and when it was last seen.
    pub errors: BTreeMap<String, (String, Moment)>,
    /// Computed on first use and cached until the program changes.
    pub outline: Arc<OnceLock<ProgramOutline>>,
}

pub(super) struct Tracker {
    pub snapshot: Arc<Snapshot>,
    /// The time since which the tracker has seen every event.
    began: Moment,
    pipelines: BTreeMap<Uuid, TrackedPipeline>,
    series: Series,
    pub timeline: Timeline,
    /// Server problems by subject, with their start time and whether they are in the timeline.
    problems: BTreeMap<String, (Moment, bool)>,
    moves: BTreeSet<Uuid>,
    leader: Option<CoordinatorId>,
    last_request_ms: u64,
    /// The times of the observations that were skipped since the last one.
    skipped: Vec<u64>,
}

struct TrackedPipeline {
    name: PipelineName,
    source: Arc<str>,
    outline: Arc<OnceLock<ProgramOutline>>,
    epoch: EpochNumber,
    status: (PipelineStatus, Moment),
    /// Whether the timeline has an unresolved problem for this pipeline.
    has_problem: bool,
    /// The epoch of the most recently received counters. It may briefly lag behind the current epoch.
    counting_epoch: EpochNumber,
    counters: CounterWindow,
    /// The placement's dead letter count. `None` if the pipeline predates this process and has not reported yet.
    dead_letters: Option<u64>,
    last_dead_letter: Option<Moment>,
    /// The placement's number of results, and when it last changed.
    results: u64,
    last_result: Option<Moment>,
    errors: BTreeMap<String, (String, Moment)>,
    series: Series,
}

impl Tracker {
    pub fn new(first: Observation, now_ms: u64, timeline: Timeline) -> Tracker {
        let mut tracker = Tracker {
            snapshot: Arc::default(),
            began: Moment(now_ms),
            pipelines: BTreeMap::new(),
            series: Series::new(now_ms),
            timeline,
            problems: BTreeMap::new(),
            moves: BTreeSet::new(),
            leader: None,
            last_request_ms: 0,
            skipped: Vec::new(),
        };
        tracker.update(first, now_ms);
        tracker
    }

    /// Returns whether the observation that is due is skipped. The next one then stands for it in the history.
    pub fn try_skip(&mut self, now_ms: u64) -> bool {
        let is_watched = now_ms.abs_diff(self.last_request_ms) < WATCHED_MS;
        let allowed = (self.pipelines.len() / PIPELINES_PER_SKIP).min(MAX_SKIPS);
        if self.snapshot.server.kind != ServerKind::Worker || is_watched || self.skipped.len() >= allowed {
            return false;
        }
        self.skipped.push(now_ms);
        true
    }

    /// Returns whether the snapshot is too old to answer the request.
    pub fn note_request(&mut self, now_ms: u64) -> bool {
        self.last_request_ms = now_ms;
        !self.skipped.is_empty()
    }

    /// Processes the next observation.
    pub fn update(&mut self, mut server: Observation, now_ms: u64) {
        let now = Moment(now_ms);
        if server.kind == ServerKind::Coordinator && self.leader.is_none() {
            // Until it has seen a leader, a coordinator may not know about existing pipelines.
            self.began = now;
        }
        server.check_metrics();
        self.track_problems(&mut server.problems, now);
        self.track_leader(&server, now);
        let skipped = std::mem::take(&mut self.skipped);
        let mut before = std::mem::take(&mut self.pipelines);
        let mut pipelines = Vec::new();
        let mut all = None::<Activity>;
        let mut dead_letters = 0;
        for mut observed in std::mem::take(&mut server.pipelines) {
            let mut tracked =
                before.remove(&observed.id).unwrap_or_else(|| self.start_tracking(&observed, server.kind, now));
            tracked.track_changes(&mut observed, &mut self.timeline, now);
            let new_letters = tracked.count(&observed, &mut self.timeline, now);
            let activity = tracked.activity(&observed, now);
            tracked.series.fill(&skipped, activity.as_ref());
            tracked.series.add(now_ms, activity.as_ref(), new_letters);
            dead_letters += new_letters;
            let snapshot = tracked.snapshot(observed, now);
            if let Some(activity) = snapshot.activity {
                *all.get_or_insert_default() += activity;
            }
            self.pipelines.insert(snapshot.observed.id, tracked);
            pipelines.push(snapshot);
        }
        pipelines.sort_by(|a, b| (&a.observed.group, &a.observed.name).cmp(&(&b.observed.group, &b.observed.name)));
        let gone = if server.kind == ServerKind::Coordinator { "deleted" } else { "left this worker" };
        for tracked in before.into_values() {
            self.timeline.add(now, TimelineKind::Deployment, Some(tracked.name), gone);
        }
        self.track_moves(std::mem::take(&mut server.moves));
        self.timeline.trim(now_ms);
        // If pipelines are running but not reporting, the activity is unknown rather than zero.
        let none_runs = pipelines.iter().all(|of| of.observed.status != PipelineStatus::Running);
        let activity = all.or(none_runs.then(Activity::default));
        self.series.fill(&skipped, activity.as_ref());
        self.series.add(now_ms, activity.as_ref(), dead_letters);
        self.snapshot =
            Arc::new(Snapshot { at: now, server, pipelines, activity, dead_letters: self.series.dead_letters() });
    }

    /// Returns the history of the server or of one pipeline, or `None` if the pipeline does not exist.
    pub fn history(&self, pipeline: Option<Uuid>) -> Option<History> {
        let series = match pipeline {
            Some(id) => &self.pipelines.get(&id)?.series,
            None => &self.series,
        };
        Some(History { timeline: self.timeline.entries(pipeline), ..series.history(self.snapshot.at) })
    }

    /// Starts tracking a newly observed pipeline.
    fn start_tracking(&mut self, observed: &ObservedPipeline, kind: ServerKind, now: Moment) -> TrackedPipeline {
        // A cluster knows when a group was deployed, not when a pipeline was added to it.
        let is_new = now.0 > self.began.0 + 4 * GRACE_PERIOD_MS || observed.deployed >= self.began;
        let at = if is_new && observed.deployed.0 + 4 * GRACE_PERIOD_MS < now.0 { now } else { observed.deployed };
        let what = if kind == ServerKind::Coordinator { "deployed" } else { "started" };
        self.timeline.add(at, TimelineKind::Deployment, Some(observed.named()), what);
        TrackedPipeline {
            name: observed.named(),
            source: observed.source.clone(),
            outline: Arc::default(),
            epoch: observed.epoch,
            status: (observed.status, now),
            has_problem: false,
            counting_epoch: 0,
            counters: CounterWindow::default(),
            dead_letters: (is_new || kind != ServerKind::Coordinator).then_some(0),
            last_dead_letter: None,
            results: 0,
            last_result: None,
            errors: BTreeMap::new(),
            series: Series::new(now.0),
        }
    }

    /// Sets the start time of server problems and removes those that may be transient.
    fn track_problems(&mut self, problems: &mut Vec<Problem>, now: Moment) {
        let mut before = std::mem::take(&mut self.problems);
        problems.retain_mut(|problem| {
            let (since, is_reported) = before.remove(&problem.subject).unwrap_or((problem.since.unwrap_or(now), false));
            let counts = is_reported || problem.since.is_some() || now.0 >= since.0 + GRACE_PERIOD_MS;
            if counts && !is_reported {
                self.timeline.add(since, TimelineKind::Fault, None, &problem.what);
            }
            problem.since = Some(since);
            self.problems.insert(problem.subject.clone(), (since, counts));
            counts
        });
        for (subject, _) in before.into_iter().filter(|(_, (_, is_reported))| *is_reported) {
            self.timeline.add(now, TimelineKind::Recovery, None, &format!("resolved: {subject}"));
        }
    }

    fn track_leader(&mut self, server: &Observation, now: Moment) {
        let Some(leader) = server.coordinators.iter().find(|coordinator| coordinator.is_leader) else { return };
        if let Some(before) = self.leader.replace(leader.id).filter(|before| *before != leader.id) {
            let what = format!("coordinator {} replaced coordinator {before} as leader", leader.id);
            self.timeline.add(now, TimelineKind::Move, None, &what);
        }
    }

    fn track_moves(&mut self, moves: Vec<ObservedMove>) {
        let known = std::mem::replace(&mut self.moves, moves.iter().map(|of| of.id).collect());
        for ObservedMove { at, pipeline, description: what, .. } in moves.iter().filter(|of| !known.contains(&of.id)) {
            if let Some(tracked) = self.pipelines.get(pipeline) {
                self.timeline.add(*at, TimelineKind::Move, Some(tracked.name.clone()), what);
            }
        }
    }
}

impl TrackedPipeline {
    /// Records changes to the program and status.
    fn track_changes(&mut self, observed: &mut ObservedPipeline, timeline: &mut Timeline, now: Moment) {
        if !Arc::ptr_eq(&self.source, &observed.source) {
            if self.source != observed.source {
                timeline.add(now, TimelineKind::Deployment, Some(observed.named()), "program changed");
                (self.outline, self.errors) = Default::default();
            }
            self.source = observed.source.clone();
        }
        // A new placement may have other connectors under the same names.
        if std::mem::replace(&mut self.epoch, observed.epoch) != observed.epoch {
            self.outline = Arc::default();
        }
        let is_changed = self.status.0 != observed.status;
        if is_changed {
            self.status = (observed.status, now);
        }
        let since = *observed.since.get_or_insert(self.status.1);
        if observed.status.is_problem() && (is_changed || !self.has_problem) {
            let because = observed.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            let what = format!("{}{because}", observed.status.name());
            timeline.add(since, TimelineKind::Fault, Some(observed.named()), &what);
            self.has_problem = true;
        } else if observed.status == PipelineStatus::Running && std::mem::take(&mut self.has_problem) {
            timeline.add(now, TimelineKind::Recovery, Some(observed.named()), "running again");
        }
    }

    /// Records the counters and returns the number of new dead letters.
    fn count(&mut self, observed: &ObservedPipeline, timeline: &mut Timeline, now: Moment) -> u64 {
        let mut dead_letters = 0;
        if let Some(metrics) = &observed.metrics {
            // Older leaders do not forward the epoch.
            let epochs = [std::mem::replace(&mut self.counting_epoch, metrics.load.epoch), metrics.load.epoch];
            if epochs[0] != epochs[1] && !epochs.contains(&0) {
                (self.counters, self.dead_letters) = (CounterWindow::default(), self.dead_letters.map(|_| 0));
            }
            self.counters.record(metrics, now.0);
            if std::mem::replace(&mut self.results, metrics.events_out) != metrics.events_out {
                self.last_result = (metrics.events_out > 0).then_some(now);
            }
            let before = self.dead_letters.replace(metrics.dead_letters).unwrap_or(metrics.dead_letters);
            dead_letters = metrics.dead_letters.checked_sub(before).unwrap_or(metrics.dead_letters);
            for connector in metrics.all_connectors() {
                if let Some(error) = &connector.last_error {
                    self.errors.insert(connector.connector_name.clone(), (error.clone(), now));
                }
            }
        }
        if dead_letters > 0 && self.last_dead_letter.replace(now).is_none_or(|last| last.0 + QUIET_MS < now.0) {
            let what = "started producing dead letters";
            timeline.add(now, TimelineKind::Fault, Some(observed.named()), what);
        }
        dead_letters
    }

    fn activity(&self, observed: &ObservedPipeline, now: Moment) -> Option<Activity> {
        self.counters.activity(now.0).filter(|_| observed.metrics.is_some())
    }

    fn snapshot(&self, mut observed: ObservedPipeline, now: Moment) -> PipelineSnapshot {
        let stored = observed.metrics.as_ref().and_then(|metrics| metrics.load.checkpoint);
        let own = stored.map(|(at_ms, bytes)| CheckpointSummary { at: Moment(at_ms), bytes, copies: Vec::new() });
        observed.checkpoint = observed.checkpoint.take().or(own);
        let connectors = observed.metrics.as_ref().map_or(0, |metrics| metrics.all_connectors().count());
        PipelineSnapshot {
            activity: self.activity(&observed, now),
            dead_letters: (self.series.dead_letters(), self.last_dead_letter.unwrap_or_default()),
            last_result: self.last_result,
            messages: (0..connectors).map(|connector| self.counters.messages(connector, now.0)).collect(),
            errors: self.errors.clone(),
            outline: self.outline.clone(),
            observed,
        }
    }
}
