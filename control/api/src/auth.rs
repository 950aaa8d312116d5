//! Authorization by API keys with roles, sent in the `x-api-key` header.
//!
//! Without keys, every client is an admin. Invariants: no key is empty, because an unset shell variable would otherwise
//! grant access. Timing reveals nothing about the keys: a given key is compared with every known key, each in constant
//! time.

use crate::error::ApiError;
use axum::http::HeaderMap;
use parking_lot::RwLock;
use rarog_model::secret::Secret;
use serde::Deserialize;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;

/// Name of the header that holds a key.
pub const KEY_HEADER: &str = "x-api-key";

/// The maximum number of keys per coordinator.
pub const MAX_KEYS: usize = 1000;

/// The number of keys that a server presents to another.
const MAX_OWN_KEYS: usize = 8;

/// How long a server still accepts a removed key of its own whose successor was already known. Workers need that time to
/// register the successor.
const HANDOVER: Duration = Duration::from_secs(3);

/// The permission level of a key. Each role includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read-only access.
    #[serde(alias = "read", alias = "readonly", alias = "user")]
    Viewer,
    /// Also deploys and moves pipelines.
    #[serde(alias = "write", alias = "deploy")]
    Operator,
    /// Also removes groups, workers and connectors, and changes cluster membership.
    #[serde(alias = "root", alias = "superadmin")]
    Admin,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        }
    }
}

/// The authorization that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Public: probes, and routes that expose no cluster data.
    Open,
    /// Requires a key with at least this role.
    Role(Role),
    /// Server-to-server: the handler checks the cluster key.
    Servers,
}

impl From<Role> for Access {
    fn from(role: Role) -> Access {
        Access::Role(role)
    }
}

/// The keys of a server. Clones share them, and see [`ApiKeys::replace`].
#[derive(Clone, Debug, Default)]
pub struct ApiKeys {
    known: Arc<RwLock<Vec<ApiKey>>>,
    reload_problem: Arc<RwLock<Option<String>>>,
    /// Whether clients without a key get read access.
    anonymous: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct ApiKey {
    key: Secret,
    role: Role,
    #[serde(default)]
    name: Option<String>,
    /// Whether the server presents it to other servers.
    #[serde(skip)]
    is_own: bool,
    /// Set once it has been replaced.
    #[serde(skip)]
    expires: Option<Instant>,
}

impl ApiKey {
    fn is_valid(&self) -> bool {
        self.expires.is_none_or(|expires| Instant::now() < expires)
    }

    fn matches(&self, given: &str) -> bool {
        bool::from(self.key.expose().as_bytes().ct_eq(given.as_bytes())) & self.is_valid()
    }
}

/// An invalid key configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApiKeysError {
    /// The key file is malformed.
    #[error(
        "the keys cannot be read: {0}; expected {{\"keys\":[{{\"key\":\"…\",\"role\":\"viewer|operator|admin\"}}]}}"
    )]
    Form(#[from] serde_json::Error),
    /// The admin key is empty.
    #[error("the key is empty: set a non-empty key, or omit it to allow unauthenticated access to everything")]
    EmptyAdmin,
    /// A key of a list is empty.
    #[error("key {0} of the list is empty: set a non-empty key, or remove it")]
    Empty(usize),
    /// A list is empty, and there is no other key.
    #[error("the list has no keys: add one, or omit the list to allow unauthenticated access to everything")]
    NoKeys,
    #[error("there are {0} keys; the limit is {MAX_KEYS}")]
    TooMany(usize),
}

impl ApiKeys {
    /// Creates an empty key set, which makes every client an admin.
    pub fn none() -> ApiKeys {
        ApiKeys::default()
    }

    /// Adds an admin key, which the server also presents to others.
    pub fn with_admin(self, key: &str) -> Result<ApiKeys, ApiKeysError> {
        if is_empty(key) {
            return Err(ApiKeysError::EmptyAdmin);
        }
        self.with([ApiKey { key: Secret::new(key), role: Role::Admin, name: None, is_own: true, expires: None }])
    }

