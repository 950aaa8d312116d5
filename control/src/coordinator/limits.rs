//! Coordinator-specific limits and timeouts. Those of all servers are in `api/limits.rs`.

use axum::http::Uri;
use rarog_api::http_client::ServerUrl;
use rarog_api::limits::{PROGRAM_BYTES, check_name};
use rarog_model::spec::{GroupSpec, REPLICAS};
use std::time::Duration;

/// The maximum number of events in one request to a worker.
pub const BATCH_CALL_EVENTS: usize = 8192;

/// The maximum size of the events in one request to a worker.
pub const BATCH_CALL_BYTES: usize = 4 << 20;

/// The maximum number of errors reported per batch.
pub const BATCH_ERRORS: usize = 100;

/// The maximum number of pipelines per group.
pub const GROUP_PIPELINES: usize = 256;

/// The maximum number of routes per group.
pub const GROUP_ROUTES: usize = 1024;

/// The maximum size of an address, key, description or parameter value.
pub const TEXT_BYTES: usize = 4096;

/// The maximum number of parameters per connector.
pub const CONNECTOR_PARAMS: usize = 64;

/// The maximum number of connectors per cluster.
pub const CONNECTORS: usize = 10_000;

/// The maximum number of groups per cluster.
pub const GROUPS: usize = 10_000;

/// How long a write waits for a leader and the commit.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a read waits for the leader before it falls back to the local state.
pub const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a deployment waits for its placements.
pub const DEPLOY_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a request that is forwarded to a worker.
pub const WORKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The grace period for in-flight requests at shutdown.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The default drain timeout.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Validates the length of a string.
pub fn check_text(what: &str, text: &str) -> Result<(), String> {
    if text.len() > TEXT_BYTES {
        return Err(format!("{what} has {} bytes; the limit is {TEXT_BYTES}", text.len()));
    }
    Ok(())
}

/// Validates a worker address, which is a URL or `host:port`.
pub fn check_address(address: &str) -> Result<(), String> {
    check_text("the address", address)?;
    let fits = |uri: Uri| {
        let has_scheme_or_port = match uri.scheme_str() {
            Some(_) => ServerUrl::parse(address).is_ok(),
            None => uri.port_u16().is_some(),
        };
        has_scheme_or_port && uri.host().is_some_and(|host| !host.is_empty())
    };
    if address.parse().is_ok_and(fits) { Ok(()) } else { Err("the address must have the form http://host:port".into()) }
}

/// Validates a group without compiling its programs.
pub fn check_group(spec: &GroupSpec) -> Result<(), String> {
    check_name("the group", &spec.name)?;
    let count = spec.pipelines.len();
    if count == 0 {
        return Err(format!("group {} has no pipelines", spec.name));
    }
    if count > GROUP_PIPELINES {
        return Err(format!("group {} has {count} pipelines; the limit is {GROUP_PIPELINES}", spec.name));
    }
    if spec.routes.len() > GROUP_ROUTES {
        return Err(format!("group {} has {} routes; the limit is {GROUP_ROUTES}", spec.name, spec.routes.len()));
    }
    for (at, pipeline) in spec.pipelines.iter().enumerate() {
        check_name(&format!("pipeline {} of the group", at + 1), &pipeline.name)?;
        let name = &pipeline.name;
        if spec.pipelines[..at].iter().any(|before| before.name == *name) {
            return Err(format!("the group has two pipelines named {name}: give each a unique name"));
        }
        if pipeline.source.len() > PROGRAM_BYTES {
            let bytes = pipeline.source.len();
            return Err(format!("the program of {name} has {bytes} bytes; the limit is {PROGRAM_BYTES}"));
        }
        if pipeline.replicas == 0 || pipeline.replicas > REPLICAS {
            return Err(format!(
                "pipeline {name} has {} replicas; the number must be between 1 and {REPLICAS}",
                pipeline.replicas
            ));
        }
        let texts = [("worker_affinity", &pipeline.worker_affinity), ("partition_key", &pipeline.partition_key)];
        for (what, text) in texts.into_iter().filter_map(|(what, text)| Some((what, text.as_deref()?))) {
            check_text(&format!("{what} of {name}"), text)?;
        }
    }
    check_routes(spec)
}

fn check_routes(spec: &GroupSpec) -> Result<(), String> {
    let exists = |name: &str| spec.pipelines.iter().any(|pipeline| *pipeline.name == *name);
    for route in &spec.routes {
        if !exists(&route.to_pipeline) {
            return Err(format!("a route refers to pipeline {}, which is not in the group", route.to_pipeline));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::limits::NAME_CHARS;
    use rarog_model::spec::{PipelineSpec, RouteSpec};

    fn group(change: impl FnOnce(&mut GroupSpec)) -> Result<(), String> {
        let pipeline = PipelineSpec::new("p", "");
        let mut spec = GroupSpec { name: "g".into(), pipelines: vec![pipeline], routes: vec![] };
        change(&mut spec);
        check_group(&spec)
    }

    #[test]
    fn errors_name_the_exceeded_limit() {
        assert_eq!(group(|_| ()), Ok(()));
        type Change = fn(&mut GroupSpec);
        let cases: [(Change, &str); 9] = [
            (|g| g.name = "a b".into(), "invalid name"),
            (|g| g.name = "x".repeat(NAME_CHARS + 1), "the limit is 128"),
            (|g| g.pipelines.clear(), "no pipelines"),
            (|g| g.pipelines = vec![g.pipelines[0].clone(); 257], "the limit is 256"),
            (|g| g.pipelines.push(g.pipelines[0].clone()), "two pipelines named p"),
            (|g| g.pipelines[0].source = " ".repeat(PROGRAM_BYTES + 1).into(), "the limit is 1048576"),
            (|g| g.pipelines[0].replicas = 65, "between 1 and 64"),
            (|g| g.pipelines[0].replicas = 0, "between 1 and 64"),
            (
                |g| {
                    g.routes.push(RouteSpec {
                        from_pipeline: "p".into(),
                        to_pipeline: "q".into(),
                        event_types: vec![],
                        mqtt_topic: None,
                    })
                },
                "pipeline q, which",
            ),
        ];
        for (change, expected) in cases {
            let message = group(change).expect_err(expected);
            assert!(message.contains(expected), "{message}");
        }
    }
}
