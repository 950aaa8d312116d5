//! The pipelines, their input, and the rows that they must write. Each input is a function of the record's number.

use super::schedule::Service;
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::{Broker, Publisher, Settings};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// The groups that are operated on. `copy` moves the results of `sums` from JetStream to PostgreSQL.
pub const PIPELINES: [&str; 6] = ["sums", "copy", "totals", "orders", "alarms", "quiet"];
/// The records per input and batch.
const BATCH: u64 = 4;
const QUIET_BATCH: u64 = 100;
const SUM_KEYS: u64 = 20;
const WINDOW: u64 = 5;
const TOTAL_KEYS: u64 = 97;
/// An order is paid this many orders later, unless its id is a multiple of 3. Its deadline is 50 records later.
const PAYMENT_DELAY: u64 = 7;
const ALARM_KEYS: u64 = 10;
const ALARM_PERIOD: u64 = 7 * ALARM_KEYS;

pub struct Workload {
    broker: Broker,
    nats: LogServer,
    database: Postgres,
    /// `None` during an outage.
    publisher: Option<Publisher>,
    is_nats_up: bool,
    sent: RecordCounts,
    /// For each alarm that an acknowledgement was sent for, whether that was confirmed.
    pub acknowledged: BTreeMap<u64, bool>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RecordCounts {
    mqtt: u64,
    nats: u64,
    quiet: u64,
}

fn record(event: &str, n: u64, k: u64, v: u64) -> Value {
    json!({"event_type": event, "n": n, "k": k, "v": v, "ts": 1_700_000_000_000 + 100 * n})
}

/// Every tenth record raises a new alarm for good, and the other keys raise and clear theirs in turn.
fn reading(n: u64) -> (u64, bool) {
    if n.is_multiple_of(ALARM_KEYS) { (ALARM_KEYS + n, true) } else { (n % ALARM_KEYS, n / ALARM_PERIOD % 2 == 1) }
}

fn order_or_payment(n: u64) -> Value {
    match (n % 2, (n / 2).checked_sub(PAYMENT_DELAY)) {
        (0, _) => record("Order", n, n / 2, 0),
        (_, Some(id)) if !id.is_multiple_of(3) => record("Paid", n, id, 0),
        _ => record("Paid", n, 1 << 40, 0),
    }
}

fn running_totals(table: &str, count: u64) -> impl Iterator<Item = String> {
    let mut totals = [0; TOTAL_KEYS as usize];
    (0..count).map(move |n| {
        let total = &mut totals[(n % TOTAL_KEYS) as usize];
        *total += n;
        format!("{table}|{n}|{total}")
    })
}

/// Returns the rows that these records cause, as `table|n|result`.
fn expected(RecordCounts { mqtt, nats, quiet }: RecordCounts) -> BTreeSet<String> {
    let mut rows: BTreeSet<String> = running_totals("totals", nats).chain(running_totals("quiet", quiet)).collect();
    let mut windows: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut raised = BTreeSet::new();
    for n in 0..mqtt {
        let window = windows.entry(n % SUM_KEYS).or_default();
        window.push(n);
        if window.len() as u64 == WINDOW {
            rows.insert(format!("sums|{n}|{}", window.drain(..).sum::<u64>()));
        }
        match reading(n) {
            (key, true) if raised.insert(key) => rows.insert(format!("alarms|{n}|raised")),
            (key, false) if raised.remove(&key) => rows.insert(format!("alarms|{n}|cleared")),
            _ => false,
        };
    }
    let unpaid = (0..nats).step_by(6).filter(|n| n + 51 < nats);
    rows.extend(unpaid.map(|n| format!("orders|{n}|{}", n / 2)));
    rows
}

impl Workload {
    pub fn start() -> Workload {
        let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
        let nats = LogServer::nats("");
        // Outputs that are repeated after a long outage must still be recognized.
        let stream = json!({"name": "s", "subjects": ["s.*"], "duplicate_window": 3_600_000_000_000_u64});
        nats.call("api", json!(["STREAM.CREATE.s", stream]));
        let database = Postgres::start();
        for table in ["sums", "totals", "orders", "alarms", "quiet"] {
            let result = if table == "alarms" { "text" } else { "bigint" };
            database.sql(&format!("CREATE TABLE {table} (n bigint, result {result})"));
        }
        let publisher = Some(Publisher::connect(&broker.uri(), "load"));
        let (sent, acknowledged) = Default::default();
        Workload { broker, nats, database, publisher, is_nats_up: true, sent, acknowledged }
    }

    pub fn port(&self, service: Service) -> u16 {
        match service {
            Service::Mqtt => self.broker.port(),
            Service::Nats => self.nats.port,
            Service::Postgres => self.database.port,
        }
    }

