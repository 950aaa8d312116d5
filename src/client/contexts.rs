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
    /// The members that the cluster has last listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
}

/// Returns URLs with a scheme, and without a trailing slash.
pub fn normalized(urls: &[String]) -> Vec<String> {
    let with_scheme = |url: &str| if url.contains("://") { url.into() } else { format!("http://{url}") };
    urls.iter().map(|url| with_scheme(url.trim().trim_end_matches('/'))).collect()
}

impl ClusterContext {
    /// Follows a change of the members. A context that has none of their URLs reaches them through a proxy, and stays as it is.
    fn learn(&mut self, members: &[String]) {
        let given = normalized(&self.coordinators);
        if !given.iter().any(|url| members.contains(url) || self.members.contains(url)) {
            return;
        }
        let mut stays = given.iter().map(|url| members.contains(url) || !self.members.contains(url));
        self.coordinators.retain(|_| stays.next() == Some(true));
        self.coordinators.extend(members.iter().filter(|url| !given.contains(url)).cloned());
        self.members = members.to_vec();
    }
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
        let new = path.with_extension(format!("{}.new", std::process::id()));
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(format!("{:#}\n", serde_json::json!(self)).as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    }

    /// Updates a context with the members of its cluster.
    pub fn learn(name: &str, members: &[String]) -> Result<(), Failure> {
        let before = Contexts::load()?;
        let mut after = before.clone();
        if let Some(context) = after.contexts.get_mut(name) {
            context.learn(members);
        }
        if after == before { Ok(()) } else { after.store() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_follows_the_members_unless_it_uses_a_proxy() {
        let urls = |hosts: &str| hosts.split_whitespace().map(|host| format!("http://{host}")).collect::<Vec<_>>();
        for (given, lists, expected) in [
            ("a b c", &["a b c", "a b c d", "b c d"][..], "b c d"),
            ("a", &["a b", "b e"], "b e"),
            ("a/ alias", &["a b", "b"], "alias b"),
            ("proxy", &["a b c", "b c d"], "proxy"),
        ] {
            let mut context = ClusterContext { coordinators: urls(given), ..ClusterContext::default() };
            for members in lists {
                context.learn(&urls(members));
            }
            assert_eq!(context.coordinators, urls(expected), "{given}");
        }
    }
}
