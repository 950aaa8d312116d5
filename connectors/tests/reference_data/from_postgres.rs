//! PostgreSQL lookups and tables. Starting a database takes a second, so each test has several parts.

use crate::reference_data::uses::{Client, Table, wait_for};
use rarog_connectors::request::RequestError;
use rarog_testkit::in_checkout;
use rarog_testkit::postgres::Postgres;

/// SQL expressions and their expected JSON.
const VALUES: &[(&str, &str)] = &[
    ("9223372036854775807", "9223372036854775807"),
    ("-0.50::numeric", "-0.50"),
    ("1e100::float8", "1e+100"),
    ("'NaN'::float4", "null"),
    ("NULL::int", "null"),
    ("false", "false"),
    ("E'ä\"\\n'", r#""ä\"\n""#),
    ("'2026-01-02 03:04:05.25'::timestamp", r#""2026-01-02T03:04:05.25Z""#),
    ("'2026-01-02 03:04:05+02'::timestamptz", r#""2026-01-02T01:04:05Z""#),
    ("'infinity'::timestamp", "null"),
    ("'2026-01-02'::date", r#""2026-01-02""#),
    ("E'{\"a\":\\n[1]}'::json", r#"{"a": [1]}"#),
    ("ARRAY[[1,NULL],[3,4]]", "[[1,null],[3,4]]"),
    ("'[0:1]={t,f}'::bool[]", "[true,false]"),
    ("'{}'::uuid[]", "[]"),
    (r#"ARRAY['ä', 'NULL', '', '{"\,']"#, r#"["ä","NULL","","{\"\\,"]"#),
    (r#"ARRAY['{"a":1}'::jsonb]"#, r#"[{"a": 1}]"#),
    ("ARRAY['2026-01-02'::timestamptz]", r#"["2026-01-02T00:00:00Z"]"#),
];

fn client(url: &str, query: &str) -> Client {
    Client::new("database", &[("url", url), ("query", query), ("concurrency", "4")])
}

#[needs(PgBouncer, Postgres)]
#[test]
fn key_lookups() {
    let mut server = Postgres::start();
    check_type_conversions(&server);
    check_keys_are_parameterized(&server);
    check_connection_limit(&server);
    for url in [server.url(), server.start_pooler()] {
        check_abandoned_query_is_cancelled(&server, &url);
    }
}

fn check_type_conversions(server: &Postgres) {
    server.sql("ALTER USER postgres SET DateStyle = German; ALTER USER postgres SET TimeZone = 5");
    let columns: Vec<_> = VALUES.iter().map(|(sql, _)| format!("{sql} AS v")).collect();
    let fields: Vec<_> = VALUES.iter().map(|(_, json)| format!("\"v\":{json}")).collect();
    let answer = client(&server.url(), &format!("SELECT {} WHERE $1;", columns.join(", "))).look_up("true");
    assert_eq!(answer, Ok(format!("{{{}}}", fields.join(","))));
}

fn check_keys_are_parameterized(server: &Postgres) {
    server.sql("CREATE TABLE t AS SELECT generate_series(0, 199) AS id");
    let rows = client(&server.url(), "SELECT * FROM t WHERE id >= $1 ORDER BY id");
    rows.assert_fails("1 OR true", "invalid input syntax");
    assert_eq!(rows.look_up_all(200), (0..200).map(|id| Ok(format!("{{\"id\":{id}}}"))).collect::<Vec<_>>());
    assert_eq!(rows.look_up("200"), Err(RequestError::NotFound));
    server.sql("ALTER TABLE t ADD b bool");
    assert_eq!(rows.look_up("1").as_deref(), Ok(r#"{"id":1,"b":null}"#));
    // Waiting would not make it smaller.
    let large = client(&server.url(), "SELECT repeat('a', $1)").look_up("2000000");
    assert!(matches!(&large, Err(RequestError::Failed(why)) if why.contains("larger than 1 MiB")), "{large:?}");
}

fn check_connection_limit(server: &Postgres) {
    server.sql("CREATE USER few PASSWORD 'p' CONNECTION LIMIT 1");
    let few = client(&format!("postgres://few:p@127.0.0.1:{}/postgres", server.port), "SELECT $1::int");
    assert!(few.look_up("0").is_ok());
    assert_eq!(few.look_up_all(2000).into_iter().find(Result::is_err), None);
}

fn check_abandoned_query_is_cancelled(server: &Postgres, url: &str) {
    let sleepers = || server.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
    let slow = client(url, "SELECT pg_sleep($1)");
    slow.begin("600");
    wait_for("the query", || sleepers() == "1");
    drop(slow);
    wait_for("its end", || sleepers() == "0");
}

#[needs(Postgres)]
#[test]
fn recovers_from_server_restart() {
    let mut server = Postgres::start();
    server.sql("CREATE TABLE \"Rows\" AS SELECT generate_series(1, 2) AS id");
    let broken = Table::new("postgres", &[("url", &server.url()), ("query", "SELECT 1 / (2 - id) FROM \"Rows\"")]);
    broken.wait_for_failure("division by zero");
    assert_eq!(broken.source.take(), None, "partial results are discarded");
    drop(broken);
    let table = Table::new("postgres", &[("url", &server.url()), ("table", "public.Rows")]);
    table.wait_for_text("{\"id\":1}\n{\"id\":2}\n");
    let keys = client(&server.url(), "SELECT $1");
    assert!(keys.look_up("k").is_ok());
    server.stop();
    table.wait_for_failure("refused");
    server.restart();
    assert!(keys.look_up("k").is_ok());
    server.sql("DELETE FROM \"Rows\"");
    table.wait_for_text("[]");
}

#[needs(Postgres)]
#[test]
fn logins_follow_sslmode() {
    let mut server = Postgres::start();
    let port = server.port;
    let login = |user: &str, options: &str, ca: &str| {
        let url = format!("postgres://{user}@127.0.0.1:{port}/postgres?{options}");
        let ca = in_checkout(&format!("tests/kit/tls/{ca}.pem"));
        let query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid() AND $1";
        Client::new("postgres", &[("url", &url), ("query", query), ("ca_file", &ca)])
    };
    login("postgres", "", "ca").assert_fails("t", "does not offer TLS");
    for (name, file) in [("server.crt", "server.pem"), ("server.key", "server.key")] {
        server.write(name, &std::fs::read(in_checkout(&format!("tests/kit/tls/{file}"))).expect("it is there"));
    }
    server.write("pg_hba.conf", b"host all plain all password\nhost all all all md5\n");
    server.sql("SET password_encryption = md5; CREATE USER hashed PASSWORD 'p'; CREATE USER plain PASSWORD 'p'");
    server.sql("ALTER SYSTEM SET ssl = on");
    server.stop();
    server.restart();
    for (user, options, ca, is_encrypted) in [
        ("postgres:hush-hush", "sslmode=verify-full", "ca", true),
        ("postgres:hush-hush", "channel_binding=require&connect_timeout=60", "ca", true),
        ("plain:p", "target_session_attrs=read-write&channel_binding=prefer", "ca", true),
        ("plain:p", "sslmode=prefer", "ca", true),
        ("plain:p", "sslmode=disable", "ca", false),
        ("hashed:p", "sslmode=prefer", "stranger", true),
    ] {
        assert_eq!(
            login(user, options, ca).look_up("t"),
            Ok(format!("{{\"ssl\":{is_encrypted}}}")),
            "{user} {options}"
        );
    }
    login("hashed:p", "sslmode=require", "stranger").assert_fails("t", "TLS");
    login("plain:p", "sslmode=prefer", "stranger").assert_fails("t", "password unencrypted");
    login("hashed:p", "channel_binding=require", "ca").assert_fails("t", "needs TLS and SCRAM");
    login("hashed:p", "target_session_attrs=standby", "ca").assert_fails("t", "target_session_attrs");
    login("postgres:hush", "", "ca").assert_fails("t", "authentication failed");
    login("postgres", "", "ca").assert_fails("t", "asks for a password");
}

#[needs(Postgres)]
#[test]
fn hostname_mismatch_needs_verify_ca_or_pinning() {
    let mut server = Postgres::start();
    server.sql("ALTER SYSTEM SET ssl = on");
    let url = server.url();
    let login = |mode: &str, ca: &str| {
        let url = format!("{url}?sslmode={mode}");
        let ca = in_checkout(&format!("tests/kit/tls/{ca}.pem"));
        Client::new("postgres", &[("url", &url), ("query", "SELECT $1"), ("ca_file", &ca)])
    };
    let mut serve = |certificate: &str| {
        for (name, extension) in [("server.crt", "pem"), ("server.key", "key")] {
            server.write(
                name,
                &std::fs::read(in_checkout(&format!("tests/kit/tls/{certificate}.{extension}"))).expect("it is there"),
            );
        }
        server.stop();
        server.restart();
    };
    serve("elsewhere");
    assert!(login("verify-ca", "ca").look_up("k").is_ok());
    login("verify-full", "ca").assert_fails("k", "not valid for name");
    login("verify-ca", "stranger").assert_fails("k", "not signed by a trusted CA");
    serve("self-signed");
    assert!(login("verify-full", "self-signed").look_up("k").is_ok());
    login("verify-ca", "ca").assert_fails("k", "self-signed");
    serve("expired");
    login("verify-ca", "expired").assert_fails("k", "expired");
}

#[test]
fn connect_timeout_limits_the_login() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let url = format!("postgres://{}?connect_timeout=1", silent.local_addr().expect("it has one"));
    client(&url, "SELECT $1").assert_fails("k", "no connection within 1000 ms");
}
