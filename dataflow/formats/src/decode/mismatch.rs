//! Explains why a value does not have its declared type.

use super::row_builder::shown;
use rarog_columns::json::entries::entries;
use rarog_columns::json::marked::MarkedValue;
use rarog_columns::json::value::{read_as, read_time};
use rarog_plan::value::Type;
use rarog_plan::value::written_time::TimeReader;

/// Describes the mismatch in the field `name` of an event. In a record, it names the member that is at fault.
pub(super) fn describe(event: &str, name: &str, ty: &Type, json: &str, times: &TimeReader) -> String {
    if let Type::Record(_, fields) = ty
        && json.starts_with('{')
        && MarkedValue::parse(json).is_none()
    {
        for (member, token) in entries(json) {
            let value = token.json(json);
            let declared = fields.iter().find(|(field, _)| **field == *member);
            if let Some((_, ty)) = declared.filter(|(_, ty)| read_as(value, ty, times).is_none()) {
                return describe(event, &format!("{name}.{member}"), ty, value, times);
            }
        }
    }
    let reason = match ty {
        Type::Time => read_time(json, times).err().map(|problem| times.explain(problem)),
        Type::Duration => Some(duration_hint(json).into()),
        _ => None,
    };
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("{name} of {event} is declared {} but received {}{reason}", rarog_plan::types::name(ty), shown(json))
}

fn duration_hint(json: &str) -> &'static str {
    let iso_date = json.strip_prefix("\"P").and_then(|parts| parts.split('T').next()).unwrap_or_default();
    if json.contains(" mon") || json.contains(" year") || iso_date.contains(['Y', 'M']) {
        "months and years have no fixed length; send days or seconds, as PostgreSQL's extract(epoch FROM …) gives them"
    } else if json.starts_with(|first: char| first.is_ascii_digit() || first == '-') {
        "a number has no unit; declare it as int or float, and multiply it by its unit, such as 1ms"
    } else {
        "a duration is written like \"90s\", \"00:01:30\" or \"PT1M30S\", and is at most 292 years"
    }
}
