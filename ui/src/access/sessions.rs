//! In-memory login sessions and their cookie.
//!
//! The id of a session is `TIME.RANDOM.SIGNATURE`, signed with the key of the login, so that any coordinator can adopt it.
//! Invariants: a cookie never contains a key. A login can evict only sessions with the same key.

use axum::http::HeaderMap;
use axum::http::header::{COOKIE, HOST};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use rarog_api::auth::ApiKeys;
use rarog_api::seams::real::{SystemClock, SystemEntropy};
use rarog_api::seams::{Clock, Entropy, Pending};
use rarog_model::secret::Secret;
use ring::hmac;
use std::collections::{HashMap, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

/// A session expires after this long without an open page.
const IDLE: Duration = Duration::from_hours(12);

/// Maximum sessions per key. The least recently used one is evicted.
const PER_KEY: usize = 100;

/// The number of logouts that are remembered, so that their sessions are not adopted again.
const LOGOUTS: usize = 10_000;

/// The other coordinators, which share logins with this one.
pub trait SessionPeers: Debug + Send + Sync {
    /// Returns a value that is the same on all of them, and that other sites cannot read.
    fn cluster(&self) -> Option<String>;
    /// Posts the id of a session to their [`crate::END_SESSION_PATH`].
    fn end(&self, id: &str) -> Pending<'static, ()>;
}

/// One login.
#[derive(Clone)]
pub struct Session {
    /// The cookie value.
    pub id: String,
    /// The key used to log in.
    pub key: Secret,
    used: Instant,
}

pub struct Sessions {
    open: Mutex<HashMap<String, Session>>,
    ended: Mutex<VecDeque<String>>,
    keys: ApiKeys,
    peers: Option<Arc<dyn SessionPeers>>,
    /// Stands in for the cluster on other servers.
    own_scope: String,
}

fn sign(key: &str, text: &str) -> String {
    HEXLOWER.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes()).as_ref())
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
    pub fn new(keys: ApiKeys, peers: Option<Arc<dyn SessionPeers>>) -> Sessions {
        Sessions { open: Mutex::default(), ended: Mutex::default(), keys, peers, own_scope: random() }
    }

    fn scope(&self) -> String {
        self.peers.as_ref().and_then(|peers| peers.cluster()).unwrap_or_else(|| self.own_scope.clone())
    }

    /// Returns the CSRF token of a user.
    pub fn form_token(&self, key: Option<&Secret>, session: Option<&Session>) -> String {
        let id = session.map_or("", |session| &session.id);
        sign(key.map_or("", Secret::expose), &format!("form {} {id}", self.scope()))
    }

    /// Starts a session for a validated key and returns its id.
    pub fn begin(&self, key: Secret) -> String {
        let claim = format!("{}.{}", SystemClock.now_ms(), random());
        let id = format!("{claim}.{}", sign(key.expose(), &format!("login {} {claim}", self.scope())));
        self.insert(&id, key).id
    }

    /// Accepts a recent session that another coordinator has started.
    fn adopt(&self, id: &str) -> Option<Session> {
        let cluster = self.peers.as_ref()?.cluster()?;
        let (claim, signature) = id.rsplit_once('.')?;
        let age_ms = SystemClock.now_ms().saturating_sub(claim.split_once('.')?.0.parse().ok()?);
        if Duration::from_millis(age_ms) >= IDLE || self.ended.lock().iter().any(|ended| ended == id) {
            return None;
        }
        let signed = format!("login {cluster} {claim}");
        let key = self.keys.find(|key| sign(key.expose(), &signed).as_bytes().ct_eq(signature.as_bytes()).into())?;
        Some(self.insert(id, key))
    }

    fn insert(&self, id: &str, key: Secret) -> Session {
        let mut open = self.open.lock();
        open.retain(|_, session| session.used.elapsed() < IDLE);
        let of_key = || open.values().filter(|session| session.key == key);
        let oldest = of_key().min_by_key(|session| session.used).filter(|_| of_key().count() >= PER_KEY);
        if let Some(id) = oldest.map(|session| session.id.clone()) {
            open.remove(&id);
        }
        let session = Session { id: id.into(), key, used: Instant::now() };
        open.insert(id.into(), session.clone());
        session
    }

    /// Returns the session for a request's cookie.
    pub fn of(&self, headers: &HeaderMap) -> Option<Session> {
        // Cookies of other programs on this host may have any bytes.
        let lines = headers.get_all(COOKIE).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let line = lines.collect::<Vec<_>>().join(";");
        let cookies = || line.split(';').filter_map(|cookie| cookie.trim().split_once('='));
        let own_name = cookie_name(headers);
        let own = cookies().filter(|(name, _)| *name == own_name);
        // Another coordinator of this cluster may have a different port on the same host.
        let of_peers = cookies().filter(|(name, _)| self.peers.is_some() && name.starts_with("rarog_session"));
        own.chain(of_peers).find_map(|(_, id)| self.get(id))
    }

    /// Returns an unexpired session and resets its idle timer.
    pub fn get(&self, id: &str) -> Option<Session> {
        let mut open = self.open.lock();
        let Some(session) = open.get_mut(id).filter(|session| session.used.elapsed() < IDLE) else {
            drop(open);
            return self.adopt(id);
        };
        session.used = Instant::now();
        Some(session.clone()).filter(|session| self.keys.role_of(Some(session.key.expose())).is_some())
    }

    /// Ends a session on this server.
    pub fn end(&self, id: &str) {
        if self.get(id).is_some() {
            let mut ended = self.ended.lock();
            if ended.len() == LOGOUTS {
                ended.pop_front();
            }
            ended.push_back(id.into());
        }
        self.open.lock().remove(id);
    }

    pub async fn end_everywhere(&self, id: &str) {
        self.end(id);
        if let Some(peers) = &self.peers {
            peers.end(id).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sessions_expire_and_are_evicted_per_key() {
        let sessions = Sessions::new(ApiKeys::none(), None);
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
