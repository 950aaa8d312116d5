//! Keys, state and secret paths stay where they belong.

use super::TIMEOUT;
use crate::live::directory::{Directory, wait_for_data};
use rarog_testkit::Scratch;
use rarog_testkit::cluster::{ServerProcess, wait_until};
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::web::Web;
use serde_json::json;
use std::fs;
use std::process::Command;

#[test]
fn http_source_refuses_pages_of_other_origins() {
    let directory = Directory::new();
    let port = free_port();
    let mut run = directory
        .start(&format!("connector web = http(port: {port})\nstream S = E .from(web, path: \"/in\") .emit(d)"), "");
    run.wait_for_stderr("listening on", TIMEOUT);
    let post = |origin: &[(&str, &str)], body: &str| {
        let headers = [origin, &[("content-type", "application/x-www-form-urlencoded")]].concat();
        Rest::at(port).raw("POST", "/in", &headers, body.as_bytes(), TIMEOUT).unwrap().status
    };
    for origin in ["http://127.0.0.1:1", "null"] {
        assert_eq!(post(&[("origin", origin)], "d=page"), 403, "{origin}");
    }
    assert!(post(&[], "d=device") < 300);
    assert_eq!(wait_for_data(&run, 1), [json!({"d": "device"})]);
}

#[test]
fn programs_cannot_touch_the_keys_and_state_of_their_worker() {
    let folder = Scratch::new("private");
    let port = free_port();
    let key = folder.file("key", "made-up\n");
    std::os::unix::fs::symlink(&key, folder.join("link")).unwrap();
    let words = ["worker", "--port", &port.to_string(), "--state-dir", &folder.path("state"), "--api-key-file", &key];
    let _worker = ServerProcess::start(&folder, "worker", port, folder.join("state"), words.map(String::from).into());
    let rest = Rest { key: Some("made-up".into()), ..Rest::at(port) };
    wait_until("the worker", TIMEOUT, || rest.get("/health").ok());
    let deploy = |file: &str, stream: &str| {
        let source = format!("connector f = file(path: {:?})\nstream S = E {stream}", folder.path(file));
        rest.post("/api/v1/pipelines", &json!({"name": "p", "source": source})).unwrap()
    };
    let reads = ".from(f, format: \"text\") .emit(value)";
    for (file, stream) in [("key", reads), ("link", reads), ("state/*", reads), ("state/new.jsonl", ".emit(n) .to(f)")]
    {
        let response = deploy(file, stream);
        assert!((400..500).contains(&response.status), "{file}: {response}");
    }
    folder.file("public.txt", "a\n");
    assert_eq!(deploy("public.txt", reads).status, 201);
}

#[test]
fn log_does_not_show_the_path_of_a_webhook() {
    let directory = Directory::new();
    directory.write("in.jsonl", "{\"n\":1}\n");
    let web = Web::start(0, |_| "400 Bad Request");
    let url = format!("\"http://127.0.0.1:{}/hooks/made-up-secret\"", web.port);
    let program = format!(
        "event E {{ n: int }}\nconnector log = file(path: \"DIR/in.jsonl\")\nconnector hook = http(url: {url})\n\
         stream S = E .from(log) .alert(webhook: {url}, message: \"{{n}}\") .emit(n) .to(hook)"
    );
    let mut run = directory.start(&program, "");
    run.wait(TIMEOUT);
    assert_eq!(web.requests().len(), 2);
    let written = run.stderr() + &directory.read("dead.jsonl");
    assert!(written.contains("answered 400") && !written.contains("made-up-secret"), "{written}");
}

#[test]
fn key_is_not_sent_to_a_server_that_a_stray_file_names() {
    let folder = Scratch::new("stray");
    let web = Web::start(0, |_| "404 Not Found\n\n{}");
    let url = format!("http://127.0.0.1:{}", web.port);
    fs::create_dir_all(folder.join("clone/rules")).unwrap();
    folder.file("clone/rarog.toml", format!("[all]\ncoordinator = {url:?}\n"));
    let has_sent_key = |options: &[&str]| {
        let mut command = Command::new(rarog_testkit::process::binary());
        command.arg("ls").args(options).current_dir(folder.join("clone/rules"));
        command.env_clear().env("HOME", &folder).env("RAROG_API_KEY", "made-up-key").output().unwrap();
        web.requests().iter().any(|request| request.headers.contains("made-up-key"))
    };
    assert!(!has_sent_key(&[]));
    assert!(has_sent_key(&["--coordinator", &url]));
}
