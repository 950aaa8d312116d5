//! Collects the metrics of an executor's pipelines.

use super::ExecutorShared;
use super::dead_letters::LetterKind;
use super::supervisor::PipelineSupervisor;
use crate::inspection::pipeline_metrics;
use rarog_api::auth::ApiKeys;
use rarog_api::seams::Clock;
use rarog_api::seams::real::SystemClock;
use rarog_api::types::WorkerMemory;
use rarog_api::wire::{PipelineLoad, PipelineMetrics, WorkerMetrics};
use rarog_model::state::Phase;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(super) fn read(shared: &ExecutorShared) -> WorkerMetrics {
    let supervisors: Vec<Arc<PipelineSupervisor>> = shared.held().supervisors.values().cloned().collect();
    let running = supervisors.iter().filter(|supervisor| supervisor.phase() == Phase::Running).count();
    let pipelines: Arc<[PipelineMetrics]> =
        supervisors.iter().map(|supervisor| of_pipeline(shared, supervisor)).collect();
    let present: u64 = pipelines.iter().map(|pipeline| pipeline.events_in).sum();
    WorkerMetrics {
        checkpoint_parts: Vec::new(),
        events_processed: shared.retired.load(Ordering::Relaxed) + present,
        pipelines_running: u32::try_from(running).unwrap_or(u32::MAX),
        pipelines,
        is_brief: false,
        is_alone: false,
        clock_ms: Some(SystemClock.now_ms()),
        memory: shared.memory.used().map(|used| WorkerMemory { bytes: used.bytes, limit_bytes: used.limit }),
        disk_problem: shared.disk_problem.lock().clone(),
        // Read first, so that the copies are at least as recent.
        peers_as_of_ms: shared.peers.get().and_then(|peers| peers.checkpoints.peers_as_of_ms()),
        unconfirmed_copies: shared.peers.get().map(|peers| peers.checkpoints.unconfirmed()).unwrap_or_default(),
        undeliverable: shared
            .settings
            .dead_letters
            .iter()
            .flat_map(|folders| folders.recent(LetterKind::Output))
            .collect(),
        dead_letters: shared
            .settings
            .dead_letters
            .iter()
            .flat_map(|folders| folders.recent(LetterKind::Input))
            .collect(),
        certificate_seconds_left: shared.settings.net.as_ref().and_then(|net| net.certificate_seconds_left()),
        keys_problem: shared.settings.keys.as_ref().and_then(ApiKeys::reload_problem),
    }
}

pub(super) fn of_pipeline(shared: &ExecutorShared, supervisor: &PipelineSupervisor) -> PipelineMetrics {
    match supervisor.open() {
        Some(open) => {
            let silence = |connector: &str, received| open.idle_time(connector, received).as_secs();
            let metrics =
                pipeline_metrics::read(&open.pipeline, supervisor.pipeline.clone(), supervisor.epoch, &silence);
            let warnings = open.faults.warnings(&open.pipeline, &metrics);
            PipelineMetrics { warnings, spread: open.spread(shared.worker()).map(Box::new), ..metrics }
        }
        None => PipelineMetrics {
            load: PipelineLoad { epoch: supervisor.epoch, ..PipelineLoad::default() },
            ..PipelineMetrics::new(supervisor.pipeline.clone())
        },
    }
}
