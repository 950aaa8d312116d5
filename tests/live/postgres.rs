//! The PostgreSQL sink, verified with `psql`.

use super::cluster::commands::rarog;
use super::directory::{Directory, TIMEOUT, stop, with_broker};
use crate::live::cluster::commands::{repair_outages, wait_until_unhealthy, wait_until_well};
use rarog_testkit::cluster::{Cluster, Layout, wait_until_with};
use rarog_testkit::postgres::Postgres;
use rarog_testkit::{Broker, Publisher, Settings};
use serde_json::{Value, json};
use std::ops::Range;

fn with_database(server: &Postgres, streams: &str) -> String {
    format!("connector db = postgres(url: \"{}\")\n{streams}", server.url())
}

/// Returns a program in which the connector `i` reads these records.
fn reading(directory: &Directory, server: &Postgres, streams: &str, records: &[Value]) -> String {
    directory.write("in.jsonl", records.iter().map(|record| format!("{record}\n")).collect::<String>());
    with_database(server, &format!("connector i = file(path: \"DIR/in.jsonl\")\n{streams}"))
}

fn write(server: &Postgres, streams: &str, records: &[Value]) -> Directory {
    let directory = Directory::new();
    directory.run(&reading(&directory, server, streams, records), "");
    directory
}

fn wait_for_rows(server: &Postgres, query: &str, expected: &str) {
    wait_until_with(TIMEOUT, || (server.sql(query) == expected).then_some(()), || server.sql(query));
}

#[needs(Postgres)]
#[test]
fn records_become_rows() {
    let server = Postgres::start();
    values_round_trip(&server);
    created_columns_match_field_types(&server);
    times_follow_column_types(&server);
    surprising_values_warn_once(&server);
    upserts_leave_other_columns_alone(&server);
    changes_mirror_table(&server);
    rejected_rows_do_not_affect_batch(&server);
    schema_mismatches_are_reported(&server);
}

fn values_round_trip(server: &Postgres) {
    let text = "'); DROP TABLE t; --\t\\N\n\\.\né\"";
    for (table, key) in [("copied", ""), ("upserted", ", key: [N]")] {
        server.sql(&format!(
            "CREATE TABLE {table} (id serial, n int UNIQUE, s text, j jsonb, a text[], b bytea, timestamp timestamptz)"
        ));
        let records =
            [json!({"N": 7.0, "s": text, "j": text, "a": [text, null], "b": [0, 255], "timestamp": 1_769_846_400})];
        write(server, &format!("stream S = R.from(i).emit(N, s, j, a, b).to(db, table: \"{table}\"{key})"), &records);
        let row: Value =
            serde_json::from_str(&server.sql(&format!("SET timezone = 'UTC'; SELECT to_json(t) FROM {table} t")))
                .expect("one row");
        let expected = json!({"id": 1, "n": 7, "s": text, "j": text, "a": [text, null], "b": "\\x00ff",
            "timestamp": "2026-01-31T08:00:00+00:00"});
        assert_eq!(row, expected, "{table}");
    }
}

fn created_columns_match_field_types(server: &Postgres) {
    let streams = "event R:\n    site: str\n    n: int\n    x: float\n    on: bool\n    more: any\n\
        stream S = R.from(i).select(site, n, x, on, more, d: 90s).to(db, table: \"My Rows\", create: true, key: [site, timestamp])";
    let record = json!({"site": "a", "n": 1, "x": 2, "on": true, "more": {"a": 1}});
    write(server, streams, &[record.clone(), record]);
    let types = "SELECT string_agg(column_name || ' ' || udt_name, ', ' ORDER BY ordinal_position) \
        FROM information_schema.columns WHERE table_name = 'My Rows'";
    assert_eq!(
        server.sql(types),
        "timestamp timestamptz, site text, n int8, x float8, on bool, more jsonb, d interval"
    );
    assert_eq!(server.sql("SELECT site, x, more, d FROM \"My Rows\""), "a|2|{\"a\": 1}|00:01:30");
}

