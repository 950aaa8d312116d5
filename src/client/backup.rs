//! `rarog backup` and `rarog restore --cluster`.
//!
//! ```text
//!   file  = magic, frame with the definitions as JSON, a frame for each pipeline in their order
//!   frame = length (u64), crc32 (u32), content
//! ```
//! The frame of a pipeline is what `rarog checkpoint` writes, or empty if it has no state.
//!
//! Invariant: a restored pipeline reads no input before it has its state, because it is deployed paused.

use super::backup_file::{BackupFile, BackupFileError, FileSection};
use super::call::{CONNECTORS, ClusterClient, GROUPS};
use super::losses::ACCEPT_LOSS;
use super::names;
use super::states::{StateTransfer, unusable, write_privately};
use super::wait::until_open;
use crate::args::{BackupArgs, Cluster};
use crate::failure::Failure;
use crate::{exit, files, stdout};
use axum::http::Method;
use rarog_api::types::{ClusterDefinitions, GroupView, PipelineStatus};
use rarog_api::units::{counted, size};
use rarog_model::group_request::GroupRequest;
use rarog_runtime::checkpoint::CheckpointFormatError;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

const MAGIC: &[u8; 8] = b"RAROGCB1";
const FRAME_HEADER_BYTES: u64 = 12;
const CHECKSUM_BUFFER_BYTES: u64 = 1 << 20;

/// Appends a frame to a file.
struct FrameWriter<'f> {
    file: &'f File,
    start: u64,
    checksum: crc32fast::Hasher,
}

impl FrameWriter<'_> {
    fn begin(mut file: &File) -> io::Result<FrameWriter<'_>> {
        let start = file.seek(SeekFrom::End(FRAME_HEADER_BYTES as i64))?;
        Ok(FrameWriter { file, start, checksum: crc32fast::Hasher::new() })
    }

    fn clear(&mut self) -> io::Result<()> {
        self.checksum.reset();
        self.file.set_len(self.start)?;
        self.file.seek(SeekFrom::Start(self.start)).map(drop)
    }

    fn finish(mut self) -> io::Result<()> {
        let length = self.file.stream_position()? - self.start;
        let header = [&length.to_le_bytes()[..], &self.checksum.finalize().to_le_bytes()].concat();
        self.file.write_all_at(&header, self.start - FRAME_HEADER_BYTES)
    }
}

