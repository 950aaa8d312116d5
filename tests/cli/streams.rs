//! Closed pipes and signals in runs that do not terminate on their own.

use crate::cli::checkout;
use crate::cli::ports::free_port;
use crate::cli::process::{self, LIMIT, drain, finish};
use crate::cli::scratch::Scratch;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Instant;

fn start(args: &[&str]) -> Child {
    process::start(checkout(), &args.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("it starts")
}

const READING: &str =
    "{\"type\":\"Reading\",\"at\":\"2026-01-01T08:00:35Z\",\"sensor\":\"s1\",\"room\":\"r\",\"celsius\":61.5}\n";

/// Feeds readings until the pipe is closed.
fn feed(child: &mut Child) {
    let mut stdin = child.stdin.take().expect("stdin is piped");
    thread::spawn(move || while stdin.write_all(READING.repeat(100).as_bytes()).is_ok() {});
}

#[test]
fn run_exits_cleanly_on_closed_stdout() {
    let mut child = start(&["run", "examples/hot.vpl", "--input", "-"]);
    feed(&mut child);
    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped"));
    let mut line = String::new();
    lines.read_line(&mut line).expect("a result");
    assert!(line.contains("\"Hot\""), "{line}");
    drop(lines);
    let (send, nothing) = channel();
    send.send(Vec::new()).expect("the receiver is here");
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    let finished = finish(child, "run", &nothing, &stderr).expect("it ends").exits(0);
    assert!(!finished.stderr.contains("panicked") && !finished.stderr.contains("rror"), "{}", finished.stderr);
}

#[test]
fn run_survives_closed_stderr() {
    let mut child = start(&["run", "examples/hot.vpl", "--input", "-"]);
    drop(child.stderr.take());
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(format!("{READING}no JSON\n{READING}").as_bytes()).expect("the run reads");
    drop(stdin);
    let (send, nothing) = channel();
    send.send(Vec::new()).expect("the receiver is here");
    let stdout = drain(child.stdout.take().expect("stdout is piped"));
    let finished = finish(child, "run", &stdout, &nothing).expect("it ends").exits(0);
    assert_eq!(finished.stdout.lines().filter(|line| line.contains("\"Hot\"")).count(), 2, "{}", finished.stdout);
}

#[test]
fn generate_exits_cleanly_on_closed_stdout() {
    let mut child = start(&["generate", "--rate", "100000"]);
    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped"));
    lines.read_line(&mut String::new()).expect("an event");
    drop(lines);
    let (send, nothing) = channel();
    send.send(Vec::new()).expect("the receiver is here");
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    let finished = finish(child, "generate", &nothing, &stderr).expect("it ends").exits(0);
    assert_eq!(finished.stderr, "");
}

#[test]
fn signal_stops_run_with_summary() {
    for signal in ["INT", "TERM"] {
        let mut child = start(&["run", "examples/hot.vpl", "--input", "-"]);
        feed(&mut child);
        let mut stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let mut line = String::new();
        stdout.read_line(&mut line).expect("a result");
        let stdout = drain(stdout);
        let stderr = drain(child.stderr.take().expect("stderr is piped"));
        process::signal(child.id(), signal);
        let finished = finish(child, "run", &stdout, &stderr).expect("it ends").exits(0);
        let finished = finished.stderr_has(&["out ", "1 open window discarded"]);
        assert!(!finished.stdout.contains("\"Rooms\""), "an open window is counted, not emitted: {}", finished.stderr);
    }
}

#[test]
fn signal_interrupts_long_evaluation() {
    let scratch = Scratch::new("long-evaluation");
    let program = "fn long(x: int) -> int:\n    var n = x\n    for i in 0..19000000:\n        n := n + 1\n    return n\n\
                   stream S = E .print(v) .emit(v: long(v))\n";
    let events: String = (0..1000).map(|v| format!("E {{ v: {v} }}\n")).collect();
    let mut child = start(&["run", &scratch.file("long.vpl", program), "--input", &scratch.file("e.evt", events)]);
    let mut stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
    let mut line = String::new();
    // All events are printed before the first one is evaluated.
    while line.trim() != "999" {
        line.clear();
        assert!(stderr.read_line(&mut line).expect("it is text") > 0, "it has ended");
    }
    signal(&child, &["TERM"]);
    let stdout = drain(child.stdout.take().expect("stdout is piped"));
    finish(child, "run", &stdout, &drain(stderr))
        .expect("it ends")
        .exits(0)
        .stderr_has(&["long: still busy after 7 s"]);
}

/// Sends signals to a process in quick succession.
fn signal(child: &Child, signals: &[&str]) {
    let commands: String = signals.iter().map(|signal| format!("kill -{signal} {}; ", child.id())).collect();
    assert!(Command::new("sh").args(["-c", &commands]).status().expect("there is a shell").success());
}

/// Sends two signals back to back and asserts that the process exits with 0 and prints `message`.
fn assert_graceful_exit(
    child: Child,
    stdout: impl Read + Send + 'static,
    stderr: impl Read + Send + 'static,
    message: &str,
) {
    let stdout = drain(stdout);
    let stderr = drain(stderr);
    signal(&child, &["TERM", "INT"]);
    let finished = finish(child, message, &stdout, &stderr).expect("it ends").exits(0);
    assert!(finished.stderr.contains(message) || finished.stdout.contains(message), "{finished:?}");
}

#[test]
fn simultaneous_signals_count_as_one() {
    let mut run = start(&["run", "examples/hot.vpl", "--input", "-"]);
    feed(&mut run);
    let mut results = BufReader::new(run.stdout.take().expect("stdout is piped"));
    results.read_line(&mut String::new()).expect("a result");
    let stderr = run.stderr.take().expect("stderr is piped");
    assert_graceful_exit(run, results, stderr, "1 open window discarded");

    let state = Scratch::new("signals");
    let mut server = start(&["server", "--port", "0", "--state-dir", &state.path("")]);
    let mut log = BufReader::new(server.stdout.take().expect("stdout is piped"));
    log.read_line(&mut String::new()).expect("it says that it is up");
    let stderr = server.stderr.take().expect("stderr is piped");
    assert_graceful_exit(server, log, stderr, "a second signal exits immediately");
}

#[test]
fn second_signal_exits_immediately() {
    let scratch = Scratch::new("later-signal");
    let unused_port = free_port();
    let program = format!(
        "connector f = file(path: \"{}\")\nconnector h = http(url: \"http://127.0.0.1:{unused_port}\")\n\
         stream S = Reading .from(f) .to(h)\n",
        scratch.file("in.jsonl", READING)
    );
    let mut child = start(&["run", &scratch.file("p.vpl", program)]);
    let mut stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
    let mut wait_for = |words: &str| {
        let mut line = String::new();
        while !line.contains(words) {
            line.clear();
            assert!(stderr.read_line(&mut line).expect("it is text") > 0, "it does not say {words}");
        }
    };
    wait_for("trying again");
    signal(&child, &["TERM"]);
    wait_for("a second signal exits immediately");
    let deadline = Instant::now() + LIMIT;
    while child.try_wait().expect("it was started").is_none() {
        assert!(Instant::now() < deadline, "it does not end");
        signal(&child, &["TERM"]);
    }
    assert_eq!(child.wait().expect("it was started").code(), Some(130));
}

#[test]
fn slow_input_results_are_not_buffered() {
    let mut child = start(&["run", "examples/hot.vpl", "--input", "-"]);
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(READING.as_bytes()).expect("it reads");
    let stdout = child.stdout.take().expect("stdout is piped");
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    let (send, first) = channel();
    let rest = thread::spawn(move || {
        let mut stdout = BufReader::new(stdout);
        let mut line = String::new();
        drop(stdout.read_line(&mut line));
        drop(send.send(line));
        drain(stdout)
    });
    // The input is still open: the result must not wait for its end.
    let line = first.recv_timeout(LIMIT).expect("a result while the input is open");
    assert!(line.contains("\"Hot\""), "{line}");
    drop(stdin);
    let stdout = rest.join().expect("the reader does not panic");
    let finished = finish(child, "run", &stdout, &stderr).expect("it ends").exits(0);
    assert_eq!(finished.stdout, "", "one reading is no result of Rooms");
}
