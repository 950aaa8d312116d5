//! The fields without which a file with columns gives no right result: the keys and the event time.

use super::reading::FormReading;
use super::tables::{InputTable, TIME_NAMES};
use std::sync::Arc;

/// Of one event type, without those that the path of the file has.
#[derive(Clone, Debug)]
pub(super) struct VitalFields {
    event: Arc<str>,
    keys: Vec<Arc<str>>,
    time: VitalTime,
}

#[derive(Clone, Debug)]
enum VitalTime {
    Unused,
    /// Any of [`TIME_NAMES`].
    Default,
    /// The program's field, or a list of those that it computes the time from.
    Named(Arc<str>),
}

impl VitalFields {
    pub fn of(table: &InputTable, reading: &FormReading) -> VitalFields {
        let time = match &table.time_name {
            _ if table.by_arrival || table.is_time_only_a_version || !table.measures_time => VitalTime::Unused,
            _ if TIME_NAMES.iter().any(|name| reading.has_path_field(name)) => VitalTime::Unused,
            Some(names) if names.split(", ").any(|name| reading.has_path_field(name)) => VitalTime::Unused,
            Some(names) => VitalTime::Named(names.clone()),
            None => VitalTime::Default,
        };
        let keys = table.keys.iter().filter(|key| !reading.has_path_field(key)).cloned().collect();
        VitalFields { event: table.event.clone(), keys, time }
    }

    /// Fails if one of them is not among these columns. Rows that are read live can have the time of their arrival.
    pub fn require(&self, columns: &[&str], is_live: bool) -> Result<(), String> {
        let has = |name: &str| {
            columns.contains(&name) || name.split(['.', '[']).next().is_some_and(|outer| columns.contains(&outer))
        };
        let event = &self.event;
        let missing = match (self.keys.iter().find(|key| !has(key)), &self.time) {
            (Some(key), _) => format!("{key}, which is a key of {event}"),
            _ if TIME_NAMES.into_iter().any(has) => return Ok(()),
            (None, VitalTime::Named(names)) if !names.split(", ").any(has) => {
                format!("{names}, which is the event time of {event}")
            }
            (None, VitalTime::Default) if !is_live => {
                format!(
                    "the event time of {event}: name one timestamp or ts, or declare it, as in `event {event}: at: timestamp`"
                )
            }
            (None, _) => return Ok(()),
        };
        Err(format!("no column for {missing}; the columns are: {}", columns.join(", ")))
    }
}
