//! Loads a server's API keys from its options.

use rarog_control::api::auth::ApiKeys;
use rarog_control::server_error::ServerError;
use rarog_runtime::files;
use std::fs;
use std::path::Path;

/// Builds the accepted keys from an admin key and a key file. An empty key is rejected, whether it comes from the
/// command line, a configuration file or the environment.
pub fn keys(admin: Option<&str>, list: Option<&Path>, allow_anonymous: bool) -> Result<ApiKeys, ServerError> {
    let mut keys = ApiKeys::none();
    if let Some(key) = admin {
        let refused = |error| ServerError::invalid(format!("--api-key (in the environment RAROG_API_KEY): {error}"));
        keys = keys.with_admin(key).map_err(refused)?;
    }
    if let Some(path) = list {
        let text = fs::read_to_string(path).map_err(|error| ServerError::invalid(files::cannot_read(path, &error)))?;
        keys = keys.with_json(&text).map_err(|error| ServerError::invalid(format!("{}: {error}", path.display())))?;
    }
    Ok(if allow_anonymous { keys.with_anonymous_viewers() } else { keys })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::captured_log::logged;

    #[test]
    fn missing_key_logs_error_on_non_loopback_address() {
        let open = keys(None, None, false).expect("there need be none");
        let locked = keys(Some("hush"), None, false).expect("it is a key");
        for (address, level) in [("127.0.0.1:9000", " WARN "), ("0.0.0.0:9000", "ERROR "), ("10.0.0.7:9000", "ERROR ")]
        {
            let log = logged(|| open.warn_if_open("worker", address));
            assert!(log.contains(level) && log.contains(address) && log.contains("--api-key"), "{log}");
            assert_eq!(logged(|| locked.warn_if_open("worker", address)), "");
        }
    }
}
