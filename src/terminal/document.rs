//! Results that can be printed as text or as JSON.

use super::style::Style;
use crate::stdout;
use serde::Serialize;
use serde_json::{Value, json};

/// A command's printable result.
pub trait Document: Serialize {
    /// The JSON schema's name and version, such as `rarog.ls/1`.
    const SCHEMA: &'static str;

    fn text(&self, style: Style) -> String;

    /// Returns whether the result is healthy. If not, the exit code is 1.
    fn is_healthy(&self) -> bool {
        true
    }

    /// The object that `--json` prints.
    fn json(&self) -> Value {
        let mut value = json!(self);
        value["schema"] = Self::SCHEMA.into();
        value
    }
}

pub fn print<D: Document>(found: &D, as_json: bool) {
    stdout::print(&if as_json { format!("{:#}\n", found.json()) } else { found.text(Style::of_stdout()) });
}
