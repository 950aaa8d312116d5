//! Parses and validates one configuration file.

use crate::files;
use clap::{Arg, Command};
use rarog_lang::check::suggestion::nearest;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use toml_edit::{Document, Item, TableLike, Value};

/// The table whose options apply to every command that has them.
pub const ALL: &str = "all";

/// Options that cannot be set in a file.
const COMMAND_LINE_ONLY: [&str; 3] = ["help", "version", "config"];

/// A location in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLine {
    pub file: String,
    /// One-based.
    pub line: usize,
}

impl fmt::Display for FileLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// An option's setting in a file.
#[derive(Clone, Debug, PartialEq)]
pub struct FileOption {
    /// The values, or `Err` with the state of a boolean flag.
    pub values: Result<Vec<String>, bool>,
    pub place: FileLine,
}

#[derive(Debug)]
pub struct File {
    /// Absolute.
    pub path: PathBuf,
    /// Settings by command (such as `connectors add`, or [`ALL`]) and option name.
    pub tables: BTreeMap<String, BTreeMap<String, FileOption>>,
}

struct ConfigParser<'f> {
    file: String,
    text: &'f str,
    tables: BTreeMap<String, BTreeMap<String, FileOption>>,
}

impl File {
    /// Reads and validates a file. Errors include the location and how to fix them.
    pub fn read(path: &Path, command: &Command) -> Result<File, String> {
        let text = std::fs::read_to_string(path).map_err(|error| files::cannot_read(path, &error))?;
        let file = File::parse(&display_path(path), &text, command)?;
        Ok(File { path: std::path::absolute(path).unwrap_or(file.path), ..file })
    }

    fn parse(file: &str, text: &str, command: &Command) -> Result<File, String> {
        let document = Document::parse(text).map_err(|error| format!("{file}: {}", error.to_string().trim_end()))?;
        let mut reader = ConfigParser { file: file.into(), text, tables: BTreeMap::new() };
        for (name, item) in document.as_table() {
            let place = reader.place(document.as_table(), name);
            let Some(table) = item.as_table_like() else {
                return Err(format!("{place}: {name} is outside any table; put it under [{ALL}] or under a command"));
            };
            if name == ALL {
                reader.options(ALL, &options(command, true), table)?;
                continue;
            }
            let commands = || command.get_subcommands().map(Command::get_name);
            let known = command.find_subcommand(name).ok_or_else(|| {
                format!("{place}: there is no command {name}{}", suggestion(name, commands().chain([ALL])))
            })?;
            reader.command(name, known, table)?;
        }
        Ok(File { path: file.into(), tables: reader.tables })
    }
}

impl File {
    pub fn options(&self) -> impl Iterator<Item = (&String, &FileOption)> {
        self.tables.values().flatten()
    }

    pub fn has(&self, setting: &FileOption) -> bool {
        self.options().any(|(_, own)| std::ptr::eq(own, setting))
    }
}

/// Returns a command's option names, including those of its subcommands if `below` is set.
fn options(command: &Command, below: bool) -> BTreeSet<&str> {
    let own = command
        .get_arguments()
        .filter_map(Arg::get_long_and_visible_aliases)
        .flatten()
        .filter(|name| !COMMAND_LINE_ONLY.contains(name));
    let below = command.get_subcommands().filter(|_| below).flat_map(|command| options(command, true));
    own.chain(below).collect()
}

fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"))
}