fn times_follow_column_types(server: &Postgres) {
    let streams = "event R: v: int\nstream S = R.from(i).to(db, table: \"epochs\", create: true)";
    let times = [json!(1_772_438_400.25), json!(1_772_438_400_250_u64), json!(1_772_438_400_250_000_000_u64)];
    write(server, streams, &times.map(|time| json!({"timestamp": time, "v": 1}))).assert_dead(&[]);
    assert_eq!(server.sql("SELECT count(*) FROM epochs WHERE timestamp = '2026-03-02T08:00:00.25Z'"), "3");

    let ends = [253_402_300_799_u64, 253_402_300_799_000, 253_402_300_799_000_000];
    write(server, streams, &ends.map(|time| json!({"timestamp": time, "v": 1}))).assert_dead(&[]);
    assert_eq!(server.sql("SELECT count(*) FROM epochs WHERE timestamp = '9999-12-31T23:59:59Z'"), "3");

    let streams = "event R: a: timestamp, b: timestamp\n\
        stream S = R.from(i).select(d: b - a, back: a - b).to(db, table: \"spans\", create: true)";
    write(server, streams, &[json!({"a": "2026-03-02T08:00:00Z", "b": "2026-03-02T08:00:01.500000123Z"})]);
    assert_eq!(server.sql("SELECT d, back FROM spans"), "00:00:01.5|-00:00:01.5");
}

fn surprising_values_warn_once(server: &Postgres) {
    server.sql("CREATE TABLE odd (day date, midnight date, j jsonb, plain jsonb)");
    let record = json!({"day": "2026-03-01T23:00:00Z", "midnight": "2026-03-01T00:00:00Z", "j": "{}", "plain": "{x"});
    let directory = Directory::new();
    let program = reading(&directory, server, "stream S = R.from(i).to(db, table: \"odd\")", &[record.clone(), record]);
    let stderr = directory.run(&program, "").stderr();
    let counts =
        ["day", "midnight", "j", "plain"].map(|name| stderr.matches(&format!("column {name} of table odd")).count());
    assert_eq!(counts, [1, 0, 1, 0], "{stderr}");
}

fn upserts_leave_other_columns_alone(server: &Postgres) {
    server
        .sql("CREATE TABLE latest (k text PRIMARY KEY, v int, note text); INSERT INTO latest VALUES ('a', 0, 'kept')");
    let records = [json!({"k": "a", "v": 1}), json!({"k": "b", "v": 2}), json!({"k": "a"}), json!({"v": 3})];
    let directory = write(server, "stream S = R.from(i).emit(k, v).to(db, table: \"latest\", key: [k])", &records);
    assert_eq!(server.sql("SELECT * FROM latest ORDER BY k"), "a||kept\nb|2|");
    directory.assert_dead(&[("undeliverable", "the key k is null")]);
}

fn changes_mirror_table(server: &Postgres) {
    let streams = "event R:\n    k: str\n    v: int\nstream In = R.from(i)\ntable T = In.key(k)\n\
        view Big = T.where(v > 10).select(k, v)\n\
        stream A = T.changes().to(db, table: \"mirror\", create: true)\n\
        stream B = Big.changes().to(db, table: \"big\", create: true)";
    let rows = [("a", 11), ("b", 12), ("c", 1), ("a", 2), ("c", 13)].map(|(k, v)| json!({"k": k, "v": v}));
    write(server, streams, &rows).assert_dead(&[]);
    assert_eq!(server.sql("SELECT * FROM mirror ORDER BY k"), "a|2\nb|12\nc|13");
    assert_eq!(server.sql("SELECT * FROM big ORDER BY k"), "b|12\nc|13");
}

fn rejected_rows_do_not_affect_batch(server: &Postgres) {
    server.sql("CREATE TABLE strict (n int UNIQUE DEFERRABLE INITIALLY DEFERRED CHECK (n <> 500), s varchar(3))");
    let record = |n: u64| match n {
        900 => json!({"n": "x"}),
        1300 => json!({"n": n, "s": "long"}),
        1700 => json!({"n": 3}),
        1900 => json!({"n": n, "other": 1}),
        _ => json!({"n": n}),
    };
    let directory =
        write(server, "stream S = R.from(i).to(db, table: \"strict\")", &(0..2000).map(record).collect::<Vec<_>>());
    assert_eq!(server.sql("SELECT count(*) FROM strict"), "1995");
    let details = ["check constraint", "type integer", "too long", "unique constraint", "no column other"];
    directory.assert_dead(&details.map(|detail| ("undeliverable", detail)));
}

