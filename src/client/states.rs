//! `rarog checkpoint` and `rarog restore`: backups of a pipeline.
//!
//! Invariant: a file is written only when it is complete.

use super::backup_file::{BackupFile, BackupFileError, BackupWriter, FileSection};
use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use crate::args::{CheckpointArgs, Cluster, RestoreArgs};
use crate::failure::Failure;
use crate::{exit, files, stdout};
use axum::http::Method;
use bytes::Bytes;
use rarog_api::limits::{TRANSFER_PART_BYTES, TRANSFER_TIMEOUT};
use rarog_api::seams::real::SystemEntropy;
use rarog_api::seams::{Entropy, private};
use rarog_api::types::{CheckpointTaken, RestoreOptions, RestoreReport, RestoredOperators};
use rarog_api::units::size;
use rarog_model::ids::Uuid;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A pipeline whose state is transferred, and the client for it.
pub(super) struct StateTransfer {
    client: ClusterClient,
    /// The name with its group.
    name: String,
    /// The REST path of the pipeline.
    path: String,
    id: Uuid,
}

pub fn checkpoint(args: &CheckpointArgs) -> Result<(), Failure> {
    let transfer = StateTransfer::of(&args.cluster, &args.pipeline)?;
    let name = transfer.name.rsplit('/').next().unwrap_or_default();
    let file = args.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.checkpoint")));
    let bytes = write_privately(&file, |written| transfer.export(written, &file))?;
    stdout::print(&format!("{} in {}, {}\n", transfer.name, file.display(), size(Some(bytes))));
    Ok(())
}

pub fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let backup = load(&args.files)?;
    let transfer = StateTransfer::of(&args.cluster, args.pipeline.as_deref().unwrap_or_default())?;
    let report = transfer.restore(&backup, args.force)?;
    let files: Vec<String> = args.files.iter().map(|file| file.display().to_string()).collect();
    stdout::print(&format!("{} resumes from {}\n{}", transfer.name, files.join(", "), operators(&report.operators)));
    for warning in &report.warnings {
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

impl StateTransfer {
    pub fn of(args: &Cluster, text: &str) -> Result<StateTransfer, Failure> {
        let client = ClusterClient::of(args)?;
        let mut selected = names::resolve_all(&client, text)?;
        if selected.len() > 1 {
            return Err(Failure { code: exit::REFUSED, message: format!("{text} has replicas, which have no state") });
        }
        let PipelineUrl { path, pipeline: name, .. } = selected.remove(0);
        let client = client.with_timeout(args.timeout.unwrap_or(TRANSFER_TIMEOUT));
        let id = Uuid::from_u64_pair(SystemEntropy.next_u64(), SystemEntropy.next_u64());
        Ok(StateTransfer { client, name, path, id })
    }

    fn transfer_path(&self) -> String {
        format!("{}/transfers/{}", self.path, self.id)
    }

    fn discard(&self) {
        // If this fails, the transfer expires.
        _ = self.client.exchange(Method::DELETE, &self.transfer_path(), Bytes::new());
    }

    /// Writes the state to `out`, which is the file at `path`.
    pub fn export(&self, out: impl io::Write, path: &Path) -> Result<(), Failure> {
        let cannot_write = |error: io::Error| Failure::usage(files::cannot_write(path, &error));
        let mut writer = BackupWriter::new(out);
        let request = format!("{}/checkpoint?transfer={}&segments=true", self.path, self.id);
        let CheckpointTaken { checkpoint, transfer, .. } =
            self.client.ensure(Method::POST, &request, Some(&json!({})))?;
        let mut checkpoint = checkpoint.state().map_err(Failure::failed)?;
        if let Some(transfer) = transfer {
            let get = |kind: &str, number: usize| {
                self.client.exchange(Method::GET, &format!("{}/{kind}/{number}", self.transfer_path()), Bytes::new())
            };
            let mut download = || {
                for number in 0..transfer.parts {
                    checkpoint.extend_from_slice(&get("parts", number)?);
                }
                for number in 0..transfer.segments {
                    writer.add_segment(&get("segments", number)?).map_err(cannot_write)?;
                }
                Ok::<(), Failure>(())
            };
            let downloaded = download();
            self.discard();
            downloaded?;
        }
        writer.finish(&checkpoint).map_err(cannot_write)
    }

    pub fn restore(&self, backup: &BackupFile, force: bool) -> Result<RestoreReport, Failure> {
        let path = format!("{}/restore", self.transfer_path());
        let body = json!(RestoreOptions { force, dry_run: false });
        let report = self.upload(backup).and_then(|()| self.client.ensure(Method::POST, &path, Some(&body)));
        self.discard();
        report
    }

    fn upload(&self, BackupFile { checkpoint, segments }: &BackupFile) -> Result<(), Failure> {
        let put = |name: &str, body: Bytes| {
            let sent = self.client.exchange(Method::PUT, &format!("{}/{name}", self.transfer_path()), body);
            sent.map(drop).map_err(|failure| Failure {
                message: format!("cannot upload the backup, and nothing has changed: {}", failure.message),
                ..failure
            })
        };
        // An empty file is one empty part.
        for part in 0..checkpoint.len().div_ceil(TRANSFER_PART_BYTES).max(1) {
            let start = part * TRANSFER_PART_BYTES;
            put(&format!("parts/{part}"), checkpoint.slice(start..checkpoint.len().min(start + TRANSFER_PART_BYTES)))?;
        }
        let unreadable = |error| Failure::usage(format!("cannot read the backup, and nothing has changed: {error}"));
        segments.iter().try_for_each(|segment| put("segments", segment.read().map_err(unreadable)?))
    }
}

/// Describes the outcome for each stateful operator, in the same words as `rarog run`.
fn operators(restored: &RestoredOperators) -> String {
    let RestoredOperators { kept, new, dropped } = restored;
    let outcomes = [("kept", kept), ("new, starts without state", new), ("dropped with its state", dropped)];
    let lines =
        outcomes.iter().flat_map(|(what, all)| all.iter().map(move |operator| format!("  {what}: {operator}\n")));
    lines.collect()
}
