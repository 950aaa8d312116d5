//! Alarm lists and commands over REST and from the command line.

use super::TIMEOUT;
use super::commands::try_rarog;
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::{Response, Rest};
use rarog_testkit::{Process, Scratch};
use serde_json::{Value, json};

const READING: &str = "event Reading: device: str, celsius: float\n";
const ALARM: &str = ".partition_by(device).alarm(when: celsius > 8.0).emit(device, celsius, alarm)";
const PIPELINE: &str = "/api/v1/cluster/pipelines/g/cold";

/// A cluster with two workers and API keys, which runs the pipeline `g/cold`.
struct ColdChain(Cluster);

impl ColdChain {
    fn start(pipeline: Value) -> ColdChain {
        ColdChain::with_worker_options(pipeline, &[])
    }

    fn with_worker_options(mut pipeline: Value, options: &[&str]) -> ColdChain {
        let directory = Scratch::new("alarms");
        let keys = ["viewer", "operator", "admin"]
            .map(|role| json!({"key": role, "role": role, "name": format!("the {role}")}));
        let keys = directory.file("keys.json", json!({"keys": keys}).to_string());
        let layout = Layout {
            coordinator_options: vec!["--api-keys".into(), keys],
            worker_options: ["--api-key", "admin"].iter().chain(options).map(ToString::to_string).collect(),
            ..Layout::independent(1, &[0, 0])
        };
        let chain = ColdChain(Cluster::start_in(directory, &layout.long_ping_deadline()));
        chain.rarog(&["status", "--wait", "--workers", "2"]);
        pipeline["name"] = "cold".into();
        if pipeline["source"].is_null() {
            pipeline["source"] = format!("{READING}stream Warm = Reading{ALARM}").into();
        }
        let group = json!({"name": "g", "pipelines": [pipeline]});
        let response = chain.rest("operator").post("/api/v1/cluster/pipeline-groups", &group).unwrap();
        assert_eq!(response.status, 201, "{response}");
        chain.rarog(&["status", "--wait"]);
        chain
    }

    fn rest(&self, key: &str) -> Rest {
        Rest { key: Some(key.into()), ..self.0.coordinator(0) }
    }

    #[track_caller]
    fn rarog(&self, words: &[&str]) -> String {
        let (code, stdout, stderr) = try_rarog(&self.0, &[words, &["--api-key", "admin"]].concat());
        assert_eq!(code, 0, "{words:?}: {stdout}{stderr}");
        stdout
    }

    #[track_caller]
    fn report(&self, devices: &[impl AsRef<str>], celsius: f64) {
        let event = |device: &str| json!({"event_type": "Reading", "device": device, "celsius": celsius});
        let events = devices.iter().map(|device| event(device.as_ref())).collect();
        let response = self.rest("operator").post("/api/v1/cluster/pipeline-groups/g/inject-batch", &events).unwrap();
        assert_eq!(response.json()["events_sent"], devices.len(), "{response}");
    }

    /// Waits until the complete list has these counts: raised, acknowledged, cleared and shelved.
    #[track_caller]
    fn wait_for_counts(&self, expected: [u64; 4]) -> Value {
        let list = || self.rest("viewer").get("/api/v1/overview/alarms").unwrap().json();
        let counts =
            |list: &Value| ["raised", "acknowledged", "cleared", "shelved"].map(|of| list["counts"][of].clone());
        let matches = || Some(list()).filter(|list| counts(list) == expected && list["incomplete"].is_null());
        wait_until_with(TIMEOUT, matches, || format!("{expected:?}: {}\n{}", list(), self.0.logs())).0
    }

    fn command(&self, key: &str, command: &Value) -> Response {
        self.rest(key).post(&format!("{PIPELINE}/alarms/commands"), command).unwrap()
    }

    fn kill_its_worker(&mut self) {
        let placement =
            || self.rest("viewer").get("/api/v1/cluster/pipeline-groups/g").unwrap().json()["placements"][0].take();
        let index = self.0.worker(placement()["worker_id"].as_str().unwrap());
        self.0.workers[index].kill();
    }
}

fn acknowledge(device: &str) -> Value {
    json!({"command": "acknowledge", "key": {"device": device}})
}