fn schema_mismatches_are_reported(server: &Postgres) {
    server.sql("CREATE TABLE plain (k text, v int)");
    for (operators, message) in [
        (".emit(k).to(db, table: \"Plain\")", "table Plain: it does not exist"),
        (".emit(k, value: v).to(db, table: \"plain\")", "no column value; its columns are k, v"),
        (".emit(k, v).to(db, table: \"plain\", key: [k])", "CREATE UNIQUE INDEX ON \"plain\" (\"k\")"),
        (".emit(k, v).to(db, table: \"plain\", key: [kk])", "the rows have no field kk"),
        (".emit(k).to(db)", "needs a table"),
        (".emit(k).to(db, table: \"plain\", delivery: \"exactly_once\")", "needs checkpoints"),
    ] {
        let directory = Directory::new();
        let program =
            reading(&directory, server, &format!("stream S = R.from(i){operators}"), &[json!({"k": "a", "v": 1})]);
        let mut process = directory.start(&program, "");
        assert!(
            !process.wait(TIMEOUT).success() && process.stderr().contains(message),
            "{operators}: {}",
            process.stderr()
        );
    }
    assert_eq!(server.sql("SELECT count(*) FROM plain"), "0");
}

/// Each second has 100 readings of each of 5 keys.
const SUMS: &str = r#"event R:
    at: timestamp
    k: int
    v: int
stream Rows = R.from(broker, topic: "in").select(k, v).to(db, table: "readings")
stream Sums = R.partition_by(k).window(1s).aggregate(k: k, n: count(), total: sum(v)).to(db, table: "sums")
"#;
/// No primary keys, so duplicate rows are visible.
const TABLES: &str =
    "CREATE TABLE readings (k int, v int); CREATE TABLE sums (timestamp timestamptz, k int, n int, total int)";

fn publish(broker: &Broker, numbers: Range<u64>) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for v in numbers {
        publisher.publish("in", 1, json!({"at": 1_769_846_400_000 + 2 * v, "k": v % 5, "v": v}).to_string());
    }
    publisher.finish();
}

/// Asserts that the first `count` readings, and their windows, are there exactly once.
fn assert_complete(server: &Postgres, broker: &Broker, count: u64) {
    publish(broker, count..count + 5);
    wait_for_rows(server, "SELECT count(DISTINCT v) FROM readings", &(count + 5).to_string());
    wait_for_rows(server, "SELECT count(DISTINCT (timestamp, k)) FROM sums", &(count / 100).to_string());
    assert_eq!(server.sql("SELECT count(*) FROM readings"), (count + 5).to_string());
    let expected = format!("{}|{count}|{}", count / 100, count * (count - 1) / 2);
    assert_eq!(server.sql("SELECT count(*), sum(n), sum(total) FROM sums"), expected);
}

#[needs(Mosquitto, Postgres)]
#[test]
fn exactly_once_across_kills_and_server_restarts() {
    let mut server = Postgres::start();
    let directory = Directory::new();
    let broker = Broker::with(&Settings { max_inflight: 0, ..Settings::default() });
    server.sql(TABLES);
    let program = with_broker(&broker, &with_database(&server, SUMS));
    let start = || directory.connect(&program, "--checkpoint-dir DIR/state --checkpoint-interval 50ms");
    let mut process = start();
    for round in 0..20 {
        if round % 8 == 3 {
            server.stop();
        }
        publish(&broker, round * 500..(round + 1) * 500);
        if round % 8 == 3 {
            server.restart();
        }
        // Every other kill follows a commit that the latest checkpoint may not include.
        if round % 2 == 1 {
            wait_for_rows(&server, &format!("SELECT max(v) >= {} FROM readings", round * 500), "t");
        }
        process.kill();
        process = start();
    }
    assert_complete(&server, &broker, 10_000);
    stop(process);
    directory.assert_dead(&[]);
}