impl Write for FrameWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).inspect(|written| self.checksum.update(&bytes[..*written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_frame(file: &File, content: &[u8]) -> io::Result<()> {
    let mut frame = FrameWriter::begin(file)?;
    frame.write_all(content)?;
    frame.finish()
}

fn read_frame(file: &mut FileSection) -> Result<FileSection, BackupFileError> {
    let length = u64::from_le_bytes(file.take_array()?);
    let expected = u32::from_le_bytes(file.take_array()?);
    let content = file.take(length)?;
    let mut rest = content.clone();
    let mut checksum = crc32fast::Hasher::new();
    while !rest.is_empty() {
        checksum.update(&rest.take(rest.len().min(CHECKSUM_BUFFER_BYTES))?.read()?);
    }
    if checksum.finalize() == expected { Ok(content) } else { Err(BackupFileError::Corrupt) }
}

/// Verifies a file. Returns the definitions, and the state of each pipeline.
fn parse(path: &Path) -> Result<(ClusterDefinitions, Vec<FileSection>), BackupFileError> {
    let mut file = FileSection::open(path)?;
    if file.len() < MAGIC.len() as u64 || file.take_array()? != *MAGIC {
        return Err(BackupFileError::NotOfCluster);
    }
    let definitions: ClusterDefinitions =
        serde_json::from_slice(&read_frame(&mut file)?.read()?).map_err(|_| BackupFileError::Corrupt)?;
    let states = pipelines(&definitions).map(|_| read_frame(&mut file)).collect::<Result<_, _>>()?;
    if file.is_empty() { Ok((definitions, states)) } else { Err(CheckpointFormatError::TrailingBytes.into()) }
}

/// Returns the names of the groups and pipelines.
fn pipelines(definitions: &ClusterDefinitions) -> impl Iterator<Item = (&str, &str)> {
    definitions.groups.iter().flat_map(|group| group.pipelines.iter().map(|of| (&*group.name, &*of.name)))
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
            let mut frame = FrameWriter::begin(file).map_err(cannot_write)?;
            let transfer = StateTransfer::of(&args.cluster, &name);
            let exported = transfer.and_then(|transfer| transfer.export(&mut frame, &args.output));
            if exported.is_err() {
                frame.clear().map_err(cannot_write)?;
            }
            match exported {
                Ok(()) => {}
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
            frame.finish().map_err(cannot_write)?;
        }
        Ok(())
    })?;
    stdout::print(&format!("{} in {}, {}\n", summary(&definitions), args.output.display(), size(Some(bytes))));
    say_line!("the file contains the secrets of connectors and programs; only your user can read it");
    Ok(())
}

pub(super) fn restore(path: &Path, cluster: &Cluster) -> Result<(), Failure> {
    let refused = |message: String| Failure { code: exit::REFUSED, message };
    let (definitions, states) = parse(path).map_err(|error| unusable(path, error))?;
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
        client.ensure::<GroupView>(Method::POST, &format!("{GROUPS}?replace=true&{ACCEPT_LOSS}"), Some(&json!(group)))
    };
    let restore_states = || {
        let groups = definitions.groups.iter().map(|group| deploy(group, true)).collect::<Result<Vec<_>, _>>()?;
        let groups =
            groups.iter().map(|group| until_open(&client, cluster, group.id)).collect::<Result<Vec<_>, _>>()?;
        for ((group, pipeline), state) in pipelines(&definitions).zip(states).filter(|(_, state)| !state.is_empty()) {
            // A pipeline without operator state still has the positions of its sources.
            let force = !is_stateful(&groups, group, pipeline);
            let state = BackupFile::read(state).map_err(|error| unusable(path, error))?;
            // Backups up to 0.5.0 have those of replicas too. Each takes the partitions that it reads.
            let placements = groups.iter().filter(|view| view.name == group).flat_map(|view| &view.placements);
            for placement in placements.filter(|placement| names::base(&placement.pipeline_name) == pipeline) {
                let name = format!("{group}/{}", placement.pipeline_name);
                for warning in StateTransfer::of(cluster, &name)?.restore(&state, force)?.warnings {
                    say_line!("warning: {name}: {warning}");
                }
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
    use rarog_testkit::{Scratch, assert_fails, assert_fails_with_any};

    #[test]
    fn rejects_truncation_and_bit_flips() {
        let definitions =
            json!({"connectors": [], "groups": [{"name": "g", "pipelines": [{"name": "p", "source": ""}]}]});
        let scratch = Scratch::new("backup");
        let mut written = File::create(scratch.path("written")).unwrap();
        written.write_all(MAGIC).unwrap();
        for frame in &[definitions.to_string().as_bytes(), b"state"] {
            write_frame(&written, frame).unwrap();
        }
        let file = std::fs::read(scratch.path("written")).unwrap();
        let parse =
            |bytes: &[u8]| parse(scratch.file("read", bytes).as_ref()).map(|(_, states)| states[0].read().unwrap());
        assert_eq!(parse(&file).unwrap(), "state");
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x80;
            let is_in_magic = at < MAGIC.len();
            assert_fails_with_any(
                parse(&damaged),
                if is_in_magic { &["not written by"] } else { &["is truncated", "is corrupt"] },
            );
            assert_fails(parse(&file[..at]), if is_in_magic { "not written by" } else { "is truncated" });
        }
        assert_fails(parse(&[&file[..], b"\n"].concat()), "it has trailing data");
    }
}
