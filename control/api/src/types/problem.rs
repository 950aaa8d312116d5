//! The descriptions and remedies of problems and warnings.

use crate::types::{Check, DiagnosticView, Moment, ReportedWarning};
use rarog_model::ids::Uuid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A condition that needs a user's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The check that has found it.
    pub check: Check,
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
    pub subject: String,
}

impl Problem {
    /// The remedy for a failed pipeline of `rarog run`.
    pub const RESTART_RUN: &str = "fix the reported error and restart the run";

    /// Appends `because` to `subject`. `because` is empty or starts with a colon.
    fn new(check: Check, subject: String, because: &str, to_do: impl Into<String>) -> Problem {
        Problem {
            check,
            what: format!("{subject}{because}"),
            since: None,
            to_do: to_do.into(),
            pipeline_id: None,
            subject,
        }
    }

    /// Sets the start time.
    pub fn since(self, since: Option<Moment>) -> Problem {
        Problem { since, ..self }
    }

    /// The coordinators have no quorum.
    pub fn no_leader() -> Problem {
        let to_do = "pipelines keep running, but cannot fail over or be changed: restart the coordinators that are down; if their disks \
                     are lost, see `rarog members recover --help`";
        Problem::new(
            Check::Leader,
            "the coordinators have no leader".into(),
            ": what they say about workers and pipelines is stale",
            to_do,
        )
    }

    /// A coordinator cannot participate in consensus.
    pub fn of_consensus(what: &str) -> Problem {
        Problem::new(
            Check::Coordinator,
            "a coordinator reports".into(),
            &format!(": {what}"),
            "see its log; `rarog members` shows what the others see",
        )
    }

    pub fn coordinator_unreachable(id: u64, address: &str) -> Problem {
        let to_do = "restart it: losing another coordinator may leave the cluster without a quorum; `rarog members` shows when it is back";
        Problem::new(Check::Coordinator, format!("coordinator {id} at {address} does not answer"), "", to_do)
    }

    pub fn not_replicating(id: u64, address: &str, reason: &str) -> Problem {
        let to_do = "it does not count towards the quorum: correct its options and restart it; `rarog members` shows when it \
                     is back";
        Problem::new(
            Check::Replication,
            format!("coordinator {id} at {address} does not accept replication"),
            &format!(": {reason}"),
            to_do,
        )
    }

    pub fn earlier_coordinators() -> Problem {
        let to_do = "upgrade the other coordinators; upgraded workers cannot join until then";
        Problem::new(Check::Version, "not all coordinators run the same release".into(), "", to_do)
    }

    pub fn earlier_workers(workers: &str) -> Problem {
        let to_do = "upgrade them after the coordinators; pipelines of upgraded workers cannot fail over to them";
        Problem::new(Check::Version, "workers run the previous release".into(), &format!(": {workers}"), to_do)
    }

    pub fn outdated_key(workers: &str) -> Problem {
        let to_do = "give them the new key, or they cannot reconnect: in their --api-key-file, or with `rarog drain` and a restart";
        Problem::new(Check::Keys, "workers use a key that was replaced".into(), &format!(": {workers}"), to_do)
    }

    pub fn keys_not_reloaded(server: &str, error: &str) -> Problem {
        let to_do = "the previous keys stay valid: correct the file, and check the result with `rarog status`";
        Problem::new(Check::Keys, format!("{server} cannot reload its API keys"), &format!(": {error}"), to_do)
    }

    pub(super) fn of_certificate(server: &str, state: &str) -> Problem {
        let to_do =
            "renew the files of its --tls-… options, which needs no restart; after the expiry, new connections fail";
        Problem::new(Check::Certificates, format!("a certificate of {server}"), &format!(" {state}"), to_do)
    }

