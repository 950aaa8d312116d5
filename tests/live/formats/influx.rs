//! Line protocol against Debian's InfluxDB.

use super::{Directory, TIMEOUT, documented, stop, wait_for_data};
use rarog_testkit::Tool;
use rarog_testkit::cluster::{wait_until, wait_until_with};
use rarog_testkit::ports::free_port;
use serde_json::{Value, json};
use std::fs::File;
use std::process::Child;

/// A server with the database `plant`.
struct InfluxDb {
    directory: Directory,
    port: u16,
    process: Child,
}

impl InfluxDb {
    fn start() -> InfluxDb {
        let directory = Directory::new();
        let port = free_port();
        let rpc_port = free_port();
        let root = directory.0.display();
        // By default it listens on all interfaces.
        let settings = format!(
            "reporting-enabled = false\nbind-address = \"127.0.0.1:{rpc_port}\"\n[meta]\ndir = \"{root}/meta\"\n\
             [data]\ndir = \"{root}/data\"\nwal-dir = \"{root}/wal\"\n[monitor]\nstore-enabled = false\n\
             [http]\nbind-address = \"127.0.0.1:{port}\"\n"
        );
        directory.write("influxdb.conf", settings);
        let log = File::create(directory.path("influxdb.log")).expect("the directory is writable");
        let mut command = Tool::InfluxDb.command("influxd");
        command
            .arg("-config")
            .arg(directory.path("influxdb.conf"))
            .stdout(log.try_clone().expect("a file"))
            .stderr(log);
        let server = InfluxDb { process: command.spawn().expect("InfluxDB is installed"), directory, port };
        let log = || server.directory.read("influxdb.log");
        wait_until_with(TIMEOUT, || server.try_query("CREATE DATABASE plant"), log);
        server
    }

    fn try_query(&self, query: &str) -> Option<Value> {
        let options = format!("-host 127.0.0.1 -port {} -database plant -format json -execute", self.port);
        let output = Tool::InfluxDb
            .command("influx")
            .args(options.split(' '))
            .arg(query)
            .output()
            .expect("the client is installed");
        serde_json::from_slice(&output.stdout).ok().filter(|_| output.status.success())
    }

    fn rows(&self, query: &str) -> Value {
        self.try_query(query).expect("the query succeeds")["results"][0]["series"][0]["values"].clone()
    }

    /// Writes JSON lines through the program of docs/guides/devices.md.
    fn write(&self, lines: impl Iterator<Item = Value>, edit: impl Fn(String) -> String) {
        let program = documented("InfluxDB", &[("localhost:8086", &format!("127.0.0.1:{}", self.port))]);
        let program = edit(program.replace("= Climate\n", "= Climate.from(i)\n"));
        self.directory.write("in.jsonl", lines.map(|line| format!("{line}\n")).collect::<String>());
        self.directory.run(&format!("connector i = file(path: \"DIR/in.jsonl\")\n{program}"), "");
    }
}

