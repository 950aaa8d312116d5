//! In-memory login sessions and their cookie.
//!
//! Invariants: a cookie contains a random id, never a key. A login can evict only sessions with the same key.

use axum::http::HeaderMap;
use axum::http::header::{COOKIE, HOST};
use parking_lot::Mutex;
use rarog_control::model::secret::Secret;
use rarog_control::seams::Entropy;
use rarog_control::seams::real::SystemEntropy;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// A session expires after this long without an open page.
const IDLE: Duration = Duration::from_secs(12 * 3600);

/// Maximum sessions per key. The least recently used one is evicted.
const PER_KEY: usize = 100;

/// One login.
#[derive(Clone)]
pub struct Session {
    /// The cookie value.
    pub id: String,
    /// The key used to log in.
    pub key: Secret,
    /// The CSRF token.
    pub form_token: String,
    used: Instant,
}

pub struct Sessions {
    open: Mutex<HashMap<String, Session>>,
    /// The CSRF token for users without a session.
    pub anonymous_token: String,
}

fn random() -> String {
    [(); 4].map(|()| format!("{:016x}", SystemEntropy.next_u64())).concat()
}

/// Returns the cookie name. Browsers share cookies across a host's ports, so it includes the port to keep logins
/// separate.
pub fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    port.map_or_else(|| "rarog_session".into(), |port| format!("rarog_session_{port}"))
}

impl Sessions {
    pub fn new() -> Sessions {
        Sessions { open: Mutex::default(), anonymous_token: random() }
    }

    /// Starts a session for a validated key and returns its id.
    pub fn begin(&self, key: Secret) -> String {
        let mut open = self.open.lock();
        open.retain(|_, session| session.used.elapsed() < IDLE);
        let of_key = || open.values().filter(|session| session.key == key);
        let oldest = of_key().min_by_key(|session| session.used).filter(|_| of_key().count() >= PER_KEY);
        if let Some(id) = oldest.map(|session| session.id.clone()) {
            open.remove(&id);
        }
        let id = random();
        open.insert(id.clone(), Session { id: id.clone(), key, form_token: random(), used: Instant::now() });
        id
    }

    /// Returns the session for a request's cookie.
    pub fn of(&self, headers: &HeaderMap) -> Option<Session> {
        let name = cookie_name(headers);
        // Cookies of other programs on this host may have any bytes.
        let lines = headers.get_all(COOKIE).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let named = |cookie: &str| self.get(cookie.trim().strip_prefix(&name)?.strip_prefix('=')?);
        lines.into_iter().find_map(|line| line.split(';').find_map(named))
    }

    /// Returns an unexpired session and resets its idle timer.
    pub fn get(&self, id: &str) -> Option<Session> {
        let mut open = self.open.lock();
        let session = open.get_mut(id).filter(|session| session.used.elapsed() < IDLE)?;
        session.used = Instant::now();
        Some(session.clone())
    }

    pub fn end(&self, id: &str) {
        self.open.lock().remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sessions_expire_and_are_evicted_per_key() {
        let sessions = Sessions::new();
        let admin = sessions.begin(Secret::new("admin"));
        let first = sessions.begin(Secret::new("viewer"));
        tokio::time::advance(IDLE / 2).await;
        let more: Vec<String> = (0..PER_KEY).map(|_| sessions.begin(Secret::new("viewer"))).collect();
        assert!(sessions.get(&first).is_none() && sessions.get(&more[0]).is_some() && sessions.get(&admin).is_some());
        tokio::time::advance(IDLE * 3 / 4).await;
        assert!(sessions.get(&admin).is_some(), "it was used meanwhile");
        tokio::time::advance(IDLE / 2).await;
        assert!(sessions.get(&more[0]).is_none() && sessions.get(&admin).is_some());
    }
}
