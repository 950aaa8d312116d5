//! Runs a copy of `./test` with a `PATH` on which `sudo`, `apt-get` and `cargo` only log their arguments.

use rarog_testkit::process::{Finished, drain, finish};
use rarog_testkit::tools::search_path;
use rarog_testkit::{Scratch, Tool};
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

const QUESTION: &str = "Run apt-get with sudo? [y/N]";
const INSTALL: &str = "apt-get install -y --no-install-recommends tmux";
const ROOT: u32 = 0;
const USER: u32 = 1000;

/// A machine that has a full cache, and lacks tmux among other packages.
struct Machine(Scratch);

impl Machine {
    fn new(uid: u32) -> Machine {
        let root = Scratch::new("setup");
        let link = |target: &str, name: &str| {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            symlink(target, path).unwrap();
        };
        let fake = &rarog_testkit::in_checkout("tests/kit/tests/fake-program");
        for name in ["apt-get", "cargo", "id", "mosquitto", "python3", "sudo"] {
            link(fake, &format!("bin/{name}"));
        }
        for name in [
            "axe/axe_playwright_python/axe.min.js",
            "influxdb/usr/bin/influxd",
            "alertmanager/usr/bin/prometheus-alertmanager",
            "promtool",
            "stores/complete",
            "log-servers/complete",
            "duckdb/complete",
            "python/complete",
        ] {
            link(fake, &format!("cache/tools/{name}"));
        }
        link(fake, "python/requirements-test.txt");
        link(fake, "python/test.sh");
        for name in ["bash", "cmp", "dirname", "nproc"] {
            let path = search_path().iter().map(|directory| directory.join(name)).find(|path| path.exists());
            link(path.unwrap().to_str().unwrap(), &format!("bin/{name}"));
        }
        fs::create_dir(root.join("tests")).unwrap();
        root.file("test", include_str!("../../../test"));
        // Where `sbin` is a link to `bin`, it would expose the real programs.
        root.file("tests/needs.sh", include_str!("../../needs.sh").replace(":/usr/sbin:/sbin", ""));
        root.file("uid", format!("{uid}\n"));
        root.file("calls", "");
        Machine(root)
    }

    fn set_up_on_terminal(&self, answer: &str) -> Finished {
        self.run(Tool::Script.command("script").args(["-qec", "bash test --setup", "/dev/null"]), answer)
    }

    fn test(&self, arguments: &[&str]) -> Finished {
        self.run(Command::new(self.0.join("bin/bash")).arg("test").args(arguments), "")
    }

    fn run(&self, command: &mut Command, input: &str) -> Finished {
        command.current_dir(&self.0).env_clear().env("SHELL", "/bin/sh");
        command.env("PATH", self.0.join("bin")).env("RAROG_CACHE", self.0.join("cache"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.as_mut().unwrap().write_all(input.as_bytes()).unwrap();
        let stdout = drain(child.stdout.take().unwrap());
        let stderr = drain(child.stderr.take().unwrap());
        finish(child, "./test", &stdout, &stderr).unwrap()
    }

    #[track_caller]
    fn assert_only_installed(&self, prefix: &str) {
        let calls = self.0.read("calls");
        assert!(calls.starts_with(&format!("{prefix}apt-get update -qq\n{prefix}{INSTALL}")), "{calls}");
        assert_eq!(calls.lines().count(), 2, "{calls}");
    }
}

#[needs(Script)]
#[test]
fn lists_everything_and_installs_nothing_if_declined() {
    for answer in ["n\n", "\n"] {
        let machine = Machine::new(USER);
        fs::remove_dir_all(machine.0.join("cache")).unwrap();
        let screen = machine.set_up_on_terminal(answer).exits(2).stdout;
        let (list, advice) = screen.split_once(QUESTION).expect(&screen);
        for tool in ["tmux", "chromium", "libssl-dev", "python3-venv", "axe-core", "InfluxDB", "promtool", "NATS"] {
            assert!(list.contains(tool), "{tool}: {list}");
        }
        assert!(!list.contains("mosquitto"), "{list}");
        assert!(advice.contains(&format!("sudo apt-get update && sudo {INSTALL}")), "{advice}");
        assert_eq!(machine.0.read("calls"), "");
        assert!(!machine.0.join("cache").exists());
    }
}

#[needs(Script)]
#[test]
fn asks_once_before_sudo() {
    let machine = Machine::new(USER);
    assert_eq!(machine.set_up_on_terminal("y\n").exits(0).stdout.matches(QUESTION).count(), 1);
    machine.assert_only_installed("sudo ");
}

#[needs(Script)]
#[test]
fn root_is_not_asked() {
    let machine = Machine::new(ROOT);
    assert!(!machine.set_up_on_terminal("").exits(0).stdout.contains(QUESTION));
    machine.assert_only_installed("");
}

#[test]
fn does_not_ask_without_a_terminal() {
    let machine = Machine::new(USER);
    machine.test(&["--setup"]).exits(0).stderr_has(&["This will install", "tmux"]);
    machine.assert_only_installed("sudo ");
}

#[test]
fn prints_the_command_if_it_cannot_install() {
    for program in ["sudo", "apt-get"] {
        let machine = Machine::new(USER);
        fs::remove_file(machine.0.join("bin").join(program)).unwrap();
        machine.test(&[]).exits(2).stderr_has(&[&format!("{program} is missing"), INSTALL]);
        assert_eq!(machine.0.read("calls"), "");
    }
}

#[test]
fn installs_and_then_runs_tests_without_skipping() {
    let machine = Machine::new(ROOT);
    machine.test(&[]).exits(0);
    let calls = machine.0.read("calls");
    let (_, rest) = calls.split_once(INSTALL).expect(&calls);
    assert!(rest.contains("RAROG_NO_SKIP cargo nextest run --workspace"), "{calls}");
}
