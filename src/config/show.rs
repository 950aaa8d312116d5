//! `rarog config show`: prints the effective options and their origins.

use super::command_line::{CalledCommand, CompletedArgs, complete, name};
use super::file::FileOption;
use super::layers::ConfigFiles;
use crate::args::{self, ConfigAction, ConfigArgs, is_secret, variable_of};
use crate::client::{ClusterContext, Contexts};
use crate::failure::Failure;
use crate::terminal::{Document, Style, print, table};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Command};
use serde::Serialize;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;

/// The placeholder for a redacted value.
const HIDDEN: &str = "***";

/// Runs the command. If `file` is given, only that file is read.
pub fn show(args: &ConfigArgs, file: Option<PathBuf>) -> Result<(), Failure> {
    let ConfigAction::Show { json, origin, command } = &args.action;
    // `--origin` is also accepted after the inspected command, since no other command has that option.
    let (ours, words): (Vec<&OsString>, Vec<_>) = command.iter().partition(|word| *word == "--origin");
    let options = if words.is_empty() { of_files(file)? } else { of_command(file, words.into_iter().cloned())? };
    print(&ShownOptions { with_origin: *origin || !ours.is_empty(), options }, *json);
    Ok(())
}

#[derive(Serialize)]
struct ShownOptions {
    #[serde(skip)]
    with_origin: bool,
    options: Vec<ShownOption>,
}

#[derive(Serialize)]
struct ShownOption {
    option: String,
    /// `None` if the option is unset and has no default.
    value: Option<String>,
    origin: String,
}

impl Document for ShownOptions {
    const SCHEMA: &'static str = "rarog.config/1";

    fn text(&self, _: Style) -> String {
        let cells = |row: &ShownOption| (row.option.clone(), row.value.clone().unwrap_or_else(|| "-".into()));
        if !self.with_origin {
            let rows: Vec<_> = self.options.iter().map(|row| <[String; 2]>::from(cells(row))).collect();
            return table(["OPTION", "VALUE"], &rows);
        }
        let row = |row: &ShownOption| {
            let (option, value) = cells(row);
            [option, value, row.origin.clone()]
        };
        table(["OPTION", "VALUE", "ORIGIN"], &self.options.iter().map(row).collect::<Vec<_>>())
    }
}

/// Returns all file settings that no higher-precedence file overrides.
fn of_files(file: Option<PathBuf>) -> Result<Vec<ShownOption>, Failure> {
    let command = args::command();
    let settings = ConfigFiles::load(file, &command).map_err(Failure::usage)?;
    let mut known = BTreeSet::new();
    let mut rows = Vec::new();
    for (of, options) in settings.files.iter().flat_map(|file| &file.tables) {
        for (option, setting) in options {
            if known.insert((of.clone(), option.clone())) {
                let value = masked(secret_name(&command, option), &written(setting));
                rows.push(ShownOption {
                    option: format!("{of}.{option}").replace(' ', "."),
                    value: Some(value),
                    origin: setting.place.to_string(),
                });
            }
        }
    }
    Ok(rows)
}

fn written(setting: &FileOption) -> String {
    match &setting.values {
        Ok(values) => values.join(","),
        Err(value) => value.to_string(),
    }
}

/// Returns whether any command treats this option as a secret.
fn secret_name(command: &Command, option: &str) -> bool {
    let here = command.get_arguments().any(|arg| arg.get_long() == Some(option) && is_secret(arg));
    here || command.get_subcommands().any(|below| secret_name(below, option))
}

