//! Lookups that miss in a polled table.

use super::{TIMEOUT, run, stop};
use crate::live::cluster::backups::workers;
use crate::live::cluster::health::deploy;
use crate::live::directory::with_broker;
use rarog_testkit::cluster::Cluster;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::wait::wait_until;
use rarog_testkit::web::Web;
use rarog_testkit::{Broker, Observer, Process, Publisher};
use serde_json::{Value, json};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Instant;

const LOOKUP: &str = "on: customer == c.id";

/// A server with the customers up to some number. The tier of each is ten times its number.
struct Customers {
    web: Web,
    /// `None` while it is down.
    count: Arc<Mutex<Option<u64>>>,
}

fn csv(count: u64) -> String {
    (1..=count).fold("id,tier\n".to_owned(), |text, id| format!("{text}{id},{}\n", id * 10))
}

impl Customers {
    fn start() -> Customers {
        let count = Arc::new(Mutex::new(Some(1)));
        let served = count.clone();
        let answer =
            move |_| served.lock().unwrap().map_or("503 Busy", |count| format!("200 OK\n\n{}", csv(count)).leak());
        Customers { web: Web::start(0, answer), count }
    }

    fn set(&self, count: Option<u64>) {
        *self.count.lock().unwrap() = count;
    }

    fn connector(&self) -> String {
        format!("http(url: \"http://127.0.0.1:{}/customers.csv\")", self.web.port)
    }
}

fn program(broker: &Broker, connector: &str, options: &str, lookup: &str) -> String {
    let streams = format!(
        r#"connector rows = {connector}
event Customer {{ id: int, tier: int }}
event Order {{ customer: int }}
table Customers = Customer .from(rows{options}) .key(id)
stream Orders = Order .from(broker, topic: "orders") .remember(n: (prev(n) ?? 0) + 1)
stream Tiers = Orders .lookup(Customers as c, {lookup}) .emit(n, tier: c.tier) .to(broker, topic: "tiers")"#
    );
    with_broker(broker, &streams)
}

struct Orders {
    publisher: Publisher,
    tiers: Observer,
    checked: usize,
}

impl Orders {
    fn at(broker: &Broker) -> Orders {
        let tiers = Observer::subscribe(&broker.uri(), "tiers", "tiers", 1);
        Orders { publisher: Publisher::connect(&broker.uri(), "orders"), tiers, checked: 0 }
    }

    fn place(&mut self, customers: &[u64]) {
        for customer in customers {
            self.publisher.publish("orders", 1, json!({"customer": customer}).to_string());
        }
    }

    /// Returns a field of the next results.
    fn next(&mut self, count: usize, field: &str) -> Value {
        let first = self.checked;
        self.checked += count;
        let results = self.tiers.members(first..self.checked, &[field], TIMEOUT);
        results.as_array().unwrap().iter().map(|result| result[0].clone()).collect()
    }

    /// Places orders, and asserts the tiers of the next results.
    #[track_caller]
    fn assert_tiers(&mut self, customers: &[u64], tiers: &[u64]) {
        self.place(customers);
        assert_eq!(self.next(tiers.len(), "tier"), json!(tiers));
    }
}

fn start(broker: &Broker, program: &str) -> Process {
    let mut process = run(broker, "misses", program, &[WITH_UI]);
    process.wait_for_stderr(&format!(":{} (in): connected", broker.port()), TIMEOUT);
    process
}

fn command(broker: &Broker, words: &[&str]) -> Process {
    let mut process = Process::rarog(broker.directory(), words[0], words);
    assert!(process.wait(TIMEOUT).success(), "{words:?}: {}{}", process.stdout(), process.stderr());
    process
}

#[needs(Mosquitto)]
#[test]
fn new_rows_are_found_in_order_with_at_most_one_fetch_a_second() {
    for options in ["", ", outer: true", ", all: true", " and c.tier > 0"] {
        let broker = Broker::start();
        let customers = Customers::start();
        let mut orders = Orders::at(&broker);
        let _run = start(&broker, &program(&broker, &customers.connector(), "", &format!("{LOOKUP}{options}")));
        orders.assert_tiers(&[1], &[10]);
        let began = Instant::now();
        for last in [10, 20] {
            let new = Vec::from_iter(last - 8..=last);
            for customer in &new {
                customers.set(Some(*customer));
                orders.place(&[*customer, 1]);
            }
            assert_eq!(orders.next(18, "tier"), Value::from_iter(new.iter().flat_map(|id| [id * 10, 10])), "{options}");
        }
        assert!(customers.web.requests().len() as u64 <= 2 + began.elapsed().as_secs(), "{options}");
    }
}

#[needs(Mosquitto)]
#[test]
fn misses_pass_after_three_fruitless_fetches() {
    let broker = Broker::start();
    let customers = Customers::start();
    let mut orders = Orders::at(&broker);
    let _run = start(&broker, &program(&broker, &customers.connector(), "", LOOKUP));
    for stranger in 100..110 {
        orders.assert_tiers(&[stranger, 1], &[10]);
    }
    assert_eq!(customers.web.requests().len(), 1 + 3);
}

