//! `rarog run` with HTTP and MQTT: a POST is acknowledged only once its outputs are safe, and undeliverable outputs
//! become dead letters.

use rarog_testkit::broker::tls_file;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::web::{Web, post, read};
use rarog_testkit::{Broker, Process, Publisher, Scratch, program};
use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::Path;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);
const CONNECTED: &str = "(in): connected";

fn start(directory: &Path, name: &str, text: &str, options: &[&str], ready: &str) -> Process {
    let path = program::write(directory, "program", text);
    let path = path.to_str().expect("temporary paths are text");
    let mut process = Process::rarog(directory, name, &[&["run", path], options].concat());
    process.wait_for_stderr(ready, TIMEOUT);
    process
}

fn stop(mut process: Process) -> String {
    process.signal("TERM");
    let status = process.wait(TIMEOUT);
    assert_eq!(status.code(), Some(0), "{}", process.stderr());
    process.stderr()
}

/// Readings come in over HTTP or MQTT, hot ones go out over HTTP.
fn program(source: &str, out: u16, last: &str) -> String {
    format!(
        "{source}\nconnector web = http(url: \"http://127.0.0.1:{out}/api\", token: \"secret\", timeout: 2s)\n\
         event R:\n    n: int\n    t: float\nstream Hot = R\n    .from(source, topic: \"in\", path: \"/in\")\n    .where(t > 50.0)\n    {last}\n"
    )
}

fn http_in(port: u16) -> String {
    format!("connector source = http(port: {port})")
}

fn mqtt_in(broker: &Broker) -> String {
    format!("connector source = mqtt(host: \"127.0.0.1\", port: {})", broker.port())
}

fn reading(n: u64, t: u64) -> String {
    format!("{{\"event_type\":\"R\",\"n\":{n},\"t\":{t}}}")
}

fn publish(broker: &Broker, readings: impl Iterator<Item = String>) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for reading in readings {
        publisher.publish("in", 1, reading);
    }
    publisher.finish();
}

#[test]
fn post_responds_after_outputs_are_confirmed() {
    let directory = Scratch::new("http");
    let port = free_port();
    // The first request finds the server busy.
    let web = Web::start(0, |number| if number == 0 { "503 Busy" } else { "200 OK" });
    let text = program(&http_in(port), web.port, ".to(web, path: \"hot\", method: \"put\")");
    let process = start(&directory, "run", &text, &[], "/in (in): listening on 127.0.0.1:");
    let began = Instant::now();
    let body = format!("[{},{},{}]", reading(1, 60), reading(2, 40), reading(3, 70));
    let response = read(&mut post(port, "/in", &body)).expect("it is answered");
    assert_eq!((&*response.start_line, response.body.trim()), ("HTTP/1.1 200 OK", "{\"accepted\":3}"));
    println!("answered after {:?}", began.elapsed());
    let requests = web.requests();
    let taken: BTreeSet<i64> = requests.iter().map(|r| r.json()["n"].as_i64().expect("a number")).collect();
    assert_eq!((requests.len(), taken), (3, BTreeSet::from([1, 3])), "both outputs were taken before the answer");
    for request in &requests {
        assert_eq!(request.start_line, "PUT /api/hot HTTP/1.1");
        assert!(request.headers.contains("authorization:Bearer secret") && request.headers.contains("rarog-id:"));
    }
    // An invalid record is accepted too; its effect is a dead letter.
    let response = read(&mut post(port, "/in", "{\"event_type\":\"R\",\"n\":\"many\"}")).expect("it is answered");
    assert!(response.start_line.contains("200"), "{response:?}");
    let response = read(&mut post(port, "/in", "{\"event_type\":")).expect("it is answered");
    assert!(response.start_line.contains("400") && response.body.contains("not JSON"), "{response:?}");
    let stderr = stop(process);
    assert!(
        stderr.contains("in 4, out 2, late 0, dead 1") && stderr.contains("dead letter bad_field from /in"),
        "{stderr}"
    );
    assert!(
        stderr.contains("trying again: the server answered 503") && stderr.contains("requests succeed again"),
        "{stderr}"
    );
}

