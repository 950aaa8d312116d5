//! Globs, injected and untimed events, backups and skewed keys on several workers.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, repair_outages};
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::{Observer, Publisher, Seen};
use serde_json::{Value, json};
use std::io::Write;

const EVENT: &str = "event R { k: str, v: int, ts: timestamp }\n";

fn deployed(program: impl FnOnce(&str) -> String) -> Cluster {
    let cluster = Cluster::start(&Layout::independent(1, &[0, 0, 0]).long_ping_deadline());
    cluster.wait_for_workers(0, 3, TIMEOUT);
    let file = cluster.directory().join("p.vpl");
    std::fs::write(&file, EVENT.to_owned() + &program(&cluster.directory().to_string_lossy())).expect("it is writable");
    rarog(&cluster, &["deploy", &file.to_string_lossy(), "--workers", "3", "--wait"]);
    cluster
}

fn reading(key: &str, v: u64) -> Value {
    json!({"k": key, "v": v, "ts": 1_700_000_000_000 + v})
}

#[needs(Mosquitto)]
#[test]
fn glob_is_split_across_workers_and_hot_key_is_reported() {
    let [first, second] = [0..10_000, 10_000..20_000].map(|values| {
        let key = |v: u64| if v.is_multiple_of(3) { format!("k{}", v % 100) } else { "busy".into() };
        let line = |v: u64| format!("{}\n", reading(&key(v), v));
        [0, 1, 2, 3].map(|file| values.clone().filter(|v| v % 4 == file).map(line).collect::<String>())
    });
    let append = |folder: &str, texts: &[String]| {
        for (file, lines) in texts.iter().enumerate() {
            let file = std::fs::OpenOptions::new().create(true).append(true).open(format!("{folder}/in-{file}.jsonl"));
            file.and_then(|mut file| file.write_all(lines.as_bytes())).expect("it is writable");
        }
    };
    // Without the median, the rows of the key would be aggregated before the exchange, and it would not be hot.
    let mut cluster = deployed(|folder| {
        append(folder, &first);
        format!(
            r#"connector input = file(path: "{folder}/in-*.jsonl", follow: true)
connector output = file(path: "{folder}/out.jsonl")
stream Sums = R.from(input).watermark(idle: 10h).partition_by(k).window(1s).aggregate(k: k, n: count(), total: sum(v), middle: median(v)).to(output)"#
        )
    });
    let folder = cluster.directory().display().to_string();
    let assert_sums = |cluster: &Cluster, count: u64| {
        let sums = || {
            let lines = std::fs::read_to_string(format!("{folder}/out.jsonl")).unwrap_or_default();
            let results: std::collections::BTreeSet<&str> = lines.lines().collect();
            let sum = |name| results.iter().filter_map(|line| line.parse::<Value>().ok()?[name].as_u64()).sum::<u64>();
            (sum("n"), sum("total"))
        };
        let is_right = || (sums() == (count, count * (count - 1) / 2)).then_some(());
        wait_until_with(TIMEOUT, is_right, || format!("{:?} for {count}\n{}", sums(), cluster.logs()));
    };
    assert_sums(&cluster, 9000);
    let status = || rarog(&cluster, &["status"]);
    wait_until_with(TIMEOUT, || status().contains(r#"key "busy" has "#).then_some(()), status);
    let flows = || cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json();
    let spread = || flows()["pipelines"][0]["spread"]["workers"].clone();
    let all_read = |workers: &Value| (0..3).all(|member| workers[member]["events_in"].as_u64() >= Some(2500));
    let (workers, _) = wait_until_with(TIMEOUT, || Some(spread()).filter(all_read), || spread().to_string());

    let secondary = cluster.worker(workers[2]["worker_id"].as_str().expect("it has a name"));
    cluster.workers[secondary].kill();
    // A file that grows later than the others would have late records.
    for worker in cluster.workers.iter_mut().filter(|worker| worker.is_up()) {
        worker.pause();
    }
    append(&folder, &second);
    for worker in (0..3).filter(|worker| *worker != secondary) {
        cluster.workers[worker].resume();
    }
    assert_sums(&cluster, 19_000);
    repair_outages(&mut cluster);
}

#[needs(Mosquitto)]
#[test]
fn table_loads_in_parts_and_finite_input_is_counted() {
    const ROWS: u64 = 60_000;
    let cluster = deployed(|folder| {
        let write =
            |name: &str, text: String| std::fs::write(format!("{folder}/{name}"), text).expect("it is writable");
        let rows: String = (0..ROWS).map(|v| format!("{v},name-{v}\n")).collect();
        write("names.csv", format!("v,name\n{rows}"));
        for file in 0..3 {
            write(&format!("in-{file}.jsonl"), format!("{}\n", reading("k", file * (ROWS - 1) / 2)));
        }
        format!(
            r#"event Name {{ v: int, name: str }}
connector names = file(path: "{folder}/names.csv")
connector input = file(path: "{folder}/in-*.jsonl")
connector output = file(path: "{folder}/out.jsonl")
table Names = Name.from(names).key(v)
stream Named = R.from(input).lookup(Names as row, on: v == row.v).emit(name: row.name).to(output)"#
        )
    });
    let output = || std::fs::read_to_string(cluster.directory().join("out.jsonl")).unwrap_or_default();
    let flow =
        || cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json()["pipelines"][0].take();
    let is_done = || {
        let has_all = ["name-0", "name-29999", "name-59999"].iter().all(|name| output().contains(name));
        (has_all && flow()["events_in"] == ROWS + 3).then_some(())
    };
    wait_until_with(TIMEOUT, is_done, || format!("{}{}\n{}", output(), flow(), cluster.logs()));
}

#[needs(Mosquitto)]
#[test]
fn ended_history_does_not_hold_back_key_clocks() {
    assert_silence_is_raised("stream In = R.from(new, history: old).watermark(per: k, idle: 1m)");
}

#[needs(Mosquitto)]
#[test]
fn ended_file_does_not_hold_back_key_clocks() {
    for settings in ["", ", out_of_order: 5s"] {
        assert_silence_is_raised(&format!(
            "event Q {{ k: str, v: int, ts: timestamp }}
stream New = R.from(new)
stream Old = Q.from(old)
stream In = merge(New, Old).watermark(per: k, idle: 1m{settings})"
        ));
    }
}

fn assert_silence_is_raised(input: &str) {
    let cluster = deployed(|folder| {
        let line = |key, second: u64| format!("{}\n", reading(key, second * 1000));
        let write =
            |name: &str, text: String| std::fs::write(format!("{folder}/{name}"), text).expect("it is writable");
        write("old.jsonl", line("steady", 0));
        write("new.jsonl", line("stops", 1) + &(2..300).map(|second| line("steady", second)).collect::<String>());
        format!(
            r#"connector old = file(path: "{folder}/old.jsonl")
connector new = file(path: "{folder}/new.jsonl")
connector output = file(path: "{folder}/out.jsonl")
{input}
stream Silent = In.partition_by(k).alarm(silent: 30s).emit(k, alarm).to(output)"#
        )
    });
    let output = || std::fs::read_to_string(cluster.directory().join("out.jsonl")).ok()?.parse::<Value>().ok();
    let (result, _) = wait_until_with(TIMEOUT, output, || format!("{input}\n{}", cluster.logs()));
    assert_eq!([&result["k"], &result["alarm"]], ["stops", "raised"]);
}

#[needs(Mosquitto)]
#[test]
fn injected_events_get_all_outputs_and_backups_restore() {
    let cluster =
        deployed(|_| "stream Sums = R.partition_by(k).window(2).aggregate(total: sum(v)).emit(k, total)".into());
    let inject = |v: u64| {
        let events: String = (0..20).map(|key| format!("R {{ k: \"k{key}\", v: {v}, ts: 1 }}\n")).collect();
        let response = cluster.post_with_retry(
            0,
            "/api/v1/cluster/pipeline-groups/p/inject-batch",
            &json!({"events_text": events}),
        );
        let outputs = response.json()["output_events"].as_array().cloned().unwrap_or_else(|| panic!("{response}"));
        outputs.iter().map(|of| of.get("fields").unwrap_or(of)["total"].as_u64()).collect::<Vec<_>>()
    };
    assert_eq!(inject(1), []);
    let backup = cluster.directory().join("p.checkpoint").display().to_string();
    rarog(&cluster, &["checkpoint", "p", "-o", &backup]);
    assert_eq!(inject(10), [Some(11); 20]);
    rarog(&cluster, &["rescale", "p", "--workers", "2", "--threads", "2", "--wait"]);
    rarog(&cluster, &["restore", "p", &backup]);
    assert_eq!(inject(100), [Some(101); 20]);
}

const UNTIMED: &str = r#"
stream Opened = Open.from(mqtt_1, topic: "open")
stream Closed = Close.from(mqtt_1, topic: "close")
stream Counts = Opened.partition_by(k).window(300ms).aggregate(k: k, n: count()).to(mqtt_1, topic: "out/counts")
stream Forgotten = Opened as o -> not Closed where k == o.k .within(3s).partition_by(k).emit(k: o.k).to(mqtt_1, topic: "out/forgotten")
stream Totals = Closed.partition_by(k).window(2).aggregate(k: k, n: count()).to(mqtt_1, topic: "out/totals")
stream Beats = timer(200ms).emit(tick).to(mqtt_1, topic: "out/beats")
"#;

#[needs(Mosquitto)]
#[test]
fn untimed_events_use_wall_clock_and_memory_state_rescales() {
    let cluster = Cluster::start(&Layout::independent(1, &[0, 0, 0]).long_ping_deadline());
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out/#", 1);
    let group = json!({"name": "p", "pipelines": [{"name": "p", "source": UNTIMED, "workers": 3, "state": "memory"}]});
    let response = cluster.post_with_retry(0, "/api/v1/cluster/pipeline-groups", &group);
    assert_eq!(response.status, 201, "{response}");
    cluster.wait_placed(0, "p", "", TIMEOUT);
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "doors");
    let mut publish = |topic: &str, keys: std::ops::Range<u64>| {
        for k in keys {
            publisher.publish(topic, 1, json!({"k": k}).to_string());
        }
    };
    let assert_keys = |topic: &str, keys: std::ops::Range<u64>| {
        let of_topic = |seen: &[Seen]| {
            let mut keys: Vec<u64> =
                seen.iter().filter(|of| *of.topic == *topic).filter_map(|of| of.json()["k"].as_u64()).collect();
            keys.sort_unstable();
            keys
        };
        observer.wait_until(TIMEOUT, |seen| of_topic(seen).len() >= keys.clone().count());
        assert_eq!(of_topic(&observer.seen()), Vec::from_iter(keys), "{topic}\n{}", cluster.logs());
    };
    publish("open", 0..20);
    assert_keys("out/counts", 0..20);
    publish("close", 0..10);
    assert_keys("out/forgotten", 10..20);
    rarog(&cluster, &["rescale", "p", "--workers", "2", "--wait"]);
    publish("close", 0..10);
    assert_keys("out/totals", 0..10);
    let ticks: Vec<u64> = observer.seen().iter().filter_map(|of| of.json()["tick"].as_u64()).collect();
    assert!(ticks.len() > 10 && ticks.iter().copied().eq(0..ticks.len() as u64), "{ticks:?}");
}

/// Appends the readings with these values to three files. `file_of` gets the number of a key and the value.
fn append_readings(folder: &str, values: std::ops::Range<u64>, file_of: fn(u64, u64) -> u64) {
    for file in 0..3 {
        let own = values.clone().filter(|v| file_of(v % 30, *v) == file);
        let lines: String = own.map(|v| format!("{}\n", reading(&format!("k{}", v % 30), v))).collect();
        let opened = std::fs::OpenOptions::new().create(true).append(true).open(format!("{folder}/in-{file}.jsonl"));
        opened.and_then(|mut file| file.write_all(lines.as_bytes())).expect("it is writable");
    }
}

fn results(cluster: &Cluster) -> std::collections::BTreeSet<String> {
    let text = std::fs::read_to_string(cluster.directory().join("out.jsonl")).unwrap_or_default();
    text.lines().filter_map(|line| Some(line.parse::<Value>().ok()?["result"].as_str()?.to_owned())).collect()
}

fn wait_until_all_read(cluster: &Cluster, least: u64) {
    let flows = || cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json();
    let spread = || flows()["pipelines"][0]["spread"]["workers"].clone();
    let all_read = |workers: &Value| (0..3).all(|member| workers[member]["events_in"].as_u64() >= Some(least));
    wait_until_with(TIMEOUT, || Some(spread()).filter(all_read), || format!("{}\n{}", spread(), cluster.logs()));
}

#[needs(Mosquitto)]
#[test]
fn partitioned_input_is_read_in_parallel_and_split_keys_are_reported() {
    let cluster = deployed(|folder| {
        append_readings(folder, 0..3000, |key, _| key % 3);
        format!(
            r#"connector input = file(path: "{folder}/in-*.jsonl", follow: true)
connector output = file(path: "{folder}/out.jsonl")
stream Pairs = R.from(input, partitioned_by: k).partition_by(k).window(2).aggregate(a: first(v), b: last(v))
    .emit(result: to_string(a) + " " + to_string(b)).to(output)"#
        )
    });
    let expected = (0..3000).filter(|v| v / 30 % 2 == 0).map(|v| format!("{v} {}", v + 30)).collect();
    wait_until_with(TIMEOUT, || (results(&cluster) == expected).then_some(()), || format!("{:?}", results(&cluster)));
    wait_until_all_read(&cluster, 1000);
    let status = || rarog(&cluster, &["status"]);
    assert!(!status().contains("several partitions"), "{}", status());
    append_readings(&cluster.directory().to_string_lossy(), 3000..3300, |_, v| v / 30 % 3);
    wait_until_with(TIMEOUT, || status().contains("has keys in several partitions").then_some(()), status);
    assert!(cluster.logs().contains("despite partitioned_by: k"));
}

#[needs(Mosquitto)]
#[test]
fn all_workers_read_once_the_history_has_ended() {
    let cluster = deployed(|folder| {
        let old: String = (0..1500).map(|v| format!("{}\n", reading(&format!("k{}", v % 30), v))).collect();
        std::fs::write(format!("{folder}/old.jsonl"), old).expect("it is writable");
        append_readings(folder, 1400..3500, |_, v| v % 3);
        format!(
            r#"connector old = file(path: "{folder}/old.jsonl")
connector input = file(path: "{folder}/in-*.jsonl", follow: true)
connector output = file(path: "{folder}/out.jsonl")
stream Sums = R.from(input, history: old).watermark(idle: 10h, out_of_order: 10ms).partition_by(k).window(1h)
    .aggregate(n: count()).emit(result: k + " " + to_string(n)).to(output)"#
        )
    });
    let folder = cluster.directory().display().to_string();
    let has_restarted = || cluster.logs().contains("its history has ended").then_some(());
    wait_until_with(TIMEOUT, has_restarted, || cluster.logs());
    let is_running = || rarog(&cluster, &["get", "group", "p", "--json"]).contains("\"epoch\": 2").then_some(());
    wait_until_with(TIMEOUT, is_running, || rarog(&cluster, &["get", "group", "p", "--json"]));
    append_readings(&folder, 3500..6000, |_, v| v % 3);
    wait_until_all_read(&cluster, 800);
    append_readings(&folder, 10_000_000..10_000_003, |_, v| v % 3);
    let expected = (0..30).map(|key| format!("k{key} 200")).collect();
    wait_until_with(TIMEOUT, || (results(&cluster) == expected).then_some(()), || format!("{:?}", results(&cluster)));
}
