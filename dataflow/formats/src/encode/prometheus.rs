//! The text format of Prometheus, with a line for each number and boolean: `web_requests{route="/"} 7 1767225600000`.

use crate::codec::EncodeError;
use rarog_plan::plan::Series;
use rarog_plan::value::Value;
use rarog_plan::value::text::{to_text, write_float, write_int};

pub(super) fn encode(series: &Series, event: &str, time: i64, record: &Value) -> Result<Vec<u8>, EncodeError> {
    let Value::Map(fields) = record else { return Err(EncodeError("the body must be a map or text".into())) };
    let text_of = |name: &str| fields.get(name).filter(|value| **value != Value::Null).map(to_text);
    let measurement = match (series.constant_measurement(), series.measurement_field()) {
        (Some(name), _) => name.to_owned(),
        (None, field) => match (text_of(field), &series.measurement) {
            (Some(name), _) => name,
            (None, None) => event.to_owned(),
            (None, Some(_)) => return Err(EncodeError(format!("the measurement {field} is null"))),
        },
    };
    let mut labels = String::new();
    for tag in &series.tags {
        // An empty label is the same as none.
        let Some(value) = text_of(tag).filter(|value| !value.is_empty()) else { continue };
        labels.push(if labels.is_empty() { '{' } else { ',' });
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        labels.extend([&Series::label_name(tag), "=\"", &value, "\""]);
    }
    if !labels.is_empty() {
        labels.push('}');
    }
    let mut out = Vec::new();
    let mut unwritten = None;
    for (name, value) in fields.iter().filter(|(name, _)| series.is_value(name)) {
        let is_event_time = Series::is_time(name) && matches!(value, Value::Time(_) | Value::Int(_));
        if *value == Value::Null || is_event_time {
            continue;
        }
        if !matches!(value, Value::Int(_) | Value::Float(_) | Value::Bool(_)) {
            unwritten = unwritten.or(Some(name));
            continue;
        }
        if !out.is_empty() {
            out.push(b'\n');
        }
        for part in [&Series::metric_name(&measurement, name), &labels, " "] {
            out.extend_from_slice(part.as_bytes());
        }
        match value {
            Value::Int(int) => write_int(&mut out, *int),
            Value::Float(float) => write_float(&mut out, *float),
            flag => write_int(&mut out, (*flag == Value::Bool(true)).into()),
        }
        out.push(b' ');
        write_int(&mut out, time.div_euclid(1_000_000));
    }
    match unwritten {
        Some(name) if out.is_empty() && !series.unwritten.contains(name) => {
            Err(EncodeError(format!("the field {name} is neither a number nor a boolean, so there is no sample")))
        }
        _ => Ok(out),
    }
}
