//! A recording reproduces the live run.

use crate::live::cluster::TIMEOUT;
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use rarog_testkit::rest::Rest;
use rarog_testkit::{Observer, Process, Publisher};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

const KEY: &str = "secret";
const X: &str = "stream X = A.from(b, topic: \"a\").emit(v)\n";
const Y: &str = r#"stream Y = B.from(b, topic: "b").watermark(out_of_order: 0s, idle: 1h).window(10s).aggregate(n: count()).emit(n).to(b, topic: "out")"#;
const ORIGIN_MS: u64 = 1_700_000_000_000;

struct RecordingFixture {
    publisher: Publisher,
    observer: Observer,
    rest: Rest,
    cluster: Cluster,
}

impl RecordingFixture {
    /// Callers without [`KEY`] are viewers.
    fn new(workers: usize) -> RecordingFixture {
        let words = |text: &str| text.split(' ').map(String::from).collect();
        let layout = Layout {
            coordinator_options: words(&format!("--api-key {KEY} --allow-anonymous")),
            worker_options: words(&format!("--api-key {KEY} --allow-files /")),
            ..Layout::independent(1, &vec![0; workers])
        };
        let cluster = Cluster::start(&layout.long_ping_deadline());
        cluster.wait_for_workers(0, workers as u64, TIMEOUT);
        RecordingFixture {
            publisher: Publisher::connect(&cluster.broker.uri(), "devices"),
            observer: Observer::subscribe(&cluster.broker.uri(), "judge", "out", 1),
            rest: Rest { key: Some(KEY.into()), ..cluster.coordinator(0) },
            cluster,
        }
    }

