//! Opens a live pipeline: its sinks, its intake and host, and then its sources.

use super::{LivePipeline, sinks};
use crate::checkpoint::SourcePosition;
use crate::checkpoint::{Checkpoints, StandardOutput};
use crate::intake::alarms::AlarmBoard;
use crate::intake::units::InputUnits;
use crate::intake::{self, LiveIntake, Wakers};
use crate::order::SourceGraph;
use crate::output::delivery::output_id::ProducerIdentity;
use crate::output::delivery::progress::DeliveryProgress;
use crate::output::sink::OpenSink;
use crate::output::sink::resend::Resends;
use crate::pipeline::host::{HostCheckpointing, HostEnds, HostParts, PipelineHost};
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::resume::LiveStart;
use crate::pipeline::sending::{ConnectorEnds, OutputSender};
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::reader::dataset::Dataset;
use crate::reader::merge::chunk_scale;
use crate::recording::RecordingHeader;
use crate::recording::observers::{IntakeObservers, ObservedIntake};
use crate::run::enrichment::Enrichment;
use crate::run::report::{RunContext, RunReport};
use crate::source::MergeScope;
use crate::source::history::HistoryProgress;
use crate::support::error::InputError;
use crate::support::error::PipelineError;
use crate::support::reporter::Reporter;
use crate::support::secrets::Secrets;
use crate::support::stop::Stop;
use crate::wiring::SourceRoute;
use crate::wiring::{EndpointName, SourceEndpoint, Wiring};
use parking_lot::Mutex;
use rarog_connectors::access::Resource;
use rarog_connectors::certificate_expiry::CertificateExpiry;
use rarog_connectors::connector::Incident;
use rarog_connectors::error::OpenError;
use rarog_connectors::file::FileRecovery;
use rarog_dataflow::decode::RecordRouter;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{Counters, PipelineJob};
use rarog_dataflow::spill::RunSpill;
use rarog_plan::edit::ALERT;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Instant;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

