//! `rarog backup` and `rarog restore --cluster`.
//!
//! ```text
//!   file  = magic, frame with the definitions as JSON, a frame for each pipeline in their order
//!   frame = length (u64), crc32 (u32), content
//! ```
//! The frame of a pipeline is what `rarog checkpoint` writes, or empty if it has no state.
//!
//! Invariant: a restored pipeline reads no input before it has its state, because it is deployed paused.

use super::call::{CONNECTORS, ClusterClient, GROUPS};
use super::states::{SelectedReplicas, write_privately};
use super::wait::until_running_with;
use crate::args::{BackupArgs, Cluster};
use crate::failure::Failure;
use crate::{exit, files, stdout};
use axum::http::Method;
use bytes::{Buf, Bytes};
use rarog_control::api::types::{ClusterDefinitions, GroupView, PipelineStatus};
use rarog_control::model::group_request::GroupRequest;
use rarog_control::units::{counted, size};
use rarog_runtime::checkpoint::backup;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

const MAGIC: &[u8] = b"RAROGCB1";

fn write_frame(out: &mut impl Write, content: &[u8]) -> io::Result<()> {
    out.write_all(&(content.len() as u64).to_le_bytes())?;
    out.write_all(&crc32fast::hash(content).to_le_bytes())?;
    out.write_all(content)
}

fn read_frame(file: &mut Bytes) -> Result<Bytes, &'static str> {
    let (Ok(length), Ok(checksum)) = (file.try_get_u64_le(), file.try_get_u32_le()) else {
        return Err("it is truncated");
    };
    let content =
        file.split_to(usize::try_from(length).ok().filter(|length| *length <= file.len()).ok_or("it is truncated")?);
    if crc32fast::hash(&content) == checksum { Ok(content) } else { Err("it is corrupt") }
}

/// Returns the definitions, and the state of each pipeline.
fn parse(mut file: Bytes) -> Result<(ClusterDefinitions, Vec<Bytes>), &'static str> {
    if !file.starts_with(MAGIC) {
        return Err("it was not written by `rarog backup`");
    }
    file.advance(MAGIC.len());
    let definitions: ClusterDefinitions =
        serde_json::from_slice(&read_frame(&mut file)?).map_err(|_| "it is corrupt")?;
    let states = pipelines(&definitions).map(|_| read_frame(&mut file)).collect::<Result<_, _>>()?;
    if file.is_empty() { Ok((definitions, states)) } else { Err("it has trailing data") }
}

/// Returns the names of the groups and pipelines.
fn pipelines(definitions: &ClusterDefinitions) -> impl Iterator<Item = (&str, &str)> {
    definitions.groups.iter().flat_map(|group| group.pipelines.iter().map(|of| (&*group.name, &*of.spec.name)))
}

fn is_stateful(groups: &[GroupView], group: &str, pipeline: &str) -> bool {
    let group = groups.iter().find(|view| view.name == group);
    group.is_none_or(|group| group.pipelines.iter().any(|of| of.name == pipeline && of.stateful))
}

fn summary(definitions: &ClusterDefinitions) -> String {
    format!("{} and {}", counted(definitions.groups.len(), "group"), counted(definitions.connectors.len(), "connector"))
}

pub fn backup(args: &BackupArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let definitions: ClusterDefinitions = client.get("/api/v1/cluster/definitions")?;
    let groups = client.groups()?;
    let cannot_write = |error: io::Error| Failure::usage(files::cannot_write(&args.output, &error));
    let bytes = write_privately(&args.output, |file| {
        let head = json!(definitions).to_string();
        file.write_all(MAGIC).and_then(|()| write_frame(file, head.as_bytes())).map_err(cannot_write)?;
        for (group, pipeline) in pipelines(&definitions) {
            let name = format!("{group}/{pipeline}");
            let mut state = Vec::new();
            match SelectedReplicas::of(&args.cluster, &name).and_then(|selected| selected.export_all()) {
                Ok(copies) => backup::write(&mut state, &copies.iter().map(|copy| &**copy).collect::<Vec<_>>())
                    .map_err(cannot_write)?,
                Err(failure) if failure.code == exit::REFUSED && !is_stateful(&groups, group, pipeline) => {}
                Err(failure) if args.partial => {
                    say_line!("warning: {name} is saved without its state: {}", failure.message)
                }
                Err(failure) => {
                    let message =
                        format!("no backup was written: {name}: {}; --partial leaves its state out", failure.message);
                    return Err(Failure { message, ..failure });
                }
            }
            write_frame(file, &state).map_err(cannot_write)?;
        }
        Ok(())
    })?;
    stdout::print(&format!("{} in {}, {}\n", summary(&definitions), args.output.display(), size(Some(bytes))));
    say_line!("the file contains the secrets of connectors and programs; only your user can read it");
    Ok(())
}