    fn path(&self, name: &str) -> String {
        self.cluster.directory().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn program(&self, streams: &str) -> String {
        format!("connector b = mqtt(host: \"127.0.0.1\", port: {})\n{streams}\n", self.cluster.broker.port())
    }

    fn deploy(&self, streams: &str, mut pipeline: Value) {
        pipeline["name"] = "p".into();
        pipeline["source"] = self.program(streams).into();
        let group = json!({"name": "p", "pipelines": [pipeline]});
        let response = self.rest.post("/api/v1/cluster/pipeline-groups", &group).unwrap();
        assert_eq!((response.status, &response.json()["status"]), (201, &json!("running")), "{response}");
    }

    fn publish(&mut self, topic: &str, second: u64) {
        self.publisher.publish(topic, 1, json!({"v": second, "ts": ORIGIN_MS + second * 1000}).to_string());
    }

    /// Topic `a` is a minute ahead of `b`.
    fn alternate(&mut self) {
        for second in [10, 15, 20, 25, 30] {
            self.publish("a", second + 60);
            self.publish("b", second);
        }
    }

    fn wait_for_outputs(&self, count: usize) {
        assert!(self.observer.wait_until(TIMEOUT, |seen| seen.len() >= count), "{}", self.cluster.logs());
    }

    /// Spawns `rarog`. `DIR` in `command` stands for the test directory.
    fn spawn(&self, name: &str, command: &str) -> Process {
        let command = command.replace("DIR/", &self.path(""));
        Process::rarog(self.cluster.directory(), name, &command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        let mut process = self.spawn("run", command);
        assert!(process.wait(TIMEOUT).success(), "{command}: {}{}", process.stdout(), process.stderr());
        process.stdout()
    }

    fn record(&self, case: &str, arguments: &str) -> Process {
        let port = self.cluster.coordinators[0].port;
        let mut process =
            self.spawn(case, &format!("record {arguments} -o DIR/{case} --coordinator http://127.0.0.1:{port}"));
        process.wait_for_stderr("recording", TIMEOUT);
        process
    }

    /// Waits for the recording `case`, checks that it passes, and returns its expected output.
    #[track_caller]
    fn finish(&self, mut recorder: Process) -> String {
        assert!(recorder.wait(TIMEOUT).success(), "{}", recorder.stderr());
        println!("{}", self.read("case/input.evt"));
        self.run("test DIR/case");
        assert!(!recorder.stderr().contains("warning"), "{}", recorder.stderr());
        self.read("case/expected.jsonl")
    }

    fn replay(&self, streams: &str, options: &str) -> Vec<u64> {
        fs::write(self.path("edited.vpl"), self.program(streams)).unwrap();
        counts(&self.run(&format!("run DIR/edited.vpl --input DIR/case/input.evt{options}")))
    }
}

fn counts(results: &str) -> Vec<u64> {
    results.lines().filter_map(|line| line.parse::<Value>().unwrap()["data"]["n"].as_u64()).collect()
}

#[needs(Mosquitto)]
#[test]
fn recording_keeps_state_and_per_topic_clocks() {
    for size in [1, 2] {
        let mut fixture = RecordingFixture::new(size);
        fixture.deploy(&format!("{X}{Y}"), json!({"workers": size, "threads": size}));
        fixture.publish("b", 0);
        fixture.publish("b", 10);
        fixture.wait_for_outputs(1);
        let recorder = fixture.record("case", &format!("p --limit 12 --api-key {KEY}"));
        fixture.publish("b", 1);
        fixture.publisher.publish("a", 1, "{no JSON");
        fixture.alternate();
        assert_eq!(counts(&fixture.finish(recorder)), [3, 2]);
        assert_eq!(fixture.read("case/expected_dead.jsonl").lines().count(), 2);

        assert_eq!(fixture.replay(&format!("{Y}\n{X}"), " --threads 3"), [3, 2]);
        assert_eq!(fixture.replay(Y, " --end flush"), [3, 2, 1]);
        assert_eq!(fixture.replay(&Y.replace("10s", "20s"), ""), [3]);
        let explanation = fixture.run("why DIR/case/program.vpl --input DIR/case/input.evt --stream Y --result 1");
        assert!(explanation.contains("n: 3") && explanation.contains("starts with state"), "{explanation}");
        let trial = json!({"source": fixture.program(Y), "events": fixture.read("case/input.evt")});
        let report = fixture.rest.post("/api/v1/editor/trials", &trial).unwrap().json();
        let results: Vec<String> = serde_json::from_value(report["results"].clone()).unwrap();
        assert_eq!(counts(&results.join("\n")), [3, 2]);
    }
}

#[needs(Mosquitto)]
#[test]
fn window_added_on_replay_uses_topic_clock() {
    let mut fixture = RecordingFixture::new(1);
    fixture.deploy(&format!("{X}stream Y = B.from(b, topic: \"b\").emit(v)"), json!({}));
    let recorder = fixture.record("case", "p --limit 10");
    fixture.alternate();
    assert_eq!(fixture.finish(recorder).lines().count(), 10);
    assert_eq!(fixture.replay(&format!("{X}{Y}"), ""), [2, 2]);
    assert_eq!(fixture.replay(Y, ""), [2, 2]);
}

#[needs(Mosquitto)]
#[test]
fn recording_has_idle_periods_arrival_times_and_timers() {
    let mut fixture = RecordingFixture::new(1);
    let short = Y.replace("1h", "200ms").replace("10s", "100ms");
    fixture.deploy(&format!("{X}{short}\nstream T = timer(50ms).emit(tick)"), json!({}));
    let recorder = fixture.record("case", &format!("p --limit 3 --api-key {KEY}"));
    fixture.publish("b", 0);
    fixture.wait_for_outputs(1);
    fixture.publish("b", 0);
    fixture.publisher.publish("a", 1, "{\"v\": 1}");
    let expected = fixture.finish(recorder);
    assert!(counts(&expected) == [1] && expected.contains("tick"), "{expected}");
    assert!(fixture.read("case/expected_dead.jsonl").contains("late"));
}

#[needs(Mosquitto)]
#[test]
fn omitted_state_warns_about_affected_streams() {
    let mut fixture = RecordingFixture::new(1);
    fixture.deploy(&format!("{X}{Y}"), json!({}));
    fixture.publish("b", 0);
    fixture.publish("b", 10);
    fixture.wait_for_outputs(1);
    let mut viewer = fixture.record("case", "p --limit 10");
    let [mut small, mut plain] = ["recording?max_state_bytes=1", "tap?raw=true"].map(|route| {
        let mut socket = TcpStream::connect(("127.0.0.1", fixture.cluster.coordinators[0].port)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(
            socket,
            "GET /api/v1/cluster/pipelines/p/p/{route} HTTP/1.0\r\nhost: localhost\r\nx-api-key: {KEY}\r\n\r\n"
        )
        .unwrap();
        let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().contains("200"));
        lines.filter(|line| line.starts_with("data:"))
    });
    fixture.alternate();
    assert!(small.nth(1).unwrap().contains("too large to include (over 1 bytes), so the results of Y may differ"));
    assert!(plain.next().unwrap().starts_with("data: {\"@topic\":\"a\","));
    assert!(viewer.wait(TIMEOUT).success(), "{}", viewer.stderr());
    for text in ["the results of Y may differ", "operator", "does not reproduce"] {
        assert!(viewer.stderr().contains(text), "{}", viewer.stderr());
    }
    assert!(!fixture.read("case/input.evt").contains("#state"));
    assert_eq!(counts(&fixture.read("case/expected.jsonl")), [3, 2]);
}

#[needs(Mosquitto)]
#[test]
fn recording_has_files_and_table_refreshes() {
    let fixture = RecordingFixture::new(1);
    let set_limit = |most: u64| {
        fs::write(fixture.path("next"), format!("k,most\na,{most}\n")).unwrap();
        fs::rename(fixture.path("next"), fixture.path("limits.csv")).unwrap();
    };
    let wait_for_limit = |most: u64| {
        let rows = || fixture.rest.get("/api/v1/groups/p/tables/Limits").ok();
        wait_until("the row", TIMEOUT, || rows().filter(|response| response.json()["rows"][0]["most"] == most));
    };
    set_limit(1);
    let mut log = File::create(fixture.path("in-1.csv")).unwrap();
    log.write_all(b"k,v\na,1\n").unwrap();
    let streams = r#"connector limits = file(path: "DIR/limits.csv")
connector logs = file(path: "DIR/in-*.csv", follow: true)
table Limits = Limit.from(limits, refresh: 1s).key(k)
stream S = E.from(logs).lookup(Limits as l, on: k == l.k).emit(v, n: l.most).to(b, topic: "out")"#
        .replace("DIR/", &fixture.path(""));
    fixture.deploy(&streams, json!({}));
    fixture.wait_for_outputs(1);
    // A refresh's begin and end markers count toward the limit.
    let recorder = fixture.record("case", &format!("p --limit 6 --api-key {KEY}"));
    log.write_all(b"a,2\na,too,many\n").unwrap();
    fixture.wait_for_outputs(2);
    set_limit(2);
    wait_for_limit(2);
    log.write_all(b"a,3\na,4\na,5\n").unwrap();
    assert_eq!(counts(&fixture.finish(recorder)), [1, 2, 2]);
    assert!(fixture.read("case/expected_dead.jsonl").contains("bad_line"));
    set_limit(7);
    assert_eq!(fixture.replay(&streams, " --table Limits=DIR/limits.csv"), [7, 2, 2]);
}
