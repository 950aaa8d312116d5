//! The phases of the suites: the faults they inject, and their checks beyond the accounting of readings.
//!
//! A phase panics when a check fails, and the run continues with the next phase.

mod extra;
mod raft;
mod scaling;
mod state;

use crate::stage::{DockerCluster, Suite, TIMEOUT, pipeline};
use crate::traffic::Traffic;

/// State shared by all phases.
pub struct Run {
    pub cluster: DockerCluster,
    /// Readings and outputs.
    pub traffic: Traffic,
    /// The current phase.
    pub phase: usize,
    /// The coordinator that phase 5 has killed.
    pub killed: usize,
}

/// One phase.
#[derive(Clone, Copy)]
pub struct Phase {
    /// Its number in the suite.
    pub number: usize,
    pub name: &'static str,
    /// Runs the phase and returns a note for the report.
    pub act: fn(&mut Run) -> String,
}

/// Returns a suite's standard phases followed by the additional ones.
pub fn of(suite: Suite) -> Vec<Phase> {
    let base = match suite {
        Suite::Scaling => scaling::PHASES,
        Suite::Raft => raft::PHASES,
    };
    let phases = base.iter().chain(extra::phases(suite)).enumerate();
    phases.map(|(number, (name, act))| Phase { number, name, act: *act }).collect()
}

/// Returns the number of setup phases, which all others depend on.
pub fn setup(suite: Suite) -> usize {
    match suite {
        Suite::Scaling => 1,
        Suite::Raft => 2,
    }
}

/// Number of standard phases. Each builds on the previous one.
pub const BASE: usize = 8;

/// A phase's name and function.
type Entry = (&'static str, fn(&mut Run) -> String);

impl Run {
    /// Registers a pipeline's connector and deploys it, even if both already exist, as a deployment script would.
    fn deploy(&self, input: usize) {
        let coordinator = self.cluster.suite.homes()[input - 1];
        let response = self.cluster.calls.register_connector(coordinator, input);
        assert!(matches!(response.status, 200 | 201), "connector mqtt_{input}: {response}");
        self.cluster.calls.deploy(coordinator, input);
        self.cluster.calls.wait_placed(coordinator, &pipeline(input), "", TIMEOUT);
    }

    /// Publishes readings for all pipelines.
    fn burst(&mut self, count: usize) {
        let inputs = self.cluster.suite.inputs();
        self.traffic.burst(count, &inputs);
    }

    /// Runs `act` while readings flow through all pipelines.
    fn under_traffic<T>(&mut self, act: impl FnOnce(&mut DockerCluster, usize) -> T) -> T {
        let inputs = self.cluster.suite.inputs();
        let phase = self.phase;
        let cluster = &mut self.cluster;
        self.traffic.during(&inputs, || act(cluster, phase))
    }

    /// Summarizes the last fault for the report.
    fn last_fault(&self) -> String {
        let Some(fault) = self.cluster.faults.last() else { return String::new() };
        let ms = |of: Option<u64>| of.map_or("?".into(), |ms| format!("{ms} ms"));
        format!("{}: detected after {}, recovered after {}", fault.what, ms(fault.detected_ms), ms(fault.recovered_ms))
    }
}
