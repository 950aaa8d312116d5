//! Problem descriptions and remedies, shared by `rarog status` and the overview.

use super::Moment;
use crate::model::ids::Uuid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A condition that needs a user's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// A description.
    pub what: String,
    /// When it began, if known.
    pub since: Option<Moment>,
    /// How to fix it.
    pub to_do: String,
    /// The affected pipeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline_id: Option<Uuid>,
    /// Identifies the problem while it lasts, even if its reason changes.
    #[serde(skip)]
    pub(super) subject: String,
}

impl Problem {
    /// The remedy for a failed pipeline of `rarog run`.
    pub const RESTART_RUN: &str = "fix the reported error and restart the run";

    /// Appends `because` to `subject`. `because` is empty or starts with a colon.
    fn new(subject: String, because: &str, to_do: impl Into<String>) -> Problem {
        Problem { what: format!("{subject}{because}"), since: None, to_do: to_do.into(), pipeline_id: None, subject }
    }

    /// Sets the start time.
    pub fn since(self, since: Option<Moment>) -> Problem {
        Problem { since, ..self }
    }

    /// The coordinators have no quorum.
    pub fn no_leader() -> Problem {
        let to_do = "pipelines keep running, but cannot be changed: restart the coordinators that are down; if their disks \
                     are lost, see `rarog members recover --help`";
        Problem::new("the coordinators have no leader".into(), "", to_do)
    }

    /// A coordinator cannot participate in consensus.
    pub fn of_consensus(what: &str) -> Problem {
        Problem::new("a coordinator reports".into(), &format!(": {what}"), "see its log")
    }

    pub fn coordinator_unreachable(id: u64, address: &str) -> Problem {
        let to_do = "restart it: losing another coordinator may leave the cluster without a quorum";
        Problem::new(format!("coordinator {id} at {address} does not answer"), "", to_do)
    }

    /// No record received by a pipeline's replicas contains the partition key.
    pub fn missing_partition_key(pipeline: &str, key: &str, records: u64) -> Problem {
        let because = format!(": one replica has received all {records} so far");
        let to_do = format!(
            "choose a top-level field of the events or a field of the topic: set partition_key and apply, or run `rarog rescale \
             {pipeline} --replicas N --partition-key FIELD`"
        );
        Problem::new(format!("no record of pipeline {pipeline} has its partition key {key}"), &because, to_do)
    }

    /// A pipeline runs on fewer workers than configured.
    pub fn missing_workers(pipeline: &str, reason: &str) -> Problem {
        let to_do = format!(
            "it takes up further workers as soon as they are ready and reachable; to settle for fewer, run `rarog rescale \
             {pipeline} --workers N`"
        );
        Problem::new(format!("pipeline {pipeline} lacks workers"), &format!(": {reason}"), to_do)
    }

    /// A worker cannot reach any coordinator.
    pub fn no_coordinator() -> Problem {
        let to_do = "pipelines keep running, but cannot be changed: check that the coordinators are running and that this worker \
                     can reach them; its log has the reason";
        Problem::new("no coordinator is connected".into(), "", to_do)
    }

    /// No worker is available to run pipelines.
    pub fn no_worker() -> Problem {
        Problem::new("no worker is ready".into(), "", "start one: rarog server --coordinator URL")
    }

    /// A worker is down, hung or unreachable. `because` is `: reason` or empty.
    pub fn worker_unhealthy(id: &str, because: &str) -> Problem {
        let to_do = format!("restart it; to remove it permanently: rarog workers rm {id}");
        Problem::new(format!("worker {id} is unhealthy"), because, to_do)
    }

    /// A worker's disk is full or broken.
    pub fn of_disk(worker: &str, error: &str) -> Problem {
        let to_do = "free space on that disk or repair it: until then the worker stores no checkpoints or dead letters";
        Problem::new(format!("worker {worker} cannot write to its disk"), &format!(": {error}"), to_do)
    }

    /// The requests of an `.enrich` are failing.
    pub(super) fn requests_fail(connector: &str, error: &str, hint: &str) -> Problem {
        Problem::new(format!("requests from .enrich to {connector} are failing"), &format!(": {error}"), hint)
    }

    /// A pipeline has an unhealthy status. `because` is `: reason` or empty.
    pub fn of_pipeline(name: &str, status: &str, because: &str) -> Problem {
        let (is, to_do) = match status {
            "failed" => (
                "has failed".into(),
                "fix its program: view it with `rarog get pipeline`, replace it with `rarog apply`",
            ),
            _ => (format!("is {status}"), "it resumes automatically when the cause is resolved"),
        };
        Problem::new(format!("pipeline {name} {is}"), because, to_do)
    }
}