impl Drop for InfluxDb {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

const START_NS: i64 = 1_769_846_400_000_000_000;

#[needs(InfluxDb)]
#[test]
fn special_characters_round_trip_through_influxdb() {
    let server = InfluxDb::start();
    let texts = ["living room", "a,b=c", "say \"hi\"", "c:\\dir", "x admin=1i 5", "é🔥"];
    let lines =
        (0..).zip(texts).map(|(n, room)| json!({"at": START_NS + n, "room": room, "celsius": 21, "battery": n}));
    server.write(lines, |program| program.replace("select(room,", "select(room, note: room, ok: true,"));
    let rows: Vec<Value> = (0..).zip(texts).map(|(n, text)| json!([START_NS + n, n, 21, text, true, text])).collect();
    assert_eq!(server.rows("SELECT * FROM climate"), json!(rows));
    let types = json!([["battery", "integer"], ["celsius", "float"], ["note", "string"], ["ok", "boolean"]]);
    assert_eq!(server.rows("SHOW FIELD KEYS"), types);

    // InfluxDB serializes the points that a query writes, and posts them to its subscribers.
    let port = free_port();
    let program = format!(
        "connector door = http(port: {port})\n\
         stream S = Point.from(door, path: \"/write\", format: \"influx\").emit(measurement, room, note, battery, celsius, ok)"
    );
    let mut subscriber = server.directory.start(&program, "");
    subscriber.wait_for_stderr("(in): listening", TIMEOUT);
    server.rows(&format!("CREATE SUBSCRIPTION s ON plant.autogen DESTINATIONS ALL 'http://127.0.0.1:{port}'"));
    wait_until("the subscription", TIMEOUT, || {
        server.directory.read("influxdb.log").contains("new subscription").then_some(())
    });
    server.rows("SELECT * INTO copy FROM climate GROUP BY *");
    let mut read = wait_for_data(&subscriber, texts.len());
    read.sort_by_key(|point| point["battery"].as_u64());
    let point = |(n, text)| json!({"measurement": "copy", "room": text, "note": text, "battery": n, "celsius": 21.0, "ok": true});
    assert_eq!(read, (0..).zip(texts).map(point).collect::<Vec<_>>());
    stop(subscriber);
    server.directory.assert_dead(&[]);
}

#[needs(InfluxDb)]
#[test]
fn batch_drops_only_rejected_lines() {
    let server = InfluxDb::start();
    let line = |n: i64| {
        let (room, battery) = match n {
            7_000 => ("a", json!("empty")),
            8_000 => ("a\nother injected=1", json!(1)),
            _ => ("a", json!(1)),
        };
        json!({"at": START_NS + n, "room": room, "celsius": 1.5, "battery": battery})
    };
    server.write((0..12_000).map(line), |program| program.replace("battery: int", "battery: any"));
    assert_eq!(server.rows("SELECT count(celsius) FROM climate"), json!([[0, 11_999]]));
    assert_eq!(server.rows("SHOW MEASUREMENTS"), json!([["climate"]]));
    server.directory.assert_dead(&[("undeliverable", "field type conflict")]);
    let requests = server.directory.read("influxdb.log").matches("POST /write").count();
    assert!((3..2_000).contains(&requests), "{requests} requests");
}

/// InfluxDB reads the same points from random lines and from the lines that rarog makes of them.
#[needs(InfluxDb)]
#[test]
fn random_points_survive_select() {
    let random = &mut rarog_testkit::Random(1);
    let text = |random: &mut rarog_testkit::Random, parts: &[&str]| -> String {
        (0..1 + random.below(4)).map(|_| random.pick(parts)).collect()
    };
    let line = |n: i64| {
        let tag = text(random, &["a", "é", "\\ ", "\\,", "\\=", "\"", "7"]);
        let string = text(random, &["a", "🔥", " ", ",", "=", "\\\"", "\\\\", "7i"]);
        let int = random.next_u64().cast_signed() >> random.below(64);
        let float = random.pick(&["1", "-0.5", "1e-300", "21.100000000000001", "1.5E+20"]);
        let flag = random.pick(&["t", "TRUE", "f", "False"]);
        format!("sent,a={tag} b=\"{string}\",c={int}i,d={float},e={flag} {}\n", START_NS + n)
    };
    let server = InfluxDb::start();
    server.directory.write("in", (0..100).map(line).collect::<String>());
    let program = format!(
        "connector i = file(path: \"DIR/in\")\nconnector o = http(url: \"http://127.0.0.1:{}/write?db=plant\")\n\
         event Line: value: str\n\
         stream S = Point.from(i, format: \"influx\").select(a, b, c, d, e)\
             .to(o, format: \"influx\", measurement: \"written\", tags: [a])",
        server.port
    );
    server.directory.run(&program, "");
    let verbatim = program.split("stream S").next().unwrap_or_default();
    server.directory.run(&format!("{verbatim}stream S = Line.from(i, format: \"text\").to(o, body: value)"), "");
    let points = server.rows("SELECT a::tag, b, c::integer, d::float, e::boolean FROM sent");
    assert_eq!(points.as_array().map(Vec::len), Some(100));
    assert_eq!(server.rows("SELECT a::tag, b, c::integer, d::float, e::boolean FROM written"), points);
}

#[test]
fn relayed_tags_and_unsigned_integers_are_listed() {
    let line = "cpu,cpu=cpu0 idle=9.5,n=8u,large=18446744073709551615u 1772438400000000000";
    let relay = |settings: &str| {
        let endpoint = r#"broker, topic: "t", format: "influx""#;
        let streams = format!(
            "event P: cpu: str, idle: float, n: int, large: str\nstream S = P.from({endpoint}).to({endpoint}{settings})"
        );
        let directory = Directory::new();
        let process = directory.replay(&streams, [("t", &super::to_hex(line.as_bytes()))]);
        (super::json_lines(&process.stdout())[0]["payload"].clone(), process.stderr())
    };
    assert!(relay("").1.contains("the tags of the input are written as fields"));
    let (payload, warnings) = relay(r#", tags: ["cpu"], unsigned: ["n", large]"#);
    assert_eq!(payload, line, "{warnings}");
}

#[test]
fn reserved_names_are_relayed_or_reported() {
    let endpoint = r#"broker, topic: "t", format: "influx""#;
    let streams = format!("event P: event_type: str\nstream S = P.from({endpoint}).to({endpoint}, tags: [event_type])");
    let line = "m,event_type=login timestamp=7i 1772438400000000000";
    let payload = super::to_hex(format!("{line}\nm n=1i,measurement=2i 1772438400000000000").as_bytes());
    let directory = Directory::new();
    let process = directory.replay(&streams, [("t", &payload)]);
    assert_eq!(super::json_lines(&process.stdout())[0]["payload"], line);
    assert!(process.stderr().contains("a tag or field called measurement"), "{}", process.stderr());
}
