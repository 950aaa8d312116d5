//! Generates MQTT client ids that are stable for a run name and that brokers accept.
//!
//! Invariant: a client id consists of `[A-Za-z0-9-]`, is at most [`MAX_LENGTH`] characters long,
//! and two different (name, connector, end) give two different ids.

/// The maximum length of a generated client id.
pub const MAX_LENGTH: usize = 64;

/// Length of the suffix that keeps shortened or altered ids apart.
const SUFFIX_LENGTH: usize = 13;

/// The role of the connection that a client id is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionEnd {
    Source,
    Sink,
    /// A sink with exactly-once delivery.
    OnceSink,
    /// The subscriber that reads back the outputs of an exactly-once sink.
    Echo,
}

impl ConnectionEnd {
    fn text(self) -> &'static str {
        match self {
            ConnectionEnd::Source => "src",
            ConnectionEnd::Sink => "out",
            ConnectionEnd::OnceSink => "once",
            ConnectionEnd::Echo => "echo",
        }
    }
}

/// The client id `rarog-<name>-<connector>-src|out|once|echo` of a run.
///
/// Characters outside `[A-Za-z0-9-]` become `-`. An id that was altered, shortened, or whose
/// parts could be read in two ways gets a hash of the original as its suffix.
///
/// ```
/// use rarog_connectors::client_id::{ConnectionEnd, for_run};
/// assert_eq!(for_run("", "fraud", "broker", ConnectionEnd::Source), "rarog-fraud-broker-src");
/// assert!(for_run("", "fraud", "mqtt_1", ConnectionEnd::Sink).starts_with("rarog-fraud-mqtt-1-out-"));
/// ```
pub fn for_run(prefix: &str, name: &str, connector: &str, end: ConnectionEnd) -> String {
    let end = end.text();
    let plain = format!("{prefix}rarog-{name}-{connector}-{end}");
    let clean: String = plain.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    let ambiguous = name.contains('-') || connector.contains('-');
    if clean == plain && clean.len() <= MAX_LENGTH && !ambiguous {
        return clean;
    }
    let hash = fnv1a(&[prefix, name, connector, end].map(str::as_bytes));
    let room = MAX_LENGTH - SUFFIX_LENGTH - 1;
    format!("{}-{}", &clean[..clean.len().min(room)], base32(hash))
}

/// Returns a stable hash that can be part of a name.
pub(crate) fn fingerprint(text: &str) -> String {
    base32(fingerprint_of_bytes(text.as_bytes()))
}

pub(crate) fn fingerprint_of_bytes(bytes: &[u8]) -> u64 {
    fnv1a(&[bytes])
}

/// FNV-1a over the parts, with a separator that no part can contain as UTF-8.
fn fnv1a(parts: &[&[u8]]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for part in parts {
        for byte in part.iter().copied().chain([0xFF]) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    hash
}

/// Encodes 64 bits as 13 characters.
fn base32(mut value: u64) -> String {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    (0..SUFFIX_LENGTH)
        .map(|_| {
            let digit = DIGITS[(value & 31) as usize];
            value >>= 5;
            char::from(digit)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_clean_short_and_stable() {
        let long = "n".repeat(200);
        for (name, connector) in [("a b", "c"), (long.as_str(), "c"), ("ż", "ó"), ("", "")] {
            let id = for_run("", name, connector, ConnectionEnd::Source);
            assert!(id.len() <= MAX_LENGTH, "{id}");
            assert!(id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-'), "{id}");
            assert_eq!(id, for_run("", name, connector, ConnectionEnd::Source));
        }
    }

    #[test]
    fn ids_do_not_collide() {
        let ids = [
            for_run("", "a", "b", ConnectionEnd::Source),
            for_run("", "a", "b", ConnectionEnd::Sink),
            for_run("", "a_1", "b", ConnectionEnd::Source),
            for_run("", "a-1", "b", ConnectionEnd::Source),
            for_run("", "a", "1-b", ConnectionEnd::Source),
            for_run("", "a 1", "b", ConnectionEnd::Source),
            for_run("p", "a", "b", ConnectionEnd::Source),
            for_run("", &"x".repeat(80), "b", ConnectionEnd::Source),
            for_run("", &"x".repeat(81), "b", ConnectionEnd::Source),
        ];
        let distinct: std::collections::HashSet<_> = ids.iter().collect();
        assert_eq!(distinct.len(), ids.len());
    }
}
