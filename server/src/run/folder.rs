//! What a pipeline of a live run keeps on disk, and whether that includes checkpoints.
//!
//! ```text
//! DIR/NAME/*.checkpoint     see `rarog_runtime::checkpoint`
//! DIR/NAME/program.json     the program that has made them
//! DIR/NAME/dead-letters/    as on a worker
//! DIR/NAME/replay.socket    while the run is running
//! ```
//! Invariant: a run that would lose state for lack of checkpoints starts only if it was told to have none.

use super::pipelines::NamedPlan;
use super::replay_socket;
use crate::executor::dead_letters::DeadLetterFolder;
use rarog_api::types::{LetterList, ReplayRequest, Replayed, Selection};
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::file::{create_folder, private_file};
use rarog_connectors::filter_file::write_record;
use rarog_runtime::checkpoint::{self, CheckpointSettings};
use rarog_runtime::files::{cannot_read, cannot_write};
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::wire;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DEAD_LETTER_BYTES: u64 = 64 << 20;
const OWNER: &str = "program.json";

/// Which pipelines of a run have checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Always,
    /// Those that have state, and input from which a restart cannot rebuild it.
    IfNeeded,
    Never,
}

/// Where the pipelines of a run keep their folders.
pub struct RunStorage {
    /// `None` if the user has no state directory.
    pub checkpoints: Option<CheckpointSettings>,
    pub durability: Durability,
}

impl RunStorage {
    /// Creates a pipeline's folder if it can. Also returns the settings of its checkpoints, if it has any.
    pub(super) fn open(
        &self,
        program: &NamedPlan,
        secrets: &Secrets,
    ) -> Result<(Option<RunFolder>, Option<CheckpointSettings>), String> {
        let name = &program.name;
        let stored = self.checkpoints.as_ref().filter(|settings| checkpoint::has_checkpoints(&settings.dir, name));
        let is_resumed = stored.is_some_and(|settings| !settings.forget);
        let is_durable = match self.durability {
            Durability::Always => true,
            // An edit that removes all state loses it too.
            Durability::IfNeeded => (is_resumed || program.plan.needs_checkpoints()) && is_continued(program, secrets),
            Durability::Never => false,
        };
        let folder = match &self.checkpoints {
            Some(settings) => RunFolder::create(&settings.dir, name),
            None => Err("neither XDG_STATE_HOME nor HOME is set".into()),
        };
        if !is_durable {
            if let Some(settings) = stored.filter(|settings| settings.forget) {
                checkpoint::forget(&settings.dir, name)?;
            }
            return Ok((folder.ok(), None));
        }
        if self.durability == Durability::Always {
            return Ok((Some(folder?), self.checkpoints.clone()));
        }
        let folder = folder.map_err(|cause| {
            format!(
                "its state cannot be stored: {cause}\nchoose a directory with --checkpoint-dir, or pass --no-checkpoints \
                 to lose the state at each stop"
            )
        })?;
        if is_resumed {
            folder.check_owner(&program.path)?;
        }
        Ok((Some(folder), self.checkpoints.clone()))
    }
}

/// Errors of connectors are reported when they are opened.
fn is_continued(NamedPlan { name, plan, .. }: &NamedPlan, secrets: &Secrets) -> bool {
    let wiring = wire(&ClientIdentity::of_run(name), secrets, plan);
    wiring.is_ok_and(|wiring| wiring.sources.iter().any(|end| end.setup.is_continued()))
}

/// A program stays the same if a link to it is retargeted, or if it is reached through another link.
#[derive(Serialize, Deserialize)]
struct ProgramPaths {
    named: String,
    real: String,
}

impl ProgramPaths {
    fn of(path: &Path) -> ProgramPaths {
        let named = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let real = path.canonicalize().unwrap_or_else(|_| named.clone());
        ProgramPaths { named: named.to_string_lossy().into(), real: real.to_string_lossy().into() }
    }
}

/// The folder of one pipeline.
pub struct RunFolder {
    pub(super) path: PathBuf,
    pub(super) letters: Arc<DeadLetterFolder>,
}

impl RunFolder {
    fn at(path: PathBuf) -> RunFolder {
        RunFolder { letters: Arc::new(DeadLetterFolder::new(path.join("dead-letters"), DEAD_LETTER_BYTES)), path }
    }

    fn create(dir: &Path, name: &str) -> Result<RunFolder, String> {
        let path = checkpoint::folder_of(dir, name);
        let probed =
            create_folder(&path).and_then(|()| private_file().create(true).append(true).open(path.join("lock")));
        probed.map_err(|error| cannot_write(&path, &error))?;
        Ok(RunFolder::at(path))
    }

    /// Returns the folder if a run with this name has used `dir`.
    pub fn existing(dir: &Path, name: &str) -> Option<RunFolder> {
        let path = checkpoint::folder_of(dir, name);
        (!name.is_empty() && path.is_dir()).then(|| RunFolder::at(path))
    }

    fn check_owner(&self, program: &Path) -> Result<(), String> {
        let stored = std::fs::read(self.path.join(OWNER)).unwrap_or_default();
        let Ok(owner) = serde_json::from_slice::<ProgramPaths>(&stored) else { return Ok(()) };
        let own = ProgramPaths::of(program);
        if own.named == owner.named || own.real == owner.real {
            return Ok(());
        }
        Err(format!(
            "the state in {} was made by another program, {}\nif this is that program, continue with --checkpoint-dir {}; \
             otherwise give this one another --name, or delete that state with --forget",
            self.path.display(),
            owner.named,
            self.path.parent().unwrap_or(&self.path).display(),
        ))
    }

    pub(super) fn set_owner(&self, program: &Path) -> Result<(), String> {
        let path = self.path.join(OWNER);
        let content = serde_json::to_vec(&ProgramPaths::of(program)).expect("texts can be written");
        if std::fs::read(&path).is_ok_and(|stored| stored == content) {
            return Ok(());
        }
        write_record(&path, &content).map_err(|error| cannot_write(&path, &error))
    }

    /// Returns the totals and a page of the selected dead letters.
    pub fn find(&self, selection: &Selection) -> Result<LetterList, String> {
        self.letters.find(selection).map(LetterList::from).map_err(|error| cannot_read(&self.path, &error))
    }

    /// Deletes the selected dead letters, and returns their number.
    pub fn clear(&self, selection: &Selection) -> Result<u64, String> {
        self.letters.clear(selection).map_err(|error| cannot_write(&self.path, &error))
    }

    /// Has the run replay dead letters.
    pub fn replay(&self, request: &ReplayRequest) -> Result<Replayed, String> {
        replay_socket::call(&self.path, request)
    }
}