impl LivePipeline {
    /// Opens the sinks and then the sources, without waiting for brokers.
    pub fn open(
        name: &str,
        mut wiring: Wiring,
        mut beginning: LiveStart,
        context: &RunContext,
        options: &PipelineOptions,
    ) -> Result<(Arc<LivePipeline>, PipelineJob), PipelineError> {
        assert!(beginning.parts.is_none(), "the parts of the checkpoint have been read");
        let loading = if options.stands_by { Vec::new() } else { beginning.loading_sources(&mut wiring.sources) };
        let LiveStart {
            checkpoints,
            start,
            position,
            standard,
            changes,
            outputs,
            seen,
            only_delivers,
            checkpointed_at,
            gaps,
            ..
        } = beginning;
        if !options.is_paused && !only_delivers {
            check_globs(&wiring, &position.sources)?;
        }
        context.output.begin(start.chunk > 0 && changes.is_none());
        let places = position.sources.clone();
        let is_periodic = sinks::is_periodic(checkpoints.as_deref(), options);
        if is_periodic {
            let resumed = checkpointed_at.map(|ns| SystemTime::UNIX_EPOCH + Duration::from_nanos(ns.max(0) as u64));
            for end in &mut wiring.sources {
                end.setup.set_checkpointed(resumed);
            }
        }
        let records = position.sources.iter().map(|source| source.records).collect();
        prepare_files(name, &mut wiring, start.chunk, checkpoints.as_deref(), options)?;
        let recording_header = RecordingHeader::new(&wiring, options.partition.clone());
        let storing = storing(&wiring, checkpoints.clone(), standard);
        let graph = Arc::new(SourceGraph::new(&wiring));
        let units = match &options.member {
            Some(member) => Some(member.units.clone()),
            None => options.wants_members.then(|| InputUnits::assign(&wiring, &graph.relations, 1, is_periodic)),
        };
        let has_divided_ids = units.is_some();
        let servers = servers(&wiring);
        let certificates = certificates(&mut wiring);
        let Wiring { plan, sources, sinks, requests, sending, idle, warnings, remote_tables, .. } = wiring;
        let secrets = &context.secrets;
        let source_names: Vec<EndpointName> = sources.iter().map(|end| end.name.clone()).collect();
        let label = if options.several { format!("{name}: ") } else { String::new() };
        for warning in &warnings {
            context.reporter.report(&format!("{label}warning: {warning}"));
        }
        let stop = Arc::new(Stop::default());
        let wakers = Arc::new(Wakers::default());
        let is_resumed = start.chunk > 0;
        let member = options.member.clone();
        let holds_receipts =
            member.is_some() || checkpoints.as_ref().is_some_and(|checkpoints| !checkpoints.is_on_demand());
        let progress = Arc::new(DeliveryProgress::starting_at(start.chunk, holds_receipts, seen));
        let incarnation = checkpoints.as_ref().map_or(u64::from(options.forget), |checkpoints| checkpoints.incarnation);
        let identity = options.identity.unwrap_or_else(|| ProducerIdentity::new(name, incarnation));
        let trouble = failure(context, options, &label, stop.clone(), wakers.clone(), checkpoints.as_deref());
        let report =
            RunReport::new(plan.clone(), options.several.then(|| name.into()), context.clone(), checkpoints.clone());
        let report = Arc::new(report.posting_alerts());
        let file = context.dead.clone();
        let reports =
            sinks::reports(&progress, &report, &wakers, file, trouble.clone(), secrets.clone(), Resends::new(&sending));
        let resends = reports.resends.clone();
        let watch = ConnectionWatch {
            label: label.clone(),
            reporter: redacting(secrets, &context.reporter),
            trouble: trouble.clone(),
            notice: options.notice.clone(),
            incidents: Arc::default(),
        };
        if !gaps.is_empty() {
            watch.incidents.add("at its start", Incident::InputGap(gaps.join("; ")), Instant::now());
        }
        let workers = member.as_ref().map_or(1, |member| member.layout.processes);
        let alarms = plan.alarms().next().map(|_| Arc::new(AlarmBoard::new(workers, options.notice.clone())));
        let (stored, newest_stored) = watch::channel(None);
        let sinks = sinks::open(sinks, outputs, &plan, checkpoints.as_ref(), &watch, &reports, options);
        let sinks = Arc::new(sinks.map_err(|error| secrets.redact(error))?);
        if let Some(checkpoints) = &checkpoints {
            let progress = progress.clone();
            let sinks = Arc::downgrade(&sinks);
            let trouble = Arc::downgrade(&trouble);
            notify_on_stored(checkpoints, progress, sinks, trouble, stored, options, wakers.clone());
        }
        let clock_mode = ClockMode { sources: idle.len(), replay: false };
        let budget = options.retention.as_ref().filter(|_| member.is_none());
        let retention = budget.map(|budget| budget.retention(clock_mode, start.state_bytes()));
        let counters = Arc::new(Counters {
            retention: retention.clone(),
            alarms: alarms.as_ref().map(|_| Arc::default()),
            slice_rows: options.chunk_rows,
            spill: RunSpill::new(options.spill.clone()),
            ..Counters::new(&plan)
        });
        let observers = Arc::new(IntakeObservers::default());
        let history_progress = Arc::new(HistoryProgress::new(watch.log_hook()));
        let parts = intake::IntakeParts {
            history_progress: history_progress.clone(),
            incident: watch.incident_hook("history".into()),
            observers: observers.clone(),
            loading,
            connectors: source_names.iter().map(|name| name.connector.clone()).collect(),
            routes: sources.iter().map(|end| end.routes.clone()).collect(),
            graph,
            merge_scope: merge_scope(&sources, options),
            clock: options.clock.clone(),
            checkpointed_at,
            log: watch.log_hook(),
            progress: progress.clone(),
            wakers,
            gate: sinks::gate(sinks.clone(), trouble.clone()),
            end_gate: sinks::end_gate(sinks.clone(), trouble.clone()),
            chunk_rows: options.chunk_rows.unwrap_or(intake::CHUNK_ROWS * chunk_scale(workers)),
            pace: counters.pace.clone(),
            checkpoints: checkpoints.clone(),
            stands_by: options.stands_by,
            keeps_time: options.keeps_time,
            router: options.partition.as_ref().map(|partition| Arc::new(RecordRouter::new(&plan, partition))),
            notice: options.notice.clone(),
            member: member.clone().map(|member| member as _),
            alarms: alarms.clone(),
            divided_ids: units.map(|units| intake::DividedIds { units, identity }),
        };
        let intake = Arc::new(LiveIntake::new(parts, &plan, &idle, start.chunk, position));
        counters
            .fetchers
            .get_or_init(|| super::refetch::fetchers(&plan, &sources, remote_tables, &intake, &observers, secrets));
        sinks::watch_input(&sinks, &intake);
        stop_with(&context.stop, &stop, Arc::downgrade(&intake));
        let on_failure = trouble.clone();
        let ends = ConnectorEnds {
            plan: plan.clone(),
            senders: OutputSender::of_nodes(&plan, sending),
            sinks: sinks.clone(),
            progress: progress.clone(),
            sink_reports: reports,
            identity,
            source_names: source_names.clone(),
            retention,
            has_divided_ids,
            outputs_changed: sinks::on_change(checkpoints.as_ref(), options),
            positions: Mutex::new(records),
            takes_slice: sinks::slice_gate(sinks.clone(), trouble.clone(), stop.clone()),
            current: Mutex::default(),
        };
        let host = Arc::new(PipelineHost::new(HostParts {
            ends: HostEnds::Connectors(Box::new(ends)),
            report: report.clone(),
            context: context.clone(),
            on_failure: Box::new(move |message| on_failure.fail(PipelineError::Unusable(message))),
            storing,
            enrichment: Enrichment::open(&plan, requests, context, &observers)?,
            recorders: observers.clone(),
            member: member.clone(),
            alarms: counters.alarms.clone().zip(alarms.clone()),
        }));
        let job = PipelineJob {
            plan: plan.clone(),
            host: host.clone(),
            counters: counters.clone(),
            intake: Arc::new(ObservedIntake { intake: intake.clone(), observers: observers.clone() }),
            clock_mode,
            start,
        };
        let pipeline = Arc::new(LivePipeline {
            name: name.into(),
            plan,
            stop,
            intake,
            host,
            recorders: observers,
            recording_header,
            report,
            counters,
            sinks,
            source_names,
            resends,
            servers,
            certificates,
            connecting: Mutex::default(),
            progress,
            trouble,
            incidents: watch.incidents.clone(),
            history_progress,
            alarms,
            newest_stored: is_periodic.then_some(newest_stored),
            context: context.clone(),
            label,
            checkpoints,
            member,
            notice: options.notice.clone(),
            is_resumed,
            is_paused: options.is_paused,
            checkpointed_at,
            clock: options.clock.clone(),
        });
        pipeline.member.iter().try_for_each(|member| member.attach(&pipeline)).map_err(OpenError::Spawn)?;
        if only_delivers {
            if let Some(checkpoints) = &pipeline.checkpoints {
                checkpoints.resume_after_end();
            }
            pipeline.stop.request();
        }
        pipeline.connect(sources, places, watch, options.clone())?;
        Ok((pipeline, job))
    }
}

