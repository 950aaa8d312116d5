//! Records and outputs of the reference model.

use crate::definitions::expr::{Agg, Ex, Scope};
use crate::definitions::value::{V, time_text};
use std::rc::Rc;

/// A record.
#[derive(Clone, Debug, Default)]
pub struct Rec {
    /// Event time, ns.
    pub time: i64,
    /// Fields in order, with unique names.
    pub fields: Vec<(String, V)>,
    /// Key names and values from the last `partition_by`.
    pub keys: Vec<(String, V)>,
    /// `window_start`, `window_end` of the window that released it.
    pub bounds: Option<(i64, i64)>,
    /// Id of the window release that produced the record.
    pub release: Option<u64>,
    /// Whether it is a result of a time or session window.
    pub is_result: bool,
    /// How often its window had fired before.
    pub revision: i64,
    /// Joined or captured records, by input or alias.
    pub parts: Rc<Vec<Part>>,
    /// The names of the inputs of a merge that have taken it.
    pub merged_as: Vec<String>,
    /// Start and end of a match.
    pub matched: Option<(i64, i64)>,
}

/// One side of a join row, or the captures of one alias.
#[derive(Clone, Debug)]
pub struct Part {
    /// Alias, or type.
    pub name: String,
    /// Type of the records.
    pub of: String,
    pub records: Vec<Rec>,
}

impl Rec {
    /// The instant by which a time window places it.
    pub fn instant(&self) -> i64 {
        self.time - i64::from(self.is_result)
    }

    /// The value of a field, null if it has none.
    pub fn field(&self, name: &str) -> V {
        self.fields.iter().find(|(other, _)| other == name).map_or(V::Null, |(_, value)| value.clone())
    }

    fn part(&self, alias: &str) -> Option<&Part> {
        let by_name = self.parts.iter().find(|part| part.name == alias);
        by_name.or_else(|| self.parts.iter().find(|part| part.of == alias))
    }
}

impl Scope for Rec {
    fn name(&self, name: &str) -> V {
        if let Some((_, value)) = self.fields.iter().find(|(other, _)| other == name) {
            return value.clone();
        }
        match (name, self.bounds, self.matched) {
            ("window_start", Some((start, _)), _) => V::Time(start),
            ("window_end", Some((_, end)), _) => V::Time(end),
            ("match_start", _, Some((start, _))) => V::Time(start),
            ("match_end", _, Some((_, end))) => V::Time(end),
            ("match_duration_ms", _, Some((start, end))) => V::Int((end - start) / crate::definitions::value::MILLI),
            ("_revision", ..) => V::Int(self.revision),
            _ => {
                let of = |part: &Part| part.records.last().map_or(V::Null, |record| record.field(name));
                self.parts.iter().map(of).find(|value| !value.is_null()).unwrap_or(V::Null)
            }
        }
    }

    fn of(&self, alias: &str, field: &str) -> V {
        match self.part(alias) {
            Some(part) => part.records.last().map_or(V::Null, |record| record.field(field)),
            None if !self.merged_as.is_empty() && !self.merged_as.iter().any(|name| name == alias) => V::Null,
            // `Type.f` below a chain of filters reads the record itself.
            None if self.parts.is_empty() => self.field(field),
            // The alias belongs to another alternative.
            None => V::Null,
        }
    }

    fn elements(&self, alias: &str) -> Vec<&dyn Scope> {
        let records = self.part(alias).map(|part| part.records.as_slice()).unwrap_or_default();
        records.iter().map(|record| record as &dyn Scope).collect()
    }

    fn time(&self, alias: Option<&str>) -> V {
        match alias {
            None => V::Time(self.time),
            Some(alias) => {
                let last = self.part(alias).and_then(|part| part.records.last());
                last.map_or(V::Null, |record| V::Time(record.time))
            }
        }
    }

    fn aggregate(&self, agg: Agg, argument: Option<&Ex>) -> V {
        let alias = argument.and_then(alias_of).unwrap_or_default();
        let records = self.part(&alias).map(|part| part.records.as_slice()).unwrap_or_default();
        crate::definitions::define::aggregate::over_alias(agg, argument, &alias, records)
    }
}

/// Returns the alias that an aggregate's argument refers to.
pub fn alias_of(argument: &Ex) -> Option<String> {
    match argument {
        Ex::Name(alias) | Ex::Of(alias, _) => Some(alias.clone()),
        Ex::Bin(_, left, right) => alias_of(left).or_else(|| alias_of(right)),
        Ex::Neg(inner) | Ex::Not(inner) | Ex::IsNull(inner) => alias_of(inner),
        _ => None,
    }
}

/// An output event.
#[derive(Clone, Debug)]
pub struct Output {
    /// Type.
    pub event: String,
    pub record: Rec,
}

impl Output {
    /// The line of `--output jsonl`.
    pub fn line(&self) -> String {
        let text = |text: &str| serde_json::to_string(text).expect("a text has a JSON form");
        let field = |(name, value): &(String, V)| format!("{}:{}", text(name), value.json());
        let data = self.record.fields.iter().map(field).collect::<Vec<_>>().join(",");
        let time = text(&time_text(self.record.time));
        format!("{{\"event_type\":{},\"timestamp\":{time},\"data\":{{{data}}}}}\n", text(&self.event))
    }
}
