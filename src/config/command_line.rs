//! The command line with what files add to it.
//!
//! Options of files are put behind the command, as if they had been typed, so that all rules for options hold for them as well. Left
//! out is what the command line or the environment says, and what does not go together with that.

use super::ConfigFiles;
use super::file::FileOption;
use crate::args::{self, variable_of};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

/// Options that say which cluster is meant: of one place, or not at all.
const CLUSTER: [&str; 3] = ["coordinator", "context", "server"];

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLine {
    /// Its name.
    pub file: String,
    /// From 1.
    pub line: usize,
}

impl fmt::Display for FileLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

#[derive(Default)]
pub struct CompletedArgs {
    /// The whole command line.
    pub words: Vec<OsString>,
    /// By option, where those come from that were added.
    pub added: BTreeMap<String, FileLine>,
}

/// The command that words call, with what they say to it.
pub struct CalledCommand<'c> {
    /// Its name, `connectors add`.
    pub name: String,
    pub command: &'c Command,
    /// What was given.
    pub matches: &'c ArgMatches,
    /// Where its options may begin.
    at: usize,
}

impl<'c> CalledCommand<'c> {
    /// `None`: no command is called.
    pub fn of(mut command: &'c Command, mut matches: &'c ArgMatches, words: &[OsString]) -> Option<CalledCommand<'c>> {
        let mut names = Vec::new();
        let mut at = 1;
        while let Some((name, below)) = matches.subcommand() {
            at += 1 + words.get(at..)?.iter().position(|word| word == name)?;
            (command, matches) = (command.find_subcommand(name)?, below);
            names.push(name);
        }
        (!names.is_empty()).then(|| CalledCommand { name: names.join(" "), command, matches, at })
    }

    /// What says something of an option nearer than a file: the command line, or a variable of the environment.
    pub fn nearer(&self, arg: &Arg) -> Option<ValueSource> {
        let source = self.matches.value_source(arg.get_id().as_str());
        let source = source.filter(|source| *source != ValueSource::DefaultValue);
        source.or_else(|| variable_of(self.command, arg).map(|_| ValueSource::EnvVariable))
    }

    /// Does it act on a cluster?
    pub fn is_client(&self) -> bool {
        self.command.get_arguments().any(|arg| arg.get_long() == Some("context"))
    }

    /// Can both be given?
    fn go_together(&self, one: &Arg, other: &Arg) -> bool {
        let refuses = |one: &Arg, other: &Arg| {
            self.command.get_arg_conflicts_with(one).iter().any(|conflict| conflict.get_id() == other.get_id())
        };
        !refuses(one, other) && !refuses(other, one)
    }
}

/// Adds what files say to a command line. What cannot be read as one stays as it is, for whoever reads it next to say so.
pub fn complete(words: Vec<OsString>) -> Result<CompletedArgs, String> {
    let mut command = args::command().ignore_errors(true);
    let Ok(matches) = command.try_get_matches_from_mut(&words) else {
        return Ok(CompletedArgs { words, ..CompletedArgs::default() });
    };
    let Some(called) = CalledCommand::of(&command, &matches, &words) else {
        return Ok(CompletedArgs { words, ..CompletedArgs::default() });
    };
    let settings = ConfigFiles::load(called.matches.get_one::<PathBuf>("config").cloned(), &args::command())?;
    let chosen = chosen(&called, &settings);
    let mut words = words;
    let added = chosen.iter().map(|(arg, setting)| (name(arg).into(), setting.place.clone())).collect();
    let options: Vec<OsString> = chosen.iter().flat_map(|(arg, setting)| typed(arg, setting)).collect();
    drop(words.splice(called.at..called.at, options));
    Ok(CompletedArgs { words, added })
}

/// The settings that count, each with its option.
fn chosen<'c>(called: &'c CalledCommand<'c>, settings: &'c ConfigFiles) -> Vec<(&'c Arg, &'c FileOption)> {
    let mut near: Vec<&Arg> = called.command.get_arguments().filter(|arg| called.nearer(arg).is_some()).collect();
    let mut chosen: Vec<(&Arg, &FileOption)> = Vec::new();
    let is_client = called.is_client();
    let elsewhere = is_client && near.iter().any(|arg| CLUSTER.contains(&name(arg)));
    for (option, setting) in settings.of(&called.name) {
        let has_name = |arg: &&Arg| arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&option));
        let Some(arg) = called.command.get_arguments().find(has_name) else { continue };
        let is_known = near.iter().any(|other| other.get_id() == arg.get_id());
        if is_known
            || !near.iter().all(|other| called.go_together(arg, other))
            || elsewhere && CLUSTER.contains(&option)
        {
            continue;
        }
        near.push(arg);
        chosen.push((arg, setting));
    }
    // A key goes to the servers that files name, and to no others.
    let names_servers = chosen.iter().any(|(arg, _)| ["coordinator", "server"].contains(&name(arg)));
    chosen.retain(|(arg, _)| !is_client || names_servers || name(arg) != "api-key");
    chosen
}

/// The name of an option.
pub fn name(arg: &Arg) -> &str {
    arg.get_long().unwrap_or_default()
}

/// An option as it would be typed.
fn typed(arg: &Arg, setting: &FileOption) -> Vec<OsString> {
    let name = name(arg);
    let may_stand_alone = arg.get_num_args().is_some_and(|count| count.min_values() == 0);
    match &setting.said {
        Ok(values) => values.iter().map(|value| format!("--{name}={value}").into()).collect(),
        Err(true) if may_stand_alone => vec![format!("--{name}").into()],
        Err(false) if may_stand_alone => Vec::new(),
        Err(value) => vec![format!("--{name}={value}").into()],
    }
}
