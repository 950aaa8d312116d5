//! Where the pages are.

use rarog_control::model::ids::Uuid;
use serde::Serialize;

pub const OVERVIEW: &str = "/";
/// All pipelines.
pub const PIPELINES: &str = "/ui/pipelines";
/// All connectors.
pub const CONNECTORS: &str = "/ui/connectors";
/// All tables.
pub const TABLES: &str = "/ui/tables";

/// One pipeline.
pub fn pipeline(id: Uuid) -> String {
    format!("{PIPELINES}/{id}")
}

pub fn dead_letters(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/dead-letters")
}

pub fn program(id: Uuid) -> String {
    format!("{PIPELINES}/{id}/program")
}

/// The rows of one of its tables, whose name is a word of the language.
pub fn rows(id: Uuid, table: &str) -> String {
    format!("{PIPELINES}/{id}/tables/{table}")
}

/// A path, which may have a query, with more of one.
pub fn with_query(path: &str, query: impl Serialize) -> String {
    match serde_urlencoded::to_string(query).expect("queries have only texts and numbers") {
        query if query.is_empty() => path.into(),
        query => format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' }),
    }
}
