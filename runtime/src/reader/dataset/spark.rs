//! Reads the log in which the file sink of Spark's structured streaming lists the files of its committed batches.

use super::decoded_path;
use super::metadata::{TableFolder, TableVersion, check_contiguous};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

const LOG: &str = "_spark_metadata";
/// The suffix of a batch that includes all earlier ones.
const COMPACT: &str = ".compact";

#[derive(Deserialize)]
struct SparkFile {
    path: String,
    action: String,
}

pub(super) fn read(table: &TableFolder<'_>) -> Result<TableVersion, String> {
    let numbered = |name: String| Some((name.trim_end_matches(COMPACT).parse().ok()?, name));
    let batches: BTreeMap<u64, String> = table.names(LOG)?.into_iter().filter_map(numbered).collect();
    let first = batches.iter().rfind(|(_, name)| name.ends_with(COMPACT)).map_or(0, |(batch, _)| *batch);
    check_contiguous(first, batches.range(first..).map(|(batch, _)| *batch))?;
    let mut version = TableVersion::default();
    for (_, name) in batches.range(first..) {
        for file in table.records_after::<SparkFile>("v1", &Path::new(LOG).join(name))? {
            let path = table.relative(&relative(table.root, &decoded_path(&file.path)), None)?;
            if file.action == "delete" {
                version.files.remove(&path);
            } else {
                version.files.insert(path, Vec::new());
            }
        }
    }
    Ok(version)
}

/// The log has absolute URLs, and does not say where the root was. Only `key=value` folders lie below it.
fn relative(root: &Path, url: &str) -> String {
    let mut parts = url.rsplit('/');
    let name = parts.next();
    let mut parts: Vec<&str> = name.into_iter().chain(parts.take_while(|part| part.contains('='))).collect();
    // The root can have such a name too.
    if let Some(index) = parts.iter().position(|part| root.file_name().is_some_and(|name| name == *part)) {
        parts.truncate(index);
    }
    parts.reverse();
    parts.join("/")
}
