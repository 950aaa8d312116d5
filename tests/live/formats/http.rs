//! Paths, headers, bodies and order of HTTP requests.

use super::{Directory, TIMEOUT, documented, stop, wait_for_data};
use crate::live::alarms::client;
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::web::{HttpMessage, Web, post, read};
use rarog_testkit::{Broker, Process, Publisher};
use serde_json::json;
use std::io::Write;
use std::sync::Barrier;

/// Runs the operators on a file of JSON lines, with the connector `web`.
fn send(directory: &Directory, web: &Web, operators: &str, lines: impl IntoIterator<Item = serde_json::Value>) {
    directory.write("in.jsonl", lines.into_iter().map(|line| format!("{line}\n")).collect::<String>());
    let program = format!(
        "connector i = file(path: \"DIR/in.jsonl\")\nconnector web = http(url: \"http://127.0.0.1:{}/api\")\n\
         stream S = R.from(i){operators}",
        web.port
    );
    directory.run(&program, "--workers 2");
}

#[track_caller]
fn assert_request(request: &HttpMessage, first: &str, headers: &[&str], body: &str) {
    assert_eq!((&*request.start_line, &*request.body), (&*format!("{first} HTTP/1.1"), body));
    for header in headers {
        assert!(request.headers.lines().any(|line| line == *header), "{header}: {request:?}");
    }
}

#[test]
fn values_cannot_add_segments_parameters_or_headers() {
    let directory = Directory::new();
    let web = Web::start(0, |_| "200 OK");
    let operators =
        r#".to(web, path: "device/{room}/fan?level={level}", method: "PUT", headers: {"Title": title}, body: "ON")"#;
    let records = [
        json!({"room": "a/b?c#é", "level": "1&admin=1", "title": "hot"}),
        json!({"room": "..", "level": 1, "title": "x"}),
        json!({"room": "a", "level": 1, "title": "x\r\nEvil: 1"}),
        json!({"room": "a", "level": 2}),
    ];
    send(&directory, &web, operators, records);
    let requests = web.requests();
    assert_eq!(requests.len(), 2);
    let headers = ["title:hot", "content-type:text/plain; charset=utf-8"];
    assert_request(&requests[0], "PUT /api/device/a%2Fb%3Fc%23%C3%A9/fan?level=1%26admin%3D1", &headers, "ON");
    assert!(!requests[1].headers.contains("title"), "{:?}", requests[1]);
    directory.assert_dead(&[("undeliverable", "path segment"), ("undeliverable", "line break")]);
}

#[test]
fn retries_preserve_per_key_order() {
    for (operators, keys) in [(".to(web)", 1), (".partition_by(k).aggregate(k: k, n: last(n)).to(web)", 7)] {
        let is_refused = |number: usize| number % 50 == 3;
        let directory = Directory::new();
        let web = Web::start(0, move |number| if is_refused(number) { "503 Busy" } else { "200 OK" });
        send(&directory, &web, operators, (0..200).map(|n| json!({"k": n % keys, "n": n})));
        let requests = web.requests().into_iter().enumerate();
        let accepted: Vec<_> = requests.filter(|(number, _)| !is_refused(*number)).map(|(_, of)| of.json()).collect();
        for key in 0..keys {
            let of_key = accepted.iter().filter(|body| body["k"] == key).map(|body| body["n"].as_u64());
            assert!(of_key.eq((key..200).step_by(keys as usize).map(Some)), "{operators}: {accepted:?}");
        }
    }
}

#[test]
fn different_keys_and_unordered_outputs_are_concurrent() {
    for operators in [".to(web, ordered: false)", ".partition_by(n).aggregate(n: n, c: count()).to(web)"] {
        // No request is answered until four are open.
        let all_open = Barrier::new(4);
        let web = Web::start(0, move |_| {
            all_open.wait();
            "200 OK"
        });
        let directory = Directory::new();
        send(&directory, &web, operators, (0..4).map(|n| json!({"n": n})));
        let mut bodies: Vec<_> = web.requests().iter().map(|request| request.json()["n"].as_u64()).collect();
        bodies.sort_unstable();
        assert_eq!(bodies, [0, 1, 2, 3].map(Some), "{operators}");
    }
}

