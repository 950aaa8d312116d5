//! E0825: the extension of an output file names a format that is not written to it.

use crate::ast::Ident;
use crate::check::stream::chain::Chain;
use crate::diagnostic::Diagnostic;
use crate::plan::{Expr, Payload, PayloadFormat};
use crate::value::Value;
use crate::value::text::to_text;
use std::sync::Arc;

const JSON: &str = "json";

impl Chain<'_, '_> {
    pub(super) fn check_file_name(
        &mut self,
        word: &Ident,
        connector: u32,
        params: &[(Arc<str>, Value)],
        payload: &Payload,
    ) {
        if self.expressions.kind_info(connector).is_none_or(|kind| kind.parameter("paths").is_none()) {
            return;
        }
        let Some((_, path)) = self.destination(connector, params) else { return };
        let path = to_text(&path);
        let Some((_, extension)) = path.rsplit_once('.') else { return };
        let Some(written) = written_format(payload) else { return };
        let Some(help) = remedy(&extension.to_ascii_lowercase(), written) else { return };
        let written = if written == JSON { "JSON lines".into() } else { format!("the format {written}") };
        let message =
            format!("{path} is named like a .{extension} file, but its records would be written as {written}");
        self.expressions.report(Diagnostic::new("E0825", word.span, message).help(help));
    }
}

/// Returns `None` if the program composes the bytes, which may then be anything.
fn written_format(payload: &Payload) -> Option<&str> {
    Some(match &payload.format {
        None if !matches!(payload.body, None | Some(Expr::Map(_) | Expr::Array(_))) => "text",
        None | Some(PayloadFormat::Json) => JSON,
        Some(PayloadFormat::Text) => "text",
        Some(PayloadFormat::Prometheus(_)) => "prometheus",
        Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow) => "csv",
        Some(PayloadFormat::Codec(codec)) if &*codec.name == "bytes" => return None,
        Some(PayloadFormat::Codec(codec)) => &codec.name,
    })
}

fn remedy(extension: &str, written: &str) -> Option<String> {
    let set =
        |format: &str| (written != format).then(|| format!("add format: \"{format}\" to the .to, or rename the file"));
    match extension {
        "parquet" | "pq" | "arrow" | "arrows" | "feather" | "orc" | "avro" | "xlsx" | "xls" | "ods" | "sqlite"
        | "sqlite3" | "db" | "duckdb" | "pkl" | "pickle" | "h5" | "hdf5" | "npy" | "pdf" => {
            Some("rarog does not write such files; write .jsonl, or .csv with format: \"csv\", and convert that".into())
        }
        "gz" | "zst" | "bz2" | "xz" | "lz4" | "zip" | "tar" | "tgz" | "7z" => {
            Some(format!("outputs are not compressed; remove .{extension}, and compress the file afterwards"))
        }
        "cbor" | "msgpack" => set(extension),
        // A program can compose any text format.
        _ if written == "text" => None,
        "csv" => set("csv"),
        "json" | "jsonl" | "ndjson" if written != JSON => Some("remove format:, or rename the file".into()),
        "tsv" | "tab" | "xml" | "html" | "yaml" | "yml" | "toml" => {
            Some("rename the file, or compose its lines with body:".into())
        }
        _ => None,
    }
}
