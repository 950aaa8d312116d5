//! Replays the log of a Delta table from its last checkpoint (see the protocol at github.com/delta-io/delta).

use super::decoded_path;
use super::metadata::{TableFolder, TableVersion, check_contiguous};
use crate::reader::unpack::columnar::LoggedValue;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

const LOG: &str = "_delta_log";
const READER_VERSION: u32 = 3;
/// The first two are accepted only as long as the table makes no use of them.
const READER_FEATURES: [&str; 7] = [
    "columnMapping",
    "deletionVectors",
    "timestampNtz",
    "typeWidening",
    "v2Checkpoint",
    "vacuumProtocolCheck",
    "variantType",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeltaAction {
    add: Option<DeltaFile>,
    remove: Option<DeltaFile>,
    sidecar: Option<DeltaFile>,
    meta_data: Option<DeltaMetadata>,
    protocol: Option<DeltaProtocol>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeltaFile {
    path: String,
    partition_values: Option<BTreeMap<String, Option<String>>>,
    deletion_vector: Option<DeletionVector>,
}

#[derive(Deserialize)]
struct DeletionVector {
    cardinality: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeltaMetadata {
    schema_string: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeltaProtocol {
    min_reader_version: u32,
    reader_features: Option<Vec<String>>,
}

#[derive(Default)]
struct DeltaState {
    /// By decoded path.
    files: HashMap<String, DeltaFile>,
    schema: Option<String>,
    protocol: DeltaProtocol,
}

pub(super) fn read(table: &TableFolder<'_>) -> Result<TableVersion, String> {
    let log = Path::new(LOG);
    let names = table.names(log)?;
    let mut state = DeltaState::default();
    let mut first = 0;
    if let Some((version, parts)) = last_checkpoint(&names) {
        first = version.saturating_add(1);
        for part in parts {
            state.load(table, &log.join(part))?;
        }
    }
    let is_commit =
        |name: &&String| split_version(name).is_some_and(|(version, rest)| version >= first && rest == "json");
    let commits = || names.iter().filter(is_commit);
    check_contiguous(first, commits().filter_map(|name| Some(split_version(name)?.0)))?;
    for name in commits() {
        state.commit(table.records(log.join(name))?);
    }
    state.into_version(table)
}

fn split_version(name: &str) -> Option<(u64, &str)> {
    let (version, rest) = name.split_once('.')?;
    Some((version.parse().ok()?, rest))
}

/// Returns the version and the files of the last checkpoint that has all its parts.
fn last_checkpoint(names: &[String]) -> Option<(u64, Vec<&String>)> {
    let mut last = None;
    let mut incomplete: HashMap<(u64, usize), Vec<&String>> = HashMap::new();
    for name in names {
        let Some((version, rest)) = split_version(name) else { continue };
        let count = match rest.split('.').collect::<Vec<_>>()[..] {
            ["checkpoint", "parquet"] | ["checkpoint", _, "json" | "parquet"] => 1,
            ["checkpoint", _, count, "parquet"] => count.parse().unwrap_or(0),
            _ => continue,
        };
        let parts = incomplete.entry((version, count)).or_default();
        parts.push(name);
        if parts.len() == count {
            last = Some((version, std::mem::take(parts)));
        }
    }
    last
}

impl DeltaState {
    /// Adds a part of a checkpoint. Its removals are only reminders for `VACUUM`.
    fn load(&mut self, table: &TableFolder<'_>, part: &Path) -> Result<(), String> {
        for action in table.records::<DeltaAction>(part)? {
            if let Some(sidecar) = &action.sidecar {
                let path = PathBuf::from(decoded_path(&sidecar.path));
                let path = Path::new(LOG).join("_sidecars").join(path.file_name().unwrap_or_default());
                for action in table.records(path)? {
                    self.add(action);
                }
            }
            self.add(action);
        }
        Ok(())
    }

    /// A commit replaces a file's deletion vector by removing and adding the file, in any order.
    fn commit(&mut self, actions: Vec<DeltaAction>) {
        for file in actions.iter().filter_map(|action| action.remove.as_ref()) {
            self.files.remove(&decoded_path(&file.path));
        }
        for action in actions {
            self.add(action);
        }
    }

    fn add(&mut self, action: DeltaAction) {
        if let Some(file) = action.add {
            self.files.insert(decoded_path(&file.path), file);
        }
        if let Some(metadata) = action.meta_data {
            self.schema = metadata.schema_string;
        }
        if let Some(protocol) = action.protocol {
            self.protocol = protocol;
        }
    }

    fn into_version(self, table: &TableFolder<'_>) -> Result<TableVersion, String> {
        self.protocol.check()?;
        let schema: Value = serde_json::from_str(self.schema.as_deref().unwrap_or("null"))
            .map_err(|error| format!("its schema is invalid ({error})"))?;
        if has_mapped_columns(&schema) {
            return Err("it uses column mapping, so its files have other names for its columns".into());
        }
        let mut version = TableVersion::default();
        for (path, file) in self.files {
            if file.deletion_vector.is_some_and(|vector| vector.cardinality != Some(0)) {
                return Err("it has deletion vectors, so its files contain deleted rows".into());
            }
            let values = file.partition_values.into_iter().flatten();
            let values = values.map(|(key, text)| partition_value(&schema, &key, text.unwrap_or_default()));
            version.files.insert(table.relative(&path, None)?, values.collect());
        }
        Ok(version)
    }
}

impl DeltaProtocol {
    fn check(&self) -> Result<(), String> {
        if self.min_reader_version > READER_VERSION {
            return Err(format!("it needs a reader of version {}", self.min_reader_version));
        }
        let mut features = self.reader_features.iter().flatten();
        let unknown = features.find(|feature| !READER_FEATURES.contains(&feature.trim_end_matches("-preview")));
        unknown.map_or(Ok(()), |feature| Err(format!("it needs the reader feature {feature}")))
    }
}

fn has_mapped_columns(schema: &Value) -> bool {
    match schema {
        Value::Array(fields) => fields.iter().any(has_mapped_columns),
        Value::Object(members) => {
            let physical = &schema["metadata"]["delta.columnMapping.physicalName"];
            physical.is_string() && *physical != schema["name"] || members.values().any(has_mapped_columns)
        }
        _ => false,
    }
}

/// Dates and times stay strings, as they are in the names of folders.
fn partition_value(schema: &Value, key: &str, text: String) -> LoggedValue {
    let field = schema["fields"].as_array().into_iter().flatten().find(|field| field["name"] == key);
    let ty = field.and_then(|field| field["type"].as_str()).unwrap_or_default();
    let typed = match ty.split('(').next() {
        _ if text.is_empty() => Some(Value::Null),
        Some("byte" | "short" | "integer" | "long") => text.parse::<i64>().ok().map(Value::from),
        Some("decimal") => text.parse().ok().map(Value::Number),
        Some("float" | "double") => text.parse::<f64>().ok().map(Value::from),
        Some("boolean") => text.parse::<bool>().ok().map(Value::from),
        _ => None,
    };
    LoggedValue { key: key.into(), value: typed.unwrap_or_else(|| text.as_str().into()), text }
}