    fn with(self, keys: impl IntoIterator<Item = ApiKey>) -> Result<ApiKeys, ApiKeysError> {
        let mut known: Vec<ApiKey> = self.known.read().iter().cloned().chain(keys).collect();
        if let Some(first) = known.iter_mut().find(|key| key.role == Role::Admin) {
            first.is_own = true;
        }
        match known.len() {
            0 => Err(ApiKeysError::NoKeys),
            many if many > MAX_KEYS => Err(ApiKeysError::TooMany(many)),
            _ => Ok(ApiKeys { known: Arc::new(known.into()), ..self }),
        }
    }

    /// Switches to other keys. If its first admin key is new, other servers may not have it yet, so the previous own
    /// keys stay valid for `grace`.
    pub fn replace(&self, next: &ApiKeys, grace: Duration) {
        let mut next = next.known.read().clone();
        let mut known = self.known.write();
        let is_listed = |keys: &[ApiKey], key: &ApiKey| keys.iter().any(|other| other.key == key.key);
        let is_staged = next.iter().find(|key| key.is_own).is_some_and(|first| is_listed(&known, first));
        let expires = Instant::now() + if is_staged { grace.min(HANDOVER) } else { grace };
        let mut retired = known.clone();
        retired.retain(|key| key.is_own && key.is_valid());
        for key in next.iter_mut().filter(|key| key.role == Role::Admin) {
            key.is_own |= is_listed(&retired, key);
        }
        retired.retain(|key| !is_listed(&next, key));
        // Revoking a key also revokes those that it had replaced.
        let revokes = is_staged && retired.iter().any(|key| key.expires.is_none());
        let earlier = |key: &ApiKey| key.expires.filter(|earlier| !revokes || *earlier < expires);
        next.extend(retired.into_iter().map(|key| ApiKey { expires: earlier(&key).or(Some(expires)), ..key }));
        *known = next;
    }

    /// Adds the keys of a file: `{"keys":[{"key":"…","role":"operator","name":"ci"}]}`.
    ///
    /// ```
    /// use rarog_api::auth::{ApiKeys, Role};
    ///
    /// let keys = ApiKeys::none().with_json(r#"{"keys":[{"key":"k","role":"deploy"}]}"#).unwrap();
    /// assert_eq!(keys.role_of(Some("k")), Some(Role::Operator));
    /// assert_eq!(keys.role_of(Some("K")), None);
    /// ```
    pub fn with_json(self, text: &str) -> Result<ApiKeys, ApiKeysError> {
        #[derive(Deserialize)]
        struct KeysFile {
            keys: Vec<ApiKey>,
        }
        let file: KeysFile = serde_json::from_str(text)?;
        if let Some(at) = file.keys.iter().position(|key| is_empty(key.key.expose())) {
            return Err(ApiKeysError::Empty(at + 1));
        }
        self.with(file.keys)
    }

    /// Returns why the files of the keys could not be reloaded.
    pub fn reload_problem(&self) -> Option<String> {
        self.reload_problem.read().clone()
    }

    pub fn set_reload_problem(&self, problem: Option<String>) {
        *self.reload_problem.write() = problem;
    }

    /// Grants read access to clients without a key.
    pub fn with_anonymous_viewers(self) -> ApiKeys {
        ApiKeys { anonymous: true, ..self }
    }

    /// Returns whether no keys are configured.
    pub fn is_open(&self) -> bool {
        self.known.read().is_empty()
    }

    /// Logs a warning if the server has no key, or an error if it is also reachable from other hosts.
    pub fn warn_if_open(&self, server: &str, address: &str) {
        if !self.is_open() {
            return;
        }
        if is_loopback(address) {
            tracing::warn!(
                "no key is configured: any client that can reach this {server} at {address} can run programs; see --api-key"
            );
        } else {
            tracing::error!(
                "NO KEY IS CONFIGURED, AND OTHER MACHINES CAN REACH {address}: any client can run programs with \
                 all privileges of this {server}'s user; set --api-key (RAROG_API_KEY), or --bind 127.0.0.1"
            );
        }
    }

