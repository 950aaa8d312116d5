//! Tests a connector from this process.

use rarog_api::types::{ConnectorStep, ConnectorTest, FailedStep};
use rarog_connectors::access::AccessPolicy;
use rarog_connectors::probe::{self, ProbeStep};
use rarog_lang::plan::Connector;
use rarog_model::redaction::without_url_secrets;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::settings;
use rarog_runtime::wiring::filled_in;
use std::error::Error;

/// Runs the test and blocks until it finishes. Returns an error if it cannot be run.
pub fn test(connector: &Connector, secrets: &Secrets, policy: &AccessPolicy) -> Result<ConnectorTest, String> {
    let run = || -> Result<_, Box<dyn Error>> {
        let (kind, settings) = settings::of_use(&filled_in::connector(secrets, connector)?, &[])?;
        let mut probe = kind.probe(&settings)?;
        for resource in probe.resources() {
            policy.check(resource)?;
        }
        Ok(probe::run(&*probe))
    };
    let (passed, failure) = run().map_err(|error| secrets.redact_text(&error.to_string()))?;
    Ok(ConnectorTest {
        worker_id: None,
        passed: passed.into_iter().map(step).collect(),
        failed: failure.map(|of| FailedStep {
            step: step(of.step),
            reason: without_url_secrets(&secrets.redact_text(&of.reason)),
        }),
    })
}

fn step(step: ProbeStep) -> ConnectorStep {
    match step {
        ProbeStep::Name => ConnectorStep::Name,
        ProbeStep::Connection => ConnectorStep::Connection,
        ProbeStep::Tls => ConnectorStep::Tls,
        ProbeStep::Login => ConnectorStep::Login,
        ProbeStep::Rights => ConnectorStep::Rights,
        ProbeStep::Topic => ConnectorStep::Topic,
    }
}