#[test]
fn alerts_take_a_body_and_headers() {
    let directory = Directory::new();
    let web = Web::start(0, |_| "200 OK");
    let operators = format!(
        r#".alert(webhook: "http://127.0.0.1:{}/hook", body: {{content: f"{{room}} burns"}}, headers: {{"X-Room": room}})"#,
        web.port
    );
    send(&directory, &web, &operators, [json!({"room": "attic"})]);
    let headers = ["x-room:attic", "content-type:application/json"];
    assert_request(&web.requests()[0], "POST /hook", &headers, r#"{"content":"attic burns"}"#);
}

#[test]
fn documented_program_posts_to_ntfy_and_slack() {
    let directory = Directory::new();
    let ntfy = Web::start(0, |_| "200 OK");
    let slack = Web::start(0, |_| "200 OK");
    let local = |web: &Web| format!("http://127.0.0.1:{}", web.port);
    let addresses = [("https://ntfy.sh", &*local(&ntfy)), ("https://hooks.slack.com", &*local(&slack))];
    let program = documented("ntfy and Slack", &addresses).replace("= Climate\n", "= Climate.from(i)\n");
    directory.write("in.jsonl", "{\"room\":\"<!here> R&D\",\"celsius\":31.26}\n");
    directory.run(&format!("connector i = file(path: \"DIR/in.jsonl\")\n{program}"), "");
    let headers = ["title:Heat in <!here> R&D", "priority:high"];
    assert_request(&ntfy.requests()[0], "POST /my-alarms", &headers, "<!here> R&D is 31.3 °C");
    let body = r#"{"text":"&lt;!here&gt; R&amp;D is 31.3 °C"}"#;
    assert_request(&slack.requests()[0], "POST /services/T000/B000/XXXX", &["content-type:application/json"], body);
}

#[test]
fn posted_bodies_are_decoded_by_their_format() {
    let directory = Directory::new();
    let port = free_port();
    let program = format!(
        "connector door = http(port: {port})\n\
         stream A = Point.from(door, path: \"/write\", format: \"influx\").emit(measurement, v)\n\
         stream B = Raw.from(door, path: \"/raw\", format: \"bytes\").emit(value)"
    );
    let mut process = directory.start(&program, "");
    process.wait_for_stderr("(in): listening", TIMEOUT);
    for (path, body) in [("/write", "a v=1i\nb v=\nc v=\"x\""), ("/raw", "{}")] {
        assert_eq!(read(&mut post(port, path, body)).expect("it is answered").start_line, "HTTP/1.1 200 OK");
    }
    let expected =
        [json!({"measurement": "a", "v": 1}), json!({"measurement": "c", "v": "x"}), json!({"value": [123, 125]})];
    assert_eq!(wait_for_data(&process, 3), expected);
    stop(process);
    directory.assert_dead(&[("bad_line", "line 2, column 5")]);
}

#[test]
fn batches_are_lines_rows_or_arrays() {
    let records = [json!({"n": 1, "text": "a\nb"}), json!({"n": 2, "text": "\"]"})];
    for (parameters, content_type, body) in [
        (r#"batch: "lines", body: {n: n}"#, "application/x-ndjson", "{\"n\":1}\n{\"n\":2}\n"),
        (r#"batch: "array", body: [n, text]"#, "application/json", r#"[[1,"a\nb"],[2,"\"]"]]"#),
        (r#"batch: "lines", format: "csv", body: [n, text]"#, "text/csv; charset=utf-8", "1,\"a\nb\"\n2,\"\"\"]\"\n"),
    ] {
        let web = Web::start(0, |_| "200 OK");
        // The end of the input ends the linger.
        send(&Directory::new(), &web, &format!(".to(web, linger: 1m, {parameters})"), records.clone());
        let [request] = &web.requests()[..] else { panic!("{:?}", web.requests()) };
        assert_request(request, "POST /api", &[&format!("content-type:{content_type}")], body);
    }
}

#[test]
fn text_cannot_add_rows_to_a_batch() {
    for (batch, good, bad, body, reason) in
        [("lines", "a", "b\nc", "a\n", "line break"), ("array", "1", "2,3", "[1]", "not JSON")]
    {
        let directory = Directory::new();
        let web = Web::start(0, |_| "200 OK");
        let operators = format!(".to(web, batch: \"{batch}\", body: text)");
        send(&directory, &web, &operators, [json!({"text": good}), json!({"text": bad})]);
        assert_eq!(web.requests().iter().map(|request| &request.body).collect::<Vec<_>>(), [body]);
        directory.assert_dead(&[("undeliverable", reason)]);
    }
}

#[test]
fn id_does_not_repeat_a_member_of_the_row() {
    let directory = Directory::new();
    let web = Web::start(0, |_| "200 OK");
    let rows = [json!({"id": "order"}), json!({"nested": {"id": 1}, "text": "id"})];
    send(&directory, &web, r#".to(web, batch: "lines", id_field: "id")"#, rows);
    let [request] = &web.requests()[..] else { panic!("{:?}", web.requests()) };
    assert_eq!(request.json()["id"].as_str().map(str::len), Some(32));
    directory.assert_dead(&[("undeliverable", "already has the member")]);
    assert!(directory.read("run.err").contains("already has the member"), "the first refusal is also logged");
}

#[test]
fn refused_batches_keep_their_order_and_ids() {
    let status = |number: usize| ["413 Large", "500 Oops", "200 OK", "503 Busy", "200 OK"].get(number).copied();
    let directory = Directory::new();
    let web = Web::start(0, move |number| status(number).unwrap_or("200 OK"));
    let operators = r#".to(web, batch: "array", linger: 1m, id_field: "id")"#;
    send(&directory, &web, operators, (0..100).map(|n| json!({"n": n})));
    let batches: Vec<_> = web.requests().iter().map(|request| request.json().as_array().unwrap().clone()).collect();
    let accepted = batches.iter().enumerate().filter(|(number, _)| status(*number).is_none_or(|of| of == "200 OK"));
    assert_eq!(accepted.flat_map(|(_, rows)| rows.clone()).collect::<Vec<_>>(), batches[0]);
    assert!(batches[0].iter().map(|row| row["n"].as_u64()).eq((0..100).map(Some)));
    let ids: std::collections::BTreeSet<_> = batches[0].iter().filter_map(|row| row["id"].as_str()).collect();
    assert_eq!(ids.len(), 100);
    directory.assert_dead(&[]);
}

#[test]
fn lingering_outputs_are_pending_in_the_graph_and_share_a_request() {
    let directory = Directory::new();
    let web = Web::start(0, |_| "200 OK");
    let program = format!(
        "connector i = file(path: \"DIR/in.jsonl\", follow: true)\nconnector web = http(url: \"http://127.0.0.1:{}\")\n\
         stream S = R.from(i).to(web, batch: \"array\", linger: 1m)",
        web.port
    );
    let mut file = std::fs::File::create(directory.path("in.jsonl")).unwrap();
    let mut run = directory.start(&program, &format!("--ui {WITH_UI}"));
    let port = run.ui_port(TIMEOUT);
    for count in 1..=2 {
        writeln!(file, "{{\"n\":{count}}}").unwrap();
        let graph = || client(port, &["graph", "--live", "program", "--format", "mermaid"]).stdout;
        let is_shown = || graph().contains(&format!("sink web (http)<br>connected, {count} pending")).then_some(());
        wait_until_with(TIMEOUT, is_shown, graph);
    }
    assert!(web.requests().is_empty());
    stop(run);
    assert_eq!(
        web.requests().iter().map(|request| request.json().as_array().map(Vec::len)).collect::<Vec<_>>(),
        [Some(2)]
    );
}

#[test]
fn remote_write_has_its_headers_and_retries_beyond_the_usual_attempts() {
    let directory = Directory::new();
    let web = Web::start(0, |number| if number < 8 { "500 Oops" } else { "204 Done" });
    send(&directory, &web, r#".emit(n: to_float(n)).to(web, format: "prometheus")"#, [json!({"n": 1})]);
    let requests = web.requests();
    let headers =
        ["content-type:application/x-protobuf", "content-encoding:snappy", "x-prometheus-remote-write-version:0.1.0"];
    assert_request(&requests[8], "POST /api", &headers, &requests[0].body);
    directory.assert_dead(&[]);
}

#[test]
fn failed_query_does_not_turn_a_late_sample_into_a_repeat() {
    let directory = Directory::new();
    let answers = ["400 Bad\n\nout of order sample", "503 Busy", "200 OK\n\n{\"data\":{\"result\":[]}}"];
    let web = Web::start(0, move |number| answers[number]);
    send(
        &directory,
        &web,
        r#".emit(n: to_float(n)).to(web, path: "v1/write", format: "prometheus")"#,
        [json!({"n": 1})],
    );
    directory.assert_dead(&[("undeliverable", "out of order sample")]);
    assert_eq!(web.requests().iter().filter(|request| request.start_line.starts_with("GET /api/v1/query")).count(), 2);
}

#[test]
fn contradictory_batch_parameters_are_refused() {
    for (parameters, reason) in [
        (r#"batch: "rows""#, r#""lines" or "array""#),
        ("linger: 1s", "linger needs batch"),
        (r#"batch: "lines", linger: 2m"#, "at most 1m"),
        (r#"batch: "array", format: "csv""#, "an array holds JSON"),
        (r#"batch: "lines", format: "cbor""#, "cannot be sent in batches"),
        (r#"compression: "zstd""#, r#""gzip" or "none""#),
        (r#"id_field: "n""#, "already has this field"),
        (r#"format: "prometheus", compression: "gzip""#, "remove compression"),
        (r#"format: "prometheus", ordered: false"#, "in order"),
    ] {
        let directory = Directory::new();
        let connector = "connector web = http(url: \"http://127.0.0.1:1\")";
        directory.write("p.vpl", format!("{connector}\nevent R: n: int\nstream S = R.emit(n).to(web, {parameters})"));
        let mut check =
            Process::rarog(&directory.0, "check", &["check", &directory.path("p.vpl").display().to_string()]);
        let code = check.wait(TIMEOUT).code();
        let output = check.stdout() + &check.stderr();
        assert!(code == Some(1) && output.contains(reason), "{parameters}: {output}");
    }
}

#[needs(Mosquitto)]
#[test]
fn linger_ends_when_the_broker_waits_for_acknowledgements() {
    let broker = Broker::start();
    let directory = Directory::new();
    let web = Web::start(0, |_| "200 OK");
    let program = format!(
        "connector b = mqtt(host: \"127.0.0.1\", port: {}, protocol: \"3.1.1\")\n\
         connector web = http(url: \"http://127.0.0.1:{}\")\n\
         stream S = R.from(b, topic: \"r\").to(web, batch: \"lines\", linger: 1m)",
        broker.port(),
        web.port
    );
    let _run = directory.connect(&program, "");
    let mut publisher = Publisher::connect(&broker.uri(), "sensor");
    for n in 0..400 {
        publisher.publish("r", 1, json!({"n": n}).to_string());
    }
    publisher.finish();
    // The broker sends 20 at a time, so lingering would take 15 minutes.
    web.wait_until(TIMEOUT, |requests| {
        requests.iter().map(|request| request.body.lines().count()).sum::<usize>() >= 300
    });
}
