//! `rarog checkpoint` and `rarog restore`: backups of a pipeline, or of one of its replicas.
//!
//! Invariants: a file is written only when it has every replica; no replica is restored before all have accepted the
//! backup.

use super::backup_file::{BackupFile, BackupFileError, BackupWriter, FileSection};
use super::call::{ClusterClient, segment};
use super::names::{self, PipelineUrl};
use crate::args::{CheckpointArgs, Cluster, RestoreArgs};
use crate::failure::Failure;
use crate::{exit, files, stdout};
use axum::http::Method;
use bytes::Bytes;
use rarog_api::limits::{STATE_BYTES, TRANSFER_PART_BYTES, TRANSFER_TIMEOUT};
use rarog_api::seams::real::SystemEntropy;
use rarog_api::seams::{Entropy, private};
use rarog_api::types::{
    CheckpointTaken, PlacementView, RestoreOptions, RestoreReport, RestoreRequest, RestoredOperators, StateDocument,
};
use rarog_api::units::size;
use rarog_model::ids::Uuid;
use rarog_runtime::checkpoint::{ReplicaLayout, backup};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The replicas that a name selects, and the client for them.
pub(super) struct SelectedReplicas {
    client: ClusterClient,
    /// The name with its group.
    name: String,
    replicas: Vec<ReplicaUrl>,
    /// The id of this command's transfers.
    transfer: Uuid,
}

struct ReplicaUrl {
    name: String,
    path: String,
    worker: String,
    /// Known only to coordinators.
    layout: Option<ReplicaLayout>,
}

pub fn checkpoint(args: &CheckpointArgs) -> Result<(), Failure> {
    let selected = SelectedReplicas::of(&args.cluster, &args.pipeline)?;
    let name = selected.name.rsplit('/').next().unwrap_or_default();
    let file = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.checkpoint")));
    let bytes = write_privately(&file, |written| selected.export_all(written, &file))?;
    let copies = selected.replicas.len();
    let replicas = if copies > 1 { format!(", {copies} replicas") } else { String::new() };
    stdout::print(&format!("{} in {}, {}{replicas}\n", selected.name, file.display(), size(Some(bytes))));
    Ok(())
}

pub fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let backup = load(&args.files)?;
    let selected = SelectedReplicas::of(&args.cluster, args.pipeline.as_deref().unwrap_or_default())?;
    let reports = selected.restore(&backup, args.force)?;
    let files: Vec<String> = args.files.iter().map(|file| file.display().to_string()).collect();
    let operators = reports.first().map(|report| operators(&report.operators)).unwrap_or_default();
    stdout::print(&format!("{} resumes from {}\n{operators}", selected.name, files.join(", ")));
    for (replica, _) in selected.replicas.iter().zip(&reports).filter(|(_, report)| !report.restored) {
        stdout::print(&format!("  {} keeps its current state: the backup has none of its keys\n", replica.name));
    }
    for warning in reports.iter().flat_map(|report| &report.warnings).collect::<BTreeSet<_>>() {
        say_line!("warning: {warning}");
    }
    Ok(())
}

pub fn accept_gap(args: &RestoreArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let named = names::pipeline(&client, args.pipeline.as_deref().unwrap_or_default())?;
    let name = &named.only()?.pipeline_name;
    client.ensure::<serde_json::Value>(Method::POST, &format!("{}/accept-gap", named.path(name)), None)?;
    let group = &named.group.name;
    stdout::print(&format!(
        "{group}/{name} resumes from the newest available checkpoint; `rarog status` shows the gap\n"
    ));
    Ok(())
}

/// Replaces a file atomically with one that only its owner can read, and returns its size.
pub(super) fn write_privately(
    file: &Path,
    write: impl FnOnce(&mut fs::File) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let cannot_write = |error: io::Error| Failure::usage(files::cannot_write(file, &error));
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".unfinished");
    // A file that is left over may have other permissions.
    _ = fs::remove_file(&unfinished);
    let mut written = private::options().create_new(true).write(true).open(&unfinished).map_err(cannot_write)?;
    write(&mut written).inspect_err(|_| _ = fs::remove_file(&unfinished))?;
    written.sync_all().and_then(|()| fs::rename(&unfinished, file)).map_err(cannot_write)?;
    Ok(written.metadata().map_err(cannot_write)?.len())
}

/// Reads a backup, or combines the copies in several files into one.
fn load(paths: &[PathBuf]) -> Result<BackupFile, Failure> {
    let read = |path: &Path| BackupFile::read(FileSection::open(path)?)?.with_segments_beside(path);
    let files = paths.iter().map(|path| read(path).map_err(|error| unusable(path, error)));
    files.collect::<Result<_, _>>().map(BackupFile::combine)
}