#[needs(Mosquitto)]
#[test]
fn misses_wait_again_once_a_poll_has_added_one_of_them() {
    let broker = Broker::start();
    let [path, next] = ["customers.csv", "next.csv"].map(|name| broker.directory().join(name));
    let write = |count| fs::write(&next, csv(count)).and_then(|()| fs::rename(&next, &path)).unwrap();
    write(1);
    let mut orders = Orders::at(&broker);
    let _run =
        start(&broker, &program(&broker, &format!("file(path: {path:?})"), "", &format!("{LOOKUP}, outer: true")));
    let mut tier = |customer| {
        orders.place(&[customer]);
        orders.next(1, "tier")[0].as_u64()
    };
    assert_eq!([2, 2, 2, 2].map(&mut tier), [None; 4]);
    write(2);
    wait_until("the poll", TIMEOUT, || tier(2));
    write(3);
    assert_eq!(tier(3), Some(30));
}

#[needs(Mosquitto)]
#[test]
fn explicit_refresh_accepts_stale_rows() {
    let broker = Broker::start();
    let customers = Customers::start();
    let mut orders = Orders::at(&broker);
    let _run = start(&broker, &program(&broker, &customers.connector(), ", refresh: 1h", LOOKUP));
    orders.assert_tiers(&[1], &[10]);
    customers.set(Some(2));
    orders.assert_tiers(&[2, 1], &[10]);
    assert_eq!(customers.web.requests().len(), 1);
}

#[needs(Mosquitto)]
#[test]
fn misses_of_an_outage_are_replayed_at_their_lookup() {
    for options in ["", ", all: true"] {
        let broker = Broker::start();
        let customers = Customers::start();
        let mut orders = Orders::at(&broker);
        let mut run = start(&broker, &program(&broker, &customers.connector(), "", &format!("{LOOKUP}{options}")));
        orders.assert_tiers(&[1], &[10]);
        customers.set(None);
        orders.assert_tiers(&[2, 1, 3, 1], &[10, 10]);
        customers.set(Some(3));
        run.wait_for_status(0, "has dead letters", TIMEOUT);
        command(&broker, &["dlq", "replay", "misses"]);
        orders.place(&[1]);
        // The orders keep their numbers, and are not counted again.
        assert_eq!(orders.next(3, "n"), json!([2, 4, 6]), "{options}");
        assert!(stop(run, 0).contains("no_table: 2"));
    }
}

#[needs(Mosquitto)]
#[test]
fn recording_has_the_results_of_fetches() {
    let broker = Broker::start();
    let customers = Customers::start();
    let mut orders = Orders::at(&broker);
    let mut run = start(&broker, &program(&broker, &customers.connector(), "", LOOKUP));
    orders.assert_tiers(&[1], &[10]);
    let server = format!("http://127.0.0.1:{}", run.ui_port(TIMEOUT));
    let case = broker.directory().join("case").display().to_string();
    let mut recorder =
        Process::rarog(broker.directory(), "record", &["record", "misses", "-o", &case, "--server", &server]);
    recorder.wait_for_stderr("recording", TIMEOUT);
    // Of the two orders of customer 2, only the second has a row.
    orders.assert_tiers(&[2, 1], &[10]);
    customers.set(Some(2));
    orders.assert_tiers(&[2], &[20]);
    customers.set(None);
    orders.assert_tiers(&[3, 1], &[10]);
    let read = |name: &str| fs::read_to_string(format!("{case}/{name}")).unwrap_or_default();
    wait_until("the recorder", TIMEOUT, || {
        orders.assert_tiers(&[1], &[10]);
        read("input.evt").contains("#unfetched").then_some(())
    });
    recorder.signal("INT");
    assert!(recorder.wait(TIMEOUT).success() && !recorder.stderr().contains("warning:"), "{}", recorder.stderr());
    assert!(read("expected.jsonl").contains("\"tier\":20") && read("expected_dead.jsonl").contains("no_table"));
    command(&broker, &["test", &case]);
}

#[needs(Mosquitto)]
#[test]
fn every_worker_of_a_pipeline_finds_new_rows() {
    let cluster = Cluster::start(&workers(2));
    let customers = Customers::start();
    let mut orders = Orders::at(&cluster.broker);
    let source = program(&cluster.broker, &customers.connector(), "", LOOKUP);
    deploy(&cluster, "p", &source.replace(".remember", ".partition_by(customer) .remember"), 2);
    orders.assert_tiers(&[1], &[10]);
    customers.set(Some(20));
    orders.place(&Vec::from_iter(2..=20));
    let mut tiers: Vec<u64> = serde_json::from_value(orders.next(19, "tier")).unwrap();
    tiers.sort_unstable();
    assert_eq!(tiers, Vec::from_iter((2..=20).map(|id| id * 10)));
}