#[test]
fn post_blocks_during_sink_outage_and_gets_503_on_stop() {
    let directory = Scratch::new("http");
    let port = free_port();
    let out = free_port();
    let text = program(&http_in(port), out, ".to(web)");
    let mut process = start(&directory, "run", &text, &[], "(in): listening");
    let mut waiting = post(port, "/in", &reading(1, 60));
    process.wait_for_stderr("(out): trying again", TIMEOUT);
    waiting.get_ref().set_read_timeout(Some(Duration::from_millis(200))).expect("not zero");
    assert_eq!(waiting.fill_buf().unwrap_err().kind(), std::io::ErrorKind::WouldBlock, "nothing is safe so far");
    waiting.get_ref().set_read_timeout(Some(TIMEOUT)).expect("not zero");
    let began = Instant::now();
    let stderr = stop(process);
    assert!(began.elapsed() < Duration::from_secs(30) && stderr.contains("1 outputs are not confirmed"), "{stderr}");
    let response = read(&mut waiting).expect("it is answered");
    assert!(response.start_line.contains("503") && response.headers.contains("retry-after:1"), "{response:?}");
}

#[needs(Mosquitto)]
#[test]
fn inputs_are_acked_after_http_delivery() {
    const COUNT: u64 = 2000;
    let broker = Broker::start();
    let out = free_port();
    let text = program(&mqtt_in(&broker), out, ".to(web)");
    let mut process = start(broker.directory(), "killed", &text, &[], CONNECTED);
    publish(&broker, (0..COUNT).map(|n| reading(n, 60)));
    process.wait_for_stderr("(out): trying again", TIMEOUT);
    process.kill();
    let mut process = start(broker.directory(), "run", &text, &[WITH_UI], CONNECTED);
    process.wait_for_status(1, "is degraded: web", TIMEOUT);
    let web = Web::start(out, |number| if number % 100 == 7 { "500 Oops" } else { "202 Accepted" });
    let numbers = |requests: &[rarog_testkit::web::HttpMessage]| -> BTreeSet<i64> {
        requests.iter().map(|request| request.json()["n"].as_i64().expect("a number")).collect()
    };
    web.wait_until(TIMEOUT, |requests| requests.len() as u64 >= COUNT && numbers(requests).len() as u64 == COUNT);
    process.wait_until_well(TIMEOUT);
    let stderr = stop(process);
    assert!(stderr.contains(&format!("in {COUNT}, out {COUNT}")) && !stderr.contains("not confirmed"), "{stderr}");
    let rest = stop(start(broker.directory(), "rest", &text, &[], CONNECTED));
    assert!(rest.contains("in 0, "), "{rest}");
}

#[needs(Mosquitto)]
#[test]
fn rejected_outputs_become_dead_letters() {
    let broker = Broker::start();
    let web = Web::start(0, |_| "422 Unprocessable Entity");
    let dead = broker.directory().join("dead.jsonl");
    let options = ["--dead-letters", dead.to_str().expect("text")];
    let text = program(&mqtt_in(&broker), web.port, ".to(web)");
    let process = start(broker.directory(), "run", &text, &options, CONNECTED);
    publish(&broker, (0..10).map(|n| reading(n, 60)));
    let deadline = Instant::now() + TIMEOUT;
    let dead_letters = || std::fs::read_to_string(&dead).unwrap_or_default();
    while dead_letters().lines().count() < 10 {
        assert!(Instant::now() < deadline, "{}", process.stderr());
        std::thread::sleep(Duration::from_millis(10));
    }
    let text_of = dead_letters();
    let url = format!("to http://127.0.0.1:{}/***: the server answered 422", web.port);
    assert!(text_of.lines().all(|line| line.contains("undeliverable") && line.contains(&url)), "{text_of}");
    stop(process);
    let rest = stop(start(broker.directory(), "rest", &text, &[], CONNECTED));
    assert!(rest.contains("in 0, "), "their inputs are acknowledged: {rest}");
}

