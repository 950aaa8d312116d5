//! `rarog why` on running pipelines.

use crate::live::cluster::commands::repair_outages;
use crate::live::directory::Directory;
use rarog_testkit::cluster::{Cluster, Layout, wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Observer, Process, Publisher};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const WHY: &str = "/api/v1/cluster/pipelines/bank/fraud/why";

fn program(broker: &Broker) -> String {
    format!(
        r#"connector bank = mqtt(host: "127.0.0.1", port: {})
table Limits = Limit .from(bank, topic: "limits") .key(user)
stream Payments = Payment .from(bank, topic: "payments")
stream Twice = Payments as a -> Payments where eur > a.eur as b .partition_by(user) .within(1h)
    .select(user: a.user, first: a.eur, second: b.eur)
stream Fraud = Twice .lookup(Limits as l, on: user == l.user) .where(second > l.eur)
    .emit(user, first, second) .to(bank, topic: "alerts")
"#,
        broker.port()
    )
}

/// Polls `path` until it succeeds and returns the `eur` of each reported event.
fn amounts(rest: &Rest, path: &str) -> Vec<Value> {
    let request = || rest.get(path).expect("it answers");
    let response = wait_until_with(
        TIMEOUT,
        || Some(request()).filter(|response| response.status == 200),
        || request().to_string(),
    )
    .0
    .json();
    response["events"].as_array().into_iter().flatten().map(|story| story["event"]["data"]["eur"].clone()).collect()
}

#[needs(Mosquitto)]
#[test]
fn explains_results_across_threads_and_failover() {
    let mut cluster = Cluster::start(&Layout::raft(1, &[0, 0]).long_ping_deadline());
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let broker = Broker::start();
    let rest = cluster.coordinator(0);
    let alerts = Observer::subscribe(&broker.uri(), "alerts", "alerts", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "bank");
    publisher.publish_retained("limits", r#"{"user": "ada", "eur": 50}"#);
    let group = json!({"name": "bank", "pipelines": [{"name": "fraud", "source": program(&broker), "threads": 2}]});
    assert_eq!(cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group).status, 201);
    let (worker, _) = cluster.wait_placed(0, "fraud", "", TIMEOUT);
    let mut pay =
        |user: &str, eur: u32| publisher.publish("payments", 1, json!({"user": user, "eur": eur}).to_string());
    for (user, eur) in [("ada", 10), ("bob", 11), ("bob", 70), ("ada", 60)] {
        pay(user, eur);
    }
    alerts.wait_for(1, TIMEOUT);
    let of_alert = |index: usize| format!("{WHY}?result={}", alerts.seen()[index].id.as_deref().expect("a rarog-id"));
    assert_eq!(amounts(&rest, &of_alert(0)), [50, 10, 60]);

    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    let mut why =
        Process::rarog(broker.directory(), "why", &["why", "fraud", "--key", "user=bob", "--coordinator", &url]);
    assert_eq!(why.wait(TIMEOUT).code(), Some(0), "{}", why.stderr());
    assert!(why.stdout().contains("Limits has no row for \"bob\""), "{}", why.stdout());
    for (query, status) in [("result=7", 400), ("key=a%3Db&result=last", 400), ("result=1-0-0-0", 409)] {
        assert_eq!(rest.get(&format!("{WHY}?{query}")).expect("it answers").status, status, "{query}");
    }

    let dying = cluster.worker(&worker);
    assert_eq!(cluster.workers[dying].stop(), Some(0));
    cluster.wait_placed(0, "fraud", &worker, TIMEOUT);
    pay("ada", 90);
    alerts.wait_for(2, TIMEOUT);
    assert_eq!(amounts(&rest, &of_alert(1)).last(), Some(&json!(90)));
    let resumed = rest.get(&of_alert(1)).expect("it answers");
    let old = rest.get(&of_alert(0)).expect("it answers");
    assert!(
        resumed.json()["origins"][0]["record"]["data"]["first"] == 60 && resumed.body.contains("no longer available"),
        "{resumed}"
    );
    assert!(old.status == 409 && old.body.contains("is gone"), "{old}");
    assert_eq!(alerts.count(), 2, "replays send nothing");
    repair_outages(&mut cluster);
}

