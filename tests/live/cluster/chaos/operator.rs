//! Carries out the actions of a schedule, and checks that those which were confirmed have taken effect.

use super::schedule::{Action, WORKERS};
use super::servers::{Access, Finished, Servers};
use super::workload::{PIPELINES, Workload};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(2);

/// What is known to hold for a group. A request without a confirmation voids it until the cluster has settled.
#[derive(Clone, Debug, PartialEq)]
struct GroupFacts {
    source: String,
    workers: u64,
}

/// An action that is repeated until it succeeds.
enum Chore {
    Resume(&'static str),
    RemoveWorker(String),
    AddCoordinator { url: String, replaced: u8 },
    RemoveCoordinator(u8),
}

pub struct Operator<'w> {
    access: Arc<Access>,
    servers: &'w Mutex<Servers>,
    workload: &'w Mutex<Workload>,
    facts: BTreeMap<&'static str, GroupFacts>,
    /// The earlier revisions of each group.
    revisions: BTreeMap<&'static str, BTreeMap<u64, GroupFacts>>,
    chores: Vec<Chore>,
    changes: u64,
    /// The number of confirmed commands.
    pub confirmed: usize,
}

impl<'w> Operator<'w> {
    pub fn deploy(servers: &'w Mutex<Servers>, workload: &'w Mutex<Workload>) -> Operator<'w> {
        let access = servers.lock().unwrap().access.clone();
        let (facts, revisions, chores) = Default::default();
        let mut operator = Operator { access, servers, workload, facts, revisions, chores, changes: 0, confirmed: 0 };
        for name in PIPELINES {
            operator.apply(name, &["--wait", "--timeout", "100s"]);
            assert!(operator.facts.contains_key(name), "{name} was not deployed");
        }
        operator
    }

    fn rarog(&mut self, words: &[&str]) -> Finished {
        let finished = self.access.rarog(words);
        let answer = finished.output.lines().last().unwrap_or_default();
        println!("    rarog {}: {} {answer}", words.join(" "), finished.code);
        self.confirmed += usize::from(finished.code == 0);
        finished
    }

    /// Returns a group, unless no coordinator has a quorum.
    fn read(&self, name: &str) -> Option<Value> {
        let path = format!("/api/v1/cluster/pipeline-groups/{name}");
        let responses = self.access.coordinators().into_iter().map(|of| of.raw("GET", &path, &[], &[], PAUSE));
        let response = responses
            .flatten()
            .find(|of| of.status < 500 && of.status != 401 && of.header("x-rarog-stale").is_none())?;
        assert_eq!(response.status, 200, "{name}: {response}");
        Some(response.json())
    }

    /// Compares a group with what is known of it, and returns its facts.
    fn verify(&mut self, name: &'static str) -> Option<GroupFacts> {
        let group = self.read(name)?;
        let source = group["sources"][name].as_str().expect("it has a program").into();
        let seen = GroupFacts { source, workers: group["pipelines"][0]["workers"].as_u64().unwrap_or(1) };
        assert!(self.facts.get(name).is_none_or(|known| *known == seen), "{seen:?} is not {:?}", self.facts[name]);
        self.revisions.entry(name).or_default().insert(group["revision"].as_u64().expect("it has one"), seen.clone());
        Some(seen)
    }

    /// Runs a command that leads to these facts, if nothing else is still on its way.
    fn change(&mut self, name: &'static str, words: &[&str], facts: Option<GroupFacts>) {
        let is_settled = self.facts.remove(name).is_some() || !self.revisions.contains_key(name);
        if self.rarog(words).code == 0 && is_settled {
            self.facts.extend(facts.map(|facts| (name, facts)));
        }
        self.verify(name);
    }

    fn apply(&mut self, name: &'static str, options: &[&str]) {
        self.changes += 1;
        let source = self.workload.lock().unwrap().program(name, self.changes);
        let workers = self.facts.get(name).map_or(1, |facts| facts.workers);
        let folder = self.access.directory.join(name);
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(format!("{name}.vpl")), &source).unwrap();
        std::fs::write(folder.join("group.toml"), format!("[pipelines.{name}]\nworkers = {workers}\n")).unwrap();
        let words = [&["apply", folder.to_str().unwrap(), "--keep-state"], options].concat();
        self.change(name, &words, Some(GroupFacts { source, workers }));
    }

    fn worker_name(&self, place: usize) -> String {
        self.servers.lock().unwrap().all[place].member.name.clone()
    }

    pub fn act(&mut self, action: Action) {
        match action {
            Action::Apply(name) => self.apply(name, &[]),
            Action::Rollback(name) => {
                let Some((revision, facts)) = self.revisions[name].clone().into_iter().nth_back(1) else { return };
                self.change(name, &["rollback", name, "--keep-state", "--to", &revision.to_string()], Some(facts));
            }
            Action::Rescale(name, workers) => {
                let facts = self.facts.get(name).map(|facts| GroupFacts { workers: workers as u64, ..facts.clone() });
                self.change(name, &["rescale", name, "--workers", &workers.to_string()], facts);
            }
            Action::Pause(name) => {
                self.chores.push(Chore::Resume(name));
                self.rarog(&["pause", name]);
                std::thread::sleep(PAUSE);
            }
            Action::Migrate(name, place) => _ = self.rarog(&["migrate", name, "--to", &self.worker_name(place)]),
            Action::Drain(place) => {
                self.rarog(&["drain", &self.worker_name(place)]);
                self.servers.lock().unwrap().all[place].is_drained = true;
            }
            Action::ReplaceWorker(place) => {
                let old = self.servers.lock().unwrap().replace_worker(place);
                self.chores.push(Chore::RemoveWorker(old));
            }
            Action::ReplaceCoordinator(place) => {
                let mut servers = self.servers.lock().unwrap();
                let replaced = servers.all[place].number();
                servers.add_coordinator(place);
                self.chores.push(Chore::AddCoordinator { url: servers.all[place].url(), replaced });
            }
            Action::RotateKey => {
                self.changes += 1;
                self.access.set_key(&format!("key-{}", self.changes));
            }
            Action::Backup => {
                let file = self.access.directory.join("backup");
                drop(std::fs::remove_file(&file));
                let is_confirmed = self.rarog(&["backup", "-o", file.to_str().unwrap()]).code == 0;
                assert!(!is_confirmed || file.exists());
            }
            Action::Acknowledge => {
                let key = self.workload.lock().unwrap().next_alarm();
                let finished = self.rarog(&["alarms", "acknowledge", "alarms", &format!("k={key}"), "--json"]);
                let is_confirmed = finished.code == 0 && finished.output.contains("\"changed\": true");
                self.workload.lock().unwrap().acknowledged.insert(key, is_confirmed);
            }
        }
        self.do_chores();
    }

    /// Tries each chore once, and restarts the workers whose drain has ended. Returns whether none is left.
    pub fn do_chores(&mut self) -> bool {
        for chore in std::mem::take(&mut self.chores) {
            let mut next = Some(chore);
            while let Some(chore) = next.take() {
                match self.attempt(&chore) {
                    Ok(follower) => next = follower,
                    Err(()) => self.chores.push(chore),
                }
            }
        }
        let is_drained = |place: &usize| self.servers.lock().unwrap().all[*place].is_drained;
        for place in WORKERS.filter(is_drained) {
            let is_gone = self.access.rarog(&["get", "worker", &self.worker_name(place)]).output.contains("no worker");
            let mut servers = self.servers.lock().unwrap();
            if is_gone && !servers.all[place].is_held {
                servers.restart(place);
            }
        }
        self.chores.is_empty()
    }

    /// Returns the chore that follows.
    fn attempt(&mut self, chore: &Chore) -> Result<Option<Chore>, ()> {
        let mut run = |words: &[&str], done_before: &str| {
            let Finished { code, output } = self.rarog(words);
            if code == 0 || output.contains(done_before) { Ok(()) } else { Err(()) }
        };
        match chore {
            Chore::Resume(name) => run(&["resume", name], "is not paused")?,
            Chore::RemoveWorker(name) => run(&["workers", "rm", name], "no worker")?,
            Chore::AddCoordinator { url, replaced } => {
                run(&["members", "add", url], "votes\n")?;
                return Ok(Some(Chore::RemoveCoordinator(*replaced)));
            }
            Chore::RemoveCoordinator(node) => {
                run(&["members", "remove", &node.to_string()], "there is no coordinator")?;
                self.servers.lock().unwrap().retire_coordinator();
            }
        }
        Ok(None)
    }

    /// A pause that was not confirmed may take effect after its resumption.
    pub fn resume(&mut self, name: &'static str) {
        self.chores.push(Chore::Resume(name));
    }

    /// Called when the cluster has settled, so that no request is on its way any more.
    pub fn verify_all(&mut self) {
        for name in PIPELINES {
            if let Some(facts) = self.verify(name) {
                self.facts.insert(name, facts);
            }
        }
    }
}