pub(super) fn restore(path: &Path, cluster: &Cluster) -> Result<(), Failure> {
    let refused = |message: String| Failure { code: exit::REFUSED, message };
    let file = std::fs::read(path).map_err(|error| Failure::usage(files::cannot_read(path, &error)))?;
    let (definitions, states) = parse(file.into())
        .map_err(|reason| refused(format!("{} cannot be used, and nothing has changed: {reason}", path.display())))?;
    let client = ClusterClient::of(cluster)?;
    // An interrupted restore leaves paused groups.
    let is_left = |view: &GroupView| {
        view.status == PipelineStatus::Paused && definitions.groups.iter().any(|of| of.name == view.name)
    };
    if let Some(other) = client.groups()?.iter().find(|view| !is_left(view)) {
        return Err(refused(format!(
            "the cluster has the group {}; restore into an empty cluster, or delete its groups",
            other.name
        )));
    }
    for of in &definitions.connectors {
        client.ensure::<Value>(Method::POST, CONNECTORS, Some(&json!(of))).map(drop)?;
    }
    let deploy = |group: &GroupRequest, is_held: bool| {
        let mut group = group.clone();
        for of in &mut group.pipelines {
            of.settings.paused = Some(is_held || of.settings.paused == Some(true));
        }
        client.ensure::<GroupView>(Method::POST, &format!("{GROUPS}?replace=true"), Some(&json!(group)))
    };
    // A restored state is stored only after the sinks have taken its outputs.
    let until_connected = |group: &GroupView| {
        let mut has_said = false;
        until_running_with(&client, cluster, group.id, |detail| {
            if !std::mem::replace(&mut has_said, true) {
                say_line!("waiting for the servers of all groups: {detail}");
            }
        })
    };
    let restore_states = || {
        let groups = definitions.groups.iter().map(|group| deploy(group, true)).collect::<Result<Vec<_>, _>>()?;
        let groups = groups.iter().map(until_connected).collect::<Result<Vec<_>, _>>()?;
        for ((group, pipeline), state) in pipelines(&definitions).zip(states).filter(|(_, state)| !state.is_empty()) {
            // A pipeline without operator state still has the positions of its sources.
            let force = !is_stateful(&groups, group, pipeline);
            let name = format!("{group}/{pipeline}");
            let reports = SelectedReplicas::of(cluster, &name)?.restore(state, force)?;
            for warning in reports.iter().flat_map(|report| &report.warnings).collect::<BTreeSet<_>>() {
                say_line!("warning: {name}: {warning}");
            }
        }
        Ok(())
    };
    restore_states().map_err(|failure: Failure| Failure {
        message: format!("{}; the groups so far are paused: fix the cause and run the command again", failure.message),
        ..failure
    })?;
    for group in &definitions.groups {
        stdout::print(&format!("{}  {}\n", group.name, deploy(group, false)?.status));
    }
    stdout::print(&format!("restored {}\n", summary(&definitions)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{assert_fails, assert_fails_with_any};

    #[test]
    fn rejects_truncation_and_bit_flips() {
        let definitions =
            json!({"connectors": [], "groups": [{"name": "g", "pipelines": [{"name": "p", "source": ""}]}]});
        let mut file = MAGIC.to_vec();
        for frame in &[definitions.to_string().as_bytes(), b"state"] {
            write_frame(&mut file, frame).unwrap();
        }
        assert_eq!(parse(file.clone().into()).map(|(_, states)| states), Ok(vec![Bytes::from("state")]));
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x80;
            let is_in_magic = at < MAGIC.len();
            assert_fails_with_any(
                parse(damaged.into()),
                if is_in_magic { &["not written by"] } else { &["is truncated", "is corrupt"] },
            );
            assert_fails(
                parse(file[..at].to_vec().into()),
                if is_in_magic { "not written by" } else { "is truncated" },
            );
        }
        assert_eq!(parse([&file[..], b"\n"].concat().into()).err(), Some("it has trailing data"));
    }
}
