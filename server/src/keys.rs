//! Loads a server's API keys from its options, and follows the changes of their files.

use rarog_api::auth::ApiKeys;
use rarog_api::server_error::ServerError;
use rarog_runtime::files;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const RELOAD_INTERVAL: Duration = Duration::from_millis(500);

/// Where a server's keys come from.
#[derive(Clone, Default)]
pub struct KeySources {
    pub admin: Option<String>,
    /// A file with one admin key per line.
    pub admin_file: Option<PathBuf>,
    /// A JSON file of keys with roles.
    pub list: Option<PathBuf>,
    pub allow_anonymous: bool,
    /// See [`ApiKeys::replace`].
    pub grace: Duration,
}

/// The contents of the two files.
type KeyTexts = [Option<String>; 2];

impl KeySources {
    /// Builds the accepted keys. A thread reloads them until the process ends.
    pub fn watch(mut self) -> Result<ApiKeys, ServerError> {
        let texts = self.read()?;
        // A key that stayed valid beside the file could not be revoked.
        if let Some(text) = &texts[0]
            && let Some(key) = self.admin.take()
            && !text.lines().any(|line| line.trim() == key)
        {
            tracing::warn!("the key of --api-key (RAROG_API_KEY) is not accepted, because --api-key-file replaces it");
        }
        let keys = self.parse(&texts)?;
        if texts.iter().any(Option::is_some) {
            let shared = keys.clone();
            let spawned = std::thread::Builder::new().name("keys".into()).spawn(move || self.follow(&shared, texts));
            spawned.map_err(|error| ServerError::failed(format!("cannot start a thread: {error}")))?;
        }
        Ok(keys)
    }

    fn read(&self) -> Result<KeyTexts, ServerError> {
        let read = |path: &PathBuf| {
            fs::read_to_string(path).map_err(|error| ServerError::invalid(files::cannot_read(path, &error)))
        };
        Ok([self.admin_file.as_ref().map(read).transpose()?, self.list.as_ref().map(read).transpose()?])
    }

    /// An empty key is rejected, whether it comes from the command line, a file or the environment.
    fn parse(&self, [admins, list]: &KeyTexts) -> Result<ApiKeys, ServerError> {
        let mut keys = ApiKeys::none();
        if let Some((path, text)) = self.admin_file.as_ref().zip(admins.as_ref()) {
            let refused = |error| ServerError::invalid(format!("{}: {error}", path.display()));
            let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            keys = keys.with_admin(lines.next().unwrap_or_default()).map_err(refused)?;
            keys = lines.try_fold(keys, ApiKeys::with_admin).map_err(refused)?;
        }
        if let Some(key) = &self.admin {
            let refused =
                |error| ServerError::invalid(format!("--api-key (in the environment RAROG_API_KEY): {error}"));
            keys = keys.with_admin(key).map_err(refused)?;
        }
        if let Some((path, text)) = self.list.as_ref().zip(list.as_ref()) {
            keys =
                keys.with_json(text).map_err(|error| ServerError::invalid(format!("{}: {error}", path.display())))?;
        }
        Ok(if self.allow_anonymous { keys.with_anonymous_viewers() } else { keys })
    }

    fn follow(&self, keys: &ApiKeys, texts: KeyTexts) {
        let mut applied = Ok(texts);
        let mut previous = applied.clone();
        loop {
            std::thread::sleep(RELOAD_INTERVAL);
            let texts = self.read().map_err(|error| error.to_string());
            // A file that is being written may end in the middle of a key.
            if std::mem::replace(&mut previous, texts.clone()) != texts || texts == applied {
                continue;
            }
            applied = texts.clone();
            let parsed = texts.and_then(|texts| self.parse(&texts).map_err(|error| error.to_string()));
            let problem = match parsed {
                Ok(next) if next.own().is_empty() => Some("no key has the role admin".to_owned()),
                Ok(next) => {
                    keys.replace(&next, self.grace);
                    tracing::info!("reloaded the API keys");
                    None
                }
                Err(error) => Some(error),
            };
            if let Some(problem) = &problem {
                tracing::error!("cannot reload the API keys, so the previous ones stay valid: {problem}");
            }
            keys.set_reload_problem(problem);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::captured_log::logged;

    #[test]
    fn key_file_replaces_the_fixed_key() {
        let folder = rarog_testkit::Scratch::new("keys");
        let admin_file = Some(PathBuf::from(folder.file("key", "new\n")));
        let log = logged(|| {
            let keys = KeySources { admin: Some("old".into()), admin_file, ..KeySources::default() }.watch();
            assert!(keys.expect("the file has a key").find(|key| key.expose() == "old").is_none());
        });
        assert!(log.contains("--api-key-file replaces it"), "{log}");
    }

    #[test]
    fn missing_key_logs_error_on_non_loopback_address() {
        let open = KeySources::default().watch().expect("there need be none");
        let locked = KeySources { admin: Some("hush".into()), ..KeySources::default() }.watch().expect("it is a key");
        for (address, level) in [("127.0.0.1:9000", " WARN "), ("0.0.0.0:9000", "ERROR "), ("10.0.0.7:9000", "ERROR ")]
        {
            let log = logged(|| open.warn_if_open("worker", address));
            assert!(log.contains(level) && log.contains(address) && log.contains("--api-key"), "{log}");
            assert_eq!(logged(|| locked.warn_if_open("worker", address)), "");
        }
    }
}