    /// Returns the keys that this server presents to others, the preferred one first.
    pub fn own(&self) -> Vec<Secret> {
        let known = self.known.read();
        known.iter().filter(|key| key.is_own && key.is_valid()).take(MAX_OWN_KEYS).map(|key| key.key.clone()).collect()
    }

    /// Returns the first key that satisfies a condition.
    pub fn find(&self, condition: impl Fn(&Secret) -> bool) -> Option<Secret> {
        self.known.read().iter().find(|key| key.is_valid() && condition(&key.key)).map(|key| key.key.clone())
    }

    /// Returns whether a key was replaced, or is not accepted at all.
    pub fn is_outdated(&self, given: Option<&Secret>) -> bool {
        let known = self.known.read();
        !known.is_empty() && !known.iter().any(|key| Some(&key.key) == given && key.expires.is_none())
    }

    /// Returns whether a key may call the routes between servers.
    pub fn is_admin(&self, given: Option<&str>) -> bool {
        self.role_of(given) == Some(Role::Admin)
    }

    /// Returns the role of a key, or `None` if it grants no access.
    pub fn role_of(&self, given: Option<&str>) -> Option<Role> {
        if self.is_open() {
            return Some(Role::Admin);
        }
        let Some(given) = given else { return self.anonymous.then_some(Role::Viewer) };
        self.known.read().iter().filter(|known| known.matches(given)).map(|known| known.role).max()
    }

    /// Returns whether the client may see secrets in programs, which requires permission to deploy.
    pub fn may_see_secrets(&self, headers: &HeaderMap) -> bool {
        self.role_of(request_key(headers)) >= Some(Role::Operator)
    }

    /// Authorizes a request by its headers.
    pub fn admit(&self, access: Access, headers: &HeaderMap) -> Result<(), ApiError> {
        let Access::Role(needed) = access else { return Ok(()) };
        let role = self.role_of(request_key(headers)).ok_or_else(ApiError::unauthorized)?;
        if role < needed { Err(ApiError::forbidden(role.name(), needed.name())) } else { Ok(()) }
    }

    /// Returns the name of the key in these headers, or else its role and its position among the keys.
    pub fn name_of(&self, headers: &HeaderMap) -> String {
        let given = request_key(headers).unwrap_or_default();
        let known = self.known.read();
        let matching = (1..).zip(known.iter()).filter(|(_, known)| known.matches(given));
        match matching.max_by_key(|(_, known)| known.role) {
            Some((number, ApiKey { name, role, .. })) => {
                name.clone().unwrap_or_else(|| format!("{} key {number}", role.name()))
            }
            None => "anonymous".into(),
        }
    }
}

/// Returns the headers with which a server presents its [own keys](ApiKeys::own).
pub fn key_headers(keys: &[Secret]) -> Vec<(&str, &str)> {
    keys.iter().map(|key| (KEY_HEADER, key.expose())).collect()
}

/// Returns the keys that another server presents, followed by `None`.
pub fn given_keys(headers: &HeaderMap) -> impl Iterator<Item = Option<&str>> {
    headers.get_all(KEY_HEADER).into_iter().take(MAX_OWN_KEYS).map(|key| key.to_str().ok()).chain([None])
}

fn request_key(headers: &HeaderMap) -> Option<&str> {
    headers.get(KEY_HEADER).and_then(|value| value.to_str().ok())
}

/// Returns whether `host:port` is a loopback address.
pub fn is_loopback(address: &str) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
}

