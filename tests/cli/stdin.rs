//! The `stdin()` connector: a pipe is a live source, and a redirected file is a file.

use crate::cli::process::{self, LIMIT};
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, rarog_with};
use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

fn program(scratch: &Scratch, parameters: &str) -> String {
    let stream = format!("stream S = Line .from(input{parameters}) .emit(value, at: millis(event_time()))");
    scratch.file("p.vpl", format!("connector input = stdin()\n{stream}\n"))
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as u64
}

fn data(line: &str) -> Value {
    serde_json::from_str::<Value>(line).expect("JSON")["data"].take()
}

fn times(output: &str) -> Vec<Value> {
    output.lines().map(|line| data(line)["at"].take()).collect()
}

#[test]
fn piped_lines_are_unbuffered_and_use_arrival_time() {
    let scratch = Scratch::new("stdin-live");
    for (parameters, line, value) in [
        ("", r#"{"value":"up"}"#, "up"),
        (r#", format: "text""#, "up", "up"),
        (r#", format: "text""#, "[INFO] up, ready", "[INFO] up, ready"),
        (r#", format: "evt""#, r#"Line { value: "up" }"#, "up"),
        (r#", fields: ["host", "value"]"#, "db,up", "up"),
    ] {
        let mut child = process::start(checkout(), &["run".into(), program(&scratch, parameters)]).expect("it starts");
        let mut stdin = child.stdin.take().expect("stdin is piped");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (send, outputs) = channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| send.send(line)));
        for _ in 0..2 {
            let written = now_ms();
            writeln!(stdin, "{line}").expect("the run reads");
            let output = data(&outputs.recv_timeout(LIMIT).unwrap_or_else(|_| panic!("no output for {line}")));
            assert_eq!(output["value"], value);
            assert!(output["at"].as_u64().is_some_and(|at| (written..=now_ms()).contains(&at)), "{line}: {output}");
        }
        drop(stdin);
        assert!(child.wait().expect("it ends with its input").success());
    }
}

#[test]
fn stdin_replay_keeps_event_times() {
    let scratch = Scratch::new("stdin-replay");
    let json = program(&scratch, "");
    let lines = "{\"value\":1}\n{\"ts\":5000}\n{\"value\":2}\n";
    let file = File::open(scratch.file("in.jsonl", lines)).expect("it was written");
    let redirected = Command::new(env!("CARGO_BIN_EXE_rarog")).args(["run", &json]).stdin(file).output();
    assert_eq!(times(&String::from_utf8_lossy(&redirected.expect("it runs").stdout)), [0, 5000, 5000]);
    assert_eq!(times(&rarog_with(&["run", &json, "--input", "-"], lines).exits(0).stdout), [0, 5000, 5000]);
    assert_eq!(times(&rarog_with(&["run", &json], "{\"ts\":5000}\n").exits(0).stdout), [5000]);
    let evt = program(&scratch, r#", format: "evt""#);
    let batches = "BATCH 0\nLine { value: 1 }\nBATCH 7\nLine { value: 2 }\n";
    assert_eq!(times(&rarog_with(&["run", &evt], batches).exits(0).stdout), [0, 7]);
}

#[test]
fn repeated_hour_follows_the_order_of_a_pipe() {
    let scratch = Scratch::new("repeated-hour");
    let program = "connector pipe = stdin()\nconnector out = console()\nevent R: at: timestamp\n\
                   stream S = R .from(pipe, format: \"csv\", time_zone: \"Europe/Berlin\", repeated_hour: \"in_order\") .to(out)\n";
    let program = scratch.file("program.vpl", program);
    let rows = "at\n2026-10-25 02:30\n2026-10-25 02:00\n";
    let stdout = rarog_with(&["run", &program], rows).exits(0).stdout;
    assert!(stdout.contains(r#""at":"2026-10-25T01:00:00Z""#) && !stdout.contains("T00:00:00Z"), "{stdout}");
    rarog_with(&["run", &program, "--sort"], rows).exits(2).stderr_has(&["repeated_hour:"]);
}
