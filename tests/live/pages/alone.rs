//! The pages of processes that have no coordinator: a worker, `rarog run --ui`, `rarog demo`.

use crate::live::pages::TIMEOUT;
use crate::live::pages::plant::{self, MARKUP, SECRET};
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Observer, Process, Scratch, program};
use serde_json::json;
use std::thread;

/// Waits until a page contains all of `parts` and returns it.
#[track_caller]
pub fn page_with(rest: &Rest, path: &str, parts: &[&str]) -> String {
    let page = || rest.get(path).map(|response| response.body).unwrap_or_default();
    let poll = || Some(page()).filter(|page| parts.iter().all(|part| page.contains(part)));
    let page = wait_until_with(TIMEOUT, poll, || format!("{path} with {parts:?}:\n{}", page())).0;
    assert!(!page.contains(SECRET) && !page.contains(MARKUP), "{page}");
    page
}

/// Returns the text between the first `begins` and the next quote or slash.
#[track_caller]
pub fn after<'p>(page: &'p str, begins: &str) -> &'p str {
    let (_, rest) = page.split_once(begins).unwrap_or_else(|| panic!("no {begins} in {page}"));
    rest.split(['"', '/']).next().unwrap_or_default()
}

/// Returns a client for the UI address that the process logs.
fn ui_client(process: &mut Process) -> Rest {
    Rest::at(process.ui_port(TIMEOUT))
}

/// Checks all pages of the only pipeline.
fn check_pipeline_pages(rest: &Rest, broker: &Broker) {
    let overview = page_with(rest, "/", &["All is well", "Finds hot ovens &lt;img", ">running<"]);
    let pipeline = format!("/ui/pipelines/{}", after(&overview, "href=\"/ui/pipelines/"));
    plant::with_readings(broker, || {
        page_with(
            rest,
            &format!("{pipeline}?operator=0&where=celsius%3C50"),
            &["<td>cold</td>", "Results of Hot", " old</span>", "/s</text>"],
        );
    });
    page_with(rest, &format!("{pipeline}/program"), &["Counts"]);
    page_with(rest, &format!("{pipeline}/tables/Latest?key=hot"), &["1 row with this key"]);
    let editor = rest.get(&format!("/ui/editor?pipeline={}", after(&pipeline, "/ui/pipelines/"))).expect("it answers");
    let has_key = rest.key.is_some();
    assert_eq!(
        [SECRET, "stands for a hidden value"].map(|part| editor.body.contains(part)),
        [has_key, !has_key],
        "{editor}"
    );
    page_with(rest, "/ui/connectors", &[">connected<"]);
    plant::publish_unusable(broker);
    let dlq_path = format!("{pipeline}/dead-letters");
    let page = page_with(rest, &dlq_path, &["bad_field", ">Replay</button>"]);
    let form = format!("token={}&id={}", after(&page, "name=\"token\" value=\""), after(&page, "name=\"id\" value=\""));
    let click = || {
        rest.raw("POST", &dlq_path, &[], form.as_bytes(), TIMEOUT)
            .expect("it answers")
            .header("location")
            .map(String::from)
    };
    let mut outcomes =
        thread::scope(|scope| [scope.spawn(click), scope.spawn(click)].map(|it| it.join().expect("it ends")));
    outcomes.sort();
    let once = [0, 1].map(|sent| Some(format!("{dlq_path}?sent={sent}&dead_again={sent}&has_more=false")));
    assert_eq!(outcomes, once, "concurrent clicks replay only once");
    page_with(rest, "/", &["could not process 2 events"]);
}

#[needs(Mosquitto)]
#[test]
fn run_ui_requires_key() {
    let broker = Broker::start();
    let path = program::write(broker.directory(), "ovens", &plant::program(&broker, "int"));
    let path = path.display().to_string();
    let state = broker.directory().join("state").display().to_string();
    let options = ["run", "--ui", &path, "--ui-address", "0", "--ui-key", SECRET, "--checkpoint-dir", &state];
    let mut run = Process::rarog(broker.directory(), "run", &options);
    let anonymous = ui_client(&mut run);
    for path in ["/", "/api/v1/overview"] {
        assert_eq!(anonymous.get(path).expect("it answers").status, 401, "{path}");
    }
    check_pipeline_pages(&Rest { key: Some(SECRET.into()), ..anonymous }, &broker);
    run.signal("TERM");
    assert_eq!(run.wait(TIMEOUT).code(), Some(0), "{}", run.stderr());
}

#[test]
fn run_ui_without_key_hides_secrets_in_the_editor() {
    let directory = Scratch::new("alone");
    let text = format!(
        "connector door = http(port: {}, token: \"{SECRET}\")\nconnector out = file(path: \"{}\")\n\
         stream S = E .from(door) .to(out)\n",
        free_port(),
        directory.join("kept.jsonl").display()
    );
    let path = program::write(&directory, "p", &text).display().to_string();
    let mut run = Process::rarog(&directory, "run", &["run", &path, "--ui-address", "0"]);
    let rest = ui_client(&mut run);
    let overview = page_with(&rest, "/", &[">running<"]);
    let editor = format!("/ui/editor?pipeline={}", after(&overview, "href=\"/ui/pipelines/"));
    page_with(&rest, &editor, &["kept.jsonl", "stands for a hidden value", "--ui-key"]);
}

