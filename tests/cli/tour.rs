//! Executes `docs/operate/tour.md` and checks each command's exit code and output, ignoring values that differ between
//! runs.
//!
//! `BLESS=1 ./test cli::tour` rewrites the output. In the document:
//! - a `vpl PATH` block is a file in the working directory;
//! - a `console` block has commands (after `$ `, continued after `> `) and their output. All run in one shell;
//! - a command exits with 0, or with N if it has the comment `# exit code N`;
//! - `topology` and `status` are retried until their output matches.
//!
//! The document's ports 910x and 900x are replaced with free ones, and its Kafka broker with a private one.

use crate::cli::checkout;
use crate::cli::process::{LIMIT, drain, kill_group};
use crate::cli::scratch::Scratch;
use rarog_testkit::ports;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Commands whose output is eventually consistent, so they are retried.
const RETRIED_COMMANDS: [&str; 2] = ["rarog topology", "rarog status"];
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Terminates a command's output. The exit code follows.
const END: char = '\u{1}';

/// A shell that runs commands sequentially. Dropping it kills all its children.
struct Shell {
    child: Child,
    lines: Receiver<String>,
    /// Pairs of documented and actual port prefixes.
    ports: [(&'static str, String); 2],
    replacements: Vec<(String, String)>,
}

impl Shell {
    fn start(folder: &Path) -> Shell {
        let binary = Path::new(env!("CARGO_BIN_EXE_rarog")).parent().expect("it is in a folder").display();
        let path = format!("{binary}:{}", std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("bash");
        command.args(["--noprofile", "--norc"]).current_dir(folder).env("PATH", path).env("HOME", folder);
        for (variable, _) in std::env::vars().filter(|(name, _)| name.starts_with("RAROG_") || name.starts_with("XDG_"))
        {
            command.env_remove(variable);
        }
        let streams = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = streams.process_group(0).spawn().expect("there is a bash");
        drop(drain(child.stderr.take().expect("it is piped")));
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let (send, lines) = channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| send.send(line)));
        let coordinators = free_ports(1100 + (std::process::id() % 1000) as u16);
        let workers = free_ports(coordinators + 1);
        Shell {
            child,
            lines,
            ports: [("910", coordinators.to_string()), ("900", workers.to_string())],
            replacements: Vec::new(),
        }
    }

    fn replaced(&self, text: String) -> String {
        self.replacements.iter().fold(text, |text, (shown, used)| text.replace(shown, used))
    }

    /// Runs a command and returns its combined stdout and stderr, and its exit code.
    fn run(&mut self, command: &str) -> (String, i32) {
        let here = self.ports.iter().fold(command.to_owned(), |text, (there, here)| text.replace(there, here));
        let here = self.replaced(here);
        let script = format!("{{ {here}\n}} < /dev/null 2>&1\nprintf '{END}%s\\n' $?\n");
        let stdin = self.child.stdin.as_mut().expect("it is piped");
        stdin.write_all(script.as_bytes()).expect("the shell reads");
        let mut shown = String::new();
        loop {
            let line = self.lines.recv_timeout(LIMIT).unwrap_or_else(|_| panic!("$ {command}\ndoes not end:\n{shown}"));
            // Skip bash's own message about a killed job.
            if line.starts_with("bash: line ") && line.contains(" Killed ") {
                continue;
            }
            let (text, code) = line.split_once(END).map_or((line.as_str(), None), |(text, code)| (text, Some(code)));
            if code.is_none() || !text.is_empty() {
                let there =
                    |text: String, (there, here): &(&str, String)| text.replace(&address(here), &address(there));
                shown += &(self.ports.iter().fold(text.to_owned(), there) + "\n");
            }
            if let Some(code) = code {
                return (shown, code.parse().expect("a number"));
            }
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The shell leads a process group that contains all its children.
        kill_group(self.child.id());
        _ = self.child.wait();
    }
}

fn address(port: &str) -> String {
    format!("127.0.0.1:{port}")
}

/// Reserves three ports that end in 1, 2 and 3, below the ephemeral range, and returns their common prefix.
fn free_ports(from: u16) -> u16 {
    let is_free = |start: u16| (1..=3).all(|last| ports::reserve(start * 10 + last));
    (from..3200).find(|start| is_free(*start)).expect("ports are free")
}

/// The document with the actual output filled in.
struct Transcript {
    normalize: fn(&str) -> Vec<String>,
    text: String,
    /// Commands with an unexpected exit code.
    failed: String,
    /// Commands with unexpected output.
    differ: String,
}

impl Transcript {
    fn command(&mut self, shell: &mut Shell, typed: &str, before: &str) {
        let command = typed[2..].replace("\n> ", "\n");
        let expected = typed.rsplit_once("# exit code ").map_or(Ok(0), |(_, code)| code.trim().parse());
        let normalize = self.normalize;
        let is_expected =
            |(shown, code): &(String, i32)| expected == Ok(*code) && normalize(shown) == normalize(before);
        let began = Instant::now();
        let mut ended = shell.run(&command);
        while !is_expected(&ended)
            && RETRIED_COMMANDS.iter().any(|look| command.contains(look))
            && began.elapsed() < RETRY_TIMEOUT
        {
            ended = shell.run(&command);
        }
        // Shown if the test fails, or with --nocapture.
        println!("{:6} ms  {typed}", began.elapsed().as_millis());
        let (shown, code) = &ended;
        if expected != Ok(*code) {
            _ = write!(self.failed, "{typed}\nends with {code}:\n{shown}\n");
        } else if !is_expected(&ended) {
            _ = write!(self.differ, "{typed}\nshows\n{shown}\nand not\n{before}\n");
        }
        self.text += &format!("{typed}\n{shown}");
    }

    /// Runs a `console` block, given without its fences.
    fn session(&mut self, shell: &mut Shell, block: &str) {
        let mut lines = block.lines().peekable();
        while let Some(first) = lines.next() {
            assert!(first.starts_with("$ "), "a command begins with $: {first}");
            let mut typed = first.to_owned();
            while let Some(more) = lines.next_if(|line| line.starts_with("> ")) {
                typed += &format!("\n{more}");
            }
            let mut before = String::new();
            while let Some(line) = lines.next_if(|line| !line.starts_with("$ ")) {
                before += &format!("{line}\n");
            }
            self.command(shell, &typed, &before);
        }
    }
}

/// Normalizes output: drops units and words with digits, then sorts and deduplicates the lines.
fn stable(shown: &str) -> Vec<String> {
    let units = ["-", "ms", "s", "B", "kB", "MB", "%"];
    let changes = |word: &str| units.contains(&word) || word.chars().any(|c| c.is_ascii_digit());
    let line = |line: &str| line.split_whitespace().filter(|word| !changes(word)).collect::<Vec<_>>().join(" ");
    let mut lines: Vec<String> = shown.lines().map(line).collect();
    lines.sort();
    lines.dedup();
    lines
}

#[needs(Curl)]
#[test]
fn tour_matches_actual_output() {
    run_page("docs/operate/tour.md", stable);
    // In the same test, because concurrent shells could choose the same ports.
    run_page("docs/start/going-live.md", |output| vec![output.replace(|c: char| c.is_ascii_digit(), "")]);
}

#[test]
fn first_tutorial_has_the_documented_output() {
    run_page("docs/start/first-rule.md", without_timings);
}

#[test]
fn rule_change_guide_has_the_documented_output() {
    run_page("docs/guides/changing-rules.md", without_timings);
}

#[cfg(all(feature = "kafka", feature = "parquet"))]
#[needs(Kafka, DuckDb)]
#[test]
fn backtesting_guide_has_the_documented_output() {
    let kafka = rarog_testkit::log_servers::LogServer::own_kafka();
    kafka.call("create", serde_json::json!(["pay", 1, {}]));
    let python = rarog_testkit::Tool::DuckDb.file("python");
    let replacements = [("localhost:9092", &*kafka.address), ("python ", &format!("{} ", python.display()))];
    run_page_with("docs/guides/backtesting.md", without_timings, &replacements);
}

/// Removes the duration and rate of a run, and the number and age of a checkpoint.
fn without_timings(output: &str) -> Vec<String> {
    let normalize = |line: &str| match line.split_once("resuming from checkpoint") {
        Some((pipeline, _)) => pipeline.into(),
        None if line.ends_with("events/s") => line.split(", ").take(4).collect(),
        None => line.into(),
    };
    output.lines().map(normalize).collect()
}

fn run_page(page: &str, normalize: fn(&str) -> Vec<String>) {
    run_page_with(page, normalize, &[]);
}

/// The replacements apply to files and commands.
pub fn run_page_with(page: &str, normalize: fn(&str) -> Vec<String>, replacements: &[(&str, &str)]) {
    let document = fs::read_to_string(checkout().join(page)).expect("the tour");
    let scratch = Scratch::new(&page.replace(['/', '.'], "-"));
    let mut shell = Shell::start(Path::new(&scratch.path("")));
    shell.replacements = replacements.iter().map(|(shown, used)| (shown.to_string(), used.to_string())).collect();
    let mut transcript = Transcript { normalize, text: String::new(), failed: String::new(), differ: String::new() };
    for (index, part) in document.split("```").enumerate() {
        transcript.text += if index > 0 { "```" } else { "" };
        match part.split_once('\n') {
            Some(("console", block)) if index % 2 == 1 => {
                transcript.text += "console\n";
                transcript.session(&mut shell, block);
            }
            Some((kind, content)) if index % 2 == 1 && kind.contains(' ') => {
                let path = scratch.path(kind.split_once(' ').expect("checked above").1);
                fs::create_dir_all(Path::new(&path).parent().expect("it is in a folder")).expect("it can be made");
                let content = content.replace("port: 900", &format!("port: {}", shell.ports[1].1));
                fs::write(path, shell.replaced(content)).expect("the folder is writable");
                transcript.text += part;
            }
            _ => transcript.text += part,
        }
    }
    assert!(transcript.failed.is_empty(), "{}", transcript.failed);
    if std::env::var_os("BLESS").is_some_and(|value| value == "1") {
        fs::write(checkout().join(page), &transcript.text).expect("the document can be written");
        return;
    }
    assert!(transcript.differ.is_empty(), "BLESS=1 writes {page} anew\n{}", transcript.differ);
}

#[test]
fn comparison_ignores_numbers_and_units() {
    assert_eq!(stable("hot  12 ms  -\ncold  3\n"), stable("cold  -\nhot  1.5 s  4\n"));
    assert_ne!(stable("hot  running\n"), stable("hot  moving\n"));
}
