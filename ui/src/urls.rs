//! The URLs of the pages.

use rarog_model::ids::Uuid;
use serde::Serialize;

pub const OVERVIEW: &str = "/";
/// The alarms of all pipelines.
pub const ALARMS: &str = "/ui/alarms";
/// All pipelines.
pub const PIPELINES: &str = "/ui/pipelines";
/// All connectors.
pub const CONNECTORS: &str = "/ui/connectors";
/// All tables.
pub const TABLES: &str = "/ui/tables";
pub const EDITOR: &str = "/ui/editor";
pub const COMPARISON: &str = "/ui/editor/comparison";

/// One pipeline.
pub fn pipeline(id: Uuid) -> String {
    format!("{PIPELINES}/{id}")
}

pub fn alarms(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/alarms")
}

pub fn dead_letters(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/dead-letters")
}

pub fn why(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/why")
}

pub fn program(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/program")
}

/// The page with a table's rows. The name is a VPL identifier and needs no escaping.
pub fn rows(id: Uuid, table: &str) -> String {
    format!("{PIPELINES}/{id}/tables/{table}")
}

/// Appends query parameters to a path that may already have some.
pub fn with_query(path: &str, query: impl Serialize) -> String {
    match serde_urlencoded::to_string(query).expect("queries have only texts and numbers") {
        query if query.is_empty() => path.into(),
        query => format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' }),
    }
}

/// Returns a URL with one query parameter replaced, or removed.
pub fn with_parameter(url: &str, name: &str, value: Option<String>) -> String {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let mut parameters: Vec<(String, String)> = serde_urlencoded::from_str(query).unwrap_or_default();
    parameters.retain(|(known, _)| known != name);
    parameters.extend(value.map(|value| (name.into(), value)));
    with_query(path, parameters)
}
