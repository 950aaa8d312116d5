//! Batches and remote write against Debian's ClickHouse, Prometheus and VictoriaMetrics.

use super::{Directory, TIMEOUT, json_lines, stop};
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::ports::free_port;
use rarog_testkit::random::setting;
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Process, Publisher, Random, Tool};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const GUIDE: &str = include_str!("../../../docs/guides/dashboards.md");
const AWKWARD: [&str; 6] = ["a\"} 1\nevil{b=\"c", "c:\\new\\", "é🔥 ,=", "<b>{}</b>", "\r\t'", "=plain"];

/// Returns a code block of the guide.
fn documented(language: &str, index: usize) -> &'static str {
    let mut blocks = GUIDE.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    blocks.nth(index).expect("the guide has it")
}

/// A server on loopback. By default, they all listen on all interfaces.
struct Store {
    process: Process,
    tool: Tool,
    port: u16,
    directory: Directory,
}

impl Store {
    fn start(tool: Tool) -> Store {
        let directory = Directory::new();
        let port = free_port();
        let store = Store { process: Store::launch(tool, &directory, port), tool, port, directory };
        store.wait_until_ready();
        store
    }

    fn launch(tool: Tool, directory: &Directory, port: u16) -> Process {
        let root = directory.0.display();
        let (name, arguments) = match tool {
            Tool::ClickHouse => {
                directory.write(
                    "config.xml",
                    include_str!("clickhouse.xml").replace("DIR", &root.to_string()).replace("PORT", &port.to_string()),
                );
                ("clickhouse-server", format!("--config-file={root}/config.xml"))
            }
            Tool::Prometheus => {
                directory.write("config.yml", "");
                let options = format!("--config.file={root}/config.yml --storage.tsdb.path={root}/data");
                (
                    "prometheus",
                    format!("{options} --web.listen-address=127.0.0.1:{port} --web.enable-remote-write-receiver"),
                )
            }
            _ => {
                let options = "-dedup.minScrapeInterval=1ms -search.disableCache -search.latencyOffset=1s";
                ("victoria-metrics", format!("{options} -storageDataPath={root}/data -httpListenAddr=127.0.0.1:{port}"))
            }
        };
        let program = tool.file(name);
        let libraries = program.ancestors().nth(2).expect("it is below usr").join("lib/libraries");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        Process::of(&program, &directory.0, "server", &arguments, &[("LD_LIBRARY_PATH", &libraries)])
    }

    fn wait_until_ready(&self) {
        let path = match self.tool {
            Tool::ClickHouse => "/ping",
            Tool::Prometheus => "/-/ready",
            _ => "/health",
        };
        let is_ready = || Rest::at(self.port).get(path).ok().filter(|response| response.status == 200);
        wait_until_with(TIMEOUT, is_ready, || self.process.stderr());
    }

    fn kill_and_restart(&mut self) {
        self.process.signal("KILL");
        self.process.wait(TIMEOUT);
        self.process = Store::launch(self.tool, &self.directory, self.port);
        self.wait_until_ready();
    }

    fn post(&self, path: &str, content_type: &str, body: &str) -> String {
        let headers = [("content-type", content_type)];
        let response = Rest::at(self.port).raw("POST", path, &headers, body.as_bytes(), TIMEOUT).expect("it answers");
        assert_eq!(response.status, 200, "{body}: {response}");
        response.body
    }

    fn sql(&self, query: &str) -> String {
        self.post("/", "text/plain", query)
    }

    fn count(&self, query: &str) -> u64 {
        self.sql(query).trim().parse().expect("it is a number")
    }

    /// Evaluates PromQL at a Unix time, and returns the series by a label.
    fn promql(&self, query: &str, time: u64, label: &str) -> BTreeMap<String, Value> {
        let query: String = query.trim().bytes().map(|byte| format!("%{byte:02X}")).collect();
        let form = format!("time={time}&query={query}");
        let text = self.post("/api/v1/query", "application/x-www-form-urlencoded", &form);
        let response: Value = serde_json::from_str(&text).expect("it is JSON");
        let series = response["data"]["result"].as_array().expect("it has series").iter();
        let name = |series: &Value| series["metric"][label].as_str().unwrap_or_default().to_owned();
        series.map(|series| (name(series), series.get("values").unwrap_or(&series["value"][1]).clone())).collect()
    }