#[needs(Mosquitto, Postgres)]
#[test]
fn exactly_once_across_failover_and_rescale() {
    let server = Postgres::start();
    let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0]));
    server.sql(TABLES);
    cluster.wait_for_workers(0, 2, TIMEOUT);
    let file = cluster.directory().join("sums.vpl");
    std::fs::write(&file, with_broker(&cluster.broker, &with_database(&server, SUMS))).expect("it is writable");
    rarog(&cluster, &["deploy", &file.to_string_lossy(), "--wait"]);
    publish(&cluster.broker, 0..700);
    wait_for_rows(&server, "SELECT count(*) > 0 FROM sums", "t");
    // A worker that hangs, unlike one that dies, keeps its connection.
    let index = cluster.worker(&cluster.wait_placed(0, "sums", "", TIMEOUT).0);
    publish(&cluster.broker, 700..1200);
    cluster.workers[index].pause();
    wait_for_rows(&server, "SELECT count(DISTINCT v) FROM readings", "1200");
    publish(&cluster.broker, 1200..1700);
    wait_for_rows(&server, "SELECT count(DISTINCT v) FROM readings", "1700");
    wait_until_unhealthy(&cluster, index);
    cluster.workers[index].resume();
    wait_until_well(&cluster);
    rarog(&cluster, &["rescale", "sums", "--replicas", "2", "--partition-key", "k", "--wait"]);
    publish(&cluster.broker, 1700..2500);
    assert_complete(&server, &cluster.broker, 2500);
}

