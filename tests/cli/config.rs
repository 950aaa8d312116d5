//! Tests of configuration files. They need no cluster.

use crate::cli::process::Finished;
use crate::cli::scratch::Scratch;
use crate::cli::shown;
use std::fs;
use std::process::{Command, Stdio};

/// A home directory with a project configuration and a user configuration.
struct Place(Scratch);

impl Place {
    fn new(name: &str, project: &str, user: &str) -> Place {
        let scratch = Scratch::new(name);
        for folder in ["project/deep", "settings/rarog"] {
            fs::create_dir_all(scratch.path(folder)).expect("it can be made");
        }
        scratch.file("project/rarog.toml", project);
        scratch.file("settings/rarog/config.toml", user);
        Place(scratch)
    }

    /// Runs `rarog` in a folder of the project.
    fn rarog(&self, folder: &str, args: &[&str], variables: &[(&str, &str)]) -> Finished {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
        command.args(args).current_dir(self.0.path(folder)).stdin(Stdio::null());
        for name in ["RAROG_COORDINATOR", "RAROG_CONTEXT", "RAROG_CONTEXTS", "RAROG_API_KEY", "RAROG_CONFIG"] {
            command.env_remove(name);
        }
        command.env("XDG_CONFIG_HOME", self.0.path("settings")).envs(variables.iter().copied());
        let output = command.output().expect("it runs");
        let text = |bytes| String::from_utf8(bytes).expect("it is a text");
        Finished { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    /// Asserts that the command connects to `port`. Nothing listens there, so the error message shows the URL.
    #[track_caller]
    fn calls(&self, port: u16, args: &[&str], variables: &[(&str, &str)]) {
        self.rarog("project", args, variables).exits(3).says(&[&format!("http://127.0.0.1:{port}/")]);
    }
}

const PROJECT: &str = "[all]\ncoordinator = \"http://127.0.0.1:3\"\napi_key = \"hush\"\n\n[top]\nevery = \"2s\"\n";
const USER: &str =
    "[all]\ncoordinator = \"http://127.0.0.1:4\"\ntimeout = \"3s\"\n\n[coordinator]\nport = 9500\nraft = true\n";

#[test]
fn most_specific_setting_selects_cluster() {
    let place = Place::new("nearest", PROJECT, USER);
    let variable = [("RAROG_COORDINATOR", "http://127.0.0.1:5")];
    place.calls(3, &["ls"], &[]);
    place.calls(5, &["ls"], &variable);
    place.calls(6, &["ls", "--coordinator", "http://127.0.0.1:6"], &variable);
    place.calls(8, &["ls", "--server", "http://127.0.0.1:8"], &[]);
    let other = place.0.file("other.toml", "[ls]\ncoordinator = \"http://127.0.0.1:9\"\n");
    place.calls(9, &["ls", "--config", &other], &[]);
    place.calls(9, &["ls"], &[("RAROG_CONFIG", &other)]);
    place.rarog("project", &["context", "set", "plant"], &[]).exits(2).says(&["--coordinator"]);
    place.rarog("project", &["context", "set", "plant", "--coordinator", "http://127.0.0.1:33"], &[]).exits(0);
    place.calls(33, &["ls", "--context", "plant"], &[]);
    place.calls(33, &["ls"], &[("RAROG_CONTEXT", "plant")]);
    place.calls(3, &["ls"], &[]);
}

#[test]
fn config_show_reports_origins() {
    let place = Place::new("origin", PROJECT, USER);
    let home = place.0.path("");
    let show = |name: &str, args: &[&str], variables: &[(&str, &str)]| {
        let text = place.rarog("project/deep", &[&["config", "show"], args].concat(), variables).exits(0).stdout;
        assert!(!text.contains("hush"), "{text}");
        shown::check(&format!("config/{name}.txt"), &shown::settled(&text.replace(&home, "<home>/")));
    };
    show("files", &["--origin"], &[]);
    show("values", &["top"], &[]);
    let variables = [("VARPULIS_BIND", "::1"), ("RAROG_API_KEY", "hush")];
    show("coordinator", &["--origin", "coordinator", "--rate-limit", "5"], &variables);
    show("client", &["ls", "--watch", "--origin"], &variables[1..]);
    let json = place.rarog("project", &["config", "show", "--json"], &[]).exits(0).stdout;
    shown::check("json/config.txt", &shown::members(&json));
}

#[test]
fn config_errors_report_line() {
    let place = Place::new("wrong", "[coordinator]\nprot = 1\n", "");
    place.rarog("project", &["ls"], &[]).exits(2).says(&["rarog.toml:2: ", "no option prot", "did you mean port?"]);
    place.rarog("project", &["ls", "--help"], &[]).exits(0);
    let place = Place::new("value", "[coordinator]\nport = \"many\"\n", "");
    place.rarog("project", &["coordinator"], &[]).exits(2).says(&["'many'", "--port comes from rarog.toml:2"]);
    place.rarog("project", &["config", "show", "coordinator"], &[]).exits(2).says(&["'many'"]);
    place.rarog("project", &["ls", "--config", "none.toml"], &[]).exits(2).says(&["none.toml", "no such file"]);
}

#[test]
fn global_workers_setting_only_sets_run_threads() {
    let place = Place::new("workers", "[all]\nworkers = 3\n", "");
    let value = |command: &[&str], option: &str| {
        let shown = place.rarog("project", &[&["config", "show"], command].concat(), &[]).exits(0).stdout;
        let row = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).find(|row| row[0] == option);
        row.map(|row| row[1].to_owned())
    };
    assert_eq!(value(&["run", "p.vpl"], "threads").as_deref(), Some("3"));
    assert_eq!(value(&["deploy", "p.vpl"], "workers").as_deref(), Some("-"));
    assert_eq!(value(&["rescale", "p", "--replicas", "2"], "workers").as_deref(), Some("-"));
}