    /// Returns the samples of the last hour, by the label `route`.
    fn samples(&self, metric: &str) -> BTreeMap<String, Vec<(u64, f64)>> {
        let sample = |pair: &Value| (pair[0].as_u64().unwrap(), pair[1].as_str().unwrap().parse().unwrap());
        let series = self.promql(&format!("{metric}[1h]"), minute_start(0), "route").into_iter();
        series.map(|(route, values)| (route, values.as_array().unwrap().iter().map(sample).collect())).collect()
    }
}

fn minute_start(minutes_ago: u64) -> u64 {
    (SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 60 - minutes_ago) * 60
}

fn write_lines(directory: &Directory, lines: impl IntoIterator<Item = Value>) {
    directory.write("in.jsonl", lines.into_iter().map(|line| format!("{line}\n")).collect::<String>());
}

#[needs(ClickHouse, Mosquitto, Prometheus, VictoriaMetrics)]
#[test]
fn guide_takes_readings_to_all_stores() {
    let stores @ [prometheus, victoria, clickhouse] =
        &[Tool::Prometheus, Tool::VictoriaMetrics, Tool::ClickHouse].map(Store::start);
    clickhouse.sql(documented("sql", 0));
    let broker = Broker::start();
    let mut program =
        documented("vpl", 0).replace("\"localhost\", port: 1883", &format!("\"127.0.0.1\", port: {}", broker.port()));
    for (port, store) in [9090, 8428, 8123].into_iter().zip(stores) {
        program = program.replace(&format!("localhost:{port}"), &format!("127.0.0.1:{}", store.port));
    }
    assert!(!program.contains("localhost"), "{program}");
    let directory = Directory::new();
    let run = directory.connect(&program, "--checkpoint-dir DIR/state");
    let first = minute_start(20);
    let mut publisher = Publisher::connect(&broker.uri(), "sensors");
    for second in 0..=600 {
        let reading =
            json!({"at": first + second, "room": AWKWARD[second as usize % 6], "celsius": (second % 600) as f64 / 4.0});
        publisher.publish("readings", 1, reading.to_string());
    }
    publisher.finish();
    let warmest = |index: usize| (594 + index) as f64 / 4.0;
    let expected: BTreeMap<String, Value> =
        AWKWARD.iter().enumerate().map(|(index, room)| (room.to_string(), warmest(index).to_string().into())).collect();
    for store in [prometheus, victoria] {
        let found = || store.promql(documented("promql", 0), first + 600, "room");
        wait_until_with(TIMEOUT, || (found() == expected).then_some(()), || format!("{:?}\n{}", found(), run.stderr()));
    }
    assert!(!stop(run).contains("warning"), "{}", directory.read("run.err"));
    let rows = json_lines(&clickhouse.sql(&format!("{} FORMAT JSONEachRow", documented("sql", 1))));
    assert_eq!(rows.len(), AWKWARD.len());
    for (index, room) in AWKWARD.iter().enumerate() {
        let row = rows.iter().find(|row| row["room"] == *room).expect(room);
        let readings = if index == 0 { "101" } else { "100" };
        assert_eq!((&row["readings"], row["warmest"].as_f64()), (&json!(readings), Some(warmest(index))));
    }
    assert_eq!(clickhouse.count("SELECT toUInt32(min(timestamp)) FROM readings"), first);
    directory.assert_dead(&[]);
}

fn insert_program(clickhouse: &Store, format: &str, parameters: &str) -> String {
    let url = format!("http://127.0.0.1:{}/?query=INSERT+INTO+rows+FORMAT+{format}", clickhouse.port);
    format!(
        "connector i = file(path: \"DIR/in.jsonl\")\nconnector o = http(url: \"{url}&input_format_skip_unknown_fields=1\")\n\
         event Row: n: any, text: str\n\
         stream S = Row.from(i).select(n, text).to(o, batch: \"lines\", id_field: \"id\"{parameters})"
    )
}

fn clickhouse_with_table() -> Store {
    let clickhouse = Store::start(Tool::ClickHouse);
    clickhouse.sql("CREATE TABLE rows (n UInt64, text String, id String) ENGINE = MergeTree ORDER BY n");
    clickhouse
}

#[needs(ClickHouse)]
#[test]
fn clickhouse_gets_all_but_the_bad_rows() {
    let clickhouse = clickhouse_with_table();
    for (format, parameters) in [("JSONEachRow", ", compression: \"gzip\""), ("CSV", ", format: \"csv\"")] {
        let directory = Directory::new();
        let n = |n: usize| if n % 4000 == 1234 { json!("many") } else { json!(n) };
        write_lines(&directory, (0..12_000).map(|index| json!({"n": n(index), "text": AWKWARD[index % 6]})));
        directory.run(&insert_program(&clickhouse, format, parameters), "");
        directory.assert_dead(&[("undeliverable", "the server answered"); 3]);
        assert_eq!(
            clickhouse.sql("SELECT count(), uniqExact(n), uniqExact(id) FROM rows").trim(),
            "11997\t11997\t11997"
        );
        let texts = json_lines(&clickhouse.sql("SELECT text FROM rows WHERE n < 6 ORDER BY n FORMAT JSONEachRow"));
        assert_eq!(texts, AWKWARD.map(|text| json!({"text": text})), "{format}");
        clickhouse.sql("TRUNCATE TABLE rows");
    }
}