    /// Something has recently gone wrong in a pipeline that keeps running.
    pub fn of_warning(name: &str, ReportedWarning { check, detail, is_problem }: &ReportedWarning) -> Problem {
        let (what, to_do) = match check {
            Check::InputGap => (
                "has a gap in its input",
                format!(
                    "results lack that input; unless the connector was moved to another server, keep messages for longer there, and watch the backlog with `rarog graph {name} --live`"
                ),
            ),
            Check::LostOutputs => (
                "has lost outputs at its server",
                format!("make the server's commits durable; `rarog restore {name}` repeats the work since a backup"),
            ),
            Check::Duplicates => (
                "may have repeated outputs",
                format!("let the broker persist its sessions; `rarog get pipeline {name}` shows the sinks"),
            ),
            Check::DroppedRuns => (
                "has dropped runs of a sequence",
                format!(
                    "matches may be missing; `rarog graph {name} --live` shows the operator, which needs a shorter .within or a higher limit"
                ),
            ),
            Check::LateRecords => (
                "gets late records",
                format!(
                    "`rarog dlq show {name} --reason late` shows how late they are; allow for that with .watermark(out_of_order: …)"
                ),
            ),
            Check::LateRows => (
                "may have looked up outdated rows",
                "raise .watermark(out_of_order: …) on the table; the log shows its name and the delay".into(),
            ),
            Check::DeadLetters => ("has dead letters", format!("`rarog dlq show {name}` shows why")),
            Check::OutputLag => (
                "has outputs that fall behind",
                "their server is slower than the input: speed it up, or send batches or concurrent requests".to_owned(),
            ),
            Check::Certificates => {
                ("needs a new client certificate", "renew it; after the expiry, new connections fail".to_owned())
            }
            Check::Undeliverable => (
                if *is_problem { "has a sink that refuses every output" } else { "could not deliver outputs" },
                format!(
                    "`rarog dlq show {name} --reason undeliverable` shows why; then send them with `rarog dlq replay {name} --reason undeliverable`"
                ),
            ),
            Check::UnreadInput => (
                "ignores all of its input",
                "`rarog look` shows what arrives at a topic; read that type, or subscribe to fewer topics".to_owned(),
            ),
            Check::ClockJump => (
                "has a device whose clock has jumped",
                format!(
                    "check its time synchronization; `rarog dlq show {name} --reason late` shows the records that were late"
                ),
            ),
            Check::LaggingKey => {
                ("has totals that wait for a device whose clock is behind", "check its time synchronization".to_owned())
            }
            Check::SplitKeys => (
                "has keys in several partitions or topic filters, so their events may be out of order",
                "the workers' logs name some; send each key to one partition, or remove partitioned_by:".to_owned(),
            ),
            Check::History => ("is reading its history", "live input is processed afterwards".to_owned()),
            _ => ("is impaired", format!("check that server; `rarog graph {name} --live` shows whether outputs flow")),
        };
        Problem::new(*check, format!("pipeline {name} {what}"), &format!(": {detail}"), to_do)
    }

    /// `error` is the first one of a program that an earlier release has accepted.
    pub fn refused_program(pipeline: &str, error: &DiagnosticView) -> Problem {
        let what = format!("pipeline {pipeline} runs a program that can no longer be deployed");
        let detail = format!(": {} in line {}: {}", error.code, error.line, error.message);
        Problem::new(
            Check::RefusedProgram,
            what,
            &detail,
            "repair it as `rarog check` says, and deploy it; that keeps its state".to_owned(),
        )
    }

    pub fn fallback(pipeline: &str, note: &str) -> Problem {
        let to_do = "results may lack that input, and absences may be false; the workers' logs name any damaged files";
        Problem::new(
            Check::InputGap,
            format!("pipeline {pipeline} has a gap in its input"),
            &format!(": {note}"),
            to_do,
        )
    }

    /// Reports what the merge of a pipeline's keyed replicas has lost.
    pub fn merged(pipeline: &str, note: &str) -> Problem {
        let to_do = "check the results of these keys and operators, or restore a backup";
        Problem::new(
            Check::InputGap,
            format!("pipeline {pipeline} has an incomplete state"),
            &format!(": {note}"),
            to_do,
        )
    }

    /// Reports dead letters that a worker stores, although the running placement has not counted them.
    pub fn stored_letters(pipeline: &str, check: Check) -> Problem {
        let detail = match check {
            Check::Undeliverable => "it has recent undeliverable outputs among its dead letters",
            _ => "some are from the last minutes",
        };
        Problem::of_warning(pipeline, &ReportedWarning { check, detail: detail.into(), is_problem: false })
    }

    pub fn no_copy(pipeline: &str, holders: &str) -> Problem {
        let to_do =
            "check their disks or the store, and their logs; if no intact copy is left, `rarog restore` a backup";
        Problem::new(
            Check::Copies,
            format!("pipeline {pipeline} has no confirmed copy of its checkpoint"),
            &format!(": it is not confirmed by {holders}"),
            to_do,
        )
    }

    pub fn few_copies(pipeline: &str, detail: &str) -> Problem {
        let to_do = "copies are made again automatically: start missing workers, or check their disks or the store; `rarog checkpoint` takes a backup";
        Problem::new(
            Check::Copies,
            format!("pipeline {pipeline} has too few copies of its checkpoint"),
            &format!(": {detail}"),
            to_do,
        )
    }