/// Fails for a glob without the files that it needs, before the pipeline counts as started or stores a checkpoint.
fn check_globs(wiring: &Wiring, positions: &[SourcePosition]) -> Result<(), InputError> {
    for end in &wiring.sources {
        let history = positions[end.routes[0].source as usize].history.as_ref();
        if let Some(set) = end.setup.files()
            && set.is_glob()
            && history.is_none_or(|history| !history.is_read)
        {
            Dataset::default().list(set)?;
        }
    }
    Ok(())
}

fn servers(wiring: &Wiring) -> BTreeMap<Arc<str>, String> {
    let of_sources = wiring.sources.iter().map(|end| (end.name.connector.clone(), end.setup.describe()));
    let of_sinks = wiring.sinks.iter().map(|end| (end.name.connector.clone(), end.setup.describe()));
    of_sources.chain(of_sinks).filter(|(connector, address)| **connector != *ALERT && !address.is_empty()).collect()
}

fn certificates(wiring: &mut Wiring) -> BTreeMap<Arc<str>, CertificateExpiry> {
    let of_sources = wiring.sources.iter_mut().map(|end| (&end.name, end.setup.resources()));
    let of_sinks = wiring.sinks.iter_mut().map(|end| (&end.name, end.setup.resources()));
    let of_requests = wiring.requests.iter_mut().map(|end| (&end.name, end.setup.resources()));
    let mut all = BTreeMap::new();
    for (name, resources) in of_sources.chain(of_sinks).chain(of_requests) {
        for resource in resources {
            if let Resource::Certificates(path) = resource {
                all.insert(name.connector.clone(), CertificateExpiry::of_chain(path));
            }
        }
    }
    all
}

fn merge_scope(sources: &[SourceEndpoint], options: &PipelineOptions) -> MergeScope {
    if options.member.is_some() {
        MergeScope::Member
    } else if options.partition.is_some() || sources.iter().any(|end| end.payloads.is_some()) {
        MergeScope::Replica
    } else {
        MergeScope::All
    }
}

