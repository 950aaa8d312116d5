//! Runs programs in a temporary directory, and reads their results and dead letters.

use rarog_runtime::checkpoint::{Checkpoint, InputPosition, LivePosition};
use rarog_testkit::cluster::wait_until_with;
use rarog_testkit::{Broker, Process, Scratch};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_mins(4);

pub fn json_lines(text: &str) -> Vec<Value> {
    let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
    complete.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

pub fn data(process: &Process) -> Vec<Value> {
    json_lines(&process.stdout()).into_iter().map(|mut result| result["data"].take()).collect()
}

pub fn wait_for_data(process: &Process, count: usize) -> Vec<Value> {
    let enough = || Some(data(process)).filter(|data| data.len() >= count);
    wait_until_with(TIMEOUT, enough, || process.stdout() + &process.stderr()).0
}

pub fn stop(mut process: Process) -> String {
    process.signal("TERM");
    assert_eq!(process.wait(TIMEOUT).code(), Some(0), "{}", process.stderr());
    process.stderr()
}

pub fn with_broker(broker: &Broker, streams: &str) -> String {
    format!("connector broker = mqtt(host: \"127.0.0.1\", port: {})\n{streams}", broker.port())
}

/// A temporary directory. `DIR` in programs and options stands for it.
pub struct Directory(pub Scratch);

impl Directory {
    pub fn new() -> Directory {
        Directory(Scratch::new("directory"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Changes the input position in the checkpoints of `--checkpoint-dir DIR/state`, and stores each as a plain file.
    pub fn edit_positions(&self, edit: impl Fn(&mut LivePosition)) {
        let stored = fs::read_dir(self.path("state/program")).unwrap().flatten().map(|file| file.path());
        for path in stored.filter(|path| path.extension().is_some_and(|extension| extension == "checkpoint")) {
            let mut checkpoint = Checkpoint::read(&fs::read(&path).unwrap()).unwrap();
            let InputPosition::Live(position) = &mut checkpoint.manifest.input else { panic!("it is a live run") };
            edit(position);
            fs::write(path, checkpoint.bytes()).unwrap();
        }
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).expect("the directory is writable");
    }

    pub fn read(&self, name: impl AsRef<Path>) -> String {
        fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    /// Starts `rarog run`. Dead letters go to `dead.jsonl`.
    pub fn start(&self, program: &str, options: &str) -> Process {
        let filled = |text: &str| text.replace("DIR", &self.0.to_string_lossy());
        self.write("program.vpl", filled(program));
        let words = format!("run DIR/program.vpl --output jsonl --dead-letters DIR/dead.jsonl {options}");
        let words: Vec<String> = words.split_whitespace().map(filled).collect();
        Process::rarog(&self.0, "run", &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    pub fn connect(&self, program: &str, options: &str) -> Process {
        let mut process = self.start(program, options);
        process.wait_for_stderr("(in): connected", TIMEOUT);
        process
    }

    /// Runs to the end of the input.
    pub fn run(&self, program: &str, options: &str) -> Process {
        let mut process = self.start(program, options);
        assert_eq!(process.wait(TIMEOUT).code(), Some(0), "{}", process.stderr());
        process
    }

    /// Runs to the end of the input, and aborts and resumes after each checkpoint. Returns the standard output,
    /// without the lines that are repeated after a checkpoint. All results must differ.
    pub fn run_with_restarts(&self, program: &str, options: &str) -> String {
        self.run_with_rotating_options(program, &[options])
    }

    /// Like [`Directory::run_with_restarts`], but each restart uses the next options.
    pub fn run_with_rotating_options(&self, program: &str, options: &[&str]) -> String {
        let mut printed = String::new();
        for (attempt, options) in options.iter().cycle().enumerate() {
            let mut process = self.start(program, &format!("{options} --checkpoint-dir DIR/state --checkpoint-cut"));
            let code = process.wait(TIMEOUT).code();
            let piece = process.stdout();
            let repeated = piece.split_inclusive('\n').next().and_then(|first| printed.find(first));
            printed.replace_range(repeated.unwrap_or(printed.len()).., &piece);
            if code != Some(86) {
                assert!(code == Some(0) && attempt > 0, "piece {attempt}: {}", process.stderr());
                break;
            }
        }
        printed
    }

    /// Runs on recorded messages, given as topic and hex payload.
    pub fn replay<'m>(&self, streams: &str, messages: impl IntoIterator<Item = (&'m str, &'m String)>) -> Process {
        let line = |(topic, hex)| format!("{{\"@topic\":\"{topic}\",\"@payload_hex\":\"{hex}\"}}\n");
        self.write("input.jsonl", messages.into_iter().map(line).collect::<String>());
        self.run(&format!("connector broker = mqtt(host: \"127.0.0.1\")\n{streams}"), "--input DIR/input.jsonl")
    }

    /// Asserts that the dead letters have these reasons, and details that contain these texts.
    #[track_caller]
    pub fn assert_dead(&self, expected: &[(&str, &str)]) {
        let text = self.read("dead.jsonl");
        let letters = json_lines(&text);
        assert_eq!(letters.len(), expected.len(), "{text}");
        for (reason, detail) in expected {
            let fits = |letter: &Value| letter["reason"] == *reason && letter["detail"].to_string().contains(detail);
            assert!(letters.iter().any(fits), "no {reason} with {detail}:\n{text}");
        }
    }
}
