//! For every type of a format, reading, `.select` and writing gives the same value, as Python's libraries see it.
//!
//! Avro and protobuf are in `logs/registry.rs`, and line protocol is in `influx.rs`.

use super::{Directory, json_lines, script, to_hex};

/// Returns random payloads as hex, with the fields `a` to `e`.
pub fn samples(format: &str, seed: u64) -> Vec<String> {
    script("samples.py", &[format, &seed.to_string()])
}

/// Asserts that payloads have the values of the [`samples`].
pub fn assert_same_values(format: &str, seed: u64, written: &[String]) {
    let seed = seed.to_string();
    let arguments: Vec<&str> = [format, &seed].into_iter().chain(written.iter().map(String::as_str)).collect();
    assert_eq!(script("samples.py", &arguments), [""; 0], "{format}, seed {seed}");
}

#[needs(PythonCodecs)]
#[test]
fn random_values_survive_select() {
    let declaration = "event E: a: int, b: float, c: str, d: bool, e: timestamp";
    for (format, declaration, fields) in [
        ("json", "", ""),
        ("cbor", "", ""),
        ("msgpack", "", ""),
        ("csv", declaration, r#", fields: ["a", "b", "c", "d", "e"]"#),
    ] {
        let endpoint = format!(r#"broker, topic: "t", format: "{format}""#);
        let streams = format!(
            "{declaration}\nstream S = E.from({endpoint}{fields}, timestamp: null).select(a, b, c, d, e).to({endpoint})"
        );
        for seed in 0..3 {
            let directory = Directory::new();
            let sent = samples(format, seed);
            let results = json_lines(&directory.replay(&streams, sent.iter().map(|hex| ("t", hex))).stdout());
            directory.assert_dead(&[]);
            let payload =
                |result: &serde_json::Value| match (result["payload"].as_str(), result["payload_hex"].as_str()) {
                    (Some(text), _) => to_hex(text.as_bytes()),
                    (None, Some(hex)) => hex.into(),
                    (None, None) => to_hex(result["data"].to_string().as_bytes()),
                };
            assert_eq!(results.len(), sent.len());
            assert_same_values(format, seed, &Vec::from_iter(results.iter().map(payload)));
        }
    }
}