#[needs(ClickHouse)]
#[test]
fn few_inserts_lose_no_row_through_kills() {
    let rows: u64 = setting("RAROG_ROWS").unwrap_or(200_000);
    let mut clickhouse = clickhouse_with_table();
    let directory = Directory::new();
    let program = insert_program(&clickhouse, "JSONEachRow", "").replace("in.jsonl\"", "in.jsonl\", follow: true");
    let options = "--checkpoint-dir DIR/state";
    let mut file = std::fs::File::create(directory.path("in.jsonl")).unwrap();
    let mut run = directory.start(&program, options);
    let stored = |clickhouse: &Store| clickhouse.count("SELECT uniqExact(n) FROM rows");
    for part in 0..4 {
        let numbers = part * rows / 4..(part + 1) * rows / 4;
        let lines: String = numbers.clone().map(|n| format!("{{\"n\":{n},\"text\":\"row {n}\"}}\n")).collect();
        std::io::Write::write_all(&mut file, lines.as_bytes()).unwrap();
        wait_until_with(TIMEOUT, || (stored(&clickhouse) > numbers.start).then_some(()), || run.stderr());
        if part % 2 == 0 {
            clickhouse.kill_and_restart();
        } else {
            run.signal("KILL");
            run.wait(TIMEOUT);
            run = directory.start(&program, options);
        }
    }
    wait_until_with(TIMEOUT, || (stored(&clickhouse) == rows).then_some(()), || run.stderr());
    run.signal("KILL");
    assert_eq!(clickhouse.count("SELECT uniqExact(id) FROM rows"), rows, "a repeat has the same id");
    // Each insert takes the next block number.
    let inserts = clickhouse.count("SELECT max(max_block_number) FROM system.parts WHERE table = 'rows'");
    println!("{inserts} inserts for {rows} rows and {} repeats", clickhouse.count("SELECT count() FROM rows") - rows);
    assert!(inserts <= rows / 2000, "{inserts} inserts");
    directory.assert_dead(&[]);
}

fn write_program(prometheus: &Store, operators: &str) -> String {
    format!(
        "connector i = file(path: \"DIR/in.jsonl\")\nconnector prom = http(url: \"http://127.0.0.1:{}/api/v1/write\")\n\
         event Request: ts: timestamp, route: str, seconds: float\n\
         stream Routes = Request.from(i) {operators} .to(prom, format: \"prometheus\", measurement: \"web\", tags: [route])",
        prometheus.port
    )
}

