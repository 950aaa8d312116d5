//! The contexts file: named cluster connections and the current selection.
//!
//! It may contain keys, so only its owner can read it. Invariant: it is replaced atomically.

use crate::failure::Failure;
use crate::files;
use rarog_lang::check::suggestion::unknown_name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The environment variable that overrides the file's path.
const VARIABLE: &str = "RAROG_CONTEXTS";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Contexts {
    /// The name of the current context.
    pub current: Option<String>,
    #[serde(default)]
    pub contexts: BTreeMap<String, ClusterContext>,
}

/// The connection settings for one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterContext {
    /// Coordinator URLs. Any of them can serve a request.
    pub coordinators: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<String>,
}

impl Contexts {
    /// Loads the user's contexts. A missing file is treated as empty.
    pub fn load() -> Result<Contexts, Failure> {
        file_path().map_or_else(|| Ok(Contexts::default()), |path| Contexts::read(&path))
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

    /// Saves the user's contexts.
    pub fn store(&self) -> Result<(), Failure> {
        let path = file_path().ok_or_else(|| {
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

    /// Looks up a context by name.
    pub fn named(&self, name: &str) -> Result<&ClusterContext, Failure> {
        let missing = || Failure::failed(unknown_name("context", name, self.contexts.keys().map(String::as_str)));
        self.contexts.get(name).ok_or_else(missing)
    }
}

/// Returns the path of the contexts file, if one can be determined.
pub fn file_path() -> Option<PathBuf> {
    let named = std::env::var_os(VARIABLE).filter(|value| !value.is_empty()).map(PathBuf::from);
    named.or_else(|| Some(files::settings_folder()?.join("contexts.json")))
}
