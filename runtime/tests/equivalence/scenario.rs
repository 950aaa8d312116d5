//! Runs a hand-written program step by step, on a simulated broker and the virtual clock.

use crate::brokers::Publication;
use crate::case::schedule::{Layout, NetworkFault, Shutdown, Step};
use crate::case::{Case, Connector, Topic};
use crate::check::{declaration, folder, plan_of};
use crate::outcome::shifted;
use crate::simulation::Simulation;
use rarog_dataflow::observe::alarms::{AlarmAction, AlarmCommand};
use rarog_testkit::Random;
use serde_json::Value;
use std::fs;

pub const TOPICS: usize = 4;
const TICK_MS: i64 = 100;

/// After each method, the pipeline has done all that is due.
pub struct Scenario {
    simulation: Simulation,
    published: usize,
}

impl Scenario {
    /// Runs the steps with several seeds, on one and two threads per worker. The streams read topics `t0` to `t3` of the connector `broker`.
    pub fn check(streams: &str, workers: usize, steps: impl Fn(&mut Scenario)) {
        let case = Case { connectors: vec![Connector::Mqtt], is_untimed: true, ..Case::default() };
        Scenario::check_case(case, streams, workers, |scenario| {
            scenario.start();
            steps(scenario);
        });
    }

    /// The same for events with timestamps. The steps start the pipeline.
    pub fn check_timed(connector: Connector, streams: &str, workers: usize, steps: impl Fn(&mut Scenario)) {
        Scenario::check_case(Case { connectors: vec![connector], ..Case::default() }, streams, workers, steps);
    }

    fn check_case(case: Case, streams: &str, workers: usize, steps: impl Fn(&mut Scenario)) {
        let plan = plan_of(&format!("connector broker = {}\n{streams}", declaration(case.connectors[0])));
        fs::create_dir_all(folder()).unwrap();
        for (seed, threads) in (0..).zip([1, 1, 2, 2]) {
            println!("seed {seed}, {workers} workers, {threads} threads:\n{streams}");
            let case = Case {
                seed,
                topics: vec![Topic { connector: 0, partitions: 1, is_table: false }; TOPICS],
                layout: Layout { workers, threads, ..Layout::default() },
                ..case.clone()
            };
            steps(&mut Scenario { simulation: Simulation::new(&case, &plan), published: 0 });
        }
        fs::remove_dir_all(folder()).unwrap();
    }

    /// Runs the steps once, for events with timestamps. The seed decides the number of workers and threads.
    pub fn run_once<T>(connector: Connector, streams: &str, seed: u64, steps: impl FnOnce(&mut Scenario) -> T) -> T {
        let plan = plan_of(&format!("connector broker = {}\n{streams}", declaration(connector)));
        let random = &mut Random::scrambled(seed);
        let case = Case {
            seed,
            connectors: vec![connector],
            topics: vec![Topic { connector: 0, partitions: 1, is_table: false }; TOPICS],
            layout: Layout { workers: random.pick(&[1, 1, 2]), threads: random.pick(&[1, 2]), ..Layout::default() },
            ..Case::default()
        };
        fs::create_dir_all(folder()).unwrap();
        let result = steps(&mut Scenario { simulation: Simulation::new(&case, &plan), published: 0 });
        fs::remove_dir_all(folder()).unwrap();
        result
    }

    #[track_caller]
    fn take(&mut self, step: Step) {
        self.simulation.take(step).unwrap();
        self.simulation.settle().unwrap();
    }

    #[track_caller]
    pub fn start(&mut self) {
        self.take(Step::Start(self.simulation.case.layout));
    }

    pub fn stop(&mut self) {
        self.take(Step::Shutdown(Shutdown::Stop));
    }

    /// Restarts with other streams. Their operators must have the same places in the plan.
    pub fn edit(&mut self, streams: &str) {
        self.stop();
        let connector = declaration(self.simulation.case.connectors[0]);
        self.simulation.plan = plan_of(&format!("connector broker = {connector}\n{streams}"));
        self.start();
    }

    pub fn crash(&mut self) {
        self.take(Step::Shutdown(Shutdown::Crash));
    }

    pub fn disconnect(&mut self) {
        self.take(Step::Network(Some(NetworkFault::CommonOutage)));
    }

    pub fn reconnect(&mut self) {
        self.take(Step::Network(None));
    }

    /// The other methods do not wait for files while the broker is disconnected.
    pub fn wait_for_files(&self) {
        self.simulation.wait_for_files().unwrap();
    }

    pub fn wait(&mut self, ms: i64) {
        let end = self.simulation.now + ms;
        while self.simulation.now < end {
            self.take(Step::Advance(end.min(self.simulation.now + TICK_MS)));
        }
    }

    /// Advances the wall clock to this many seconds after the origin, in one step.
    pub fn skip_to(&mut self, seconds: i64) {
        self.skip_to_ms(seconds * 1_000);
    }

    pub fn skip_to_ms(&mut self, ms: i64) {
        self.take(Step::Advance(ms));
    }

    pub fn publish(&mut self, topic: usize, payload: Value) {
        self.send(topic, &payload, false);
    }

    /// Publishes with QoS 0.
    pub fn publish_best_effort(&mut self, topic: usize, payload: Value) {
        self.send(topic, &payload, true);
    }

    fn send(&mut self, topic: usize, payload: &Value, is_best_effort: bool) {
        let payload = payload.to_string();
        let publication =
            Publication { topic, partition: 0, id: self.published, is_retained: false, is_best_effort, payload };
        self.published += 1;
        self.simulation.publish([publication]).unwrap();
        self.simulation.settle().unwrap();
    }

    /// Shelves a key of the stream `S`, as a person does.
    pub fn shelve(&mut self, key: &str, seconds: i64) {
        self.simulation.command(AlarmCommand {
            id: 0,
            stream: "S".into(),
            key: vec![rarog_lang::value::Value::Str(key.into())],
            action: AlarmAction::Shelve(seconds * 1_000_000_000),
            by: None,
            issued: None,
        });
        self.simulation.settle().unwrap();
    }

    /// Returns the results so far, with their times in ms from the origin.
    pub fn lines(&self) -> Vec<String> {
        shifted(&self.simulation.collector.lines(), 0)
    }

    pub fn has_warned(&self) -> bool {
        self.simulation.log.lock().iter().any(|line| line.contains("warn"))
    }

    #[track_caller]
    pub fn assert_ids_identify_results(&self) {
        assert_eq!(self.simulation.sent.check_deduplicated(&self.simulation.collector.lines()), Ok(()));
    }

    /// Returns one field of all results so far, as an array. Panics if there is a dead letter.
    #[track_caller]
    pub fn results(&self, field: &str) -> Value {
        let mut values = Vec::new();
        for line in self.simulation.collector.lines() {
            assert!(!line.starts_with("dead letter"), "{line}");
            values.push(serde_json::from_str::<Value>(&line).unwrap()["data"][field].take());
        }
        values.into()
    }
}
