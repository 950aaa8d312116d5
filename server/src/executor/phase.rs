//! Derives a pipeline's phase from its connection states.
//!
//! This module is pure: time is an argument. Invariant: a pipeline is running only while all its connections are up.

use rarog_connectors::connector::{ConnectionError, ConnectionState};
use rarog_model::state::Phase;
use rarog_runtime::run::status::EndpointStatus;
use rarog_runtime::wiring::EndpointName;
use std::time::Duration;

/// How long a pipeline may take to connect before it is reported as degraded.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// How long a pipeline may take to store its last checkpoint before it is reported as degraded.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);

/// Returns a pipeline's next phase, given its previous phase and its age.
pub fn phase(ends: &[EndpointStatus], before: &Phase, age: Duration) -> Phase {
    let reason = |of: fn(&ConnectionState) -> Option<String>| {
        ends.iter().find_map(|end| of(&end.state).map(|cause| format!("{}: {cause}", display_name(&end.name))))
    };
    let broken = reason(|state| match state {
        ConnectionState::Disconnected(cause) => Some(cause.clone()),
        ConnectionState::Closed => Some("it is closed".into()),
        ConnectionState::Failed(ConnectionError::Superseded(_)) => Some("it belongs to a newer placement".into()),
        ConnectionState::Failed(error) => Some(error.to_string()),
        ConnectionState::Connecting | ConnectionState::Connected => None,
    });
    let waits = reason(|state| (*state == ConnectionState::Connecting).then(|| "it is not connected yet".to_owned()));
    match broken.or(waits) {
        None => Phase::Running,
        Some(_) if *before == Phase::Deploying && age < CONNECT_LIMIT => Phase::Deploying,
        Some(reason) => Phase::Degraded { reason },
    }
}

/// Returns the phase of a pipeline that has `waited` for its last checkpoint, and reads no more input.
pub fn while_releasing(ends: &[EndpointStatus], trouble: Option<String>, waited: Duration) -> Phase {
    match phase(ends, &Phase::Running, Duration::ZERO) {
        Phase::Running if waited >= RELEASE_LIMIT => {
            let cause = trouble.unwrap_or_else(|| "see the worker's log".into());
            let reason =
                format!("it has stopped to hand over its state, which is not stored yet: {cause}; input is not read");
            Phase::Degraded { reason }
        }
        other => other,
    }
}

/// Formats an endpoint as `mqtt_1 (in)`.
fn display_name(name: &EndpointName) -> String {
    format!("{} ({})", name.connector, if name.is_source { "in" } else { "out" })
}

/// Returns whether any source is connected.
pub fn has_connected_source(ends: &[EndpointStatus]) -> bool {
    ends.iter().any(|end| end.name.is_source && end.state == ConnectionState::Connected)
}

/// Returns whether a newer placement has taken over any connection.
pub fn are_superseded(ends: &[EndpointStatus]) -> bool {
    ends.iter().any(|end| matches!(end.state, ConnectionState::Failed(ConnectionError::Superseded(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(states: &[ConnectionState]) -> Vec<EndpointStatus> {
        let end = |state: &ConnectionState| EndpointStatus {
            stuck: 0,
            name: EndpointName { connector: "c".into(), kind: "mqtt", is_source: true },
            state: state.clone(),
            received: 0,
            sent: 0,
            maybe_repeated: 0,
            pending: 0,
            refused_repeats: 0,
            sessions_lost: 0,
            partitions: Vec::new(),
        };
        states.iter().map(end).collect()
    }

    #[test]
    fn stalled_release_is_degraded() {
        let ends = ends(&[ConnectionState::Connected]);
        assert_eq!(while_releasing(&ends, None, Duration::ZERO), Phase::Running);
        let stalled = while_releasing(&ends, Some("no copy".into()), RELEASE_LIMIT);
        assert!(matches!(stalled, Phase::Degraded { reason } if reason.contains("no copy")));
    }

    #[test]
    fn running_requires_all_connections() {
        let young = Duration::from_secs(1);
        let old = CONNECT_LIMIT;
        let degraded = |reason: &str| Phase::Degraded { reason: reason.into() };
        let refused = || ConnectionState::Disconnected("refused".into());
        for (states, before, age, after) in [
            (vec![], Phase::Deploying, young, Phase::Running),
            (vec![ConnectionState::Connected, ConnectionState::Connected], Phase::Deploying, young, Phase::Running),
            (vec![ConnectionState::Connected, ConnectionState::Connecting], Phase::Deploying, young, Phase::Deploying),
            (vec![ConnectionState::Connecting], Phase::Deploying, old, degraded("c (in): it is not connected yet")),
            (vec![refused()], Phase::Deploying, young, Phase::Deploying),
            (vec![ConnectionState::Connecting, refused()], Phase::Deploying, old, degraded("c (in): refused")),
            (vec![refused()], Phase::Running, young, degraded("c (in): refused")),
            (vec![ConnectionState::Connected], degraded("c (in): refused"), old, Phase::Running),
        ] {
            assert_eq!(phase(&ends(&states), &before, age), after, "{states:?}");
        }
        let superseded = ConnectionState::Failed(ConnectionError::Superseded("taken".into()));
        assert!(are_superseded(&ends(&[ConnectionState::Connected, superseded])));
    }
}
