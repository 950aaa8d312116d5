//! Prepares the sources and sinks of a live pipeline, before they are opened.

use super::host::HostCheckpointing;
use super::options::PipelineOptions;
use super::resume::LiveStart;
use super::sinks;
use crate::checkpoint::{Checkpoints, SourcePosition, StandardOutput};
use crate::reader::dataset::Dataset;
use crate::run::report::RunContext;
use crate::source::MergeScope;
use crate::support::error::{InputError, PipelineError};
use crate::wiring::{SourceRoute, Wiring};
use rarog_connectors::access::Resource;
use rarog_connectors::certificate_expiry::CertificateExpiry;
use rarog_connectors::connector::FileRecovery;
use rarog_plan::edit::ALERT;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Checks the sources, and tells them and the sinks where the pipeline resumes.
pub(super) fn prepare_endpoints(
    name: &str,
    wiring: &mut Wiring,
    beginning: &LiveStart,
    context: &RunContext,
    options: &PipelineOptions,
) -> Result<(), PipelineError> {
    let LiveStart { checkpoints, start, checkpointed_at, .. } = beginning;
    if !options.is_paused && !beginning.only_delivers {
        check_globs(wiring, &beginning.position.sources)?;
    }
    context.output.begin(start.chunk > 0 && beginning.changes.is_none());
    if sinks::is_periodic(checkpoints.as_deref(), options) {
        let resumed = checkpointed_at.map(|ns| SystemTime::UNIX_EPOCH + Duration::from_nanos(ns.max(0) as u64));
        for end in &mut wiring.sources {
            end.setup.set_checkpointed(resumed);
        }
    }
    prepare_files(name, wiring, start.chunk, checkpoints.as_deref(), options)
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

pub(super) fn servers(wiring: &Wiring) -> BTreeMap<Arc<str>, String> {
    let of_sources = wiring.sources.iter().map(|end| (end.name.connector.clone(), end.setup.describe()));
    let of_sinks = wiring.sinks.iter().map(|end| (end.name.connector.clone(), end.setup.describe()));
    of_sources.chain(of_sinks).filter(|(connector, address)| **connector != *ALERT && !address.is_empty()).collect()
}

pub(super) fn certificates(wiring: &mut Wiring) -> BTreeMap<Arc<str>, CertificateExpiry> {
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

pub(super) fn merge_scope(options: &PipelineOptions) -> MergeScope {
    if options.member.is_some() { MergeScope::Member } else { MergeScope::All }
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
pub(super) fn storing(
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
