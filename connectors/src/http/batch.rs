//! Builds the body of a request from one output or a batch.

use super::config::{Batching, HttpSinkConfig};
use super::order::PendingOutput;
use super::remote_write;
use crate::message::Output;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use memchr::memmem::Finder;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::io::Write;

const JSON: &str = "application/json";
const JSON_LINES: &str = "application/x-ndjson";

pub(super) struct RequestBody {
    pub bytes: Bytes,
    pub content_type: &'static str,
    pub encoding: Option<&'static str>,
}

fn is_csv(output: &Output) -> bool {
    output.metadata().content_type.starts_with("text/csv")
}

/// Returns `id_field` as a JSON string.
fn id_name(config: &HttpSinkConfig) -> Option<String> {
    config.id_field.as_deref().map(|name| serde_json::Value::from(name).to_string())
}

/// Rejects outputs that would not be exactly one row of a request, or have no place for their id.
pub(super) struct RowCheck<'c> {
    config: &'c HttpSinkConfig,
    id_name: Option<Finder<'static>>,
}

impl<'c> RowCheck<'c> {
    pub fn new(config: &'c HttpSinkConfig) -> RowCheck<'c> {
        RowCheck { config, id_name: id_name(config).map(|name| Finder::new(&name).into_owned()) }
    }

    pub fn check(&self, output: &Output) -> Result<(), &'static str> {
        let payload = &output.payload[..];
        let is_json = || serde_json::from_slice::<&RawValue>(payload).is_ok();
        match self.config.batching {
            Batching::Lines if payload.is_empty() => Err("the body is empty, so it cannot be a line of a batch"),
            // CSV quotes its line breaks.
            Batching::Lines if !is_csv(output) && (payload.contains(&b'\n') || payload.contains(&b'\r')) => {
                Err("the body contains a line break, so it cannot be a line of a batch")
            }
            Batching::Array if !is_json() => Err("the body is not JSON, so it cannot be an item of an array"),
            _ if is_csv(output) => Ok(()),
            _ => self.check_id_field(payload),
        }
    }

    fn check_id_field(&self, payload: &[u8]) -> Result<(), &'static str> {
        let (Some(field), Some(id_name)) = (&self.config.id_field, &self.id_name) else { return Ok(()) };
        if !payload.starts_with(b"{") || !payload.ends_with(b"}") {
            return Err("id_field needs a JSON object or a CSV row, but the body is neither");
        }
        let members = || serde_json::from_slice::<BTreeMap<String, &RawValue>>(payload);
        if id_name.find(payload).is_some() && members().is_ok_and(|members| members.contains_key(field)) {
            return Err("the body already has the member that id_field names; choose another name, such as rarog_id");
        }
        Ok(())
    }
}

/// Returns the body for outputs that have passed their checks.
pub(super) fn body(config: &HttpSinkConfig, batch: &[PendingOutput]) -> RequestBody {
    let own_type = batch[0].output.metadata().content_type;
    let (bytes, content_type) = match (config.batching, batch) {
        (Batching::RemoteWrite, _) => return remote_write::body(batch),
        (Batching::ByFormat, [only]) if config.id_field.is_none() => (only.output.payload.clone(), own_type),
        (Batching::ByFormat, _) => (join(config, batch, ["", "\n", ""]), own_type),
        (Batching::Lines, _) => {
            (join(config, batch, ["", "\n", "\n"]), if own_type == JSON { JSON_LINES } else { own_type })
        }
        (Batching::Array, _) => (join(config, batch, ["[", ",", "]"]), JSON),
    };
    if !config.is_gzipped {
        return RequestBody { bytes, content_type, encoding: None };
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = gzip.write_all(&bytes).and_then(|()| gzip.finish()).expect("writing to memory cannot fail");
    RequestBody { bytes: compressed.into(), content_type, encoding: Some("gzip") }
}

fn join(config: &HttpSinkConfig, batch: &[PendingOutput], [open, separator, close]: [&str; 3]) -> Bytes {
    let id_name = id_name(config);
    let id_bytes = id_name.as_ref().map_or(0, |name| name.len() + batch[0].output.rarog_id.len() + 4);
    let bytes: usize = batch.iter().map(|pending| pending.output.payload.len() + id_bytes + 1).sum();
    let mut body = Vec::with_capacity(bytes + 2);
    for (index, PendingOutput { output, .. }) in batch.iter().enumerate() {
        body.extend_from_slice(if index == 0 { open } else { separator }.as_bytes());
        match &id_name {
            Some(name) => write_with_id(&mut body, output, name),
            None => body.extend_from_slice(&output.payload),
        }
    }
    body.extend_from_slice(close.as_bytes());
    body.into()
}

/// Appends the id as the last column or member. `name` is a JSON string.
fn write_with_id(body: &mut Vec<u8>, output: &Output, name: &str) {
    let id = output.rarog_id.as_bytes();
    let parts: &[&[u8]] = if is_csv(output) {
        &[&output.payload, b",", id]
    } else {
        let members = output.payload[..output.payload.len() - 1].trim_ascii_end();
        &[members, if members == b"{" { b"" } else { b"," }, name.as_bytes(), b":\"", id, b"\"}"]
    };
    for part in parts {
        body.extend_from_slice(part);
    }
}