pub(super) fn unusable(path: &Path, error: BackupFileError) -> Failure {
    match error {
        BackupFileError::Io(error) => Failure::usage(files::cannot_read(path, &error)),
        error => Failure {
            code: exit::REFUSED,
            message: format!("{} cannot be used, and nothing has changed: {error}", path.display()),
        },
    }
}

impl SelectedReplicas {
    pub fn of(args: &Cluster, text: &str) -> Result<SelectedReplicas, Failure> {
        let client = ClusterClient::of(args)?;
        let (name, replicas) = if client.targets_worker() {
            let PipelineUrl { path, pipeline, .. } = names::resolve_one(&client, text)?;
            (pipeline.clone(), vec![ReplicaUrl { name: pipeline, path, worker: String::new(), layout: None }])
        } else {
            in_cluster(&client, text)?
        };
        let client = client.with_timeout(args.timeout.unwrap_or(TRANSFER_TIMEOUT));
        let transfer = Uuid::from_u64_pair(SystemEntropy.next_u64(), SystemEntropy.next_u64());
        Ok(SelectedReplicas { client, name, replicas, transfer })
    }

    /// Names the replica in a failure, if there are several.
    fn at(&self, replica: &ReplicaUrl, failure: Failure) -> Failure {
        match self.replicas.len() {
            1 => failure,
            _ => Failure { message: format!("{}: {}", replica.name, failure.message), ..failure },
        }
    }

    fn transfer_path(&self, replica: &ReplicaUrl) -> String {
        format!("{}/transfers/{}", replica.path, self.transfer)
    }

    fn discard_transfer(&self, replica: &ReplicaUrl) {
        // If this fails, the transfer expires.
        _ = self.client.exchange(Method::DELETE, &self.transfer_path(replica), Bytes::new());
    }

    /// Writes the state of all replicas to `out`, which is the file at `path`.
    pub fn export_all(&self, out: impl io::Write, path: &Path) -> Result<(), Failure> {
        let cannot_write = |error: io::Error| Failure::usage(files::cannot_write(path, &error));
        let mut writer = BackupWriter::new(out);
        let mut add_segment = |segment: &[u8]| writer.add_segment(segment).map_err(cannot_write);
        let export = |replica| self.export(replica, &mut add_segment).map_err(|failure| self.at(replica, failure));
        let copies: Vec<Bytes> = self.replicas.iter().map(export).collect::<Result<_, _>>()?;
        writer.finish(&copies).map_err(cannot_write)
    }

