//! Finds where the dead letters of a pipeline are: at servers, or in the folder of a run.

use super::call::ClusterClient;
use super::names;
use super::target::LOCAL;
use crate::args::DeadLetterTarget;
use crate::failure::Failure;
use crate::{exit, files};
use axum::http::Method;
use rarog_api::types::{LetterList, LettersCleared, ReplayRequest, Replayed, Selection};
use rarog_server::run::RunFolder;
use serde_json::json;
use std::rc::Rc;

pub enum LetterHolder {
    /// A coordinator answers for all replicas under one path; a worker has a path for each.
    Server {
        client: Rc<ClusterClient>,
        path: String,
    },
    Run(RunFolder),
}

impl LetterHolder {
    fn find(&self, selection: &Selection) -> Result<LetterList, Failure> {
        match self {
            LetterHolder::Server { client, path } => client.get(&format!("{path}?{}", selection.query())),
            LetterHolder::Run(folder) => folder.find(selection).map_err(Failure::failed),
        }
    }

    pub fn clear(&self, selection: &Selection) -> Result<LettersCleared, Failure> {
        match self {
            LetterHolder::Server { client, path } => {
                client.ensure(Method::DELETE, &format!("{path}?{}", selection.query()), None)
            }
            LetterHolder::Run(folder) => {
                Ok(LettersCleared { cleared: folder.clear(selection).map_err(Failure::failed)?, silent_workers: None })
            }
        }
    }

    pub fn replay(&self, request: &ReplayRequest) -> Result<Replayed, Failure> {
        match self {
            LetterHolder::Server { client, path } => {
                client.change(Method::POST, &format!("{path}/replay"), Some(&json!(request)))
            }
            LetterHolder::Run(folder) => folder.replay(request).map_err(Failure::failed),
        }
    }
}

pub struct LetterHolders {
    pub pipeline: String,
    pub all: Vec<LetterHolder>,
}

impl LetterHolders {
    /// A run on this machine is meant if the options name no server, and there is no cluster or it lacks the pipeline.
    pub fn of(
        DeadLetterTarget { pipeline, checkpoint_dir, cluster }: &DeadLetterTarget,
    ) -> Result<LetterHolders, Failure> {
        let of_run = |folder| LetterHolders { pipeline: pipeline.clone(), all: vec![LetterHolder::Run(folder)] };
        if let Some(dir) = checkpoint_dir {
            let unknown = || Failure::usage(format!("no run named {pipeline} has used {}", dir.display()));
            return RunFolder::existing(dir, pipeline).map(of_run).ok_or_else(unknown);
        }
        let client = Rc::new(ClusterClient::of(cluster)?);
        LetterHolders::at_servers(&client, pipeline).or_else(|failure| {
            let is_cluster_down = failure.code == exit::UNREACHABLE && client.servers() != [LOCAL];
            if cluster.is_named() || is_cluster_down {
                return Err(failure);
            }
            files::state_folder().and_then(|dir| RunFolder::existing(&dir, pipeline)).map(of_run).ok_or(failure)
        })
    }

    fn at_servers(client: &Rc<ClusterClient>, pipeline: &str) -> Result<LetterHolders, Failure> {
        let holder = |path: &str| LetterHolder::Server { client: client.clone(), path: format!("{path}/dlq") };
        if client.targets_worker() {
            let places = names::resolve_all(client, pipeline)?;
            let all = places.iter().map(|place| holder(&place.path)).collect();
            return Ok(LetterHolders { pipeline: places[0].pipeline.clone(), all });
        }
        // The replica may have been removed, so the coordinator resolves its number.
        let name = names::base(pipeline);
        let named = names::pipeline(client, name)?;
        let label = format!("{}{}", named.name, &pipeline[name.len()..]);
        Ok(LetterHolders { pipeline: format!("{}/{label}", named.group.name), all: vec![holder(&named.path(&label))] })
    }

    /// Queries each holder.
    pub fn find_each(&self, selection: &Selection) -> Result<Vec<LetterList>, Failure> {
        self.all.iter().map(|holder| holder.find(selection)).collect()
    }

    pub fn find(&self, selection: &Selection) -> Result<LetterList, Failure> {
        Ok(LetterList::merged(self.find_each(selection)?, selection))
    }
}