/// Returns the effective value of every option of the given command.
fn of_command(file: Option<PathBuf>, words: impl Iterator<Item = OsString>) -> Result<Vec<ShownOption>, Failure> {
    let file = file.map(|path| [OsString::from("--config"), path.into()]);
    let words = [OsString::from("rarog")].into_iter().chain(file.into_iter().flatten()).chain(words);
    let completed = &complete(words.collect(), |_, _, _| Ok(())).map_err(Failure::usage)?;
    // The command's required arguments may be omitted.
    if let Err(error) = args::command().try_get_matches_from(&completed.words)
        && error.kind() != ErrorKind::MissingRequiredArgument
    {
        return Err(Failure::usage(error.to_string().trim_start_matches("error: ").trim_end()));
    }
    let mut command = args::command().ignore_errors(true);
    let matches =
        command.try_get_matches_from_mut(&completed.words).map_err(|error| Failure::usage(error.to_string()))?;
    let called = CalledCommand::of(&command, &matches, &completed.words);
    let called = called.ok_or_else(|| Failure::usage("which command? rarog config show COMMAND"))?;
    let shown =
        |arg: &&Arg| arg.get_long().is_some_and(|name| !["help", "version"].contains(&name)) && !arg.is_hide_set();
    let options = called.command.get_arguments().filter(shown);
    let mut rows: Vec<ShownOption> = options.map(|arg| row(&called, completed, arg)).collect();
    if called.is_client() {
        context_in_use(&mut rows)?;
    }
    Ok(rows)
}

fn row(called: &CalledCommand, completed: &CompletedArgs, arg: &Arg) -> ShownOption {
    let given = called.matches.get_raw(arg.get_id().as_str());
    let given = given.map(|values| values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(","));
    let variable = || variable_of(called.command, arg).or_else(|| Some(arg.get_env()?.to_string_lossy().into_owned()));
    let (value, origin) = match (called.overriding_source(arg), completed.added.get(name(arg))) {
        (_, Some(place)) => (given, place.to_string()),
        (Some(ValueSource::EnvVariable), _) => {
            let variable = variable().unwrap_or_default();
            (std::env::var(&variable).ok(), format!("variable {variable}"))
        }
        (Some(_), _) => (given, "command line".into()),
        (None, _) => (given, "default".into()),
    };
    ShownOption { option: name(arg).into(), value: value.map(|value| masked(is_secret(arg), &value)), origin }
}

/// Fills in the current context's settings if no option selects a cluster.
fn context_in_use(rows: &mut [ShownOption]) -> Result<(), Failure> {
    let selects_cluster = |row: &ShownOption| ["coordinator", "server"].contains(&&*row.option) && row.value.is_some();
    if rows.iter().any(selects_cluster) {
        return Ok(());
    }
    let contexts = Contexts::load()?;
    let chosen = rows.iter().find(|row| row.option == "context").and_then(|row| row.value.clone());
    let Some(name) = chosen.or_else(|| contexts.current.clone()) else { return Ok(()) };
    let ClusterContext { coordinators, api_key, .. } = contexts.named(&name)?;
    let values =
        [("coordinator", Some(coordinators.join(","))), ("api-key", api_key.as_ref().map(|_| HIDDEN.to_owned()))];
    for (option, value) in values {
        if let Some(row) = rows.iter_mut().find(|row| row.option == option && row.value.is_none())
            && value.is_some()
        {
            (row.value, row.origin) = (value, format!("context {name}"));
        }
    }
    Ok(())
}

/// Redacts a secret entirely, or otherwise the credentials in URLs.
fn masked(is_secret: bool, value: &str) -> String {
    if is_secret {
        return HIDDEN.into();
    }
    let mut parts = value.split("://");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, rest| {
        let authority = rest.split(['/', ',']).next().unwrap_or_default();
        match authority.rsplit_once('@') {
            Some((userinfo, _)) => format!("{shown}://{HIDDEN}{}", &rest[userinfo.len()..]),
            None => format!("{shown}://{rest}"),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked() {
        assert_eq!(masked(true, "hush"), "***");
        for (value, shown) in [
            ("http://a:1,http://b", "http://a:1,http://b"),
            ("broker=mqtt://u:p@h:1/x,mqtt://u@i", "broker=mqtt://***@h:1/x,mqtt://***@i"),
            ("5s", "5s"),
        ] {
            assert_eq!(masked(false, value), shown);
        }
    }
}
