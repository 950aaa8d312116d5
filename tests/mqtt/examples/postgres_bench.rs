//! Rows per second into PostgreSQL, beside `COPY` of the same rows from a file. See docs/performance.md.

use rarog_mqtt_tests::Process;
use rarog_mqtt_tests::broker::fresh_directory;
use rarog_mqtt_tests::postgres::Postgres;
use std::fs;
use std::time::{Duration, Instant};

const ROWS: u64 = 1_000_000;
const ROUNDS: usize = 3;
const TABLE: &str = "DROP TABLE IF EXISTS r; CREATE TABLE r (at timestamptz, sensor text, celsius float8, seq bigint)";

fn rows(row: impl Fn(String, String, f64, u64) -> String) -> String {
    let at = |seq: u64| format!("2026-01-01T00:{:02}:{:02}.{:03}Z", seq / 60_000, seq / 1000 % 60, seq % 1000);
    (0..ROWS)
        .map(|seq| row(at(seq), format!("s{:04}", seq % 1000), (seq * 7919 % 10_000) as f64 / 100.0, seq))
        .collect()
}

fn main() -> std::io::Result<()> {
    let (mut server, directory) = (Postgres::start(), fresh_directory());
    server.sql("ALTER SYSTEM SET fsync = on");
    server.sql("ALTER SYSTEM SET shared_buffers = '128MB'");
    server.stop();
    server.start_again();
    let path = |name: &str| directory.join(name).display().to_string();
    server.write("rows", rows(|at, sensor, celsius, seq| format!("{at}\t{sensor}\t{celsius}\t{seq}\n")).as_bytes());
    let json = |at, sensor, celsius, seq| {
        format!("{{\"at\":\"{at}\",\"sensor\":\"{sensor}\",\"celsius\":{celsius},\"seq\":{seq}}}\n")
    };
    fs::write(path("rows.jsonl"), rows(json))?;
    let run = |parameters: &str, options: &[&str]| {
        let program = format!(
            "connector rows = file(path: \"{}\")\nconnector db = postgres(url: \"{}\")\n\
             event R:\n    at: timestamp\n    sensor: str\n    celsius: float\n    seq: int\n\
             stream S = R.from(rows).to(db, table: \"r\"{parameters})",
            path("rows.jsonl"),
            server.url()
        );
        fs::write(path("p.vpl"), program).expect("the directory is writable");
        let mut process = Process::rarog(&directory, "run", &[&["run", &path("p.vpl")], options].concat());
        assert!(process.wait(Duration::from_secs(600)).success(), "{}", process.stderr());
    };
    let ways: [(&str, &str, &dyn Fn()); 4] = [
        ("COPY from a file", "", &|| drop(server.sql("COPY r FROM 'rows'"))),
        ("inserts, at least once", "", &|| run("", &[])),
        ("inserts, exactly once", "", &|| run("", &["--checkpoint-dir", &path("state"), "--forget"])),
        ("upserts, at least once", "ALTER TABLE r ADD PRIMARY KEY (seq)", &|| run(", key: [seq]", &[])),
    ];
    let mut least = [Duration::MAX; 4];
    for _ in 0..ROUNDS {
        for ((_, setup, write), least) in ways.iter().zip(&mut least) {
            server.sql(&format!("{TABLE}; {setup}; CHECKPOINT"));
            let started = Instant::now();
            write();
            *least = started.elapsed().min(*least);
            assert_eq!(server.sql("SELECT count(*) FROM r"), ROWS.to_string());
        }
    }
    for ((name, ..), took) in ways.iter().zip(least) {
        println!(
            "{name:24} {:9.0} rows/s  {:.2} of COPY",
            ROWS as f64 / took.as_secs_f64(),
            least[0].div_duration_f64(took)
        );
    }
    fs::remove_dir_all(&directory)
}
