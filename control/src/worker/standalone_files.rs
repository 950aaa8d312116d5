//! Persists standalone pipelines, one file each.
//!
//! Invariant: a damaged file is renamed and logged, and the others are still used.

use super::standalone::StandalonePipeline;
use crate::damaged_file::{JSON_SUFFIX, quarantine};
use crate::migrate::worker_files::split_standalone;
use rarog_api::seams::Disk;
use rarog_model::ids::Uuid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The file name prefix, which the pipeline id follows.
const PREFIX: &str = "standalone-";
/// Version of the files.
const VERSION: u32 = 2;
/// The advice logged for an unusable file.
const DEPLOY_AGAIN: &str = "redeploy the pipelines that it contained";

#[derive(Serialize, Deserialize)]
struct PipelineFile {
    version: u32,
    pipeline: StandalonePipeline,
    /// Checksum of the pipeline as it is written. Converted files have none.
    #[serde(default)]
    crc: Option<u32>,
}

fn file_name(id: Uuid) -> String {
    format!("{PREFIX}{id}{JSON_SUFFIX}")
}

fn checksum(pipeline: &StandalonePipeline) -> io::Result<u32> {
    Ok(crc32fast::hash(&serde_json::to_vec(pipeline)?))
}

fn content(pipeline: &StandalonePipeline) -> io::Result<Vec<u8>> {
    let file = PipelineFile { version: VERSION, pipeline: pipeline.clone(), crc: Some(checksum(pipeline)?) };
    Ok(serde_json::to_vec(&file)?)
}

/// Stores a pipeline; `None` removes it.
pub fn put(disk: &dyn Disk, id: Uuid, pipeline: Option<&StandalonePipeline>) -> io::Result<()> {
    match pipeline {
        Some(pipeline) => disk.replace(&file_name(id), &content(pipeline)?),
        None => disk.remove(&file_name(id)),
    }
}

pub fn load(disk: &dyn Disk) -> io::Result<BTreeMap<Uuid, StandalonePipeline>> {
    split_standalone(disk)?;
    let files = disk.list()?.into_iter().filter_map(|name| {
        let id = name.strip_prefix(PREFIX)?.strip_suffix(JSON_SUFFIX)?.parse::<Uuid>().ok()?;
        Some((id, name))
    });
    let mut pipelines = BTreeMap::new();
    for (id, name) in files {
        let bytes = match disk.read(&name) {
            Ok(bytes) => bytes.unwrap_or_default(),
            Err(error) => {
                tracing::error!(%error, "{}/{name} cannot be read: make it readable, and start again", disk.location());
                continue;
            }
        };
        match parsed(&bytes) {
            Ok(pipeline) => _ = pipelines.insert(id, pipeline),
            Err(reason) => quarantine(disk, &name, &bytes, &reason, DEPLOY_AGAIN),
        }
    }
    Ok(pipelines)
}

fn parsed(bytes: &[u8]) -> Result<StandalonePipeline, String> {
    let PipelineFile { version, pipeline, crc } = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if version != VERSION {
        return Err(format!("its version is {version}, this build reads {VERSION}"));
    }
    match crc {
        Some(crc) if checksum(&pipeline).ok() != Some(crc) => Err("checksum mismatch".into()),
        _ => Ok(pipeline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::seams::memory::MemoryDisk;

    const LEGACY_FILE: &str = "standalone.json";

    /// A version 1 file.
    const OLD: &str = r#"{"00000000-0000-0001-0000-000000000001":{"name":"a","source":"x","since_ms":5,"epoch":2},
        "00000000-0000-0002-0000-000000000002":{"name":"b","source":"y","since_ms":6,"epoch":1}}"#;

    #[test]
    fn v1_migration_survives_interruption() {
        let expected: BTreeMap<Uuid, StandalonePipeline> = serde_json::from_str(OLD).expect("it is JSON");
        for writes in 0..8 {
            let disk = MemoryDisk::new();
            disk.replace(LEGACY_FILE, OLD.as_bytes()).expect("it has room");
            disk.replace(&file_name(Uuid::from_u64_pair(9, 9)), b"left over").expect("it has room");
            disk.fail_at(disk.writes() + writes);
            // The process ends here if the disk fails.
            _ = load(&disk);
            disk.crash(writes);
            assert_eq!(load(&disk).expect("it is whole"), expected, "after {writes} writes");
            assert_eq!(load(&disk).expect("it is whole"), expected, "converted after {writes} writes");
            assert_eq!(disk.read(LEGACY_FILE).expect("it can be read"), None);
        }
    }

    #[test]
    fn damaged_file_is_renamed_and_skipped() {
        let all: BTreeMap<Uuid, StandalonePipeline> = serde_json::from_str(OLD).expect("it is JSON");
        let first = Uuid::from_u64_pair(1, 1);
        let second = Uuid::from_u64_pair(2, 2);
        let whole = content(&all[&first]).expect("it can be written");
        let text = String::from_utf8(whole.clone()).expect("it is JSON");
        for damaged in [
            whole[..whole.len() / 2].to_vec(),
            Vec::new(),
            text.replace("\"source\":\"x\"", "\"source\":\"z\"").into_bytes(),
            text.replace("\"epoch\":2", "\"epoch\":3").into_bytes(),
        ] {
            let disk = MemoryDisk::new();
            put(&disk, second, Some(&all[&second])).expect("it has room");
            disk.replace(&file_name(first), &damaged).expect("it has room");
            let others = BTreeMap::from([(second, all[&second].clone())]);
            assert_eq!(load(&disk).expect("it can be read"), others, "{}", String::from_utf8_lossy(&damaged));
            let aside = format!("{PREFIX}{first}.damaged.json");
            assert_eq!(disk.read(&aside).expect("it can be read"), Some(damaged));
            assert_eq!(load(&disk).expect("it can be read"), others);
        }
        let disk = MemoryDisk::new();
        disk.replace(LEGACY_FILE, &OLD.as_bytes()[..50]).expect("it has room");
        assert_eq!(load(&disk).expect("it can be read"), BTreeMap::new());
        assert_eq!(disk.list().expect("it can be read"), ["standalone.damaged.json"]);
        let earlier = text.replace(&format!(",\"crc\":{}", checksum(&all[&first]).expect("it is JSON")), "");
        assert!(!earlier.contains("crc"));
        assert_eq!(parsed(earlier.as_bytes()).as_ref(), Ok(&all[&first]), "earlier builds wrote no checksum");
    }
}
