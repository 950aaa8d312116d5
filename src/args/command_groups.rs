//! Groups the commands in `rarog --help` by task. clap has headings for options, but not for subcommands.

use clap::Command;

const GROUPS: [(&str, &[&str]); 8] = [
    ("Get started", &["example", "demo", "look"]),
    ("Write and run programs", &["reference", "run", "check", "fmt", "explain", "graph", "lsp"]),
    ("Test and debug programs", &["why", "test", "record", "replay", "generate"]),
    (
        "Deploy pipelines",
        &["apply", "diff", "deploy", "delete", "revisions", "rollback", "pause", "resume", "rescale", "connectors"],
    ),
    (
        "Monitor pipelines",
        &["status", "ls", "get", "topology", "top", "alarms", "results", "tap", "query", "dlq", "why-stalled"],
    ),
    (
        "Operate a cluster",
        &["coordinator", "worker", "members", "workers", "migrate", "rebalance", "drain", "health", "audit"],
    ),
    ("Back up and restore", &["backup", "checkpoint", "restore"]),
    ("Configuration and tools", &["context", "config", "completions", "man", "openapi", "simulate", "help"]),
];

/// Replaces the flat list of subcommands in the help text with the groups.
pub fn with_grouped_help(command: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        template += &format!("\n{heading}:\n");
        for name in names {
            // clap adds `help` only when it builds the command.
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| "Print this message or the help of a command".into(), ToString::to_string);
            template += &format!("  {name:<11}  {about}\n");
        }
    }
    command.help_template(template + "\nOptions:\n{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let mut command = crate::args::command();
        command.build();
        let mut visible: Vec<&str> =
            command.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
