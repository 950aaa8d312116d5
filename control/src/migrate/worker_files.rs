//! Splits the two files in which the first workers kept all their pipelines.
//!
//! Invariant: while such a file exists, the files of single pipelines do not count. They are left from an interrupted
//! conversion, or from before that release ran here again. A conversion can therefore be interrupted anywhere.

use crate::damaged_file::{DAMAGED, JSON_SUFFIX, quarantine};
use rarog_api::seams::Disk;
use rarog_model::ids::{PipelineKey, Uuid};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;

const AGENT: &str = "agent.json";
const EPOCHS: &str = "epochs.log";
const STANDALONE: &str = "standalone.json";

#[derive(Deserialize)]
struct Sealed {
    version: u32,
    crc: u32,
    kept: String,
}

#[derive(Deserialize)]
struct AgentFile {
    cluster: Option<Uuid>,
    books: Books,
}

#[derive(Deserialize)]
struct Books {
    orders: BTreeMap<PipelineKey, Value>,
    newest: BTreeMap<PipelineKey, u64>,
}

/// Converts an intact `agent.json` of version 2 to the files of version 3.
pub fn split_assignments(disk: &dyn Disk) -> io::Result<()> {
    let Some(AgentFile { cluster, books }) = disk.read(AGENT)?.and_then(|bytes| agent_file(&bytes)) else {
        return Ok(());
    };
    remove_leftovers(disk, "assignment-")?;
    let mut lines = String::new();
    for (pipeline, epoch) in books.newest.iter().filter(|(pipeline, _)| !books.orders.contains_key(pipeline)) {
        let text = format!("{epoch} {pipeline}");
        lines += &format!("\n{:08x} {text}", crc32fast::hash(text.as_bytes()));
    }
    if !lines.is_empty() {
        disk.append(EPOCHS, lines.as_bytes())?;
        disk.sync(EPOCHS)?;
    }
    let file = |(pipeline, order): (&PipelineKey, &Value)| {
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_.@#".contains(c);
        let key = pipeline.to_string().replace(|c| !is_safe(c), "-");
        (format!("assignment-{key}{JSON_SUFFIX}"), Some(sealed(order)))
    };
    disk.replace_all(books.orders.iter().map(file).collect())?;
    disk.replace(AGENT, &sealed(&json!({"cluster": cluster})))
}

fn agent_file(bytes: &[u8]) -> Option<AgentFile> {
    let Sealed { version, crc, kept } = serde_json::from_slice(bytes).ok()?;
    if version == 2 && crc == crc32fast::hash(kept.as_bytes()) { serde_json::from_str(&kept).ok() } else { None }
}

fn sealed(content: &Value) -> Vec<u8> {
    let kept = content.to_string();
    json!({"version": 3, "crc": crc32fast::hash(kept.as_bytes()), "kept": kept}).to_string().into()
}

/// Converts `standalone.json` to the files of version 2.
pub fn split_standalone(disk: &dyn Disk) -> io::Result<()> {
    let Some(bytes) = disk.read(STANDALONE)? else { return Ok(()) };
    let pipelines: BTreeMap<Uuid, Value> = match serde_json::from_slice(&bytes) {
        Ok(pipelines) => pipelines,
        Err(error) => {
            quarantine(disk, STANDALONE, &bytes, &error.to_string(), "redeploy the pipelines that it contained");
            return Ok(());
        }
    };
    remove_leftovers(disk, "standalone-")?;
    let file = |(id, pipeline)| {
        (format!("standalone-{id}{JSON_SUFFIX}"), Some(json!({"version": 2, "pipeline": pipeline}).to_string().into()))
    };
    disk.replace_all(pipelines.into_iter().map(file).collect())?;
    disk.remove(STANDALONE)
}

fn remove_leftovers(disk: &dyn Disk, prefix: &str) -> io::Result<()> {
    let mut names = disk.list()?;
    names.retain(|name| name.starts_with(prefix) && name.ends_with(JSON_SUFFIX) && !name.ends_with(DAMAGED));
    disk.replace_all(names.into_iter().map(|name| (name, None)).collect())
}
