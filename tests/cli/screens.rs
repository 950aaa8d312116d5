//! Terminal UI tests in tmux: screens redraw in place, lines that do not fit are counted, and the terminal is restored
//! on exit.

use crate::cli::cluster::Cluster;
use crate::cli::looks::{FREE, HELD, until};
use rarog_testkit::Tool;

/// A 100-column terminal running a shell, killed on drop.
struct Terminal(String);

impl Terminal {
    fn start(name: &str, rows: u32) -> Terminal {
        let terminal = Terminal(format!("rarog-{}-{name}", std::process::id()));
        let rows = rows.to_string();
        terminal.tmux(&["-u", "-f", "/dev/null", "new-session", "-d", "-x", "100", "-y", &rows, "env PS1='> ' sh"]);
        terminal
    }

    /// Runs a tmux command and returns its output.
    fn tmux(&self, args: &[&str]) -> String {
        let ran = Tool::Tmux.command("tmux").args(["-L", &self.0]).args(args).output().expect("tmux is installed");
        assert!(ran.status.success(), "tmux {args:?}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).expect("screens are texts")
    }

    fn type_line(&self, line: &str) {
        self.tmux(&["send-keys", "-l", line]);
        self.tmux(&["send-keys", "Enter"]);
    }

    /// Waits until the screen contains all of `parts` and returns it.
    #[track_caller]
    fn wait_for_text(&self, parts: &[&str]) -> String {
        self.wait_until(|screen| parts.iter().all(|part| screen.contains(part)))
    }

    #[track_caller]
    fn wait_until(&self, predicate: impl Fn(&str) -> bool) -> String {
        until(|| {
            let screen = self.tmux(&["capture-pane", "-p"]);
            if predicate(&screen) { Ok(screen) } else { Err(screen) }
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The server has already exited if its shell has.
        drop(Tool::Tmux.command("tmux").args(["-L", &self.0, "kill-server"]).output());
    }
}

#[needs(Tmux)]
#[test]
fn redraws_in_place_and_restores_terminal() {
    let cluster = Cluster::start("screens", 1);
    for (name, text) in [("held", HELD), ("free", FREE)] {
        cluster.rarog(&["apply", &cluster.scratch.file(&format!("{name}.vpl"), text), "--wait"]).exits(0);
    }
    let terminal = Terminal::start("looks", 8);
    let types = |command: &str| {
        terminal.type_line(&format!(
            "{} {command} --every 100ms --coordinator {}",
            env!("CARGO_BIN_EXE_rarog"),
            cluster.url
        ));
    };
    types("top");
    let first = terminal.wait_for_text(&["PIPELINE", "held/held", "free/free"]);
    let later = terminal.wait_until(|screen| screen != first && screen.contains("free/free"));
    assert!(later.starts_with("sort: [e events]") && later.matches("PIPELINE").count() == 1, "{later}");
    terminal.tmux(&["send-keys", "-l", "/held"]);
    terminal.tmux(&["send-keys", "Enter"]);
    terminal.wait_until(|screen| screen.contains("/ only held ") && !screen.contains("free/free"));
    terminal.tmux(&["send-keys", "C-c"]);
    // Input is not echoed until the shell regains the terminal.
    terminal.wait_until(|screen| screen.trim_end().ends_with("\n>"));
    terminal.type_line("echo \"left with $?\"");
    // Echo is enabled again.
    terminal.wait_for_text(&["echo \"left with", "left with 0"]);

    types("graph --live held");
    let graph = terminal.wait_for_text(&["held/held on worker-1", "OPERATOR", "more lines"]);
    assert!(graph.starts_with("held/held") && graph.trim_end().ends_with("more lines"), "{graph}");
}