#[needs(Mosquitto)]
#[test]
fn acknowledgement_is_authorized_audited_and_survives_its_worker() {
    let mut chain = ColdChain::start(json!({}));
    chain.report(&["a"], 9.0);
    let earlier = chain.wait_for_counts([1, 0, 0, 0])["alarms"][0].clone();
    assert_eq!((&earlier["path"], &earlier["key"]), (&json!(PIPELINE), &json!({"device": "a"})));
    chain.report(&["a"], 2.0);
    chain.report(&["a"], 9.0);
    chain.report(&["b"], 9.0);
    let is_raised_again =
        || Some(chain.wait_for_counts([2, 0, 0, 0])).filter(|list| list["alarms"][1]["since"] != earlier["since"]);
    let list = wait_until_with(TIMEOUT, is_raised_again, || chain.0.logs()).0;
    let mut command = acknowledge("a");
    assert_eq!(chain.command("viewer", &command).status, 403);
    command["since"] = earlier["since"].clone();
    assert_eq!(chain.command("operator", &command).status, 409);
    assert_eq!(chain.command("operator", &json!({"command": "shelve", "key": {"device": "a"}})).status, 400);
    let unknown = chain.command("operator", &json!({"command": "unshelve", "key": {"device": "a"}, "stream": "Wram"}));
    assert_eq!(unknown.status, 404, "{unknown}");
    command["since"] = list["alarms"][1]["since"].clone();
    let answer = chain.command("operator", &command).json();
    assert_eq!(
        [&answer["changed"], &answer["durable"], &answer["alarm"]["by"]],
        [&json!(true), &json!(true), &json!("the operator")]
    );

    chain.kill_its_worker();
    chain.wait_for_counts([1, 1, 0, 0]);
    let audit = chain.rarog(&["audit"]);
    assert_eq!(audit.matches("alarms/commands").count(), 1, "{audit}");
    assert!(audit.contains(r#"acknowledge {"device":"a"} in Warm by "the operator""#), "{audit}");
    assert!(
        chain.rarog(&["alarms", "shelve", "cold", "device=c", "--for", "30m"]).starts_with("device=c: shelved until ")
    );
    let table = chain.rarog(&["alarms"]);
    let keys: Vec<_> = table.lines().skip(1).filter_map(|line| line.split_whitespace().nth(2)).collect();
    assert_eq!(keys, ["device=b", "device=a", "device=c"], "{table}");
    let status = || try_rarog(&chain.0, &["status", "--api-key", "viewer"]).1;
    let has_line = || status().contains("alarms: 1 raised, 1 acknowledged, 1 shelved").then_some(());
    wait_until_with(TIMEOUT, has_line, status);
    let worker = Rest::at(chain.0.workers.iter().find(|worker| worker.is_up()).unwrap().port);
    let metrics = worker.get("/metrics").unwrap().body;
    assert!(metrics.contains(r#"rarog_alarms{state="raised",group="g",pipeline="cold"} 1"#), "{metrics}");
    assert_eq!(chain.rarog(&["alarms", "unshelve", "g/cold", "device=c"]), "device=c: unshelved\n");
    chain.report(&["a"], 2.0);
    chain.wait_for_counts([1, 0, 0, 0]);

    chain.kill_its_worker();
    let (code, stdout, _) = try_rarog(&chain.0, &["alarms", "--api-key", "viewer"]);
    assert!(code == 1 && stdout.contains("the list is incomplete: g/cold: "), "{stdout}");
}

#[needs(Mosquitto)]
#[test]
fn list_is_incomplete_until_all_spilled_alarms_are_restored() {
    const DEVICES: u64 = 6000;
    let mut chain = ColdChain::with_worker_options(json!({}), &["--state-memory=0"]);
    for devices in Vec::from_iter((0..DEVICES).map(|number| number.to_string())).chunks(1000) {
        chain.report(devices, 9.0);
    }
    chain.wait_for_counts([DEVICES, 0, 0, 0]);
    // The response comes once a checkpoint has all alarms.
    assert_eq!(chain.command("operator", &acknowledge("7")).status, 200);
    chain.kill_its_worker();
    let list = || chain.rest("viewer").get("/api/v1/overview/alarms?limit=1").unwrap().json();
    let complete = || Some(list()).filter(|list| list["incomplete"].is_null());
    let (restored, _) = wait_until_with(TIMEOUT, complete, || chain.0.logs());
    assert_eq!((&restored["total"], &restored["counts"]["acknowledged"]), (&json!(DEVICES), &json!(1)));
}

#[needs(Mosquitto)]
#[test]
fn commands_reach_the_keys_of_all_workers() {
    let chain = ColdChain::start(json!({"workers": 2}));
    let is_spread = || chain.rarog(&["status"]).contains("), worker-").then_some(());
    wait_until_with(TIMEOUT, is_spread, || chain.rarog(&["status"]));
    let devices: Vec<String> = (0..8).map(|number| number.to_string()).collect();
    chain.report(&devices, 9.0);
    chain.wait_for_counts([8, 0, 0, 0]);
    for device in &devices {
        let key = format!("device={device}");
        assert_eq!(chain.rarog(&["alarms", "acknowledge", "cold", &key]), format!("{key}: acknowledged\n"));
    }
    chain.wait_for_counts([0, 8, 0, 0]);
    let page = chain.rest("viewer").get("/api/v1/overview/alarms?pipeline=cold&offset=6&limit=5").unwrap().json();
    assert_eq!((&page["total"], page["alarms"].as_array().map(Vec::len)), (&json!(8), Some(2)));
    assert_eq!(chain.rest("viewer").get("/api/v1/overview/alarms?stream=Wram").unwrap().status, 404);
    let (code, _, stderr) =
        try_rarog(&chain.0, &["rescale", "cold", "--replicas", "2", "--wait", "--api-key", "admin"]);
    assert_eq!(code, 0, "{stderr}");
    chain.wait_for_counts([0, 8, 0, 0]);
}

#[needs(Mosquitto)]
#[test]
fn command_is_confirmed_while_the_sink_is_down() {
    let port = free_port();
    let hook =
        rarog_testkit::web::Web::start(port, |number| if number == 0 { "200 OK" } else { "503 Service Unavailable" });
    let source = format!(
        "connector hook = http(url: \"http://127.0.0.1:{port}\")\n{READING}stream Warm = Reading{ALARM}.to(hook)"
    );
    let mut chain = ColdChain::start(json!({"source": source}));
    chain.report(&["a", "b"], 9.0);
    chain.wait_for_counts([2, 0, 0, 0]);
    hook.wait_until(TIMEOUT, |requests| requests.len() > 2);
    let response = chain.command("operator", &acknowledge("a"));
    assert_eq!((response.status, &response.json()["durable"]), (200, &json!(true)), "{response}");
    chain.kill_its_worker();
    chain.wait_for_counts([1, 1, 0, 0]);
}

#[test]
fn commands_work_against_a_run() {
    let scratch = Scratch::new("run-alarms");
    let door = free_port();
    let program = format!("connector door = http(port: {door})\n{READING}stream Warm = Reading.from(door){ALARM}");
    let words = ["run", &scratch.file("cold.vpl", program), "--ui", "--ui-address", "0"];
    let mut run = Process::rarog(&scratch, "run", &words);
    let url = format!("http://127.0.0.1:{}", run.ui_port(TIMEOUT));
    run.wait_until_well(TIMEOUT);
    assert_eq!(Rest::at(door).post("/", &json!({"device": "a", "celsius": 9})).unwrap().status, 200);
    let alarms = |words: &[&str]| {
        let words = [&["alarms"], words, &["--json", "--coordinator", &url]].concat();
        let mut client = Process::rarog(&scratch, "alarms", &words);
        assert!(client.wait(TIMEOUT).success(), "{}", client.stderr());
        serde_json::from_str::<Value>(&client.stdout()).unwrap()
    };
    let is_raised = || (alarms(&[])["alarms"][0]["state"] == "raised").then_some(());
    wait_until_with(TIMEOUT, is_raised, || run.stderr());
    // Active alarms do not change the exit code.
    run.wait_for_status(0, "alarms: 1 raised", TIMEOUT);
    let answer = alarms(&["acknowledge", "cold", "device=a", "--by", "ann"]);
    assert_eq!((&answer["changed"], &answer["durable"]), (&json!(true), &json!(true)));
    assert_eq!(alarms(&["cold", "--state", "acknowledged"])["alarms"][0]["by"], "ann");
    run.wait_for_stderr(r#"audit: anonymous: pipeline cold: acknowledge {"device":"a"} in Warm by "ann""#, TIMEOUT);
}