    /// Returns a program. Its revisions have the same results and can keep each other's state.
    pub fn program(&self, name: &str, revision: u64) -> String {
        let connectors = [
            ("mqtt_in", format!("mqtt(host: \"127.0.0.1\", port: {})", self.broker.port())),
            (
                "nats_log",
                format!("nats(servers: \"nats://{}\", jetstream: true, start: \"earliest\")", self.nats.address),
            ),
            ("postgres_out", format!("postgres(url: \"{}\")", self.database.url())),
        ];
        let mqtt = format!("R.from(mqtt_in, topic: \"{name}\") .watermark(idle: 1000h)");
        let nats = |event: &str| format!("{event}.from(nats_log, topic: \"s.{name}\") .watermark(idle: 1000h)");
        let totals = ".partition_by(k) .aggregate(n: last(n), result: sum(n))";
        let streams = match name {
            "sums" => format!("{mqtt} .partition_by(k) .window({WINDOW}) .aggregate(n: last(n), result: sum(n))"),
            "copy" => "Out.from(nats_log, topic: \"s.sums\")".into(),
            "totals" => format!("{} {totals}", nats("R")),
            "quiet" => format!("{mqtt} {totals}"),
            "alarms" => format!("{mqtt} .partition_by(k) .alarm(when: v > 0) .select(n, result: alarm)"),
            _ => "Orders as o -> not Payments .within(5s) .partition_by(k) .select(n: o.n, result: o.k)".into(),
        };
        let sink = match name {
            "sums" => "nats_log, topic: \"s.sums\"".into(),
            "copy" => "postgres_out, table: \"sums\"".into(),
            _ => format!("postgres_out, table: \"{name}\""),
        };
        let mut text = String::new();
        if name == "orders" {
            text = format!("stream Orders = {}\nstream Payments = {}\n", nats("Order"), nats("Paid"));
        }
        let stream = if name == "copy" { "Copy" } else { "Out" };
        text += &format!("stream {stream} = {streams}\n    .where(n >= -{revision}) .emit(n, result)\n");
        text += &format!("    .to({sink}, delivery: \"exactly_once\")\n");
        let used = connectors.iter().filter(|(connector, _)| text.contains(connector));
        used.map(|(connector, kind)| format!("connector {connector} = {kind}\n")).collect::<String>() + &text
    }

    /// No record is in flight, so that all are stored exactly once.
    pub fn stop(&mut self, service: Service) {
        match service {
            Service::Mqtt => {
                self.publisher = None;
                self.broker.stop();
            }
            Service::Nats => {
                self.is_nats_up = false;
                self.nats.stop();
            }
            Service::Postgres => self.database.stop(),
        }
    }

    pub fn restart(&mut self, service: Service) {
        match service {
            Service::Mqtt => {
                self.broker.launch();
                self.publisher = Some(Publisher::connect(&self.broker.uri(), "load"));
            }
            Service::Nats => {
                self.nats.restart();
                self.is_nats_up = true;
            }
            Service::Postgres => self.database.restart(),
        }
    }

    /// Publishes a batch to each broker that is up.
    pub fn publish(&mut self) {
        if let Some(publisher) = &mut self.publisher {
            for n in self.sent.mqtt..self.sent.mqtt + BATCH {
                let (key, is_high) = reading(n);
                publisher.publish("sums", 1, record("R", n, n % SUM_KEYS, 0).to_string());
                publisher.publish("alarms", 1, record("R", n, key, is_high.into()).to_string());
            }
            publisher.finish();
            self.sent.mqtt += BATCH;
        }
        if self.is_nats_up {
            let of_number = |n| [("s.totals", record("R", n, n % TOTAL_KEYS, 0)), ("s.orders", order_or_payment(n))];
            store_in_jetstream(&self.nats.address, (self.sent.nats..self.sent.nats + BATCH).flat_map(of_number));
            self.sent.nats += BATCH;
        }
    }

    pub fn publish_quiet(&mut self) {
        let publisher = self.publisher.as_mut().expect("the broker is up");
        for n in self.sent.quiet..self.sent.quiet + QUIET_BATCH {
            publisher.publish("quiet", 1, record("R", n, n % TOTAL_KEYS, 0).to_string());
        }
        publisher.finish();
        self.sent.quiet += QUIET_BATCH;
    }

    /// Returns the key of the oldest lasting alarm that nobody has tried to acknowledge.
    pub fn next_alarm(&mut self) -> u64 {
        let key = ALARM_KEYS * (1 + self.acknowledged.len() as u64);
        self.acknowledged.insert(key, false);
        key
    }

    pub fn sent(&self) -> RecordCounts {
        self.sent
    }

    /// Returns the rows of the records up to `counts` that are missing. Panics on a row that is wrong or repeated.
    pub fn missing(&self, counts: RecordCounts) -> Vec<String> {
        let tables = ["sums", "totals", "orders", "alarms", "quiet"];
        let selects = tables.map(|table| format!("SELECT '{table}', n, result::text FROM {table}"));
        let written = self.database.sql(&selects.join(" UNION ALL "));
        let mut allowed = expected(self.sent);
        let mut required = expected(counts);
        for (key, is_confirmed) in &self.acknowledged {
            let row = format!("alarms|{}|acknowledged", key - ALARM_KEYS);
            required.extend(is_confirmed.then(|| row.clone()));
            allowed.insert(row);
        }
        let wrong: Vec<&str> = written.lines().filter(|row| !allowed.remove(*row)).collect();
        assert!(wrong.is_empty(), "{} rows are wrong or repeated: {:?}", wrong.len(), &wrong[..wrong.len().min(30)]);
        required.intersection(&allowed).cloned().collect()
    }
}

/// Waits until JetStream has confirmed each record. It answers "no responders" while it recovers its streams.
fn store_in_jetstream(address: &str, records: impl Iterator<Item = (&'static str, Value)>) {
    let mut stream = TcpStream::connect(address).expect("the server is up");
    stream.set_nodelay(true).unwrap();
    let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
    stream
        .write_all(b"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\nSUB reply 1\r\n")
        .unwrap();
    for (subject, record) in records {
        let payload = record.to_string();
        let store = || {
            stream.write_all(format!("PUB {subject} reply {}\r\n{payload}\r\n", payload.len()).as_bytes()).unwrap();
            let answer =
                lines.find(|line| line.starts_with('{') || line.starts_with("NATS/1.0 503")).expect("it answers");
            answer.contains("\"seq\"").then_some(())
        };
        rarog_testkit::wait::wait_until("JetStream stores a record", super::PATIENCE, store);
    }
}
