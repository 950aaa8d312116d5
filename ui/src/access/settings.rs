//! What the server tells the UI, and the state that all pages share.

use super::Sessions;
use crate::access::SessionPeers;
use axum::Router;
use rarog_api::auth::ApiKeys;
use rarog_api::cors::PageOrigins;
use rarog_model::ids::Uuid;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The server settings that the UI needs.
#[derive(Clone, Debug, Default)]
pub struct UiSettings {
    /// The keys of the REST API.
    pub keys: ApiKeys,
    /// The allowed host names and origins.
    pub origins: PageOrigins,
    /// Whether the server uses TLS.
    pub is_secure: bool,
    /// The editor's initial program.
    pub draft: Option<ProgramDraft>,
    /// The unredacted programs of `rarog run` by pipeline, for the editor, which redacts them unless the user has a key.
    pub programs: BTreeMap<Uuid, Arc<str>>,
    /// Set on coordinators.
    pub peers: Option<Arc<dyn SessionPeers>>,
}

/// The program of `rarog run --ui --input`.
#[derive(Clone, Debug)]
pub struct ProgramDraft {
    /// The file name.
    pub name: String,
    pub source: String,
    /// The files that trials read.
    pub input: String,
    /// The file to save to, or why the program cannot be saved.
    pub file: Result<PathBuf, &'static str>,
}

/// State shared by all pages.
pub(crate) struct Ui {
    pub(crate) rest: Router,
    pub(crate) settings: UiSettings,
    pub(crate) sessions: Sessions,
    /// Limits the number of live-update streams.
    pub(crate) streams: Arc<Semaphore>,
}