#[needs(Mosquitto)]
#[test]
fn retention_can_be_turned_off() {
    let broker = Broker::start();
    let port = free_port();
    let state = broker.directory().join("state").display().to_string();
    let options = ["server", "--port", &port.to_string(), "--state-dir", &state, "--why-memory", "0"];
    let _worker = Process::rarog(broker.directory(), "worker", &options);
    let rest = Rest::at(port);
    let deploy = || rest.post("/api/v1/pipelines", &json!({"name": "fraud", "source": program(&broker)})).ok();
    let id = wait_until("the worker answers", TIMEOUT, deploy).0.json()["id"].take();
    let request = || rest.get(&format!("/api/v1/pipelines/{}/why?result=last", id.as_str().unwrap_or_default())).ok();
    let (refused, _) =
        wait_until("it runs", TIMEOUT, || request().filter(|response| response.json()["code"] != "not_running"));
    assert!(refused.status == 409 && refused.body.contains("--why-memory is 0"), "{refused}");
}

/// Starts a worker and deploys the first file to it. Returns the path of the pipeline.
fn deployed(directory: &Directory, files: &[(&str, &str)]) -> (Process, Rest, String) {
    deployed_with(directory, files, &[])
}

fn deployed_with(directory: &Directory, files: &[(&str, &str)], options: &[&str]) -> (Process, Rest, String) {
    for (name, text) in files {
        directory.write(name, text);
    }
    let port = free_port();
    let [state, program] = ["state", files[0].0].map(|name| directory.path(name).display().to_string());
    let port_text = port.to_string();
    let args = [&["server", "--port", &port_text, "--state-dir", &state], options].concat();
    let worker = Process::rarog(&directory.path(""), "worker", &args);
    let rest = Rest::at(port);
    wait_until("the worker answers", TIMEOUT, || rest.get("/api/v1/pipelines").ok());
    let url = format!("http://127.0.0.1:{port}");
    let mut deploy = Process::rarog(&directory.path(""), "deploy", &["deploy", &program, "--server", &url]);
    assert_eq!(deploy.wait(TIMEOUT).code(), Some(0), "{}", deploy.stderr());
    let id = rest.get("/api/v1/pipelines").expect("it answers").json()["pipelines"][0]["id"].take();
    (worker, rest, format!("/api/v1/pipelines/{}", id.as_str().expect("an id")))
}

fn inject(rest: &Rest, pipeline: &str, fields: &Value) {
    let event = json!({"event_type": "Reading", "fields": fields});
    let accepted = || rest.post(&format!("{pipeline}/events"), &event).ok().filter(|response| response.status == 200);
    wait_until("the event is accepted", TIMEOUT, accepted);
}

/// The state is larger than a replay could copy, and the run begins before the retained input.
#[test]
fn explains_a_key_whose_state_is_on_disk() {
    let directory = Directory::new();
    let program = "stream Shipped = Reading where step == 1 as o -> Reading where step == 2 as s .within(30d) \
                   .partition_by(id) .emit(id: o.id, note: o.note)\n";
    let (_worker, rest, pipeline) =
        deployed_with(&directory, &[("p.vpl", program)], &["--state-memory=1", "--why-memory=1"]);
    let event = |id: u32, step: u32| json!({"event_type": "Reading", "fields": {"id": format!("order-{id}"), "step": step, "note": format!("note {id:050}")}});
    inject(&rest, &pipeline, &event(0, 1)["fields"]);
    for batch in 0..20 {
        let events: Vec<Value> = (1..=1000).map(|id| event(batch * 1000 + id, 1)).collect();
        let response = rest.post(&format!("{pipeline}/events-batch"), &json!({"events": events})).expect("it answers");
        assert_eq!(response.status, 200, "{response}");
    }
    let mut id = 0;
    let mut last = String::new();
    let is_explained = || {
        id += 1;
        inject(&rest, &pipeline, &event(id, 2)["fields"]);
        last = rest.get(&format!("{pipeline}/why?key=id%3Dorder-{id}")).ok()?.json().to_string();
        last.contains(&format!("note {id:050}")).then_some(())
    };
    wait_until("a match is explained", 2 * TIMEOUT, is_explained);
    assert!(!last.contains("\"step\":1"), "{last}");
}

