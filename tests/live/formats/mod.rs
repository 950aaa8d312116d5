//! Payload formats against independent implementations, and over real connectors.

mod binary;
mod files;
mod http;
mod influx;
mod mqtt;
mod sparkplug;

use rarog_mqtt_tests::broker::fresh_directory;
use rarog_mqtt_tests::cluster::wait_until_or_tell;
use rarog_mqtt_tests::{Broker, Process};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(240);
const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/live/formats");

/// Evaluates Python expressions in `peer.py`.
fn python(expressions: &[&str]) -> Vec<String> {
    let output = Command::new("/usr/bin/python3").arg(format!("{HERE}/peer.py")).args(expressions).output();
    let output = output.expect("Debian's Python is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect()
}

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits")).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn json_lines(text: &str) -> Vec<Value> {
    let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
    complete.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

fn data(process: &Process) -> Vec<Value> {
    json_lines(&process.stdout()).into_iter().map(|mut result| result["data"].take()).collect()
}

fn wait_for_data(process: &Process, count: usize) -> Vec<Value> {
    let enough = || Some(data(process)).filter(|data| data.len() >= count);
    wait_until_or_tell(PATIENCE, enough, || process.stdout() + &process.stderr()).0
}

fn stop(mut process: Process) -> String {
    process.signal("TERM");
    assert_eq!(process.wait(PATIENCE).code(), Some(0), "{}", process.stderr());
    process.stderr()
}

fn with_broker(broker: &Broker, streams: &str) -> String {
    format!("connector broker = mqtt(host: \"127.0.0.1\", port: {})\n{streams}", broker.port())
}

/// Returns the program of a section in docs/devices.md, with each of its addresses replaced.
fn documented(heading: &str, addresses: &[(&str, &str)]) -> String {
    let page = include_str!("../../../docs/devices.md");
    let section = page.split_once(&format!("\n## {heading}\n")).expect("the section exists").1;
    let program = section.split("```").nth(1).and_then(|block| block.strip_prefix("vpl\n")).expect("it has a program");
    let program = addresses.iter().fold(program.to_owned(), |program, (shown, local)| program.replace(shown, local));
    let mut connectors = program.lines().filter(|line| line.starts_with("connector"));
    assert!(connectors.all(|line| line.contains("127.0.0.1")), "a connector is not local:\n{program}");
    program
}

/// A temporary directory. `DIR` in programs and options stands for it.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Directory {
        Directory(fresh_directory())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the directory is writable");
    }

    fn read(&self, name: impl AsRef<Path>) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    /// Starts `rarog run`. Dead letters go to `dead.jsonl`.
    fn start(&self, program: &str, options: &str) -> Process {
        let filled = |text: &str| text.replace("DIR", &self.0.to_string_lossy());
        self.write("program.vpl", filled(program));
        let words = format!("run DIR/program.vpl --output jsonl --dead-letters DIR/dead.jsonl {options}");
        let words: Vec<String> = words.split_whitespace().map(filled).collect();
        Process::rarog(&self.0, "run", &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn connect(&self, program: &str, options: &str) -> Process {
        let mut process = self.start(program, options);
        process.wait_for_stderr("(in): connected", PATIENCE);
        process
    }

    /// Runs to the end of the input.
    fn run(&self, program: &str, options: &str) -> Process {
        let mut process = self.start(program, options);
        assert_eq!(process.wait(PATIENCE).code(), Some(0), "{}", process.stderr());
        process
    }

    /// Runs to the end of the input, and aborts and resumes after each checkpoint.
    fn run_in_pieces(&self, program: &str, options: &str) {
        for piece in 0.. {
            let mut process = self.start(program, &format!("{options} --checkpoint-dir DIR/state --checkpoint-cut"));
            match process.wait(PATIENCE).code() {
                Some(86) => {}
                code => return assert!(code == Some(0) && piece > 0, "piece {piece}: {}", process.stderr()),
            }
        }
    }

    /// Runs on recorded messages, given as topic and hex payload.
    fn replay<'m>(&self, streams: &str, messages: impl IntoIterator<Item = (&'m str, &'m String)>) -> Process {
        let line = |(topic, hex)| format!("{{\"@topic\":\"{topic}\",\"@payload_hex\":\"{hex}\"}}\n");
        self.write("input.jsonl", messages.into_iter().map(line).collect::<String>());
        self.run(&format!("connector broker = mqtt(host: \"127.0.0.1\")\n{streams}"), "--input DIR/input.jsonl")
    }

    /// Asserts that the dead letters have these reasons, and details that contain these texts.
    #[track_caller]
    fn assert_dead(&self, expected: &[(&str, &str)]) {
        let text = self.read("dead.jsonl");
        let letters = json_lines(&text);
        assert_eq!(letters.len(), expected.len(), "{text}");
        for (reason, detail) in expected {
            let fits = |letter: &Value| letter["reason"] == *reason && letter["detail"].to_string().contains(detail);
            assert!(letters.iter().any(fits), "no {reason} with {detail}:\n{text}");
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}
