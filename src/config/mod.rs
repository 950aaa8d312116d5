//! Options from files: what stands in `rarog.toml` and in the user's own file is as good as typed, if nothing nearer says otherwise.
//!
//! ```text
//!   command line  >  environment  >  rarog.toml here or above  >  ~/.config/rarog/config.toml  >  default
//!                                    (or the one file that --config names)
//! ```
//! A file has a table for each command, and `[all]` for options that several have. Invariant: a name that no command knows is an error
//! with its line, so nothing that was written is ignored.

mod command_line;
mod file;
mod show;

pub use command_line::complete;
pub use show::show;

use crate::files;
use clap::Command;
use file::{File, FileOption};
use std::path::{Path, PathBuf};

/// The file of a project.
const PROJECT: &str = "rarog.toml";

/// Says which file to read, instead of those of the project and the user.
const VARIABLE: &str = "RAROG_CONFIG";

/// The files that count, the nearest first.
#[derive(Default)]
pub struct ConfigFiles {
    files: Vec<File>,
}

impl ConfigFiles {
    /// What the files of this place and this user say, or the one that is named.
    fn load(named: Option<PathBuf>, command: &Command) -> Result<ConfigFiles, String> {
        let named = named.or_else(|| std::env::var_os(VARIABLE).filter(|name| !name.is_empty()).map(PathBuf::from));
        let paths = match named {
            Some(path) => vec![path],
            None => project().into_iter().chain(user()).collect(),
        };
        let files = paths.iter().map(|path| File::read(path, command)).collect::<Result<_, _>>()?;
        Ok(ConfigFiles { files })
    }

    /// All that they say to a command, the nearest first; an option may come several times.
    fn of<'s>(&'s self, command: &'s str) -> impl Iterator<Item = (&'s str, &'s FileOption)> {
        // Contexts keep what they are told, so that is to be said for them alone.
        let for_all = Some(file::ALL).filter(|_| !command.starts_with("context "));
        let tables = move |file: &'s File| {
            [Some(command), for_all].into_iter().flatten().filter_map(|name| file.tables.get_key_value(name))
        };
        // Under `[all]`, `workers` means the threads of a local run, and must not resize deployed pipelines.
        let is_meant = move |table: &str, option: &str| {
            (table, option) != (file::ALL, "workers") || !matches!(command, "deploy" | "rescale")
        };
        self.files.iter().flat_map(tables).flat_map(move |(table, options)| {
            options
                .iter()
                .map(|(option, setting)| (option.as_str(), setting))
                .filter(move |(option, _)| is_meant(table, option))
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

/// A path as short as it can be said here.
fn shown(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    here.and_then(|here| path.strip_prefix(here).ok()).unwrap_or(path).display().to_string()
}
