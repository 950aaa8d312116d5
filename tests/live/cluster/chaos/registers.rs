//! Clients that write and read connectors as registers, and the check that their history is linearizable.

use super::servers::Access;
use rarog_testkit::Random;
use rarog_testkit::rest::Rest;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const PATH: &str = "/api/v1/cluster/connectors";
const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE_MS: u64 = 150;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Read,
    Written,
    /// It may take effect at any later time.
    Unknown,
    Refused,
}

/// No value is written twice. Times are microseconds.
#[derive(Clone, Copy, Debug)]
struct Operation {
    value: u64,
    outcome: Outcome,
    start: u64,
    end: u64,
}

pub struct Register {
    history: Mutex<Vec<Operation>>,
    last_value: AtomicU64,
    began: Instant,
}

fn connector(value: u64) -> serde_json::Value {
    json!({"name": "register", "connector_type": "mqtt", "params": {"host": format!("v{value}.invalid")}})
}

impl Register {
    pub fn create(coordinator: &Rest) -> Register {
        let response = coordinator.post(PATH, &connector(0)).expect("it answers");
        assert_eq!(response.status, 201, "{response}");
        let first = Operation { value: 0, outcome: Outcome::Written, start: 0, end: 0 };
        Register { history: Mutex::new(vec![first]), last_value: AtomicU64::new(0), began: Instant::now() }
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_micros() as u64 + 1
    }

    fn write(&self, coordinator: &Rest) -> (u64, Outcome) {
        let value = self.last_value.fetch_add(1, Ordering::SeqCst) + 1;
        let body = connector(value).to_string();
        let headers = [("content-type", "application/json")];
        let outcome = match coordinator.raw("PUT", &format!("{PATH}/register"), &headers, body.as_bytes(), TIMEOUT) {
            Ok(response) if response.status == 200 => Outcome::Written,
            Ok(response) if response.status < 500 || response.json()["code"] == "no_leader" => Outcome::Refused,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Outcome::Refused,
            _ => Outcome::Unknown,
        };
        (value, outcome)
    }

    /// A response that says it is stale promises nothing.
    fn read(coordinator: &Rest) -> Option<(u64, Outcome)> {
        let response = coordinator.raw("GET", &format!("{PATH}/register"), &[], &[], TIMEOUT).ok()?;
        if response.header("x-rarog-stale").is_some() || !matches!(response.status, 200 | 404) {
            return None;
        }
        let value =
            response.json()["params"]["host"].as_str().and_then(|host| host[1..].split('.').next()?.parse().ok());
        // Nobody writes this value, so a lost connector fails the check.
        Some((value.unwrap_or(u64::MAX), Outcome::Read))
    }

    /// Uses the coordinator in one place until it is stopped. A write is followed by a read through another one.
    pub fn run_client(&self, place: usize, access: &Access, mut random: Random, is_stopping: &AtomicBool) {
        let record = |operation: &dyn Fn() -> Option<(u64, Outcome)>| {
            let start = self.now();
            if let Some((value, outcome)) = operation() {
                self.history.lock().unwrap().push(Operation { value, outcome, start, end: self.now() });
            }
        };
        while !is_stopping.load(Ordering::SeqCst) {
            let coordinators = access.coordinators();
            let mut reader = &coordinators[place];
            if random.once_in(4) {
                record(&|| Some(self.write(reader)));
                reader = &coordinators[random.below(coordinators.len())];
            }
            record(&|| Register::read(reader));
            std::thread::sleep(Duration::from_millis(random.below_u64(2 * PAUSE_MS)));
        }
    }

    /// Returns the numbers of confirmed reads and writes.
    pub fn check(&self) -> Result<[usize; 2], String> {
        let history = self.history.lock().unwrap().clone();
        check(&history)?;
        Ok([Outcome::Read, Outcome::Written].map(|outcome| history.iter().filter(|of| of.outcome == outcome).count()))
    }
}

/// The test of Gibbons and Korach. A value must be current from the first end to the last start among its operations. If
/// those are in reverse order, it must be current at some time between them.
fn check(history: &[Operation]) -> Result<(), String> {
    let mut by_value: BTreeMap<u64, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        by_value.entry(operation.value).or_default().push(*operation);
    }
    let mut spans = Vec::new();
    for (value, operations) in &by_value {
        let (reads, writes): (Vec<&Operation>, Vec<_>) = operations.iter().partition(|of| of.outcome == Outcome::Read);
        let write = writes.first().filter(|write| write.outcome != Outcome::Refused);
        if let Some(read) = reads.iter().find(|read| write.is_none_or(|write| read.end < write.start)) {
            return Err(format!("{read:?} has a value that was not written: {writes:?}"));
        }
        let known = operations.iter().filter(|of| matches!(of.outcome, Outcome::Read | Outcome::Written));
        if let Some(first_end) = known.map(|of| of.end).min() {
            spans.push((first_end, operations.iter().map(|of| of.start).max().unwrap_or(0), value));
        }
    }
    for (first_end, last_start, value) in spans.iter().filter(|(first_end, last_start, _)| first_end < last_start) {
        let intrudes =
            |(end, start, other): &&(u64, u64, &u64)| other != value && end < last_start && first_end < start;
        if let Some((.., other)) = spans.iter().find(intrudes) {
            let [own, others] = [value, other].map(|value| &by_value[*value]);
            return Err(format!(
                "the history is not linearizable: {value} and {other} were both current\n{own:?}\n{others:?}"
            ));
        }
    }
    Ok(())
}

#[test]
fn check_accepts_only_linearizable_histories() {
    use Outcome::{Read, Refused, Unknown, Written};
    for (operations, is_linearizable) in [
        (&[(1, Written, 1, 9), (1, Read, 2, 3), (1, Read, 10, 11)][..], true),
        (&[(1, Written, 1, 9), (0, Read, 4, 5), (1, Read, 2, 6)], true),
        (&[(1, Unknown, 1, 2), (0, Read, 3, 4), (1, Read, 5, 6)], true),
        (&[(1, Written, 1, 2), (0, Read, 3, 4)], false),
        (&[(1, Written, 1, 9), (1, Read, 2, 3), (0, Read, 4, 5)], false),
        (&[(1, Written, 1, 4), (2, Written, 1, 4), (1, Read, 5, 6), (2, Read, 7, 8)], false),
        (&[(1, Refused, 1, 2), (1, Read, 3, 4)], false),
        (&[(1, Read, 1, 2), (1, Written, 3, 4)], false),
    ] {
        let all = [(0, Written, 0, 0)].iter().chain(operations);
        let history: Vec<_> =
            all.map(|&(value, outcome, start, end)| Operation { value, outcome, start, end }).collect();
        assert_eq!(check(&history).is_ok(), is_linearizable, "{operations:?}");
    }
}
