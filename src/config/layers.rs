//! Finds the configuration files, and orders their settings by precedence.

use super::file::{self, File, FileOption};
use crate::files;
use clap::Command;
use std::path::PathBuf;

/// The name of the project's configuration file.
const PROJECT: &str = "rarog.toml";

/// The environment variable that selects a file to read instead of the project and user files.
const VARIABLE: &str = "RAROG_CONFIG";

/// The loaded files, highest precedence first.
#[derive(Default)]
pub struct ConfigFiles {
    pub files: Vec<File>,
    /// Whether the first was found in or above the working directory, rather than chosen by the user.
    has_project: bool,
}

impl ConfigFiles {
    /// Loads the project and user files, or only the explicitly named file.
    pub fn load(named: Option<PathBuf>, command: &Command) -> Result<ConfigFiles, String> {
        let named = named.or_else(|| std::env::var_os(VARIABLE).filter(|name| !name.is_empty()).map(PathBuf::from));
        let project = if named.is_none() { project() } else { None };
        let has_project = project.is_some();
        let paths = match named {
            Some(path) => vec![path],
            None => project.into_iter().chain(user()).collect(),
        };
        let files = paths.iter().map(|path| File::read(path, command)).collect::<Result<_, _>>()?;
        Ok(ConfigFiles { files, has_project })
    }

    /// Returns the `rarog.toml` that was found, and the files that the user has chosen.
    pub fn found_and_own(&self) -> Option<(&File, &[File])> {
        if self.has_project { self.files.split_first() } else { None }
    }

    /// Returns all settings for a command, highest precedence first. An option may occur more than once.
    pub fn of<'s>(
        &'s self,
        command: &'s str,
        aliases: &[&'s str],
    ) -> impl Iterator<Item = (&'s str, &'s FileOption)> + use<'s> {
        // `context` commands persist their options, so `[all]` does not apply to them.
        let for_all = (!command.starts_with("context ")).then_some(file::ALL);
        let names: Vec<&str> = [command].into_iter().chain(aliases.iter().copied()).chain(for_all).collect();
        let tables = move |file: &'s File| names.clone().into_iter().filter_map(|name| file.tables.get_key_value(name));
        // Under `[all]`, `workers` means the threads of a local run, and must not resize deployed pipelines.
        let applies = move |table: &str, option: &str| {
            (table, option) != (file::ALL, "workers") || !matches!(command, "deploy" | "rescale")
        };
        self.files.iter().flat_map(tables).flat_map(move |(table, options)| {
            options
                .iter()
                .map(|(option, setting)| (option.as_str(), setting))
                .filter(move |(option, _)| applies(table, option))
        })
    }
}

fn project() -> Option<PathBuf> {
    let here = std::env::current_dir().ok()?;
    here.ancestors().map(|folder| folder.join(PROJECT)).find(|path| path.is_file())
}

fn user() -> Option<PathBuf> {
    files::settings_folder().map(|folder| folder.join("config.toml")).filter(|path| path.is_file())
}