    fn export(
        &self,
        replica: &ReplicaUrl,
        add_segment: &mut impl FnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<Bytes, Failure> {
        let path = format!("{}/checkpoint?transfer={}&segments=true", replica.path, self.transfer);
        let CheckpointTaken { checkpoint, transfer, .. } = self.client.ensure(Method::POST, &path, Some(&json!({})))?;
        // Servers before 0.3.0 return the state itself.
        let mut copy = checkpoint.state().map_err(Failure::failed)?;
        if let Some(transfer) = transfer {
            let get = |kind: &str, number: usize| {
                self.client.exchange(
                    Method::GET,
                    &format!("{}/{kind}/{number}", self.transfer_path(replica)),
                    Bytes::new(),
                )
            };
            let downloaded = (0..transfer.parts)
                .try_for_each(|number| get("parts", number).map(|part| copy.extend_from_slice(&part)))
                .and_then(|()| (0..transfer.segments).try_for_each(|number| add_segment(&get("segments", number)?)));
            self.discard_transfer(replica);
            downloaded?;
        }
        let Some(layout) = &replica.layout else { return Ok(copy.into()) };
        backup::label(copy.into(), layout).map_err(|error| Failure { code: exit::REFUSED, message: error.to_string() })
    }

    /// Returns one report for each replica.
    pub fn restore(&self, backup: &BackupFile, force: bool) -> Result<Vec<RestoreReport>, Failure> {
        let BackupFile { copies, segments } = backup;
        if self.replicas.len() == 1 && segments.is_empty() && copies.len() <= STATE_BYTES && !backup::is_framed(copies)
        {
            // Servers of every version accept this request.
            let body = json!(RestoreRequest { checkpoint: StateDocument::of(copies), force });
            return Ok(vec![self.client.ensure(
                Method::POST,
                &format!("{}/restore", self.replicas[0].path),
                Some(&body),
            )?]);
        }
        let by_worker: BTreeMap<&str, &ReplicaUrl> = self.replicas.iter().map(|it| (&*it.worker, it)).collect();
        let uploaded = self.upload(&by_worker.values().copied().collect::<Vec<_>>(), backup);
        let reports = uploaded.and_then(|()| self.restore_uploaded(force));
        for replica in by_worker.values() {
            self.discard_transfer(replica);
        }
        reports
    }

    /// Each piece goes to all workers in turn, so that no transfer expires.
    fn upload(&self, replicas: &[&ReplicaUrl], BackupFile { copies, segments }: &BackupFile) -> Result<(), Failure> {
        let (version, room) = if segments.is_empty() { ("0.3.0", "") } else { ("0.4.0", ", with room on its disk") };
        let put_one = |replica: &ReplicaUrl, name: &str, body: Bytes| {
            let path = format!("{}/{name}", self.transfer_path(replica));
            self.client.exchange(Method::PUT, &path, body).map(drop).map_err(|failure| {
                let message = format!(
                    "cannot upload the backup, and nothing has changed: {}; this needs a reachable coordinator and \
                     worker of rarog {version} or later{room}",
                    failure.message
                );
                self.at(replica, Failure { message, ..failure })
            })
        };
        let put =
            |name: &str, body: Bytes| replicas.iter().try_for_each(|replica| put_one(replica, name, body.clone()));
        // An empty file is one empty part.
        for part in 0..copies.len().div_ceil(TRANSFER_PART_BYTES).max(1) {
            let start = part * TRANSFER_PART_BYTES;
            put(&format!("parts/{part}"), copies.slice(start..copies.len().min(start + TRANSFER_PART_BYTES)))?;
        }
        let unreadable = |error| Failure::usage(format!("cannot read the backup, and nothing has changed: {error}"));
        segments.iter().try_for_each(|segment| put("segments", segment.read().map_err(unreadable)?))
    }

    fn restore_uploaded(&self, force: bool) -> Result<Vec<RestoreReport>, Failure> {
        let all_replicas = self.replicas.len() > 1;
        let request = |replica: &ReplicaUrl, dry_run: bool| {
            let path = self.transfer_path(replica);
            let body = json!(RestoreOptions { force, dry_run, all_replicas });
            let report = self.client.ensure::<RestoreReport>(Method::POST, &format!("{path}/restore"), Some(&body));
            report.map_err(|failure| self.at(replica, failure))
        };
        if !all_replicas {
            return Ok(vec![request(&self.replicas[0], false)?]);
        }
        for replica in &self.replicas {
            request(replica, true).map(drop)?;
        }
        let reports: Result<_, _> = self.replicas.iter().map(|replica| request(replica, false)).collect();
        reports.map_err(|failure: Failure| Failure {
            message: format!("{}; the replicas before it are already restored: run the command again", failure.message),
            ..failure
        })
    }
}

/// The full name and the replicas of `NAME`, `GROUP/NAME` or `NAME#REPLICA`.
fn in_cluster(client: &ClusterClient, text: &str) -> Result<(String, Vec<ReplicaUrl>), Failure> {
    let names::PipelineName { group, name, placements } = names::pipeline(client, text)?;
    let spec = group.pipelines.iter().find(|spec| spec.name == name);
    let url = |PlacementView { pipeline_name, worker_id, .. }: PlacementView| {
        let replica = pipeline_name.split_once('#').and_then(|(_, replica)| replica.parse().ok()).unwrap_or(0);
        let layout = spec.map(|spec| ReplicaLayout {
            replica,
            replicas: spec.replicas,
            partition_key: spec.partition_key.clone(),
            routing: None,
        });
        let path = format!("/api/v1/cluster/pipelines/{}/{}", group.id, segment(&pipeline_name));
        ReplicaUrl { name: format!("{}/{pipeline_name}", group.name), path, worker: worker_id, layout }
    };
    let replicas: Vec<ReplicaUrl> = placements.into_iter().map(url).collect();
    let name = if let [only] = &replicas[..] { only.name.clone() } else { format!("{}/{name}", group.name) };
    Ok((name, replicas))
}

/// Describes the outcome for each stateful operator, in the same words as `rarog run`.
fn operators(restored: &RestoredOperators) -> String {
    let RestoredOperators { kept, new, dropped } = restored;
    let outcomes = [("kept", kept), ("new, starts without state", new), ("dropped with its state", dropped)];
    let lines =
        outcomes.iter().flat_map(|(what, all)| all.iter().map(move |operator| format!("  {what}: {operator}\n")));
    lines.collect()
}
