//! `rarog connectors test` for PostgreSQL, MQTT and Redis. Kafka and NATS are in `logs`.

use super::directory::{Directory, TIMEOUT};
use rarog_testkit::ports::free_port;
use rarog_testkit::postgres::Postgres;
use rarog_testkit::{Broker, Process};

/// Asserts that the last line is that of `step` and contains `outcome`, which is `ok` or a cause.
#[track_caller]
fn assert_ends_at(connector: &str, step: &str, outcome: &str) {
    let directory = Directory::new();
    directory.write("p.vpl", format!("connector c = {connector}"));
    let program = directory.path("p.vpl");
    let words = ["connectors", "test", "c", "--program", &program.to_string_lossy()];
    let mut process = Process::rarog(&directory.0, "test", &words);
    let code = process.wait(TIMEOUT).code();
    let output = process.stdout() + &process.stderr();
    let last = output.lines().last().unwrap_or_default();
    assert!(last.starts_with(step) && last.contains(outcome), "{connector}:\n{output}");
    assert_eq!(code, Some((outcome != "ok").into()));
}

#[needs(Postgres)]
#[test]
fn postgres_check_reports_failing_step() {
    let server = Postgres::start();
    server.sql("CREATE TABLE t (v int); CREATE USER guest PASSWORD 'guest'");
    for (parameters, step, outcome) in [
        ("table: \"t\"", "topic", "ok"),
        ("table: \"T\"", "topic", "names are case-sensitive"),
        ("table: \"t\", username: \"guest\", password: \"guest\"", "rights", "grant SELECT or INSERT"),
        ("password: \"wrong\"", "login", "password"),
    ] {
        assert_ends_at(&format!("postgres(url: \"{}\", {parameters})", server.url()), step, outcome);
    }
    assert_ends_at(&format!("postgres(url: \"{}?sslmode=require\")", server.url()), "TLS", "TLS");
}

#[needs(Mosquitto)]
#[test]
fn distinguishes_bad_host_from_bad_port() {
    let broker = Broker::start();
    let closed = free_port();
    assert_ends_at(&format!("mqtt(host: \"127.0.0.1\", port: {})", broker.port()), "", "ok");
    for kind in ["mqtt", "postgres", "redis", "http"] {
        assert_ends_at(&format!("{kind}(url: \"{kind}://127.0.0.1:{closed}\")"), "connection", "refused");
        // A name with an empty label fails without a query.
        assert_ends_at(&format!("{kind}(url: \"{kind}://no..such\")"), "name", "failed to lookup");
    }
}
