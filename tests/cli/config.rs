//! Tests of configuration files. They need no cluster.

use crate::cli::process::Finished;
use crate::cli::scratch::Scratch;
use crate::cli::shown;
use std::fs;
use std::process::{Command, Stdio};

/// A home directory with a project configuration and a user configuration.
struct ConfigHome(Scratch);

impl ConfigHome {
    fn new(name: &str, project: &str, user: &str) -> ConfigHome {
        let scratch = Scratch::new(name);
        for folder in ["project/deep", "settings/rarog"] {
            fs::create_dir_all(scratch.path(folder)).expect("it can be made");
        }
        scratch.file("project/rarog.toml", project);
        scratch.file("settings/rarog/config.toml", user);
        ConfigHome(scratch)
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
    fn assert_connects_to(&self, port: u16, args: &[&str], variables: &[(&str, &str)]) {
        self.rarog("project", args, variables).exits(3).stderr_has(&[&format!("http://127.0.0.1:{port}/")]);
    }
}

const PROJECT: &str = "[all]\ncoordinator = \"http://127.0.0.1:3\"\napi_key = \"hush\"\n\n[top]\nevery = \"2s\"\n";
const USER: &str =
    "[all]\ncoordinator = \"http://127.0.0.1:4\"\ntimeout = \"3s\"\n\n[coordinator]\nport = 9500\nraft = true\n";

#[test]
fn most_specific_setting_selects_cluster() {
    let config_home = ConfigHome::new("nearest", PROJECT, USER);
    let variable = [("RAROG_COORDINATOR", "http://127.0.0.1:5")];
    config_home.assert_connects_to(3, &["ls"], &[]);
    config_home.assert_connects_to(5, &["ls"], &variable);
    config_home.assert_connects_to(6, &["ls", "--coordinator", "http://127.0.0.1:6"], &variable);
    config_home.assert_connects_to(8, &["ls", "--server", "http://127.0.0.1:8"], &[]);
    let other = config_home.0.file("other.toml", "[ls]\ncoordinator = \"http://127.0.0.1:9\"\n");
    config_home.assert_connects_to(9, &["ls", "--config", &other], &[]);
    config_home.assert_connects_to(9, &["ls"], &[("RAROG_CONFIG", &other)]);
    config_home.rarog("project", &["context", "set", "plant"], &[]).exits(2).stderr_has(&["--coordinator"]);
    config_home.rarog("project", &["context", "set", "plant", "--coordinator", "http://127.0.0.1:33"], &[]).exits(0);
    config_home.assert_connects_to(33, &["ls", "--context", "plant"], &[]);
    config_home.assert_connects_to(33, &["ls"], &[("RAROG_CONTEXT", "plant")]);
    config_home.assert_connects_to(3, &["ls"], &[]);
}

#[test]
fn config_show_reports_origins() {
    let config_home = ConfigHome::new("origin", PROJECT, USER);
    let home = config_home.0.path("");
    let show = |name: &str, args: &[&str], variables: &[(&str, &str)]| {
        let text = config_home.rarog("project/deep", &[&["config", "show"], args].concat(), variables).exits(0).stdout;
        assert!(!text.contains("hush"), "{text}");
        shown::check(&format!("config/{name}.txt"), &shown::normalize(&text.replace(&home, "<home>/")));
    };
    show("files", &["--origin"], &[]);
    show("values", &["top"], &[]);
    let variables = [("VARPULIS_BIND", "::1"), ("RAROG_API_KEY", "hush")];
    show("coordinator", &["--origin", "coordinator", "--rate-limit", "5"], &variables);
    show("client", &["ls", "--watch", "--origin"], &variables[1..]);
    let json = config_home.rarog("project", &["config", "show", "--json"], &[]).exits(0).stdout;
    shown::check("json/config.txt", &shown::members(&json));
}

#[test]
fn config_errors_report_line() {
    let config_home = ConfigHome::new("wrong", "[coordinator]\nprot = 1\n", "");
    config_home.rarog("project", &["ls"], &[]).exits(2).stderr_has(&[
        "rarog.toml:2: ",
        "no option prot",
        "did you mean port?",
    ]);
    config_home.rarog("project", &["ls", "--help"], &[]).exits(0);
    let config_home = ConfigHome::new("value", "[coordinator]\nport = \"many\"\n", "");
    config_home
        .rarog("project", &["coordinator"], &[])
        .exits(2)
        .stderr_has(&["'many'", "--port comes from rarog.toml:2"]);
    config_home.rarog("project", &["config", "show", "coordinator"], &[]).exits(2).stderr_has(&["'many'"]);
    config_home
        .rarog("project", &["ls", "--config", "none.toml"], &[])
        .exits(2)
        .stderr_has(&["none.toml", "no such file"]);
}

#[test]
fn global_workers_setting_only_sets_run_threads() {
    let config_home = ConfigHome::new("workers", "[all]\nworkers = 3\n", "");
    let value = |command: &[&str], option: &str| {
        let shown = config_home.rarog("project", &[&["config", "show"], command].concat(), &[]).exits(0).stdout;
        let row = shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).find(|row| row[0] == option);
        row.map(|row| row[1].to_owned())
    };
    assert_eq!(value(&["run", "p.vpl"], "threads").as_deref(), Some("3"));
    assert_eq!(value(&["deploy", "p.vpl"], "workers").as_deref(), Some("-"));
    assert_eq!(value(&["rescale", "p", "--replicas", "2"], "workers").as_deref(), Some("-"));
}

#[test]
fn commands_on_files_ignore_the_configured_cluster() {
    let config_home = ConfigHome::new("on-files", PROJECT, USER);
    config_home.0.file("project/all.vpl", "stream All = E\n    .emit(x)\n");
    config_home.0.file("project/in.jsonl", "{\"event_type\":\"E\",\"x\":1}\n");
    config_home.rarog("project", &["why", "all.vpl", "-i", "in.jsonl", "--result", "1"], &[]).exits(0);
    config_home.rarog("project", &["graph", "all.vpl"], &[]).exits(0);
}

#[test]
fn old_and_new_command_names_share_their_settings() {
    for (old, new, option) in [("server", "worker", "port"), ("logs", "results", "count")] {
        let value = "77";
        for table in [old, new] {
            let config_home = ConfigHome::new("renamed", &format!("[{table}]\n{option} = \"{value}\"\n"), "");
            let show = |command| config_home.rarog("project", &["config", "show", command, "--origin"], &[]).exits(0);
            let [by_old, by_new] = [old, new].map(show);
            assert!(
                by_new.stdout.lines().any(|line| line.contains(value) && line.ends_with("rarog.toml:2")),
                "[{table}]"
            );
            assert_eq!((by_old.stdout, &*by_old.stderr), (by_new.stdout, ""));
        }
    }
    for (port, origin) in [("78", "RAROG_WORKER_PORT"), ("tcp://10.0.0.1:9000", "RAROG_SERVER_PORT")] {
        let variables = [("RAROG_SERVER_PORT", "77"), ("RAROG_WORKER_PORT", port)];
        let shown =
            ConfigHome::new("renamed", "", "").rarog("project", &["config", "show", "worker", "--origin"], &variables);
        assert!(shown.exits(0).stdout.contains(&format!("variable {origin}")));
    }
}
