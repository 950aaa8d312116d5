//! The client commands against `rarog run --ui`.

use crate::cli::ports::free_port;
use crate::cli::process::Finished;
use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use rarog_testkit::Process;
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::rest::Rest;
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

const LOAD: &str = "connector load = generator(rate: 50)\n";
const READINGS: &str = "stream Seen = SensorReading\n    .from(load)\n    .emit(sensor_id)\n";

struct RunWithUi {
    process: Process,
    /// As the run has printed it.
    url: String,
}

impl RunWithUi {
    fn start(scratch: &Scratch, args: &[&str]) -> RunWithUi {
        RunWithUi::start_at(scratch, "run", "0", args)
    }

    fn start_at(scratch: &Scratch, name: &str, port: &str, args: &[&str]) -> RunWithUi {
        let args = [&["run", "--ui", "--ui-address", port], args].concat();
        let mut process = Process::rarog(scratch, name, &args);
        process.wait_for_stderr("watch it in a browser: ", TIMEOUT);
        let url = || Some(process.stderr().split_once("in a browser: ")?.1.split_once('\n')?.0.to_owned());
        let url = wait_until_with(TIMEOUT, url, || process.stderr()).0;
        RunWithUi { process, url }
    }

    fn client(&self, args: &[&str]) -> Finished {
        rarog(&[args, &["--server", &self.url]].concat())
    }

    #[track_caller]
    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.client(&[args, &["--json"]].concat()).exits(0).stdout).expect("it prints JSON")
    }

    /// Repeats a command until its output contains `text`.
    #[track_caller]
    fn until_shown(&self, args: &[&str], text: &str) {
        let poll = || self.client(args).stdout.contains(text).then_some(());
        wait_until_with(TIMEOUT, poll, || {
            let last = self.client(args);
            format!("{args:?} to show {text}:\n{}{}", last.stdout, last.stderr)
        });
    }
}

#[test]
fn client_commands_inspect_a_run() {
    let scratch = Scratch::new("run-clients");
    scratch.file("load.vpl", LOAD);
    let readings = scratch.file("readings.vpl", format!("import \"load.vpl\"\n{READINGS}"));
    let port = free_port();
    let orders = format!(
        "connector shop = http(port: {port}, path: \"/in\")\nevent Order:\n    id: str\n    amount: int\n\
         stream Placed = Order\n    .from(shop)\n    .emit(id, amount)\ntable Latest = Placed\n    .key(id)\n"
    );
    let orders = scratch.file("orders.vpl", orders);
    let mut run = RunWithUi::start(&scratch, &[&readings, &orders, "--dead-letters", &scratch.path("dead.jsonl")]);

    let status = run.client(&["status", "--wait"]).exits(0).stdout;
    assert!(status.starts_with("all is well: 2 pipelines in this run") && status.contains("--ui-key"), "{status}");
    let listed = run.json(&["ls"]);
    assert_eq!([&listed["pipelines"][0]["name"], &listed["pipelines"][1]["name"]], ["readings", "orders"]);
    assert_eq!(run.json(&["tap", "readings", "-n", "1"])["event_type"], "SensorReading");
    assert_eq!(run.json(&["logs", "readings", "-n", "1"])["event_type"], "Seen");

    for order in [json!({"id": "first", "amount": 7}), json!({"id": "second", "amount": "many"})] {
        Rest::at(port).post("/in", &order).expect("it listens");
    }
    run.until_shown(&["query", "Latest"], "first");
    run.until_shown(&["why", "orders", "--key", "id=first"], "Placed");
    run.until_shown(&["dlq", "ls", "orders"], "bad_field");
    run.until_shown(&["dlq", "show", "orders"], "many");
    assert_eq!(run.json(&["top", "orders", "--every", "1ms"])["pipelines"][0]["dead_letters"], 1);
    for command in [
        "status",
        "ls",
        "top --once --every 1ms",
        "tap readings -n 1",
        "logs readings -n 1",
        "dlq ls orders",
        "query Latest",
        "why orders --key id=first",
    ] {
        let args: Vec<&str> = command.split(' ').collect();
        let found = rarog(&[&args[..], &["--coordinator", &run.url]].concat());
        assert!(!found.stdout.is_empty(), "{command}: {}", found.stderr);
    }
    let replayed = run.client(&["dlq", "replay", "orders"]).exits(1).stdout;
    assert!(replayed.contains("1 record replayed, 1 new dead letters"), "{replayed}");
    assert_eq!(run.client(&["dlq", "purge", "orders", "--yes"]).exits(0).stdout, "deleted 1 dead letters of orders\n");
    assert_eq!(run.json(&["dlq", "ls", "orders"])["total"], 0);

    // The case is in another directory, so it compiles only with the import inlined.
    let case = scratch.path("case");
    run.client(&["record", "readings", "-n", "3", "-o", &case]).exits(0);
    assert!(scratch.read("case/expected.jsonl").contains("Seen"));
    rarog(&["test", &case]).exits(0);

    run.process.signal("TERM");
    assert_eq!(run.process.wait(TIMEOUT).code(), Some(0), "{}", run.process.stderr());
    assert!(run.process.stdout().contains("\"first\""));
    assert_eq!(scratch.read("dead.jsonl").lines().count(), 2, "a purge leaves the file alone");
}

