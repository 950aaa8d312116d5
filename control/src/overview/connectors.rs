//! Connectors over all pipelines that use them: where they lead, how they are, and what to do about their errors.

use super::answers::{ConnectorError, ConnectorState, ConnectorSummary};
use super::outline::{ConnectorOutline, ProgramOutline};
use super::tracker::PipelineSnapshot;
use crate::model::redaction::without_url_secrets;
use crate::model::spec::ConnectorSpec;
use std::collections::BTreeMap;

/// Pipelines that a connector names.
const NAMED: usize = 5;

/// Ways out, by what the text of an error has in it, in lower case. The first that fits counts.
const WAYS_OUT: [(&[&str], &str); 8] = [
    (&["superseded", "taken over"], "another client has its client id: end that one, or give this one another name"),
    (&["certificate", "tls"], "see whether both sides speak TLS, and whether ca_file has the authority of the server"),
    (
        &["notauthorized", "badusername", "password", "401", "403"],
        "the server does not let it in: check user, password or token, and the access rules of the server",
    ),
    (&["not allowed"], "the worker does not allow it: see --allow-hosts and --allow-files of `rarog server`"),
    (
        &["lookup address", "resolve"],
        "the name of the host is not known where the pipeline runs: check its spelling, and DNS there",
    ),
    (&["connection refused"], "nothing listens at that address: start the server, or correct host and port"),
    (
        &["timeout", "timed out", "unreachable", "no route"],
        "the server does not answer: check the address, the network and firewalls",
    ),
    (
        &["no such file", "permission denied"],
        "check the path and its permissions on the machine where the pipeline runs",
    ),
];

fn way_out(error: &str) -> &'static str {
    let error = error.to_lowercase();
    let known = WAYS_OUT.iter().find(|(signs, _)| signs.iter().any(|sign| error.contains(sign)));
    known.map_or(
        "see whether its server runs, and what the log of that says; rarog tries again by itself",
        |(_, way)| way,
    )
}

/// The server or file of a connector with these parameters, without secrets.
pub(super) fn address(param: impl Fn(&str) -> Option<String>) -> String {
    let place = ["url", "base_url", "brokers", "servers", "host", "path"].into_iter().find_map(&param);
    let address = match (place, param("port")) {
        (Some(host), Some(port)) if !host.contains('/') => format!("{host}:{port}"),
        (Some(place), _) => place,
        (None, port) => port.map(|port| format!("port {port}")).unwrap_or_default(),
    };
    match address.rsplit_once('@') {
        Some((_, host)) if !address.contains("://") && param("path").is_none() => format!("***@{host}"),
        _ => without_url_secrets(&address),
    }
}

/// Those of these pipelines, and the `registered` ones that none of them uses. Who is in trouble comes first.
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

fn unused((name, kind, address): (String, String, String)) -> ConnectorSummary {
    ConnectorSummary {
        name,
        kind,
        address,
        state: ConnectorState::Unused,
        received_per_second: 0.0,
        sent_per_second: 0.0,
        last_error: None,
        pipeline_count: 0,
        pipelines: Vec::new(),
    }
}

fn add(summary: &mut ConnectorSummary, pipeline: &PipelineSnapshot, connector: &ConnectorOutline) {
    let measured = pipeline.observed.metrics.iter().flat_map(|metrics| &metrics.connectors).zip(&pipeline.messages);
    let state = match measured.into_iter().find(|(health, _)| health.connector_name == connector.name) {
        Some((health, [received, sent])) => {
            summary.received_per_second += received;
            summary.sent_per_second += sent;
            if health.connected { ConnectorState::Connected } else { ConnectorState::Disconnected }
        }
        None if connector.is_on_request => ConnectorState::OnRequest,
        None => ConnectorState::Unknown,
    };
    summary.state = summary.state.min(state);
    if let Some((what, at)) = pipeline.errors.get(&connector.name)
        && summary.last_error.as_ref().is_none_or(|known| known.at < *at)
    {
        summary.last_error = Some(ConnectorError { at: *at, what: what.clone(), to_do: way_out(what).into() });
    }
    summary.pipeline_count += 1;
    if summary.pipelines.len() < NAMED {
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
            (&[("port", "8080")], "port 8080"),
            (&[], ""),
        ] {
            let param = |name: &str| params.iter().find(|(of, _)| *of == name).map(|(_, value)| value.to_string());
            assert_eq!(address(param), expected);
        }
    }

    #[test]
    fn errors_get_the_way_out_that_fits() {
        for (error, way) in [
            ("I/O: Connection refused (os error 111)", "nothing listens"),
            ("the broker refused the connection: NotAuthorized", "does not let it in"),
            ("I/O: failed to lookup address information: Name or service not known", "DNS"),
            ("the broker closed the connection without a reason", "tries again"),
        ] {
            assert!(way_out(error).contains(way), "{error}");
        }
    }
}