#[needs(Mosquitto)]
#[test]
fn alerts_are_retried_and_block_acks() {
    let broker = Broker::start();
    let out = free_port();
    let alert = |port: u16| {
        let last = format!(
            ".alert(webhook: \"http://127.0.0.1:{port}/hook\", message: \"reading {{n}} of {{t}}\\\"\")\n    .emit(n)"
        );
        program(&mqtt_in(&broker), port, &last)
    };
    // The webhook stays down until after the run is killed.
    let mut process = start(broker.directory(), "killed", &alert(out), &[], CONNECTED);
    publish(&broker, [reading(1, 60), reading(2, 40), reading(3, 70)].into_iter());
    process.wait_for_stderr("/*** (out): trying again", TIMEOUT);
    process.kill();
    let web = Web::start(out, |number| if number < 2 { "503 Busy" } else { "204 No Content" });
    let process = start(broker.directory(), "run", &alert(out), &["--output", "jsonl"], CONNECTED);
    web.wait_until(TIMEOUT, |requests| requests.len() == 4);
    let stderr = stop(process);
    assert!(stderr.contains("Hot: 2 alerts\n") && stderr.contains("in 3, out 2, late 0, dead 0"), "{stderr}");
    let bodies: BTreeSet<String> = web.requests().into_iter().map(|request| request.body).collect();
    let body = |text: &str| format!(r#"{{"text":"{text}\"","event_type":"alert","stream":"Hot"}}"#);
    assert_eq!(bodies, BTreeSet::from([body("reading 1 of 60.0"), body("reading 3 of 70.0")]));
    assert!(web.requests().iter().all(|request| request.start_line == "POST /hook HTTP/1.1"));
    let rest = stop(start(broker.directory(), "rest", &alert(out), &[], CONNECTED));
    assert!(rest.contains("in 0, "), "{rest}");
}

#[needs(Mosquitto)]
#[test]
fn undeliverable_alert_becomes_dead_letter() {
    let broker = Broker::start();
    let out = Web::start(0, |_| "500 Oops").port;
    let last = format!(".alert(webhook: \"http://127.0.0.1:{out}/\", message: \"{{n}}\")\n    .emit(n)");
    let text = program(&mqtt_in(&broker), out, &last);
    let mut process = start(broker.directory(), "run", &text, &[], CONNECTED);
    publish(&broker, std::iter::once(reading(1, 60)));
    process.wait_for_stderr("dead letter undeliverable: to http://127.0.0.1", TIMEOUT);
    let stderr = stop(process);
    assert!(stderr.contains("after 8 attempts") && stderr.contains("Hot: 1 alerts"), "{stderr}");
}

#[needs(Mosquitto)]
#[test]
fn https_verifies_server_certificate() {
    let broker = Broker::start();
    let web = Web::start_secure(0, |_| "200 OK");
    let url = format!("https://localhost:{}/hook", web.port);
    let text = format!(
        "{}\nconnector web = http(url: \"{url}\")\nevent R:\n    n: int\nstream All = R\n    .from(source, topic: \"in\")\n    \
         .alert(webhook: \"{url}\", message: \"{{n}}\")\n    .to(web)\n",
        mqtt_in(&broker)
    );
    let path = program::write(broker.directory(), "program", &text);
    let arguments = ["run", path.to_str().expect("temporary paths are text")];
    let run = |name: &str, trust: &Path| {
        let mut process = Process::rarog_with(broker.directory(), name, &arguments, &[("SSL_CERT_FILE", trust)]);
        process.wait_for_stderr(CONNECTED, TIMEOUT);
        process
    };
    let mut process = run("doubting", &tls_file("stranger.pem"));
    publish(&broker, std::iter::once(reading(1, 60)));
    process.wait_for_stderr("specify the CA with SSL_CERT_FILE", TIMEOUT);
    process.kill();
    assert!(web.requests().is_empty(), "nothing is sent to an unverified server");
    let process = run("trusting", &tls_file("ca.pem"));
    web.wait_until(TIMEOUT, |requests| requests.len() == 2);
    let stderr = stop(process);
    assert!(stderr.contains("in 1, out 1, late 0, dead 0") && stderr.contains("All: 1 alerts"), "{stderr}");
}
