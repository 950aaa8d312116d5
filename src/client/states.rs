//! `rarog checkpoint` and `rarog restore`: copies of what the operators of a pipeline hold.

use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use crate::args::{CheckpointArgs, RestoreArgs};
use crate::failure::Failure;
use crate::{files, stdout};
use axum::http::Method;
use rarog_control::api::types::{CheckpointTaken, RestoreReport, RestoreRequest, RestoredOperators, StateDocument};
use rarog_control::seams::private;
use rarog_control::units::size;
use serde_json::json;
use std::fs;
use std::path::PathBuf;

pub fn checkpoint(args: &CheckpointArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let PipelineUrl { path, pipeline, .. } = names::place(&client, &args.pipeline)?;
    let CheckpointTaken { checkpoint, .. } =
        client.ensure(Method::POST, &format!("{path}/checkpoint"), Some(&json!({})))?;
    let state = checkpoint.state().map_err(Failure::failed)?;
    let name = pipeline.rsplit('/').next().unwrap_or_default();
    let file = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.checkpoint")));
    // Whoever is interrupted keeps the one from before.
    let mut unfinished = file.clone().into_os_string();
    unfinished.push(".unfinished");
    let written = private::write(unfinished.as_ref(), &state).and_then(|()| fs::rename(&unfinished, &file));
    written.map_err(|error| Failure::usage(files::cannot_write(&file, &error)))?;
    stdout::print(&format!("{pipeline} in {}, {}\n", file.display(), size(Some(state.len() as u64))));
    Ok(())
}

/// Lets a pipeline go on with one.
pub fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let state = fs::read(&args.file).map_err(|error| Failure::usage(files::cannot_read(&args.file, &error)))?;
    let PipelineUrl { path, pipeline, .. } = names::place(&client, &args.pipeline)?;
    let body = json!(RestoreRequest { checkpoint: StateDocument::of(&state), force: args.force });
    let restored: RestoreReport = client.ensure(Method::POST, &format!("{path}/restore"), Some(&body))?;
    stdout::print(&format!("{pipeline} resumes from {}\n{}", args.file.display(), operators(&restored.operators)));
    Ok(())
}

/// What became of each operator with state, in the words of `rarog run`.
fn operators(restored: &RestoredOperators) -> String {
    let RestoredOperators { kept, new, dropped } = restored;
    let became = [("kept", kept), ("new, starts without state", new), ("dropped with its state", dropped)];
    let lines = became.iter().flat_map(|(what, all)| all.iter().map(move |operator| format!("  {what}: {operator}\n")));
    lines.collect()
}
