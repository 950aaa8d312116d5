//! Summarizes each connector across the pipelines that use it: address, health and remedies for errors.

use super::outline::{ConnectorOutline, ProgramOutline};
use super::tracker::PipelineSnapshot;
use rarog_api::types::{ConnectorError, ConnectorState, ConnectorSummary, Problem};
use rarog_api::wire::PipelineMetrics;
use rarog_model::redaction::without_url_secrets;
use rarog_model::spec::ConnectorSpec;
use std::collections::BTreeMap;

/// The maximum number of pipelines and topics listed per connector.
const MAX_LISTED: usize = 5;

/// Remedies, keyed by lowercase substrings of the error message. The first match wins.
const REMEDIES: [(&[&str], &str); 9] = [
    (&["superseded", "taken over"], "another client uses the same client id: stop that client, or rename this one"),
    (&["support mqtt 5"], "check whether the broker expects TLS; if it lacks MQTT 5, set protocol: \"3.1.1\""),
    (&["certificate", "tls"], "check that both sides use TLS and that ca_file contains the server's CA certificate"),
    (
        &["notauthorized", "badusername", "password", "answered 401", "answered 403"],
        "the server denied access: check the user, password or token, and the server's access rules",
    ),
    (&["not allowed"], "the worker does not allow it: see --allow-hosts and --allow-files of `rarog worker`"),
    (
        &["lookup address", "resolve"],
        "the host name cannot be resolved: check its spelling, and DNS on the machine where the pipeline runs",
    ),
    (&["connection refused"], "nothing listens at that address: start the server, or correct host and port"),
    (
        &["timeout", "timed out", "unreachable", "no route"],
        "the server is not responding: check the address, the network and firewalls",
    ),
    (
        &["no such file", "permission denied"],
        "check the path and its permissions on the machine where the pipeline runs",
    ),
];

fn hint(error: &str) -> &'static str {
    // Ignore addresses, URLs and paths, which the user chose: a host named tls.example.com does not indicate a TLS
    // error.
    let is_location = |word: &str| word.trim_end_matches([':', '.']).contains(['.', '/']);
    let words: Vec<&str> = error.split(' ').filter(|word| !is_location(word)).collect();
    let error = words.join(" ").to_lowercase();
    let known = REMEDIES.iter().find(|(patterns, _)| patterns.iter().any(|pattern| error.contains(pattern)));
    known
        .map_or("check that the server is running, and read its log; rarog retries automatically", |(_, advice)| advice)
}

/// Returns a problem for each `.enrich` server whose requests fail.
pub(super) fn failing_requests(metrics: &PipelineMetrics) -> impl Iterator<Item = Problem> {
    metrics.requests.iter().filter_map(|server| {
        let error = server.last_error.as_ref()?;
        Some(Problem::requests_fail(&server.connector_name, error, hint(error)))
    })
}

/// Returns a connector's server address or file path, with secrets redacted.
pub(super) fn address(param: impl Fn(&str) -> Option<String>) -> String {
    let location = ["url", "base_url", "brokers", "servers", "host"].into_iter().find_map(&param);
    let has_file = location.is_none() && param("port").is_none();
    let location = if has_file { param("path") } else { location };
    let address = match (location, param("port")) {
        (Some(host), Some(port)) if !host.contains('/') => format!("{host}:{port}"),
        (Some(location), _) => location,
        (None, port) => port.map(|port| format!("port {port}")).unwrap_or_default(),
    };
    match address.rsplit_once('@') {
        Some((_, host)) if !address.contains("://") && !has_file => format!("***@{host}"),
        _ => without_url_secrets(&address),
    }
}