#[test]
fn run_ui_shows_enrich_failures_and_ended_pipelines() {
    let directory = Scratch::new("alone");
    let enriching = format!(
        "connector load = generator(rate: 50)\nconnector erp = http(url: \"http://127.0.0.1:{}/{SECRET}\")\n\
         stream Owned = SensorReading\n    .from(load)\n    .enrich(erp, key: sensor_id, fields: [owner], fallback: \"nobody\")\n    \
         .emit(owner)\n",
        free_port()
    );
    let lines = directory.join("lines.jsonl");
    std::fs::write(&lines, "{\"x\":1}\n{broken\n{\"x\":2}\n").expect("the temporary directory is writable");
    let short = format!("connector lines = file(path: {lines:?})\nstream All = E\n    .from(lines)\n    .emit(x)\n");
    let paths = [("asking", enriching), ("short", short)]
        .map(|(name, text)| program::write(&directory, name, &text).display().to_string());
    let mut run =
        Process::rarog(&directory, "run", &["run", &paths[0], &paths[1], "--ui-address", "0", "--output", "none"]);
    let rest = ui_client(&mut run);
    page_with(
        &rest,
        "/",
        &[
            "1 problem",
            "Requests from .enrich to erp are failing",
            "nothing listens",
            ">ended<",
            "short could not process 1 event",
        ],
    );
    page_with(&rest, "/ui/connectors", &[">not connected<"]);
    drop(run);
}

#[test]
fn fitted_graph_is_compact_if_it_is_wide() {
    let directory = Scratch::new("alone");
    let chain: String = (1..6)
        .map(|to| format!("stream S{to} = S{} .where(temperature > {to}.0) .emit(temperature)\n", to - 1))
        .collect();
    let text = format!("connector load = generator(rate: 5)\nstream S0 = SensorReading .from(load)\n{chain}");
    let path = program::write(&directory, "chain", &text).display().to_string();
    let mut run = Process::rarog(&directory, "run", &["run", &path, "--ui-address", "0", "--output", "none"]);
    let rest = ui_client(&mut run);
    let pipeline = format!("/ui/pipelines/{}", after(&page_with(&rest, "/", &[">running<"]), "href=\"/ui/pipelines/"));
    let source = "y=\"18\">SensorReading</text>";
    let fitted = page_with(&rest, &pipeline, &[source, ">S5</text>"]);
    let width = after(&fitted, "class=\"graph fit compact\" viewBox=\"0 0 ").split(' ').next().map(str::parse::<u32>);
    assert!(matches!(width, Some(Ok(..1200))), "{width:?}");
    page_with(&rest, &format!("{pipeline}?zoom=100"), &[source, ">queued "]);
}

#[needs(Mosquitto)]
#[test]
fn worker_ui_shows_pipelines() {
    let broker = Broker::start();
    let port = free_port();
    let state = broker.directory().join("state").display().to_string();
    let _worker =
        Process::rarog(broker.directory(), "worker", &["server", "--port", &port.to_string(), "--state-dir", &state]);
    let rest = Rest::at(port);
    page_with(&rest, "/", &["0 pipelines on worker ", "rarog apply"]);
    let deployed = rest.post("/api/v1/pipelines", &json!({"name": "ovens", "source": plant::program(&broker, "int")}));
    assert_eq!(deployed.expect("it answers").status, 201);
    check_pipeline_pages(&rest, &broker);
}

#[test]
fn demo_ui_is_ready_when_announced() {
    let directory = Scratch::new("alone");
    let mut demo = Process::rarog(&directory, "demo", &["demo", "--rate", "200", "--ui-address", "0"]);
    let rest = ui_client(&mut demo);
    let first = rest.get("/").expect("it answers at once");
    assert!(first.status == 200 && first.body.contains("Reads the temperatures of 20 sensors"), "{first}");
    let overview = page_with(&rest, "/", &["hot-readings could not process "]);
    page_with(
        &rest,
        &format!("/ui/pipelines/{}/dead-letters", after(&overview, "href=\"/ui/pipelines/")),
        &["no contact"],
    );
    page_with(&rest, &format!("/ui/editor?pipeline={}", after(&overview, "href=\"/ui/pipelines/")), &["No problems"]);
    page_with(&rest, "/ui/tables", &["LastAlert"]);
    page_with(&rest, "/ui/alarms?state=cleared", &["TooHot", "Acknowledge</button>"]);

    // Clients of its broker rely on these topics and types.
    let stderr = demo.stderr();
    let address = stderr
        .split_once("broker on ")
        .and_then(|(_, rest)| rest.split(',').next())
        .expect("the broker address is logged");
    for (topic, event_type) in
        [("e2e/input/1", "SensorReading"), ("e2e/output", "HighTemp"), ("demo/alerts", "Overheating")]
    {
        let observer = Observer::subscribe(&format!("tcp://{address}"), event_type, topic, 1);
        assert_eq!(observer.members(0..1, &["event_type"], TIMEOUT), json!([[event_type]]));
    }
    drop(demo);
}
