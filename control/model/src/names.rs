//! The IDs by which brokers and outputs identify pipelines.
//!
//! Invariants: a pipeline ID depends only on the cluster, group, pipeline name and replica. A client ID also depends on
//! the incarnation, connector and direction. Neither depends on the worker or epoch, so a successor takes over its
//! predecessor's sessions. Both are stable across hosts and versions.

use crate::ids::{PipelineKey, Uuid};
use crate::spec::ConnectorSpec;
use rarog_lang::hash::hash128;

/// The maximum length of a client ID.
pub const CLIENT_ID_LIMIT_CHARS: usize = 64;

/// The length of the 128-bit hash in base32.
const HASH_CHARS: usize = 26;

const MARK: &str = "rarog-";

/// The lowercase base32 alphabet of RFC 4648.
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// The role of a broker client in a pipeline. Different roles never share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipelineEnd {
    Source,
    Sink,
    /// An exactly-once sink.
    OnceSink,
    /// Reads back the outputs of an exactly-once sink.
    Echo,
}

/// The id of a pipeline, the same for all its incarnations.
///
/// ```
/// use rarog_model::ids::{PipelineKey, Uuid};
/// use rarog_model::names::pipeline_id;
///
/// let (cluster, group) = (Uuid::from_u128(1), Uuid::from_u128(2));
/// let key = PipelineKey::new(group, "alerts", 0);
/// let next = PipelineKey { incarnation: 2, ..key.clone() };
/// assert_eq!(pipeline_id(cluster, &key), pipeline_id(cluster, &next));
/// assert_ne!(pipeline_id(cluster, &key), pipeline_id(cluster, &PipelineKey::new(group, "alerts", 1)));
/// ```
pub fn pipeline_id(cluster: Uuid, key: &PipelineKey) -> Uuid {
    let hash = hash_of(&[
        b"pipeline",
        cluster.as_bytes(),
        key.group.as_bytes(),
        key.name.as_bytes(),
        &key.replica.to_le_bytes(),
    ]);
    uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid()
}

/// Returns the broker client ID of a pipeline endpoint, which consists of letters, digits and hyphens. A user's prefix
/// is filtered to these characters, and truncated so that the ID fits in [`CLIENT_ID_LIMIT_CHARS`].
///
/// ```
/// use rarog_model::ids::Uuid;
/// use rarog_model::names::{PipelineEnd, client_id};
///
/// let pipeline = Uuid::from_u128(1);
/// let id = client_id(pipeline, 1, "mqtt_1", PipelineEnd::Source, Some("plant 7/"));
/// assert!(id.starts_with("plant7rarog-") && id.len() == 38);
/// assert_ne!(id, client_id(pipeline, 1, "mqtt_1", PipelineEnd::Sink, Some("plant 7/")));
/// assert_ne!(id, client_id(pipeline, 2, "mqtt_1", PipelineEnd::Source, Some("plant 7/")));
/// ```
pub fn client_id(pipeline: Uuid, incarnation: u64, connector: &str, end: PipelineEnd, prefix: Option<&str>) -> String {
    let end: &[u8] = match end {
        PipelineEnd::Source => b"src",
        PipelineEnd::Sink => b"out",
        PipelineEnd::OnceSink => b"once",
        PipelineEnd::Echo => b"echo",
    };
    let hash = hash_of(&[b"client", pipeline.as_bytes(), &incarnation.to_le_bytes(), connector.as_bytes(), end]);
    let room = CLIENT_ID_LIMIT_CHARS - MARK.len() - HASH_CHARS;
    let mut id: String =
        prefix.unwrap_or_default().chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(room).collect();
    id.push_str(MARK);
    id.extend((0..HASH_CHARS).map(|place| {
        let five_bits = (hash >> (5 * (HASH_CHARS - 1 - place))) & 31;
        char::from(ALPHABET[five_bits as usize])
    }));
    id
}

/// The connector parameters that make up a broker's address.
pub const ADDRESS_PARAMS: [&str; 5] = ["host", "url", "brokers", "servers", "port"];

/// Returns a session name: the client ID and the broker address from the connector's parameters.
///
/// ```
/// use rarog_model::names::{client_of, session};
/// use rarog_model::spec::ConnectorSpec;
///
/// let params = [("host", "plant"), ("port", "1883"), ("username", "u")].map(|(name, value)| (name.into(), value.into()));
/// let broker = ConnectorSpec { name: "m".into(), connector_type: "mqtt".into(), params: params.into(), description: None };
/// assert_eq!(session("rarog-x", &broker), "rarog-x@plant:1883");
/// assert_eq!(client_of("rarog-x@plant:1883"), "rarog-x");
/// ```
pub fn session(client_id: &str, connector: &ConnectorSpec) -> String {
    let place: Vec<&str> =
        ADDRESS_PARAMS.iter().filter_map(|name| connector.params.get(*name)).map(String::as_str).collect();
    format!("{client_id}@{}", place.join(":"))
}

/// The client id in the name of a session.
pub fn client_of(session: &str) -> &str {
    session.split_once('@').map_or(session, |(client, _)| client)
}

/// Hashes length-prefixed parts, so that different lists never encode to the same bytes.
fn hash_of(parts: &[&[u8]]) -> u128 {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    let (high, low) = hash128(&bytes);
    u128::from(high) << 64 | u128::from(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_stable() {
        let key = PipelineKey::new(Uuid::from_u128(2), "alerts", 0);
        let id = pipeline_id(Uuid::from_u128(1), &key);
        assert_eq!(id.to_string(), "53ce5133-4e08-8004-a0ef-58429bd1535e");
        assert_eq!(client_id(id, 1, "mqtt_1", PipelineEnd::Source, None), "rarog-c64fx7sgz3bipya5t2sanfrmne");
        assert_eq!(client_id(id, 1, "mqtt_1", PipelineEnd::Sink, None), "rarog-h7lgcod4f3exhrk45lup2yuuop");
    }

    #[test]
    fn client_ids_are_sanitized_and_truncated() {
        let id = client_id(Uuid::nil(), u64::MAX, &"c".repeat(1000), PipelineEnd::Sink, Some(&"ä-Z9".repeat(100)));
        assert_eq!(id.len(), CLIENT_ID_LIMIT_CHARS);
        assert!(id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'), "{id}");
    }
}