/// Enables sorting in the sources, and passes the resume point to the sinks.
fn prepare_files(
    name: &str,
    wiring: &mut Wiring,
    next_chunk: u64,
    checkpoints: Option<&Checkpoints>,
    options: &PipelineOptions,
) -> Result<(), PipelineError> {
    let mut of_streams = wiring.sources.iter_mut().filter(|end| !end.routes.iter().all(SourceRoute::is_for_tables));
    if options.sorts
        && let Some(end) = of_streams.find_map(|end| (!end.setup.sort()).then_some(&end.name))
    {
        let reason = match end.kind {
            "postgres" => format!("--sort does not apply to connector {}; add ORDER BY to its query", end.connector),
            _ => format!("--sort needs files that end, but connector {} has no end; use --input", end.connector),
        };
        return Err(PipelineError::Unusable(reason));
    }
    let Some(checkpoints) = checkpoints.filter(|checkpoints| !checkpoints.is_on_demand()) else { return Ok(()) };
    let folder = options.checkpoints.as_ref().map(|settings| settings.dir.clone());
    // On a cluster, a rescaled replica runs beside its predecessor of the same name.
    let pipeline = if folder.is_some() { name.into() } else { format!("{name}{}", checkpoints.incarnation) };
    let recovery = FileRecovery { folder, pipeline, next_chunk, starts_fresh: options.forget };
    for end in &mut wiring.sinks {
        end.setup.recover(&recovery);
    }
    Ok(())
}

/// Collects the output files whose lengths checkpoints record.
fn storing(
    wiring: &Wiring,
    checkpoints: Option<Arc<Checkpoints>>,
    output: Option<Arc<StandardOutput>>,
) -> Option<HostCheckpointing> {
    Some(HostCheckpointing {
        checkpoints: checkpoints?,
        output,
        files: wiring.sinks.iter().filter_map(|end| end.setup.file().map(Path::to_path_buf)).collect(),
    })
}

/// Creates the pipeline's failure slot, which also receives output sync errors.
fn failure(
    context: &RunContext,
    options: &PipelineOptions,
    label: &str,
    stop: Arc<Stop>,
    wakers: Arc<Wakers>,
    checkpoints: Option<&Checkpoints>,
) -> Arc<PipelineFailure> {
    let announce = options.several.then(|| context.reporter.clone());
    let run = context.stop.clone();
    let failure = Arc::new(PipelineFailure::new(stop, run, wakers, announce, label.into(), context.secrets.clone()));
    if let Some(checkpoints) = checkpoints {
        let failure = Arc::downgrade(&failure);
        let told = move |error: &PipelineError| {
            if let Some(it) = failure.upgrade() {
                it.fail(error.clone());
            }
        };
        checkpoints.on_output_lost(Box::new(told));
    }
    failure
}

/// Registers a callback that notifies sources, sinks and the change hook of each stored checkpoint.
fn notify_on_stored(
    checkpoints: &Checkpoints,
    progress: Arc<DeliveryProgress>,
    sinks: Weak<Vec<OpenSink>>,
    trouble: Weak<PipelineFailure>,
    stored: watch::Sender<Option<u64>>,
    options: &PipelineOptions,
    wakers: Arc<Wakers>,
) {
    let notice = options.notice.clone();
    let member = options.member.as_ref().map(Arc::downgrade);
    checkpoints.on_stored(Box::new(move |chunk| {
        if let Some(chunk) = chunk {
            stored.send_modify(|newest| *newest = Some(chunk).max(*newest));
            if let Some(member) = &member {
                if let Some(member) = member.upgrade() {
                    member.release(chunk);
                }
            } else {
                progress.stored(chunk);
                if let Some((sinks, trouble)) = sinks.upgrade().zip(trouble.upgrade()) {
                    sinks::on_checkpoint_stored(&sinks, chunk, &trouble);
                }
            }
        }
        if let Some(notice) = &notice {
            notice();
        }
        // The intake may be waiting to start the next checkpoint.
        wakers.wake();
    }));
}

/// Propagates stop requests from the run to the pipeline, and from the pipeline to its intake.
fn stop_with(of_run: &Arc<Stop>, of_pipeline: &Arc<Stop>, intake: Weak<LiveIntake>) {
    // The intake owns the stop signal through its sinks, so a strong reference would keep all of them alive forever.
    of_pipeline.on_request(move || {
        if let Some(intake) = intake.upgrade() {
            intake.stop();
        }
    });
    let of_pipeline = of_pipeline.clone();
    of_run.on_request(move || of_pipeline.request());
}

/// Wraps a reporter so that it redacts secrets.
fn redacting(secrets: &Secrets, reporter: &Reporter) -> Reporter {
    let secrets = secrets.clone();
    let reporter = reporter.clone();
    Reporter::new(move |line| reporter.report(&secrets.redact_text(line)))
}
