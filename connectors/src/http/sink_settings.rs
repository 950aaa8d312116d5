//! The parameters of a `.to` that shape its requests: `batch`, `linger`, `compression` and `id_field`.

use super::config::{Batching, HttpSinkConfig};
use crate::error::ConfigError;
use crate::settings::ConnectorSettings;
use std::time::Duration;

/// Input is acknowledged, and a checkpoint stored, only after the outputs before it.
const MAX_LINGER: Duration = Duration::from_secs(60);

pub(super) fn with_batching(
    settings: &ConnectorSettings,
    config: HttpSinkConfig,
) -> Result<HttpSinkConfig, ConfigError> {
    let format = settings.text_of_use("format")?;
    let format = format.as_deref().unwrap_or("json");
    let linger = settings.duration("linger")?.unwrap_or_default();
    if linger > MAX_LINGER {
        return Err(settings.invalid("linger must be at most 1m, because checkpoints wait for the outputs before them"));
    }
    if format == "prometheus" {
        if let Some(name) = ["batch", "compression", "id_field"].into_iter().find(|name| settings.get(name).is_some()) {
            return Err(settings.invalid(format_args!("remote write defines its own requests; remove {name}")));
        }
        if !config.is_ordered {
            return Err(settings.invalid("Prometheus needs the samples of a series in order; remove ordered: false"));
        }
        return Ok(HttpSinkConfig { batching: Batching::RemoteWrite, linger, lanes: 1, ..config });
    }
    let is_binary = matches!(format, "avro" | "cbor" | "msgpack");
    let batching = match settings.text("batch")?.as_deref() {
        None if !linger.is_zero() && format != "influx" => {
            return Err(settings.invalid("linger needs batch: \"lines\" or batch: \"array\""));
        }
        None => Batching::ByFormat,
        Some(_) if is_binary => {
            return Err(settings.invalid(format_args!("format {format} cannot be sent in batches; use json or csv")));
        }
        Some("lines") => Batching::Lines,
        Some("array") if matches!(format, "csv" | "influx") => {
            return Err(settings.invalid(format_args!("an array holds JSON; use batch: \"lines\" for format {format}")));
        }
        Some("array") => Batching::Array,
        Some(_) => return Err(settings.invalid("batch must be \"lines\" or \"array\"")),
    };
    let is_gzipped = match settings.text("compression")?.as_deref() {
        None | Some("none") => false,
        Some("gzip") => true,
        Some(_) => return Err(settings.invalid("compression must be \"gzip\" or \"none\"")),
    };
    let id_field = settings.text("id_field")?;
    if id_field.is_some() && (is_binary || format == "influx") {
        return Err(settings.invalid(format_args!("id_field needs JSON or CSV, but the format is {format}")));
    }
    if id_field.as_deref() == Some("") {
        return Err(settings.invalid("id_field must be a name, such as \"id\""));
    }
    Ok(HttpSinkConfig { batching, linger, is_gzipped, id_field, ..config })
}