impl ConfigParser<'_> {
    fn place(&self, table: &dyn TableLike, name: &str) -> FileLine {
        let span = table.get_key_value(name).and_then(|(key, _)| key.span());
        let before = span.and_then(|span| self.text.get(..span.start)).unwrap_or_default();
        FileLine { file: self.file.clone(), line: 1 + before.matches('\n').count() }
    }

    /// Parses a command's table. Nested tables belong to its subcommands.
    fn command(&mut self, name: &str, command: &Command, table: &dyn TableLike) -> Result<(), String> {
        for below in command.get_subcommands() {
            if let Some(table) = table.get(below.get_name()).and_then(Item::as_table_like) {
                self.command(&format!("{name} {}", below.get_name()), below, table)?;
            }
        }
        self.options(name, &options(command, false), table)
    }

    fn options(&mut self, command: &str, known: &BTreeSet<&str>, table: &dyn TableLike) -> Result<(), String> {
        for (name, item) in table.iter().filter(|(_, item)| !item.is_table()) {
            let place = self.place(table, name);
            let option = name.replace('_', "-");
            if !known.contains(option.as_str()) {
                let whose = if command == ALL { "of any command".into() } else { format!("of rarog {command}") };
                return Err(format!(
                    "{place}: there is no option {name} {whose}{}",
                    suggestion(&option, known.iter().copied())
                ));
            }
            let values = parse_values(item)
                .ok_or_else(|| format!("{place}: {name} must be a string, a number, true, false or a list"))?;
            self.tables.entry(command.into()).or_default().insert(option, FileOption { values, place });
        }
        let below = table.iter().find(|(name, item)| item.is_table() && !self.has(command, name));
        below.map_or(Ok(()), |(name, _)| {
            Err(format!("{}: there is no command {command} {name}", self.place(table, name)))
        })
    }

    /// Returns whether a subcommand's table has been parsed.
    fn has(&self, command: &str, below: &str) -> bool {
        let name = format!("{command} {below}");
        self.tables.keys().any(|of| *of == name || of.starts_with(&format!("{name} ")))
    }
}

fn parse_values(item: &Item) -> Option<Result<Vec<String>, bool>> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Float(number) => Some(number.value().to_string()),
        _ => None,
    };
    match item.as_value()? {
        Value::Boolean(value) => Some(Err(*value.value())),
        Value::Array(values) => values.iter().map(text).collect::<Option<_>>().map(Ok),
        value => text(value).map(|text| Ok(vec![text])),
    }
}

/// Formats a path relative to the current directory if possible.
fn display_path(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    here.and_then(|here| path.strip_prefix(here).ok()).unwrap_or(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<File, String> {
        File::parse("f", text, &crate::args::command())
    }

    #[test]
    fn options_record_their_line() {
        let text = "[all]\ntimeout = \"3s\"\n\n[coordinator]\nraft = true\nraft_peers = [\"a\", \"b\"]\nport = 1\n\
                    [connectors]\njson = true\n[connectors.add]\nreplace = true\n";
        let file = read(text).expect("it is right");
        let of = |command: &str, option: &str| {
            let setting = &file.tables[command][option];
            (setting.values.clone(), setting.place.line)
        };
        assert_eq!(of("all", "timeout"), (Ok(vec!["3s".into()]), 2));
        assert_eq!(of("coordinator", "raft"), (Err(true), 5));
        assert_eq!(of("coordinator", "raft-peers"), (Ok(vec!["a".into(), "b".into()]), 6));
        assert_eq!(of("connectors add", "replace"), (Err(true), 11));
    }

    #[test]
    fn invalid_entries_report_their_line() {
        for (text, expected) in [
            ("[coordinator]\nprot = 1", "f:2: there is no option prot of rarog coordinator; did you mean port?"),
            ("[cordinator]\nport = 1", "f:1: there is no command cordinator; did you mean coordinator?"),
            ("port = 1", "f:1: port is outside any table; put it under [all] or under a command"),
            ("[all]\ntimeuot = 1", "f:2: there is no option timeuot of any command; did you mean timeout?"),
            ("[connectors.ad]\nreplace = true", "f:1: there is no command connectors ad"),
            ("[server]\nport = 1979-05-27", "f:2: port must be a string, a number, true, false or a list"),
            ("[server]\nhelp = true", "f:2: there is no option help of rarog server"),
        ] {
            let message = read(text).expect_err(text);
            assert!(message.starts_with(expected), "{message}");
        }
        assert!(read("[server]\nport = = 1").expect_err("it is no TOML").contains("line 2"));
    }
}
