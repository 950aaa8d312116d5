//! The group `plant` on a cluster of its own, changed from the command line.

use super::TIMEOUT;
use crate::live::cluster::commands::try_rarog;
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::{Broker, Observer, Seen, program};
use serde_json::Value;
use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;

/// The impacts that `--keep-state` refuses.
const LOSSES: [&str; 4] = ["lost_input", "reread_input", "dropped_outputs", "dropped_alarms"];

pub fn mqtt_connector(name: &str, port: u16) -> String {
    format!("connector {name} = mqtt(host: \"127.0.0.1\", port: {port})")
}

/// The results that are published below `out/`.
pub struct Outputs(pub Observer);

impl Outputs {
    pub fn of(broker: &Broker) -> Outputs {
        Outputs(Observer::subscribe(&broker.uri(), "outputs", "out/#", 1))
    }

    /// Returns integer fields of the results that `keep` selects.
    pub fn rows<const N: usize>(&self, fields: [&str; N], keep: impl Fn(&Value) -> bool) -> Vec<[u64; N]> {
        rows(&self.0.seen(), fields, keep)
    }

    /// Like [`Outputs::rows`], without the repeats of a revision. Input that another one reads again keeps its id.
    pub fn distinct_rows<const N: usize>(&self, fields: [&str; N], keep: impl Fn(&Value) -> bool) -> Vec<[u64; N]> {
        let mut ids = HashSet::new();
        let mut seen = self.0.seen();
        seen.retain(|output| {
            ids.insert((output.id.clone().expect("it has an id"), output.json()["revision"].as_u64()))
        });
        rows(&seen, fields, keep)
    }

    #[track_caller]
    pub fn wait_for(&self, matches: impl Fn(&Value) -> bool) {
        let mut checked = 0;
        let has_arrived = self.0.wait_until(TIMEOUT, |seen| {
            seen[std::mem::replace(&mut checked, seen.len())..].iter().any(|result| matches(&result.json()))
        });
        assert!(has_arrived, "a result is missing; the last is {:?}", self.0.seen().last().map(Seen::json));
    }
}

fn rows<const N: usize>(seen: &[Seen], fields: [&str; N], keep: impl Fn(&Value) -> bool) -> Vec<[u64; N]> {
    let row = |result: Value| fields.map(|field| result[field].as_u64().expect("the result has the field"));
    seen.iter().map(Seen::json).filter(keep).map(row).collect()
}

/// What `rarog diff --json` says about the first changed pipeline.
#[derive(Debug)]
pub struct Preview(pub Value);

impl Preview {
    fn find(&self, list: &str, field: &str, value: &str) -> Option<&Value> {
        self.0[list].as_array()?.iter().find(|item| item[field] == value)
    }

    #[track_caller]
    pub fn detail(&self, kind: &str) -> &str {
        let detail = self.find("impacts", "kind", kind).and_then(|impact| impact["detail"].as_str());
        detail.filter(|detail| !detail.is_empty()).unwrap_or_else(|| panic!("diff names no {kind}: {}", self.0))
    }

    pub fn names_a_loss(&self) -> bool {
        self.find("operators", "state", "lost").is_some()
            || LOSSES.iter().any(|kind| self.find("impacts", "kind", kind).is_some())
    }
}

pub struct Group {
    pub outputs: Outputs,
    pub cluster: Cluster,
    pub folder: PathBuf,
}

impl Group {
    pub fn start() -> Group {
        Group::with_workers(1)
    }

    pub fn with_workers(count: usize) -> Group {
        let cluster = Cluster::start(&Layout::raft(1, &vec![0; count]).long_ping_deadline());
        cluster.wait_until_writable();
        cluster.wait_for_workers(0, count as u64, TIMEOUT);
        let folder = cluster.directory().join("plant");
        fs::create_dir(&folder).unwrap();
        Group { outputs: Outputs::of(&cluster.broker), cluster, folder }
    }

    /// Saves the program of the pipeline `meters`.
    pub fn write(&self, text: &str) {
        program::write(&self.folder, "meters", text);
    }

    pub fn run(&self, command: &str) -> (i32, String, String) {
        let mut words: Vec<&str> = command.split(' ').collect();
        if ["apply", "diff"].contains(&words[0]) {
            words.extend(["-f", self.folder.to_str().unwrap()]);
        }
        try_rarog(&self.cluster, &words)
    }

    /// Returns all that the command has printed.
    #[track_caller]
    pub fn succeeds(&self, command: &str) -> String {
        let (code, stdout, stderr) = self.run(command);
        assert_eq!(code, 0, "{command}: {stdout}{stderr}");
        stdout + &stderr
    }

    #[track_caller]
    pub fn fails(&self, command: &str, reason: &str) {
        let (code, stdout, stderr) = self.run(command);
        let printed = stdout + &stderr;
        assert!(code != 0 && printed.contains(reason), "{command} should fail with {reason}: {code}, {printed}");
    }

    #[track_caller]
    pub fn json(&self, command: &str) -> Value {
        let (_, stdout, stderr) = self.run(&format!("{command} --json"));
        serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{command}: {stdout}{stderr}"))
    }

    #[track_caller]
    pub fn preview(&self, text: &str) -> Preview {
        self.write(text);
        Preview(self.json("diff")["groups"][0]["pipelines"][0].take())
    }

    /// Deploys a program that must lose nothing.
    #[track_caller]
    pub fn deploy(&self, text: &str) -> String {
        self.write(text);
        self.succeeds("apply --keep-state --wait")
    }
}