#[test]
fn run_requires_its_key_hides_secrets_and_refuses_changes() {
    let scratch = Scratch::new("run-refusals");
    let program = scratch.file("readings.vpl", format!("# password: \"hush\"\n{LOAD}{READINGS}"));
    let run = RunWithUi::start(&scratch, &[&program, "--ui-key", "key"]);
    run.client(&["ls"]).exits(4).stderr_has(&["--api-key"]);
    let with_key = |args: &[&str]| run.client(&[args, &["--api-key", "key"]].concat());
    assert_eq!(with_key(&["status", "--wait"]).exits(0).stdout, "all is well: 1 pipeline in this run\n");
    let listed = with_key(&["ls", "--json"]).exits(0).stdout;
    assert!(listed.contains("generator") && !listed.contains("hush"), "{listed}");
    for args in [["deploy", &program], ["delete", "readings"], ["checkpoint", "readings"]] {
        with_key(&args).exits(4).stderr_has(&["this is `rarog run`", "restart it"]);
    }
    with_key(&["migrate", "readings", "--to", "other"]).exits(2).stderr_has(&["needs a cluster"]);
    rarog(&["workers", "--coordinator", &run.url, "--api-key", "key"]).exits(4).stderr_has(&["not a cluster"]);
}

#[test]
fn program_that_cannot_start_ends_the_others() {
    let scratch = Scratch::new("run-cannot-start");
    let endless = scratch.file("endless.vpl", format!("{LOAD}{READINGS}"));
    let unfed = scratch.file("unfed.vpl", "stream All = E\n    .emit(x)\n");
    rarog(&["run", &endless, &unfed]).exits(2).stderr_has(&["unfed: no input"]);
}

#[test]
fn record_follows_the_name_and_reports_a_final_gap() {
    let scratch = Scratch::new("run-restart");
    let program = format!("connector load = generator(rate: 500)\n{READINGS}");
    let one = scratch.file("one.vpl", &program);
    let two = scratch.file("two.vpl", program.replace("Seen", "Other"));
    let port = free_port().to_string();
    let mut run = RunWithUi::start_at(&scratch, "first", &port, &[&one, &two]);
    run.client(&["status", "--wait"]).exits(0);
    let case = scratch.path("case");
    let mut record =
        Process::rarog(&scratch, "record", &["record", "one", "-n", "100000", "-o", &case, "--server", &run.url]);
    record.wait_for_stderr("recording; press", TIMEOUT);
    let mut restart = |name: &str, programs: &[&str]| {
        run.process.signal("KILL");
        _ = run.process.wait(TIMEOUT);
        run = RunWithUi::start_at(&scratch, name, &port, programs);
    };
    restart("second", &[&two, &one]);
    let resumed = || scratch.read("case/input.evt").split_once("unavailable")?.1.contains("sensor_id").then_some(());
    wait_until_with(TIMEOUT, resumed, || record.stderr());
    restart("third", &[&two]);
    assert_eq!(record.wait(TIMEOUT).code(), Some(1));
    let stderr = record.stderr();
    assert!(stderr.contains("there is no pipeline one") && stderr.contains("unavailable 2 times"), "{stderr}");
    let expected = scratch.read("case/expected.jsonl");
    assert!(expected.contains("Seen") && !expected.contains("Other"), "{expected}");
}

#[test]
fn tap_and_record_report_an_ended_pipeline() {
    let scratch = Scratch::new("run-ended");
    let endless = scratch.file("endless.vpl", format!("{LOAD}{READINGS}"));
    let input = scratch.file("in.jsonl", "{\"sensor_id\":\"a\"}\n");
    let finite = scratch.file("finite.vpl", format!("connector load = file(path: {input:?})\n{READINGS}"));
    let run = RunWithUi::start(&scratch, &[&endless, &finite]);
    run.until_shown(&["ls", "--json"], "\"ended\"");
    run.client(&["tap", "finite"]).exits(1).stderr_has(&["pipeline finite has ended"]);
    run.client(&["record", "finite", "-o", &scratch.path("case")]).exits(1).stderr_has(&["pipeline finite has ended"]);
}
