//! What the programs on a worker may use.

use rarog_connectors::access::{AccessPolicy, PolicyError};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerAccess {
    pub secrets_dir: Option<PathBuf>,
    pub files: Vec<PathBuf>,
    pub hosts: Vec<String>,
    pub ports: Vec<String>,
    /// The worker's own files.
    pub private: Vec<PathBuf>,
}

impl WorkerAccess {
    pub fn policy(&self) -> Result<AccessPolicy, PolicyError> {
        Ok(AccessPolicy::new(&self.files, &self.hosts, &self.ports)?.with_private(self.private.iter().cloned()))
    }
}
