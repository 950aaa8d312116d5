//! Keeps API keys from servers that only a `rarog.toml` in or above the working directory names. Anyone may have put it there.

use super::command_line::{CalledCommand, name};
use super::file::{File, FileOption};
use super::layers::ConfigFiles;
use crate::client::{self, normalized};
use clap::Arg;
use std::path::Path;

/// The options that name servers to which a key is sent.
const SERVERS: [&str; 3] = ["coordinator", "server", "raft-peers"];
const KEYS: [&str; 3] = ["api-key", "api-key-file", "api-keys"];

/// Fails if the file would direct a key that is not its own to a server that the user has not named anywhere.
pub fn check(called: &CalledCommand, chosen: &[(&Arg, &FileOption)], files: &ConfigFiles) -> Result<(), String> {
    let Some((found, own)) = files.found_and_own() else { return Ok(()) };
    let is_key = |arg: &Arg| KEYS.contains(&name(arg));
    let is_given = called.command.get_arguments().any(|arg| is_key(arg) && called.overriding_source(arg).is_some());
    let is_foreign = |(arg, setting): &(&Arg, &FileOption)| is_key(arg) && !holds_key(found, arg, setting);
    let has_key_variable = std::env::var_os("RAROG_API_KEY_FILE").is_some_and(|path| !path.is_empty());
    if !is_given && !has_key_variable && !chosen.iter().any(is_foreign) {
        return Ok(());
    }
    let of_files = own.iter().flat_map(File::options).filter(|(option, _)| SERVERS.contains(&option.as_str()));
    let known: Vec<String> = of_files.flat_map(|(_, setting)| urls(setting)).chain(client::own_servers()).collect();
    for (_, setting) in chosen.iter().filter(|(arg, setting)| SERVERS.contains(&name(arg)) && found.has(setting)) {
        if let Some(url) = urls(setting).iter().find(|url| !known.contains(url)) {
            return Err(format!(
                "your API key is not sent to {url}, which only {} names; if you trust that file, set RAROG_CONFIG={}, or \
                 name the server with RAROG_COORDINATOR or `rarog context set`",
                setting.place,
                found.path.display()
            ));
        }
    }
    Ok(())
}

/// Returns whether the key is in the file, or in a file below its folder.
fn holds_key(file: &File, arg: &Arg, setting: &FileOption) -> bool {
    let folder = file.path.parent().and_then(|folder| folder.canonicalize().ok());
    let is_beside = |path: &String| {
        Path::new(path).canonicalize().is_ok_and(|path| folder.as_ref().is_some_and(|folder| path.starts_with(folder)))
    };
    file.has(setting) && (name(arg) == "api-key" || setting.values.iter().flatten().all(is_beside))
}

fn urls(setting: &FileOption) -> Vec<String> {
    let listed = setting.values.iter().flatten().flat_map(|value| value.split(','));
    normalized(&listed.map(String::from).collect::<Vec<_>>())
}
