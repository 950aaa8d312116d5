//! The file of named contexts: which clusters somebody works with, and which one is in use.
//!
//! It may hold keys, so only its owner can read it. Invariant: it is replaced as a whole, never half written.

use crate::failure::Failure;
use crate::files;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Says where the file is, instead of the folder for settings.
const VARIABLE: &str = "RAROG_CONTEXTS";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Contexts {
    /// The one in use.
    pub current: Option<String>,
    /// By name.
    #[serde(default)]
    pub contexts: BTreeMap<String, ClusterContext>,
}

/// A cluster that somebody works with.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterContext {
    /// URLs; any of them answers.
    pub coordinators: Vec<String>,
    /// Shown to them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
}

impl Contexts {
    /// What the file of this user holds; none is as good as an empty one.
    pub fn load() -> Result<Contexts, Failure> {
        place().map_or_else(|| Ok(Contexts::default()), |path| Contexts::read(&path))
    }

    fn read(path: &Path) -> Result<Contexts, Failure> {
        let text = match fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Contexts::default()),
            Err(error) => return Err(Failure::usage(files::cannot_read(path, &error))),
        };
        serde_json::from_slice(&text).map_err(|error| {
            let shown = path.display();
            Failure::usage(format!(
                "{shown} is not a valid contexts file ({error}); repair it, or remove it and start over"
            ))
        })
    }

    /// Writes the file of this user.
    pub fn store(&self) -> Result<(), Failure> {
        let path = place().ok_or_else(|| {
            Failure::usage(format!("there is no home directory to store contexts in; specify a file with {VARIABLE}"))
        })?;
        self.write(&path).map_err(|error| Failure::usage(files::cannot_write(&path, &error)))
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let new = path.with_extension("new");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(format!("{:#}\n", serde_json::json!(self)).as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    }

    /// The context of a name.
    pub fn named(&self, name: &str) -> Result<&ClusterContext, Failure> {
        let missing = || super::names::unknown("context", name, self.contexts.keys().map(String::as_str));
        self.contexts.get(name).ok_or_else(missing)
    }
}

/// Where the file is, if there is a place for it.
pub fn place() -> Option<PathBuf> {
    let named = std::env::var_os(VARIABLE).filter(|value| !value.is_empty()).map(PathBuf::from);
    named.or_else(|| Some(files::settings_folder()?.join("contexts.json")))
}
