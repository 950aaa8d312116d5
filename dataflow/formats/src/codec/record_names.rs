//! The names that a schema gives the type of a record.

/// Starts the JSON that a payload with a registered schema is converted to.
pub(crate) const NAMES_MEMBER: &str = "{\"@rarog:record\":";

/// What a schema says about the type of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordNames<'n> {
    /// Its name and, after commas, the other names in its union.
    pub list: &'n str,
    /// Whether the payload has selected the schema, rather than the program.
    pub is_selected: bool,
}

/// Adds the names to a JSON object.
#[cfg_attr(not(all(feature = "avro", feature = "protobuf")), expect(dead_code))]
#[cfg(all(feature = "avro", feature = "protobuf"))]
pub(crate) fn with_names(object: &str, names: &str) -> String {
    let mut json = String::from(NAMES_MEMBER);
    rarog_plan::value::text::write_json_string(&mut json, names);
    json += if object == "{}" { "" } else { "," };
    json + &object[1..]
}
