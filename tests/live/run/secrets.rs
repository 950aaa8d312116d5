//! Secret references in programs are resolved where they are used and never displayed.

use crate::live::run::{TIMEOUT, stop};
use rarog_testkit::cluster::wait_until;
use rarog_testkit::ports::free_port;
use rarog_testkit::rest::Rest;
use rarog_testkit::web::{Web, post, read};
use rarog_testkit::{Broker, Observer, Process, Publisher, Scratch, Settings, program};
use std::fs;
use std::path::{Path, PathBuf};

/// Distinctive enough not to occur in a file by chance.
const PASSWORD: &str = "Geheim-7fa3c1";

fn broker_with_password() -> Broker {
    let user = Some(("falcon".to_owned(), PASSWORD.to_owned()));
    Broker::with(&Settings { user, ..Settings::default() })
}

fn start(directory: &Path, name: &str, text: &str, environment: &[(&str, &Path)]) -> Process {
    let path = program::write(directory, name, text);
    Process::rarog_with(directory, name, &["run", path.to_str().expect("text")], environment)
}

fn between_topics(connector: &str) -> String {
    format!("{connector}\nstream Out = Reading\n    .from(broker, topic: \"in\")\n    .to(broker, topic: \"out\")\n")
}

#[needs(Mosquitto)]
#[test]
fn passwords_come_from_variables_and_files() {
    let broker = broker_with_password();
    let file = broker.directory().join("word");
    fs::write(&file, format!("{PASSWORD}\n")).expect("it is writable");
    let connector = |password: &str| {
        between_topics(&format!(
            "connector broker = mqtt(host: \"${{RAROG_TEST_HOST}}\", port: {}, username: \"falcon\", {password})",
            broker.port()
        ))
    };
    let environment = [("RAROG_TEST_HOST", Path::new("127.0.0.1")), ("RAROG_TEST_WORD", Path::new(PASSWORD))];
    for (name, password) in [
        ("variable", "password: \"${RAROG_TEST_WORD}\"".to_owned()),
        ("file", format!("password_file: \"{}\"", file.display())),
    ] {
        let mut process = start(broker.directory(), name, &connector(&password), &environment);
        process.wait_for_stderr("(in): connected", TIMEOUT);
        let output = stop(process, 0);
        assert!(output.contains("${RAROG_TEST_HOST}:") && !output.contains("127.0.0.1"), "{output}");
    }
    for (name, password, missing) in [
        ("no-variable", "password: \"${RAROG_TEST_NONE}\"", "RAROG_TEST_NONE is not set"),
        ("no-file", "password_file: \"no/such/file\"", "no/such/file"),
    ] {
        let mut process = start(broker.directory(), name, &connector(password), &environment);
        assert_eq!(process.wait(TIMEOUT).code(), Some(2), "{}", process.stderr());
        let output = process.stderr();
        assert!(output.contains("connector broker: password") && output.contains(missing), "{output}");
    }
}

#[needs(Mosquitto)]
#[test]
fn topics_mix_variables_and_fields() {
    let broker = Broker::start();
    let text = format!(
        "connector broker = mqtt(host: \"127.0.0.1\", port: {})\nstream Out = Reading\n    \
         .from(broker, topic: \"${{RAROG_TEST_SITE}}/{{sensor}}\")\n    .to(broker, topic: \"out/${{RAROG_TEST_SITE}}/{{sensor}}\")\n",
        broker.port()
    );
    let mut process = start(broker.directory(), "site", &text, &[("RAROG_TEST_SITE", Path::new("plant/hall"))]);
    process.wait_for_stderr("(in): connected", TIMEOUT);
    let observer = Observer::subscribe(&broker.uri(), "judge", "out/#", 1);
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    publisher.publish("plant/hall/s1", 1, r#"{"celsius":20}"#);
    publisher.finish();
    observer.wait_for(1, TIMEOUT);
    assert_eq!(&*observer.seen()[0].topic, "out/plant/hall/s1");
    stop(process, 0);
}

#[test]
fn url_secret_is_not_logged() {
    let directory = Scratch::new("secrets");
    let web = Web::start(0, |_| "400 Bad Request");
    let port = free_port();
    let text = format!(
        "connector door = http(port: {port})\nconnector hook = http(url: \"http://127.0.0.1:{}/${{RAROG_TEST_WORD}}/in\")\n\
         stream Out = Reading\n    .from(door)\n    .to(hook)\n",
        web.port
    );
    let mut process = start(&directory, "hook", &text, &[("RAROG_TEST_WORD", Path::new(PASSWORD))]);
    process.wait_for_stderr("listening", TIMEOUT);
    let response = read(&mut post(port, "/", r#"{"event_type":"Reading","n":1}"#)).expect("it answers");
    assert!(response.start_line.contains("200"), "{response:?}");
    assert!(web.requests()[0].start_line.starts_with(&format!("POST /{PASSWORD}/in ")), "{:?}", web.requests());
    let output = stop(process, 0);
    assert!(output.contains(": the server answered 400") && !output.contains(PASSWORD), "{output}");
}

/// Returns the files under `folder` that contain `text`.
fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("it can be read").flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes())) {
            found.push(path);
        }
    }
    found
}