#[needs(Prometheus)]
#[test]
fn promql_equals_an_independent_computation_after_a_replay() {
    let prometheus = Store::start(Tool::Prometheus);
    let directory = Directory::new();
    let random = &mut Random(1);
    let first = minute_start(40);
    let requests: Vec<(u64, &str, Option<f64>)> = (0..1800)
        .map(|second| {
            let route = random.below(AWKWARD.len());
            (first + second, AWKWARD[route], (route > 0).then(|| random.below(1000) as f64 / 8.0))
        })
        .collect();
    let windows = ".partition_by(route).window(1m).aggregate(requests: count(), slowest: max(seconds))\
                   .emit(route, requests, slowest, is_busy: requests > 10)";
    let program = write_program(&prometheus, windows);
    let line = |(ts, route, seconds): &(u64, &str, Option<f64>)| json!({"ts": ts, "route": route, "seconds": seconds});
    write_lines(&directory, requests[..1200].iter().map(line));
    assert!(!directory.run(&program, "").stderr().contains("later samples"));

    // A new process without a checkpoint repeats all that the first has written.
    write_lines(&directory, requests.iter().map(line).chain([line(&(first + 1800, AWKWARD[5], None))]));
    let port = free_port();
    let run = directory.start(&program.replace("in.jsonl\"", "in.jsonl\", follow: true"), &format!("--metrics {port}"));
    let rest = Rest::at(port);
    let mut windows: BTreeMap<(&str, u64), Vec<Option<f64>>> = BTreeMap::new();
    for (ts, route, seconds) in &requests {
        windows.entry((route, ts / 60 * 60 + 60)).or_default().push(*seconds);
    }
    let expected = |value: &dyn Fn(&[Option<f64>]) -> Option<f64>| {
        let mut series: BTreeMap<String, Vec<(u64, f64)>> = BTreeMap::new();
        for ((route, end), value) in windows.iter().filter_map(|(key, seconds)| Some((key, value(seconds)?))) {
            series.entry(route.to_string()).or_default().push((*end, value));
        }
        series
    };
    let samples = |metric| {
        let mut series = prometheus.samples(metric);
        // The last record's window closes once the file is idle.
        for samples in series.values_mut() {
            samples.retain(|(time, _)| *time <= first + 1800);
        }
        series
    };
    let counts = expected(&|seconds| Some(seconds.len() as f64));
    wait_until_with(
        TIMEOUT,
        || (samples("web_requests") == counts).then_some(()),
        || format!("{:?}", samples("web_requests")),
    );
    assert_eq!(samples("web_slowest"), expected(&|seconds| seconds.iter().flatten().copied().reduce(f64::max)));
    assert_eq!(samples("web_is_busy"), expected(&|seconds| Some(f64::from(seconds.len() > 10))));
    assert_eq!(prometheus.promql("count by (__name__) ({route!=\"\"})", first + 600, "__name__").len(), 3);
    // The newest sample of each series is accepted again.
    let repeats = windows.keys().filter(|(_, end)| *end < first + 1200).count();
    let metrics = || rest.get("/metrics").map(|response| response.body).unwrap_or_default();
    let is_count = |line: &str| {
        line.starts_with("rarog_connector_refused_repeats_total{") && line.ends_with(&format!(" {repeats}"))
    };
    wait_until_with(TIMEOUT, || metrics().lines().any(is_count).then_some(()), metrics);
    assert!(stop(run).contains("later samples"));
    directory.assert_dead(&[]);
}

#[needs(Prometheus)]
#[test]
fn samples_that_prometheus_would_drop_are_dead_letters() {
    let prometheus = Store::start(Tool::Prometheus);
    let directory = Directory::new();
    let first = minute_start(10);
    let line =
        |(second, route, seconds): (u64, &str, f64)| json!({"ts": first + second, "route": route, "seconds": seconds});
    let program = write_program(&prometheus, "").replace("[route])", "[route], linger: 1m)");
    write_lines(&directory, [(3, "a", 3.0), (1, "a", 1.0), (3, "a", 4.0), (3, "a", 3.0), (3, "", 5.0)].map(line));
    directory.run(&program, "");
    let expected = [("".into(), vec![(first + 3, 5.0)]), ("a".into(), vec![(first + 1, 1.0), (first + 3, 3.0)])];
    assert_eq!(prometheus.samples("web_seconds"), expected.into());
    directory.assert_dead(&[("undeliverable", "another value in this millisecond")]);

    // To a new process, a late sample looks like a repeat.
    let directory = Directory::new();
    let others = [first - 86_400, first + 2400].map(|ts| json!({"ts": ts, "route": "b", "seconds": 1}));
    let own = [(1, "a", 1.0), (2, "a", 2.0), (3, "a", 9.0), (4, "a", 6.0)].map(line);
    write_lines(&directory, others.into_iter().chain(own));
    directory.run(&program, "--max-ahead 48h");
    let reasons = ["out of bounds", "10 minutes or more ahead", "out of order sample", "duplicate sample"];
    directory.assert_dead(&reasons.map(|reason| ("undeliverable", reason)));
    assert_eq!(prometheus.samples("web_seconds")["a"], [(first + 1, 1.0), (first + 3, 3.0), (first + 4, 6.0)]);
}

#[needs(Prometheus)]
#[test]
fn output_is_a_repeat_only_if_all_its_samples_are_stored() {
    let prometheus = Store::start(Tool::Prometheus);
    let first = minute_start(10);
    let write = |fields: &str| {
        let directory = Directory::new();
        write_lines(&directory, [1, 2].map(|second| json!({"ts": first + second, "route": AWKWARD[0], "seconds": 1})));
        directory.run(&write_program(&prometheus, &format!(".emit(route, seconds, {fields})")), "");
        directory
    };
    for _ in 0..2 {
        write("size: 2").assert_dead(&[]);
    }
    write("size: 2, added: 3").assert_dead(&[("undeliverable", "out of order sample")]);
    write("size: 99").assert_dead(&[("undeliverable", "out of order sample"), ("undeliverable", "duplicate sample")]);
}
