//! Merges options from configuration files into the command line.
//!
//! File options are inserted after the subcommand as if they had been typed, so the usual validation applies. An option
//! is skipped if the command line or the environment sets it or a conflicting option.

use super::file::{FileLine, FileOption};
use super::layers::ConfigFiles;
use crate::args::{self, variable_of};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

/// The options that select a cluster. They are never combined from different sources.
const CLUSTER: [&str; 3] = ["coordinator", "context", "server"];

#[derive(Default)]
pub struct CompletedArgs {
    /// The whole command line.
    pub words: Vec<OsString>,
    /// The origin of each added option.
    pub added: BTreeMap<String, FileLine>,
    pub files: Vec<PathBuf>,
}

/// The invoked subcommand and its parsed arguments.
pub struct CalledCommand<'c> {
    /// The full name, such as `connectors add`.
    pub name: String,
    pub command: &'c Command,
    pub matches: &'c ArgMatches,
    /// The argument index at which its options can be inserted.
    at: usize,
}

impl<'c> CalledCommand<'c> {
    /// Returns `None` if no subcommand is given.
    pub fn of(mut command: &'c Command, mut matches: &'c ArgMatches, words: &[OsString]) -> Option<CalledCommand<'c>> {
        let mut names = Vec::new();
        let mut at = 1;
        while let Some((name, below)) = matches.subcommand() {
            (command, matches) = (command.find_subcommand(name)?, below);
            let is_name = |word: &OsString| word == name || command.get_all_aliases().any(|alias| word == alias);
            at += 1 + words.get(at..)?.iter().position(is_name)?;
            names.push(name);
        }
        (!names.is_empty()).then(|| CalledCommand { name: names.join(" "), command, matches, at })
    }

    /// Returns an option's source if it overrides files: the command line or an environment variable.
    pub fn overriding_source(&self, arg: &Arg) -> Option<ValueSource> {
        let source = self.matches.value_source(arg.get_id().as_str());
        let source = source.filter(|source| *source != ValueSource::DefaultValue);
        source.or_else(|| variable_of(self.command, arg).map(|_| ValueSource::EnvVariable))
    }

    /// Returns whether this is a cluster client command.
    pub fn is_client(&self) -> bool {
        self.command.get_arguments().any(|arg| arg.get_long() == Some("context"))
    }

    /// Returns whether two options can be used together.
    fn are_compatible(&self, one: &Arg, other: &Arg) -> bool {
        let refuses = |one: &Arg, other: &Arg| {
            self.command.get_arg_conflicts_with(one).iter().any(|conflict| conflict.get_id() == other.get_id())
        };
        !refuses(one, other) && !refuses(other, one)
    }
}

/// Adds the options from configuration files to a command line. An invalid command line is returned unchanged, for the
/// parser to report. `check` may refuse the options that are taken from files.
pub fn complete(
    words: Vec<OsString>,
    check: impl Fn(&CalledCommand, &[(&Arg, &FileOption)], &ConfigFiles) -> Result<(), String>,
) -> Result<CompletedArgs, String> {
    let mut command = args::command().ignore_errors(true);
    let Ok(matches) = command.try_get_matches_from_mut(&words) else {
        return Ok(CompletedArgs { words, ..CompletedArgs::default() });
    };
    let Some(called) = CalledCommand::of(&command, &matches, &words) else {
        return Ok(CompletedArgs { words, ..CompletedArgs::default() });
    };
    let settings = ConfigFiles::load(called.matches.get_one::<PathBuf>("config").cloned(), &args::command())?;
    let chosen = effective_settings(&called, &settings);
    check(&called, &chosen, &settings)?;
    let mut words = words;
    let added = chosen.iter().map(|(arg, setting)| (name(arg).into(), setting.place.clone())).collect();
    let options: Vec<OsString> = chosen.iter().flat_map(|(arg, setting)| to_arguments(arg, setting)).collect();
    drop(words.splice(called.at..called.at, options));
    Ok(CompletedArgs { words, added, files: settings.files.iter().map(|file| file.path.clone()).collect() })
}

/// Returns the file settings that take effect, each with its option.
fn effective_settings<'c>(called: &'c CalledCommand<'c>, settings: &'c ConfigFiles) -> Vec<(&'c Arg, &'c FileOption)> {
    let mut near: Vec<&Arg> =
        called.command.get_arguments().filter(|arg| called.overriding_source(arg).is_some()).collect();
    let mut chosen: Vec<(&Arg, &FileOption)> = Vec::new();
    let is_client = called.is_client();
    // The alias of a nested command, such as `ls`, may be the name of another command.
    let aliases = if called.name.contains(' ') { Vec::new() } else { called.command.get_all_aliases().collect() };
    let is_given = |option: &str| near.iter().any(|arg| name(arg) == option);
    let reads_files = match called.name.as_str() {
        "why" => is_given("input"),
        "graph" => !is_given("live") && !settings.of(&called.name, &aliases).any(|(option, _)| option == "live"),
        _ => false,
    };
    let elsewhere = reads_files || is_client && CLUSTER.into_iter().any(is_given);
    for (option, setting) in settings.of(&called.name, &aliases) {
        let has_name = |arg: &&Arg| arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&option));
        let Some(arg) = called.command.get_arguments().find(has_name) else { continue };
        let is_known = near.iter().any(|other| other.get_id() == arg.get_id());
        if is_known
            || !near.iter().all(|other| called.are_compatible(arg, other))
            || elsewhere && CLUSTER.contains(&option)
        {
            continue;
        }
        near.push(arg);
        chosen.push((arg, setting));
    }
    // A key from a file is sent only to servers that are also configured in a file.
    let names_servers = chosen.iter().any(|(arg, _)| ["coordinator", "server"].contains(&name(arg)));
    chosen.retain(|(arg, _)| !is_client || names_servers || name(arg) != "api-key");
    chosen
}

/// The name of an option.
pub fn name(arg: &Arg) -> &str {
    arg.get_long().unwrap_or_default()
}

/// Converts a setting to command-line arguments.
fn to_arguments(arg: &Arg, setting: &FileOption) -> Vec<OsString> {
    let name = name(arg);
    let may_stand_alone = arg.get_num_args().is_some_and(|count| count.min_values() == 0);
    match &setting.values {
        Ok(values) => values.iter().map(|value| format!("--{name}={value}").into()).collect(),
        Err(true) if may_stand_alone => vec![format!("--{name}").into()],
        Err(false) if may_stand_alone => Vec::new(),
        Err(value) => vec![format!("--{name}={value}").into()],
    }
}
