//! What a live run keeps without any option.

use super::{TIMEOUT, stop};
use crate::live::directory::{data, json_lines, wait_for_data, with_broker};
use rarog_testkit::wait::wait_until;
use rarog_testkit::{Broker, Process, Publisher, Scratch};
use serde_json::json;
use std::path::Path;

const TOTALS: &str = r#"event Sale { ts: timestamp, amount: int }
stream Sales = Sale .from(broker, topic: "sales") .emit(amount)
stream Totals = Sales .window(1h) .aggregate(total: sum(amount)) .emit(total)"#;
const FORWARD: &str = "event Sale { amount: int }\nstream Sales = Sale .from(broker, topic: \"sales\") .emit(amount)";

/// A broker, and a folder that is also the state directory.
struct Shop {
    broker: Broker,
    folder: Scratch,
}

impl Shop {
    fn open() -> Shop {
        Shop { broker: Broker::start(), folder: Scratch::new("shop") }
    }

    fn start(&self, file: &str, streams: &str, options: &[&str], environment: &[(&str, &Path)]) -> Process {
        std::fs::create_dir_all(self.folder.join(file).parent().unwrap()).unwrap();
        let path = self.folder.file(file, with_broker(&self.broker, streams));
        Process::rarog_with(&self.folder, "run", &[&["run", &path, "--output", "jsonl"], options].concat(), environment)
    }

    fn connect(&self, streams: &str, options: &[&str]) -> Process {
        let mut process = self.start("shop.vpl", streams, options, &[]);
        process.wait_for_stderr("(in): connected", TIMEOUT);
        process
    }

    fn publish(&self, payload: impl ToString) {
        let mut publisher = Publisher::connect(&self.broker.uri(), "till");
        publisher.publish("sales", 1, payload.to_string());
        publisher.finish();
    }

    fn sell(&self, time: &str, amount: u32) {
        self.publish(json!({"ts": format!("2026-03-02T{time}:00Z"), "amount": amount}));
    }

    fn dlq(&self, words: &[&str]) -> String {
        let mut process = Process::rarog(&self.folder, "dlq", &[&["dlq"], words].concat());
        assert!(process.wait(TIMEOUT).success(), "{words:?}: {}", process.stderr());
        process.stdout()
    }
}

#[needs(Mosquitto)]
#[test]
fn open_window_survives_a_stop_and_a_kill() {
    for (options, is_killed, total) in [(&[][..], false, 101), (&[], true, 101), (&["--no-checkpoints"], false, 1)] {
        let shop = Shop::open();
        let mut run = shop.connect(TOTALS, options);
        shop.sell("08:10", 100);
        wait_for_data(&run, 1);
        if is_killed {
            run.kill();
        } else {
            stop(run, 0);
        }
        let run = shop.connect(TOTALS, options);
        shop.sell("08:20", 1);
        shop.sell("09:20", 0);
        let (actual, _) = wait_until("a total", TIMEOUT, || data(&run).iter().find_map(|data| data["total"].as_u64()));
        assert_eq!(actual, total, "{options:?}, killed: {is_killed}");
    }
}

#[needs(Mosquitto)]
#[test]
fn state_is_neither_taken_by_a_namesake_nor_lost_by_an_edit() {
    let shop = Shop::open();
    let run = shop.connect(TOTALS, &[]);
    shop.sell("08:10", 100);
    wait_for_data(&run, 1);
    stop(run, 0);
    let refusals: [(&str, &str, &[&str]); 3] = [
        ("other/shop.vpl", TOTALS, &["--checkpoint-dir", "--name", "--forget"]),
        ("shop.vpl", &TOTALS.replace("1h", "2h"), &["window(1h)", "--no-keep-state"]),
        ("shop.vpl", FORWARD, &["window(1h)", "--no-keep-state"]),
    ];
    for (file, streams, parts) in refusals {
        let mut run = shop.start(file, streams, &[], &[]);
        assert!(!run.wait(TIMEOUT).success());
        assert!(parts.iter().all(|part| run.stderr().contains(part)), "{}", run.stderr());
    }
    let run = shop.connect(TOTALS, &[]);
    shop.sell("09:20", 0);
    assert!(wait_for_data(&run, 2).contains(&json!({"total": 100})));
}

#[needs(Mosquitto)]
#[test]
fn only_a_stateless_run_starts_without_a_writable_directory() {
    let shop = Shop::open();
    // A file in place of the directory makes writes fail, even for root.
    let blocked = shop.folder.file("blocked", "");
    let environment = [("XDG_STATE_HOME", Path::new(&blocked))];
    let mut run = shop.start("shop.vpl", TOTALS, &[], &environment);
    assert!(!run.wait(TIMEOUT).success());
    assert!(["--checkpoint-dir", "--no-checkpoints"].iter().all(|it| run.stderr().contains(it)), "{}", run.stderr());

    let mut run = shop.start("shop.vpl", FORWARD, &[], &environment);
    run.wait_for_stderr("(in): connected", TIMEOUT);
    let amounts = [0, 1, 2, 3, 4].map(|number| format!("{}{number}", "x".repeat(1000)));
    for amount in &amounts {
        shop.publish(json!({"amount": amount}));
    }
    for amount in &amounts {
        run.wait_for_stderr(amount, TIMEOUT);
    }
}

#[needs(Mosquitto)]
#[test]
fn dead_letters_outlast_their_run_and_are_replayed_into_the_next() {
    let shop = Shop::open();
    let mut run = shop.connect(FORWARD, &[]);
    for amount in [json!(0.5), json!(1.5), json!(2)] {
        shop.publish(json!({"amount": amount}));
    }
    wait_for_data(&run, 1);
    run.kill();
    assert!(shop.dlq(&["show", "shop"]).contains(r#"{"amount":1.5}"#));

    // The broker redelivers what was not acknowledged, which may include the stored ones.
    let run = shop.connect(&FORWARD.replace("int", "float"), &[]);
    shop.publish(json!({"amount": 9}));
    let amounts = || Vec::from_iter(json_lines(&run.stdout()).iter().filter_map(|it| it["data"]["amount"].as_f64()));
    let (before, _) = wait_until("the backlog", TIMEOUT, || Some(amounts()).filter(|all| all.ends_with(&[9.0])));
    shop.dlq(&["replay", "shop"]);
    wait_until("the replay", TIMEOUT, || (amounts()[before.len()..] == [0.5, 1.5]).then_some(()));
    assert!(!shop.dlq(&["show", "shop"]).contains("amount"));
}

#[test]
fn run_on_complete_files_starts_afresh() {
    let folder = Scratch::new("finite");
    let input = folder.file("in.jsonl", "{\"n\":1}\n{\"n\":2}\n");
    let program = format!(
        "connector log = file(path: {input:?})\nstream S = E .from(log) .window(1h) .aggregate(n: sum(n)) .emit(n)"
    );
    let program = folder.file("sums.vpl", program);
    for _ in 0..2 {
        let mut run = Process::rarog(&folder, "run", &["run", &program, "--output", "jsonl"]);
        assert!(run.wait(TIMEOUT).success(), "{}", run.stderr());
        assert_eq!(data(&run), [json!({"n": 3})]);
    }
}