/// Summarizes the connectors of `pipelines` and any unused `registered` ones. Unhealthy connectors come first.
pub(super) fn summaries<'p>(
    pipelines: impl Iterator<Item = (&'p PipelineSnapshot, &'p ProgramOutline)>,
    registered: &[ConnectorSpec],
) -> Vec<ConnectorSummary> {
    let mut all: BTreeMap<(String, String, String), ConnectorSummary> = BTreeMap::new();
    for spec in registered {
        let key = (spec.name.clone(), spec.connector_type.clone(), address(|name| spec.params.get(name).cloned()));
        all.insert(key.clone(), unused(key));
    }
    for (pipeline, outline) in pipelines {
        for connector in &outline.connectors {
            let key = (connector.name.clone(), connector.kind.clone(), connector.address.clone());
            add(all.entry(key).or_insert_with_key(|key| unused(key.clone())), pipeline, connector);
        }
    }
    let mut all: Vec<ConnectorSummary> = all.into_values().collect();
    all.sort_by_key(|connector| connector.state);
    all
}

fn unused(key: (String, String, String)) -> ConnectorSummary {
    let (name, kind, address) = key;
    ConnectorSummary {
        name,
        kind,
        address,
        topics: Vec::new(),
        state: ConnectorState::Unused,
        received_per_second: 0.0,
        sent_per_second: 0.0,
        last_error: None,
        pipeline_count: 0,
        pipelines: Vec::new(),
    }
}

fn add(summary: &mut ConnectorSummary, pipeline: &PipelineSnapshot, connector: &ConnectorOutline) {
    let measured = pipeline.observed.metrics.iter().flat_map(PipelineMetrics::all_connectors).zip(&pipeline.messages);
    summary.state = summary.state.min(ConnectorState::Unknown);
    for (health, [received, sent]) in measured.filter(|(health, _)| health.connector_name == connector.name) {
        summary.received_per_second += received;
        summary.sent_per_second += sent;
        summary.state = summary.state.min(if health.connected {
            if connector.is_on_request { ConnectorState::OnRequest } else { ConnectorState::Connected }
        } else if health.last_error.is_none() {
            ConnectorState::Connecting
        } else {
            ConnectorState::Disconnected
        });
    }
    if let Some((what, at)) = pipeline.errors.get(&connector.name)
        && summary.last_error.as_ref().is_none_or(|known| known.at < *at)
    {
        summary.last_error = Some(ConnectorError { at: *at, what: what.clone(), to_do: hint(what).into() });
    }
    for topic in &connector.topics {
        if summary.topics.len() < MAX_LISTED && !summary.topics.contains(topic) {
            summary.topics.push(topic.clone());
        }
    }
    summary.pipeline_count += 1;
    if summary.pipelines.len() < MAX_LISTED {
        summary.pipelines.push(pipeline.observed.named());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_no_secrets() {
        for (params, expected) in [
            (&[("host", "h"), ("port", "1883"), ("password", "S")][..], "h:1883"),
            (&[("url", "postgres://u:S@db/erp?x=S")], "postgres://***@db/***"),
            (&[("url", "u:S@db:5432")], "***@db:5432"),
            (&[("path", "/srv/a@b.csv")], "/srv/a@b.csv"),
            (&[("port", "8080"), ("path", "/in")], "port 8080"),
            (&[], ""),
        ] {
            let param = |name: &str| params.iter().find(|(of, _)| *of == name).map(|(_, value)| value.to_string());
            assert_eq!(address(param), expected);
        }
    }

    #[test]
    fn errors_map_to_remedies() {
        for (error, advice) in [
            ("I/O: Connection refused (os error 111)", "nothing listens"),
            ("the broker refused the connection: NotAuthorized", "denied access"),
            ("I/O: failed to lookup address information: Name or service not known", "DNS"),
            ("the broker closed the connection without a reason", "retries"),
            ("broker:26403: I/O: Connection refused (os error 111)", "nothing listens"),
            ("tls.example.com:1883: I/O: Connection refused (os error 111)", "nothing listens"),
            ("/srv/passwords.csv: No such file or directory", "check the path"),
            ("it may expect TLS (tls); if the broker does not support MQTT 5, set protocol", "3.1.1"),
            ("the server answered 403 Forbidden", "denied access"),
        ] {
            assert!(hint(error).contains(advice), "{error}");
        }
    }
}
