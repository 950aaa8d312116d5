//! Measures the PostgreSQL sink's latency, and its throughput compared with `COPY` of the same rows from a file. See
//! docs/internals/cluster-performance.md.

use rarog_testkit::Process;
use rarog_testkit::Scratch;
use rarog_testkit::cluster::wait_until;
use rarog_testkit::ports::free_port;
use rarog_testkit::postgres::Postgres;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, thread};

const TIMEOUT: Duration = Duration::from_mins(10);
const ROWS: u64 = 1_000_000;
const ROUNDS: usize = 3;
const TABLE: &str = "DROP TABLE IF EXISTS r; CREATE TABLE r (at timestamptz, sensor text, celsius float8, seq bigint)";

fn rows(row: impl Fn(String, String, f64, u64) -> String) -> String {
    let at = |seq: u64| format!("2026-01-01T00:{:02}:{:02}.{:03}Z", seq / 60_000, seq / 1000 % 60, seq % 1000);
    (0..ROWS)
        .map(|seq| row(at(seq), format!("s{:04}", seq % 1000), (seq * 7919 % 10_000) as f64 / 100.0, seq))
        .collect()
}

/// Returns p50 and p99 in ms, from a line on a TCP connection to the commit of its row, at 1,000 lines per second.
fn latency(server: &Postgres, directory: &Path, options: &[&str]) -> std::io::Result<String> {
    const LINES: u64 = 5000;
    let port = free_port();
    let program = directory.join("latency.vpl");
    server.sql("DROP TABLE IF EXISTS l; CREATE TABLE l (sent float8)");
    let connectors = format!("connector lines = tcp(port: {port})\nconnector db = postgres(url: \"{}\")", server.url());
    fs::write(&program, format!("{connectors}\nstream S = L.from(lines).emit(sent).to(db, table: \"l\")"))?;
    let words = ["run", &program.to_string_lossy(), "--output", "none"];
    let mut process = Process::rarog(directory, "run", &[&words, options].concat());
    process.wait_for_stderr("(out): connected", TIMEOUT);
    let (mut lines, _) = wait_until("it listens", TIMEOUT, || TcpStream::connect(("127.0.0.1", port)).ok());
    lines.set_nodelay(true)?;
    let started = Instant::now();
    for line in 0..LINES {
        thread::sleep((started + Duration::from_millis(line)).saturating_duration_since(Instant::now()));
        let sent = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        lines.write_all(format!("{{\"sent\":{sent}}}\n").as_bytes())?;
    }
    wait_until("all is written", TIMEOUT, || (server.sql("SELECT count(*) FROM l") == LINES.to_string()).then_some(()));
    Ok(server
        .sql(
            "SELECT percentile_disc(ARRAY[0.5, 0.99]) WITHIN GROUP \
         (ORDER BY round((extract(epoch FROM pg_xact_commit_timestamp(xmin)) - sent::text::numeric) * 1000, 1)) FROM l",
        )
        .replace(['{', '}'], ""))
}

fn main() -> std::io::Result<()> {
    let mut server = Postgres::start();
    let directory = Scratch::new("postgres-bench");
    server.sql("ALTER SYSTEM SET fsync = on");
    server.sql("ALTER SYSTEM SET shared_buffers = '128MB'");
    server.sql("ALTER SYSTEM SET track_commit_timestamp = on");
    server.stop();
    server.restart();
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
        assert!(process.wait(TIMEOUT).success(), "{}", process.stderr());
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
    println!("p50, p99 in ms, at least once: {}", latency(&server, &directory, &[])?);
    println!("p50, p99 in ms, exactly once:  {}", latency(&server, &directory, &["--checkpoint-dir", &path("live")])?);
    Ok(())
}