    pub fn wrong_clock(server: &str, offset_seconds: i64) -> Problem {
        let direction = if offset_seconds > 0 { "ahead of" } else { "behind" };
        Problem::new(
            Check::WallClock,
            format!("{server} has a wrong clock"),
            &format!(": it is {} s {direction} the other servers", offset_seconds.unsigned_abs()),
            "synchronize the clocks, with NTP for example; they date events without a timestamp, and decide which are in the future",
        )
    }

    pub fn zone_has_quorum(zone: &str, count: usize, all: usize) -> Problem {
        Problem::new(
            Check::Zones,
            format!("the loss of zone {zone} would leave the coordinators without a quorum"),
            &format!(": it has {count} of {all}"),
            "spread them over three zones, with `rarog members add` and `rarog members remove`",
        )
    }

    pub fn zone_has_state(pipeline: &str, zone: &str) -> Problem {
        Problem::new(
            Check::Zones,
            format!("pipeline {pipeline} would lose its state with its zone"),
            &format!(": all confirmed copies are in {zone}"),
            "start a worker in another zone, or use an object store with --checkpoint-store",
        )
    }

    /// A pipeline runs on fewer workers than configured.
    pub fn missing_workers(pipeline: &str, reason: &str) -> Problem {
        let to_do = format!(
            "it takes up further workers as soon as they are ready, reachable and of its version; to settle for fewer, run \
             `rarog rescale {pipeline} --workers N`, or edit its PipelineGroup if it has one"
        );
        Problem::new(Check::Workers, format!("pipeline {pipeline} lacks workers"), &format!(": {reason}"), to_do)
    }

    /// A worker cannot reach any coordinator.
    pub fn no_coordinator() -> Problem {
        let to_do = "pipelines keep running, but cannot be changed: check that the coordinators are running and that this worker \
                     can reach them; its log has the reason, and `rarog workers` their view";
        Problem::new(Check::Coordinator, "no coordinator is connected".into(), "", to_do)
    }

    /// No worker is available to run pipelines.
    pub fn no_worker() -> Problem {
        Problem::new(Check::Workers, "no worker is ready".into(), "", "start one: rarog worker --coordinator URL")
    }

    /// A worker is down, hung or unreachable. `because` is `: reason` or empty.
    pub fn worker_unhealthy(id: &str, because: &str) -> Problem {
        let to_do = format!("restart it; to remove it permanently: rarog workers rm {id}");
        Problem::new(Check::Workers, format!("worker {id} is unhealthy"), because, to_do)
    }

    /// A worker's disk is full or broken.
    pub fn of_disk(worker: &str, error: &str) -> Problem {
        let to_do = "free space on that disk or repair it: until then the worker stores no checkpoints or dead letters";
        let to_do = format!("{to_do}; `rarog drain {worker}` moves its pipelines away");
        Problem::new(Check::Disk, format!("worker {worker} cannot write to its disk"), &format!(": {error}"), to_do)
    }

    /// The requests of an `.enrich` are failing.
    pub fn requests_fail(connector: &str, error: &str, hint: &str) -> Problem {
        Problem::new(
            Check::Requests,
            format!("requests from .enrich to {connector} are failing"),
            &format!(": {error}"),
            hint,
        )
    }

    /// A pipeline has an unhealthy status. `because` is `: reason` or empty.
    pub fn of_pipeline(name: &str, status: &str, because: &str) -> Problem {
        let (is, to_do) = match status {
            // Only the pipelines of a cluster have a group.
            "failed" if name.contains('/') => (
                "has failed".into(),
                format!(
                    "fix its program: view it with `rarog get pipeline`, replace it with `rarog apply`; or fix the cause \
                     elsewhere, and restart it with `rarog migrate {name} --to WORKER`"
                ),
            ),
            "failed" => ("has failed".into(), "fix the cause, and deploy it again with `rarog deploy`".into()),
            _ if because.contains("(in): ") || because.contains("(out): ") => (
                format!("is {status}"),
                "it resumes automatically when that server works again; `rarog connectors test CONNECTOR`, with --program if \
                 the program declares it, finds the step that fails"
                    .into(),
            ),
            _ => (
                format!("is {status}"),
                format!(
                    "it resumes automatically when the cause is resolved; `rarog why-stalled {name}` shows what it waits for"
                ),
            ),
        };
        Problem::new(Check::Pipeline, format!("pipeline {name} {is}"), because, to_do)
    }
}
