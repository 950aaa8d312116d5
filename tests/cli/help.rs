//! Snapshots of every command's help text.

use crate::cli::{rarog, shown};

/// The names below `Commands:`.
fn commands(help: &str) -> Vec<String> {
    let list = help.split_once("\nCommands:\n").map_or("", |(_, rest)| rest.split("\n\n").next().unwrap_or_default());
    let names = list.lines().filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    names.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help").map(String::from).collect()
}

fn help(path: &[&str]) -> String {
    let args: Vec<&str> = path.iter().copied().chain(["--help"]).collect();
    let text = rarog(&args).exits(0).stdout;
    let below = commands(&text);
    let rest = below.iter().map(|name| help(&[path, &[name.as_str()]].concat()));
    let rest: String = rest.collect();
    format!("$ rarog {}\n{text}\n{rest}", args.join(" "))
}

#[test]
fn help_matches_snapshots() {
    let top = rarog(&["--help"]).exits(0).stdout;
    shown::check("help/rarog.txt", &top);
    let groups = top.split_once("\nOptions:\n").expect("the options follow the commands").0;
    let commands = commands(&format!("\nCommands:\n{}", groups.replace("\n\n", "\n")));
    assert!(commands.len() > 30, "{commands:?}");
    for command in commands {
        let text = help(&[&command]);
        assert!(text.contains("Example"), "{command} shows no example:\n{text}");
        shown::check(&format!("help/{command}.txt"), &text);
    }
}

#[test]
fn completions_and_man_pages_cover_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = rarog(&["completions", shell]).exits(0).stdout;
        assert!(script.contains("rescale") && script.contains("partition-key"), "{shell}: {script}");
    }
    let scratch = crate::cli::scratch::Scratch::new("man");
    rarog(&["man", "--dir", &scratch.path("")]).exits(0);
    let page = scratch.read("rarog-rescale.1");
    assert!(page.contains(".TH rarog-rescale 1") && page.contains("replicas"), "{page}");
    assert!(scratch.read("rarog.1").contains("rarog\\-rescale(1)"));
    rarog(&["man", "--dir", &scratch.path("none")]).exits(2).stderr_has(&["mkdir -p"]);
}