#[test]
fn deployed_programs_cite_the_lines_of_their_files() {
    let directory = Directory::new();
    let files = [
        (
            "main.vpl",
            "# The rule.\nimport \"rooms.vpl\"\n\nstream Hot = Rooms\n    .where(celsius > LIMIT)\n    .emit(room)\n",
        ),
        ("rooms.vpl", "import \"limits.vpl\"\nstream Rooms = Reading\n    .where(room != \"hall\")"),
        ("limits.vpl", "\n\n\nconst LIMIT = 30\n"),
    ];
    let (_worker, rest, pipeline) = deployed(&directory, &files);
    inject(&rest, &pipeline, &json!({"room": "hall", "celsius": 20}));
    inject(&rest, &pipeline, &json!({"room": "lab", "celsius": 20}));
    let stories = || Some(rest.get(&format!("{pipeline}/why?key=celsius%3D20")).ok()?.json()["events"].take());
    let (stories, _) = wait_until("both events are retained", TIMEOUT, || stories().filter(|of| !of[1].is_null()));
    let places = [0, 1].map(|event| &stories[event]["steps"][0]["operator"]).map(|of| json!([of["line"], of["file"]]));
    assert_eq!(places, [json!([3, "rooms.vpl"]), json!([5, null])], "{stories}");

    directory.write("limits.vpl", "\nconst LIMIT = unknown\n");
    let [program, url] = [directory.path("main.vpl").display().to_string(), format!("http://127.0.0.1:{}", rest.port)];
    let mut refused = Process::rarog(&directory.path(""), "refused", &["deploy", &program, "--server", &url]);
    assert_ne!(refused.wait(TIMEOUT).code(), Some(0));
    assert!(
        refused.stderr().contains(":2:15: ") && refused.stderr().contains("in limits.vpl: "),
        "{}",
        refused.stderr()
    );
}

/// The alarms are raised by ticks, of which all others are dropped.
#[test]
fn alarms_are_explained_after_silence_and_commands() {
    let directory = Directory::new();
    let program = "stream Warm = Reading .partition_by(room) .alarm(when: celsius > 8, delay: 700ms)
stream Quiet = Reading .partition_by(room) .alarm(silent: 1s) .emit(room, alarm)
";
    let (_worker, rest, pipeline) = deployed(&directory, &[("main.vpl", program)]);
    inject(&rest, &pipeline, &json!({"room": "lab", "celsius": 9}));
    let explained = |result: &str| rest.get(&format!("{pipeline}/why?result={result}")).expect("it answers");
    let reference = |stream: &str| {
        let list = || rest.get(&format!("{pipeline}/alarms?stream={stream}")).ok();
        wait_until("it is raised", TIMEOUT, || list()?.json()["alarms"][0]["reference"].as_str().map(String::from)).0
    };
    let [warm, quiet] = ["Warm", "Quiet"].map(reference);
    assert_eq!(explained(&warm).json()["origins"][0]["record"]["event_type"], "Warm");
    let command = json!({"stream": "Quiet", "key": {"room": "lab"}, "command": "acknowledge", "by": "ada"});
    assert_eq!(rest.post(&format!("{pipeline}/alarms/commands"), &command).expect("it answers").status, 200);
    for (result, reason) in [
        (&*warm, "in #1, celsius > 8 is true: celsius is 9"),
        (&*quiet, "there has been no record since"),
        ("last", "the command to acknowledge came from the API, by ada"),
    ] {
        let response = explained(result);
        assert!(response.json()["notes"][0].as_str().is_some_and(|note| note.contains(reason)), "{response}");
        assert_eq!(response.json()["origins"][1]["record"]["data"]["room"], "lab", "{response}");
    }
    let other_key = format!("{}k0", warm.split('k').next().unwrap_or_default());
    assert_eq!([explained(&other_key).status, explained(&format!("1{warm}")).status], [409, 409]);
}
