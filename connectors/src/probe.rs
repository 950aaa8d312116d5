//! Tests a connector step by step, without reading or writing any data.

use crate::access::Resource;
use crate::error::TransportError;
use crate::io_threads::block_on;
use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

const PROBE_LIMIT: Duration = Duration::from_secs(15);

/// The steps of a connection test, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeStep {
    Name,
    Connection,
    Tls,
    Login,
    Rights,
    Topic,
}

/// The step that has failed, with the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepFailure {
    pub step: ProbeStep,
    pub reason: String,
}

impl ProbeStep {
    /// Selects among TLS, login, rights and topic.
    pub(crate) fn applicable(applies: [bool; 4]) -> Vec<ProbeStep> {
        let steps = [ProbeStep::Tls, ProbeStep::Login, ProbeStep::Rights, ProbeStep::Topic];
        steps.into_iter().zip(applies).filter_map(|(step, applies)| applies.then_some(step)).collect()
    }

    pub(crate) fn fails(self, reason: impl Display) -> StepFailure {
        StepFailure { step: self, reason: reason.to_string() }
    }
}

impl From<TransportError> for StepFailure {
    fn from(error: TransportError) -> StepFailure {
        fn step(error: &TransportError) -> ProbeStep {
            match error {
                TransportError::Lookup(_) => ProbeStep::Name,
                TransportError::Certificates(_) | TransportError::Handshake(_) => ProbeStep::Tls,
                TransportError::Rejected(_) => ProbeStep::Login,
                TransportError::NotSent(error) => step(error),
                TransportError::Fallback { error, .. } | TransportError::UnlistedName { error, .. } => step(error),
                // The steps after the connection are those of the server.
                TransportError::Proxy { error, .. } => step(error).min(ProbeStep::Connection),
                _ => ProbeStep::Connection,
            }
        }
        match step(&error) {
            ProbeStep::Name => ProbeStep::Name.fails(format_args!("{error}; check the host name")),
            step => step.fails(error),
        }
    }
}

pub(crate) type ProbeRun<'p> = Pin<Box<dyn Future<Output = Result<(), StepFailure>> + 'p>>;

/// The test of a connector.
pub trait Probe {
    /// Returns the files and servers that it will use, for the access policy.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Returns the steps after the connection that apply to this connector.
    fn steps(&self) -> Vec<ProbeStep>;

    fn attempt(&self) -> ProbeRun<'_>;
}

/// A test that is a function of a configuration.
pub(crate) struct ConnectProbe<T> {
    pub target: T,
    pub steps: Vec<ProbeStep>,
    pub resources: fn(&mut T) -> Vec<Resource<'_>>,
    pub attempt: fn(&T) -> ProbeRun<'_>,
}

impl<T> Probe for ConnectProbe<T> {
    fn resources(&mut self) -> Vec<Resource<'_>> {
        (self.resources)(&mut self.target)
    }

    fn steps(&self) -> Vec<ProbeStep> {
        self.steps.clone()
    }

    fn attempt(&self) -> ProbeRun<'_> {
        (self.attempt)(&self.target)
    }
}

/// Runs a test. Returns the steps that have passed, and the one that has failed. Blocks for up to 15 s.
pub fn run(probe: &dyn Probe) -> (Vec<ProbeStep>, Option<StepFailure>) {
    let late = || TransportError::Timeout { awaited: "answer", limit: PROBE_LIMIT }.into();
    let attempt = async { tokio::time::timeout(PROBE_LIMIT, probe.attempt()).await.unwrap_or_else(|_| Err(late())) };
    let failure = block_on(attempt).unwrap_or_else(|error| Err(ProbeStep::Connection.fails(error))).err();
    let steps = [ProbeStep::Name, ProbeStep::Connection].into_iter().chain(probe.steps());
    (steps.filter(|step| failure.as_ref().is_none_or(|failure| *step < failure.step)).collect(), failure)
}
