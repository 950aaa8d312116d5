//! The phases of the suites: what is done to the cluster, and what has to hold beside the account of readings.
//!
//! A phase panics with what does not hold; the run goes on with the next one.

mod extra;
mod raft;
mod scaling;
mod state;

use crate::stage::{PATIENCE, Stage, Suite, pipeline};
use crate::traffic::Traffic;

/// What a phase works with.
pub struct Run {
    /// The cluster.
    pub stage: Stage,
    /// Readings and outputs.
    pub traffic: Traffic,
    /// The phase that runs.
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
    /// What happens; gives a note for the table.
    pub act: fn(&mut Run) -> String,
}

/// The phases of a suite that people know, and those of our own.
pub fn of(suite: Suite) -> Vec<Phase> {
    let base = match suite {
        Suite::Scaling => scaling::PHASES,
        Suite::Raft => raft::PHASES,
    };
    let phases = base.iter().chain(extra::phases(suite)).enumerate();
    phases.map(|(number, (name, act))| Phase { number, name, act: *act }).collect()
}

/// Phases that prepare the cluster for all others.
pub fn setup(suite: Suite) -> usize {
    match suite {
        Suite::Scaling => 1,
        Suite::Raft => 2,
    }
}

/// Phases that build on each other: the suite that people know.
pub const BASE: usize = 8;

/// A name and what happens.
type Entry = (&'static str, fn(&mut Run) -> String);

impl Run {
    /// Registers the connector of a pipeline and deploys it, as every script does, also when both are there already.
    fn deploy(&self, input: usize) {
        let coordinator = self.stage.suite.homes()[input - 1];
        let answer = self.stage.calls.register_connector(coordinator, input);
        assert!(matches!(answer.status, 200 | 201), "connector mqtt_{input}: {answer}");
        self.stage.calls.deploy(coordinator, input);
        self.stage.calls.wait_placed(coordinator, &pipeline(input), "", PATIENCE);
    }

    /// Publishes readings for all pipelines.
    fn burst(&mut self, count: usize) {
        let inputs = self.stage.suite.inputs();
        self.traffic.burst(count, &inputs);
    }

    /// Does something to the cluster while readings flow through all pipelines.
    fn under_traffic<T>(&mut self, act: impl FnOnce(&mut Stage, usize) -> T) -> T {
        let inputs = self.stage.suite.inputs();
        let phase = self.phase;
        let stage = &mut self.stage;
        self.traffic.during(&inputs, || act(stage, phase))
    }

    /// How the last fault went, for the table.
    fn last_fault(&self) -> String {
        let Some(fault) = self.stage.faults.last() else { return String::new() };
        let ms = |of: Option<u64>| of.map_or("?".into(), |ms| format!("{ms} ms"));
        format!("{}: detected after {}, recovered after {}", fault.what, ms(fault.detected_ms), ms(fault.recovered_ms))
    }
}