#[needs(Mosquitto, Postgres)]
#[test]
fn parallel_writers_are_exactly_once_and_ordered() {
    let mut server = Postgres::start();
    let mut cluster = Cluster::start(&Layout::independent(1, &[0, 0, 0]).long_ping_deadline());
    server.sql(&format!("{TABLES}; CREATE TABLE pairs (id serial, part int, v int)"));
    cluster.wait_for_workers(0, 3, TIMEOUT);
    let file = cluster.directory().join("sums.vpl");
    // Enough keys for every worker to own some.
    let pairs = "stream Pairs = R.select(part: v % 50, v).partition_by(part).window(2)
    .aggregate(part: part, v: last(v)).to(db, table: \"pairs\")\n";
    let streams = SUMS.replace("R.partition_by", "R.watermark(idle: 1h).partition_by") + pairs;
    std::fs::write(&file, with_broker(&cluster.broker, &with_database(&server, &streams))).expect("it is writable");
    rarog(&cluster, &["deploy", &file.to_string_lossy(), "--workers", "3", "--wait"]);
    publish(&cluster.broker, 0..1005);
    wait_for_rows(&server, "SELECT count(*) FROM pairs", "500");
    assert_eq!(server.sql("SELECT count(*) FROM rarog_positions WHERE position > 0"), "3");

    // The checkpoint gets outputs of three workers. Two workers resume from it, and then one.
    for (members, first) in [(3, 1005), (2, 3005)] {
        server.stop();
        let workers = |cluster: &Cluster| {
            let flows = cluster.coordinator(0).get("/api/v1/cluster/flows").expect("it answers").json();
            flows["pipelines"][0]["spread"]["workers"].as_array().cloned().unwrap_or_default()
        };
        let read = || workers(&cluster).iter().filter_map(|of| of["events_in"].as_u64()).sum::<u64>();
        publish(&cluster.broker, first..first + 1500);
        // The broker delivers only a few messages beyond the last checkpoint.
        let is_read = || (workers(&cluster).len() == members && read() >= 1500).then_some(());
        wait_until_with(TIMEOUT, is_read, || cluster.logs());
        let last = cluster.worker(workers(&cluster)[members - 1]["worker_id"].as_str().expect("it has a name"));
        cluster.workers[last].kill();
        publish(&cluster.broker, first + 1500..first + 2000);
        server.restart();
        wait_for_rows(&server, "SELECT count(*) FROM sums", &((first + 2000) / 100).to_string());
    }
    publish(&cluster.broker, 5005..5500);
    assert_complete(&server, &cluster.broker, 5500);
    wait_for_rows(&server, "SELECT count(DISTINCT v) FROM pairs", "2750");
    let steps = "SELECT v - lag(v) OVER (PARTITION BY part ORDER BY id) AS step FROM pairs";
    assert_eq!(server.sql(&format!("SELECT min(step), max(step) FROM ({steps}) AS steps")), "100|100");
    repair_outages(&mut cluster);
}

#[needs(PgBouncer, Postgres)]
#[test]
fn exactly_once_through_pgbouncer() {
    let mut server = Postgres::start();
    let directory = Directory::new();
    server.sql("CREATE TABLE t (n int CHECK (n <> 7))");
    let records: Vec<_> = (0..3000).map(|n| json!({"n": n})).collect();
    let program = reading(&directory, &server, "stream S = R.from(i).emit(n).to(db, table: \"t\")", &records);
    directory.run_with_restarts(&program.replace(&server.url(), &server.start_pooler()), "--batch-rows 500");
    assert_eq!(server.sql("SELECT count(*), count(DISTINCT n) FROM t"), "2999|2999");
}

#[needs(Mosquitto, Postgres)]
#[test]
fn sink_waits_for_grant_and_detects_new_column() {
    let server = Postgres::start();
    let broker = Broker::start();
    let directory = Directory::new();
    server.sql("CREATE TABLE t (a int); CREATE USER writer PASSWORD 'p'");
    let url = format!("postgres://writer:p@127.0.0.1:{}/postgres", server.port);
    let streams = format!(
        "connector db = postgres(url: \"{url}\")\nstream S = R.from(broker, topic: \"in\").to(db, table: \"t\")"
    );
    let mut process = directory.connect(&with_broker(&broker, &streams), "");
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("in", 1, r#"{"a":1}"#);
    process.wait_for_stderr("permission denied for table t", TIMEOUT);
    server.sql("GRANT INSERT ON t TO writer");
    wait_for_rows(&server, "SELECT * FROM t", "1");
    server.sql("ALTER TABLE t ADD b int");
    publisher.publish("in", 1, r#"{"a":2,"b":3}"#);
    publisher.finish();
    wait_for_rows(&server, "SELECT * FROM t ORDER BY a", "1|\n2|3");
    stop(process);
    directory.assert_dead(&[]);
}

#[needs(Postgres)]
#[test]
fn timeouts_shrink_batches_and_policies_reject_single_rows() {
    let server = Postgres::start();
    server.sql(
        "CREATE ROLE limited LOGIN PASSWORD 'p'; ALTER ROLE limited SET statement_timeout = '500ms';
         CREATE TABLE t (n int); GRANT ALL ON t TO limited;
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING (n <> 3);
         CREATE FUNCTION slow() RETURNS trigger AS 'BEGIN PERFORM pg_sleep(0.002); RETURN NEW; END' LANGUAGE plpgsql;
         CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION slow()",
    );
    let directory = Directory::new();
    let records: Vec<Value> = (0..600).map(|n| json!({"n": n})).collect();
    let program = reading(&directory, &server, "stream S = R.from(i).emit(n).to(db, table: \"t\")", &records);
    let login = server.url().split(['/', '@']).nth(2).unwrap().to_owned();
    let database = if server.url().rsplit('@').next().unwrap().contains('/') { "" } else { "/postgres" };
    directory.run(&program.replace(&server.url(), &(server.url().replace(&login, "limited:p") + database)), "");
    assert_eq!(server.sql("SELECT count(*), count(DISTINCT n) FROM t"), "599|599");
    directory.assert_dead(&[("undeliverable", "row-level security")]);
}

#[needs(Postgres)]
#[test]
fn lost_commits_are_reported() {
    let mut server = Postgres::start();
    server.sql(
        "CREATE TABLE t (n int); CREATE TABLE commits (mode text DEFAULT current_setting('synchronous_commit')); \
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO commits DEFAULT VALUES; RETURN NULL; END'; \
         CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()",
    );
    server.sql("ALTER ROLE current_user SET synchronous_commit = off");
    let directory = Directory::new();
    directory.write("in.jsonl", "{\"n\":1}\n");
    let streams =
        "connector i = file(path: \"DIR/in.jsonl\", follow: true)\nstream S = R.from(i).emit(n).to(db, table: \"t\")";
    let mut process =
        directory.start(&with_database(&server, streams), "--checkpoint-dir DIR/state --checkpoint-interval 50ms");
    let append = |text: &str| {
        let mut file = std::fs::File::options().append(true).open(directory.path("in.jsonl")).unwrap();
        std::io::Write::write_all(&mut file, text.as_bytes()).unwrap();
    };
    wait_for_rows(&server, "SELECT mode FROM commits", "local");
    // The second row shows that the first commit was confirmed.
    append("{\"n\":2}\n");
    wait_for_rows(&server, "SELECT count(*) FROM t", "2");
    // The state of a replica that has missed both.
    server.sql("DELETE FROM t; UPDATE rarog_positions SET position = 0");
    server.stop();
    server.restart();
    append("{\"n\":3}\n");
    process.wait_for_stderr("warning: the server has lost rows", TIMEOUT);
    wait_for_rows(&server, "SELECT max(n) FROM t", "3");
}