/// Returns whether a key is blank. HTTP strips whitespace around header values.
fn is_empty(key: &str) -> bool {
    key.trim().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn role_aliases_are_accepted() {
        let names = |role| match role {
            Role::Viewer => ["viewer", "read", "readonly", "user"].as_slice(),
            Role::Operator => &["operator", "write", "deploy"],
            Role::Admin => &["admin", "root", "superadmin"],
        };
        for role in [Role::Viewer, Role::Operator, Role::Admin] {
            for name in names(role) {
                let text = format!(r#"{{"keys":[{{"key":"k","role":"{name}"}}]}}"#);
                let keys = ApiKeys::none().with_json(&text).expect("the role is known");
                assert_eq!(keys.role_of(Some("k")), Some(role), "{name}");
            }
        }
    }

    #[test]
    fn invalid_key_files_are_rejected() {
        for (wrong, reason) in [
            ("", "EOF while parsing"),
            ("{}", "missing field `keys`"),
            (r#"{"keys":[{"key":"k","role":"king"}]}"#, "king"),
            (r#"{"keys":[]}"#, "the list has no keys"),
            ("[]", "invalid length 0"),
        ] {
            assert_fails(ApiKeys::none().with_json(wrong), reason);
        }
        for empty in ["", " ", "\t", "\r\n"] {
            assert!(matches!(ApiKeys::none().with_admin(empty), Err(ApiKeysError::EmptyAdmin)), "{empty:?}");
            let listed = serde_json::json!({"keys": [{"key": "k", "role": "admin"}, {"key": empty, "role": "viewer"}]});
            assert!(matches!(ApiKeys::none().with_json(&listed.to_string()), Err(ApiKeysError::Empty(2))), "{empty:?}");
        }
        let entry = r#"{"key":"k","role":"admin"}"#;
        let many = format!("{{\"keys\":[{}]}}", vec![entry; MAX_KEYS + 1].join(","));
        assert!(matches!(ApiKeys::none().with_json(&many), Err(ApiKeysError::TooMany(_))));
    }

    #[test]
    fn detects_loopback_addresses() {
        for (address, expected) in
            [("127.0.0.1:9", true), ("[::1]:9", true), ("0.0.0.0:9", false), ("[::]:9", false), ("10.0.0.7:9", false)]
        {
            assert_eq!(is_loopback(address), expected, "{address}");
        }
    }

    #[test]
    fn duplicate_key_gets_highest_role() {
        let text = r#"{"keys":[{"key":"k","role":"viewer"},{"key":"k","role":"admin"},{"key":"l","role":"viewer"}]}"#;
        let keys = ApiKeys::none().with_json(text).expect("the input is valid");
        assert_eq!(keys.role_of(Some("k")), Some(Role::Admin));
        assert_eq!(keys.role_of(Some("l")), Some(Role::Viewer));
        assert_eq!((keys.role_of(Some("")), keys.role_of(None)), (None, None));
        assert_eq!(ApiKeys::none().role_of(None), Some(Role::Admin));
        assert!(!format!("{keys:?}").contains("\"k\""), "keys are redacted");
    }

    #[test]
    fn replaced_keys_expire() {
        let of = |keys: &[&str]| keys.iter().fold(ApiKeys::none(), |all, key| all.with_admin(key).unwrap());
        let own = |keys: &ApiKeys| keys.own().iter().map(|key| key.expose().to_owned()).collect::<Vec<_>>();
        let keys = of(&["old"]).with_json(r#"{"keys":[{"key":"ci","role":"admin"}]}"#).unwrap();
        let shared = keys.clone();
        keys.replace(&of(&["new"]), Duration::from_mins(10));
        assert_eq!(own(&shared), ["new", "old"]);
        assert_eq!(["new", "old", "ci"].map(|key| shared.is_admin(Some(key))), [true, true, false]);
        assert_eq!(["new", "old"].map(|key| shared.is_outdated(Some(&Secret::new(key)))), [false, true]);
        keys.replace(&of(&["newer"]), Duration::ZERO);
        assert_eq!(own(&shared), ["newer", "old"]);
        assert!(!shared.is_admin(Some("new")));
    }
}
