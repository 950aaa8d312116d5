//! Tests of the servers' startup checks and warnings about access control.

use crate::cli::process::{self, Finished};
use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// Starts a server with only the given `RAROG_*` and `VARPULIS_*` variables.
fn start(scratch: &Scratch, args: &[&str], variables: &[(&str, &str)]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("RAROG_") || name.starts_with("VARPULIS_")) {
        command.env_remove(name);
    }
    command.args(args).args(["--port", "0"]).current_dir(scratch.path("")).env("XDG_CONFIG_HOME", scratch.path(""));
    let streams = command.envs(variables.iter().copied()).stdin(Stdio::null());
    streams.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
}

/// Runs a server that is expected to exit.
fn server(scratch: &Scratch, args: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut child = start(scratch, args, variables);
    let stdout = process::drain(child.stdout.take().expect("it is piped"));
    let stderr = process::drain(child.stderr.take().expect("it is piped"));
    process::finish(child, &args.join(" "), &stdout, &stderr).expect("it ends by itself")
}

#[test]
fn empty_key_is_rejected_from_any_source() {
    let scratch = Scratch::new("empty-key");
    for command in ["coordinator", "server"] {
        let says = ["--api-key", "RAROG_API_KEY", "is empty"];
        for key in ["", " "] {
            server(&scratch, &[command, "--api-key", key], &[]).exits(2).stderr_has(&says);
            let own = format!("RAROG_{}_API_KEY", command.to_uppercase());
            for variable in ["RAROG_API_KEY", &own, "VARPULIS_API_KEY"] {
                server(&scratch, &[command], &[(variable, key)]).exits(2).stderr_has(&says);
            }
            let options = scratch.file("options.toml", format!("[{command}]\napi-key = \"{key}\"\n"));
            server(&scratch, &[command, "--config", &options], &[]).exits(2).stderr_has(&says);
        }
    }
    let none = scratch.file("keys.json", r#"{"keys": []}"#);
    server(&scratch, &["coordinator", "--api-keys", &none], &[]).exits(2).stderr_has(&["keys.json", "has no keys"]);
}

/// Returns a server's log up to the line that contains `is_up`.
fn startup_log(scratch: &Scratch, args: &[&str], variables: &[(&str, &str)], is_up: &str) -> Vec<String> {
    let mut child = start(scratch, args, variables);
    let log = BufReader::new(child.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut lines = Vec::new();
    for line in log {
        lines.push(line);
        if lines.last().is_some_and(|line| line.contains(is_up)) {
            break;
        }
    }
    child.kill().and_then(|()| child.wait()).expect("it runs");
    assert!(lines.last().is_some_and(|line| line.contains(is_up)), "{lines:#?}");
    lines
}

#[test]
fn servers_warn_without_key() {
    let scratch = Scratch::new("no-key");
    for (command, is_up) in [("coordinator", "coordinator listens"), ("server", "the worker is up")] {
        for (key, says) in [(None, true), (Some("hush"), false)] {
            let variables: Vec<_> = key.map(|key| ("RAROG_API_KEY", key)).into_iter().collect();
            let lines = startup_log(&scratch, &[command], &variables, is_up);
            let warnings = lines.iter().filter(|line| line.contains("no key is configured")).count();
            assert_eq!(warnings, usize::from(says), "{command}: {lines:#?}");
        }
    }
}

#[test]
fn workers_log_unrestricted_access() {
    let scratch = Scratch::new("no-limits");
    let limits = [("RAROG_ALLOW_FILES", "."), ("RAROG_ALLOW_HOSTS", "a,b:1"), ("RAROG_ALLOW_LISTEN", "none")];
    let options = ["--allow-files", "--allow-hosts", "--allow-listen"];
    for given in 0..=limits.len() {
        let lines = startup_log(&scratch, &["server"], &limits[..given], "the worker is up");
        let notices: Vec<&String> = lines.iter().filter(|line| line.contains("--allow")).collect();
        assert_eq!(notices.len(), usize::from(given < limits.len()), "{lines:#?}");
        for (at, option) in options.iter().enumerate() {
            assert_eq!(notices.iter().any(|line| line.contains(option)), at >= given, "{option}: {lines:#?}");
        }
    }
    for (variable, option) in limits.iter().map(|(variable, _)| variable).zip(options) {
        // An empty list must not be treated as unset.
        server(&scratch, &["server"], &[(variable, "")]).exits(2).stderr_has(&[option]);
    }
}

#[test]
fn events_cannot_forge_worker_log_lines() {
    let scratch = Scratch::new("forged-log");
    scratch.file("in.jsonl", "{\"event_type\":\"E\",\"name\":\"n\\n2026 ERROR FORGED\\u001b]0;title\\u0007\"}\n");
    let program = "connector f = file(path: \"in.jsonl\")\nevent E:\n    name: str\nstream S = E\n    .from(f)\n    \
                   .log(message: name)\n    .print(name)\n";
    let program = scratch.file("p.vpl", program);
    let folder = scratch.path("");
    let mut child = start(&scratch, &["server", "--workdir", &folder, "--state-dir", &scratch.path("state")], &[]);
    let mut log = BufReader::new(child.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let up = log.find(|line| line.contains("the worker is up")).expect("it comes up");
    let address = up.split(' ').find_map(|word| word.strip_prefix("address=")).expect("it says where");
    rarog(&["apply", &program, "--server", address]).exits(0);
    let logged: Vec<String> = log.filter(|line| line.contains("FORGED")).take(2).collect();
    child.kill().and_then(|()| child.wait()).expect("it runs");
    assert_eq!(logged.len(), 2);
    for line in logged {
        assert!(line.contains(r"n\n2026 ERROR FORGED\u{1b}]0;title\u{7}"), "{line:?}");
    }
}