#[needs(Mosquitto)]
#[test]
fn secrets_stay_on_workers() {
    let broker = broker_with_password();
    let directory = Scratch::new("secrets");
    let secrets = Scratch::new("secrets");
    fs::write(secrets.join("plant"), PASSWORD).expect("it is writable");
    let [coordinator, worker] = [free_port(), free_port()];
    let url = format!("http://127.0.0.1:{coordinator}");
    let text = |path: PathBuf| path.to_str().expect("text").to_owned();
    let state = text(directory.join("worker"));
    let data = text(directory.join("coordinator"));
    let ports = [coordinator, worker].map(|port| port.to_string());
    let _coordinator =
        Process::rarog(&directory, "coordinator", &["coordinator", "--port", &ports[0], "--raft-data-dir", &data]);
    let secrets_dir = text(secrets.to_path_buf());
    let server = ["server", "--port", &ports[1], "--coordinator", &url, "--state-dir", &state];
    let server = [&server[..], &["--secrets-dir", &secrets_dir]].concat();
    let environment = [("RAROG_SECRET_WORD", Path::new(PASSWORD)), ("RAROG_TEST_WORD", Path::new(PASSWORD))];
    let worker = Process::rarog_with(&directory, "worker", &server, &environment);
    let call = |name: &str, arguments: &[&str]| {
        let mut process = Process::rarog(&directory, name, &[arguments, &["--coordinator", &url]].concat());
        (process.wait(TIMEOUT).code(), process.stdout() + &process.stderr())
    };
    wait_until("the worker is ready", TIMEOUT, || {
        let (code, output) = call("workers", &["workers"]);
        (code == Some(0) && output.contains("ready")).then_some(())
    });

    let address = format!("mqtt://falcon:${{RAROG_SECRET_WORD}}@127.0.0.1:{}", broker.port());
    assert_eq!(call("add", &["connectors", "add", "plant", &address]).0, Some(0));
    let declared = format!(
        "connector broker = mqtt(host: \"127.0.0.1\", port: {}, username: \"falcon\", password_file: \"plant\")",
        broker.port()
    );
    for (name, text) in
        [("by_file", between_topics(&declared)), ("by_variable", between_topics("").replace("(broker", "(plant"))]
    {
        let path = program::write(&directory, name, &text);
        let path = path.to_str().expect("text");
        let (code, output) = call(name, &["deploy", path, "--group", name, "--wait"]);
        assert_eq!(code, Some(0), "{output}\n{}", worker.stdout());
    }
    let (_, shown) = call("shown", &["connectors", "--json"]);
    assert!(shown.contains("${RAROG_SECRET_WORD}"), "{shown}");
    let answers = ["/api/v1/cluster/connectors", "/api/v1/cluster/pipeline-groups"]
        .map(|path| Rest::at(coordinator).get(path).expect("it answers").body);
    assert!(answers.iter().all(|response| !response.contains(PASSWORD)), "{answers:?}");

    // Secrets that a deployed program may not read.
    for (name, password, reason) in [
        ("other", "password: \"${RAROG_TEST_WORD}\"", "RAROG_SECRET_"),
        ("outside", "password_file: \"../worker.out\"", "--secrets-dir"),
    ] {
        let text =
            between_topics(&format!("connector broker = mqtt(host: \"127.0.0.1\", username: \"u\", {password})"));
        let path = program::write(&directory, name, &text);
        let (code, output) =
            call(name, &["deploy", path.to_str().expect("text"), "--group", name, "--wait", "--timeout", "20s"]);
        assert!(code == Some(1) && output.contains(reason), "{code:?} {output}");
    }
    assert_eq!(files_with(&directory, PASSWORD), Vec::<PathBuf>::new());
}
