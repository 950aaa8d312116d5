//! `rarog connectors test`: finds the step at which connecting to a server fails.

use super::call::ClusterClient;
use super::names;
use crate::args::TestConnectorArgs;
use crate::failure::Failure;
use crate::program;
use crate::terminal::{Document, Style, print};
use axum::http::Method;
use rarog_api::types::{ConnectorTest, ConnectorTests};
use rarog_connectors::access::AccessPolicy;
use rarog_lang::plan::Connector;
use rarog_runtime::support::reporter::on_one_line;
use rarog_runtime::support::secrets::Secrets;
use rarog_server::connector_test;
use std::path::Path;
use std::time::Duration;

/// Longer than a coordinator waits for its workers.
const TEST_TIMEOUT: Duration = Duration::from_secs(40);

pub fn test(args: &TestConnectorArgs) -> Result<bool, Failure> {
    let local = match &args.program {
        Some(program) => Some(declared(program, &args.name)?),
        None if args.name.contains(':') => {
            Some(program::connector_of_url("tested", &args.name).map_err(Failure::usage)?)
        }
        None => None,
    };
    let tests = match local {
        Some(connector) => {
            let test = connector_test::test(&connector, &Secrets::of_run(), &AccessPolicy::default());
            ConnectorTests { tests: vec![test.map_err(Failure::usage)?], untested: Vec::new() }
        }
        None => {
            let client = ClusterClient::of(&args.cluster)?.with_timeout(TEST_TIMEOUT);
            names::connector(&client, &args.name)?;
            client.ensure(Method::POST, &format!("{}/test", names::connector_path(&args.name)), None)?
        }
    };
    print(&tests, args.json);
    Ok(tests.is_healthy())
}

fn declared(file: &Path, name: &str) -> Result<Connector, Failure> {
    let compiled = program::compile_with(file, &Default::default()).map_err(Failure::usage)?;
    let plan = compiled
        .plan
        .ok_or_else(|| Failure::usage(program::render_diagnostics(&compiled.diagnostics, &compiled.sources)))?;
    let found = plan.connectors.iter().find(|connector| *connector.name == *name).cloned();
    found.ok_or_else(|| names::unknown("connector", name, plan.connectors.iter().map(|connector| &*connector.name)))
}

impl Document for ConnectorTests {
    const SCHEMA: &'static str = "rarog.connectors-test/1";

    fn text(&self, style: Style) -> String {
        let test = |test: &ConnectorTest| {
            let heading = test.worker_id.iter().map(|worker| format!("from worker {}:\n", style.strong(worker)));
            let passed = test.passed.iter().map(|step| format!("{:<10}  {}\n", step.name(), style.good("ok")));
            let failed = test
                .failed
                .iter()
                .map(|of| format!("{:<10}  {}: {}\n", of.step.name(), style.bad("failed"), on_one_line(&of.reason)));
            heading.chain(passed).chain(failed).collect::<String>()
        };
        let untested = self
            .untested
            .iter()
            .map(|of| format!("worker {} cannot test it: {}\n", style.bad(&of.worker_id), on_one_line(&of.reason)));
        self.tests.iter().map(test).chain(untested).collect()
    }

    fn is_healthy(&self) -> bool {
        self.untested.is_empty() && self.tests.iter().all(|test| test.failed.is_none())
    }
}
