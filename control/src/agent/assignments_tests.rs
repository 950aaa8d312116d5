//! Tests for interleavings of coordinator orders, executor events and timeouts.

use super::*;
use crate::agent::assignment_store::AssignmentStore;
use crate::agent::endings::RELEASE_RETRY_DELAY;
use crate::agent::fake_executor::{ExecutorRecord, FakeExecutor};
use crate::agent::test_order::{key, order};
use proptest::prelude::*;
use rarog_api::seams::Pending;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::wire::{OwnershipVerdict, Predecessor, RestoredState};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_model::ids::WorkerId;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::Tombstone;
use rarog_testkit::assert_fails;

struct Owner;

impl OwnershipCheck for Owner {
    fn owner(&self, _: &PipelineKey, _: EpochNumber) -> Pending<'static, OwnershipVerdict> {
        Box::pin(std::future::ready(OwnershipVerdict::Owner))
    }
}

/// Assignments on a fake executor, with the events that it has sent so far.
struct AssignmentsBench {
    assignments: Assignments,
    executor: FakeExecutor,
    events: std::sync::mpsc::Receiver<ExecutorEvent>,
    store: AssignmentStore,
}

const NOW: Duration = Duration::ZERO;

impl AssignmentsBench {
    fn new() -> AssignmentsBench {
        AssignmentsBench::on(AssignmentStore::new(Arc::new(MemoryDisk::new())))
    }

    fn on(store: AssignmentStore) -> AssignmentsBench {
        let (sender, events) = std::sync::mpsc::channel();
        let executor = FakeExecutor::default();
        executor.listen(Box::new(move |event| _ = sender.send(event)));
        let stored = store.load().expect("memory can be read");
        AssignmentsBench {
            assignments: Assignments::new(Arc::new(executor.clone()), Arc::new(Owner), stored, 0),
            executor,
            events,
            store,
        }
    }

    /// Simulates a restart from the persisted state.
    fn restarted(&mut self) -> AssignmentsBench {
        self.store.save(&self.assignments.take_changes()).expect("in-memory writes cannot fail");
        AssignmentsBench::on(self.store.clone())
    }

    fn install(&mut self, order: InstallOrder) {
        self.assignments.frame(ToAgent::Install(Box::new(order)), NOW, 0);
    }

    /// Delivers the pending executor events.
    fn pump(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.assignments.event(event, NOW, 0);
        }
    }

    fn runs(&self) -> Vec<(String, EpochNumber)> {
        self.executor.running().into_iter().map(|(key, epoch)| (key.name.to_string(), epoch)).collect()
    }
}

fn client() -> (String, ClientSession) {
    let connector =
        ConnectorSpec { name: "m".into(), connector_type: "mqtt".into(), params: BTreeMap::new(), description: None };
    ("id".into(), ClientSession { connector, filters: vec!["t".into()] })
}

fn tombstone() -> Tombstone {
    Tombstone { connector: client().1.connector, moved: vec![], pipeline: "g/p#0".into(), since_ms: 0 }
}

#[tokio::test]
async fn stale_orders_are_ignored() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 2));
    bench.install(order("p", 1));
    assert_eq!(bench.runs(), [("p".to_owned(), 2)]);
    bench.assignments.frame(ToAgent::Remove { pipeline: key("p"), epoch: 1 }, NOW, 0);
    assert_eq!(bench.runs(), [("p".to_owned(), 2)], "the removal is older");
    bench.assignments.frame(ToAgent::Remove { pipeline: key("p"), epoch: 3 }, NOW, 0);
    bench.pump();
    bench.install(order("p", 2));
    assert!(bench.runs().is_empty());
    bench.install(order("p", 4));
    assert_eq!(bench.runs(), [("p".to_owned(), 4)]);
}

#[tokio::test]
async fn stale_order_reports_recovery_command() {
    let mut bench = AssignmentsBench::new();
    bench.assignments.frame(ToAgent::Remove { pipeline: key("a"), epoch: 3 }, NOW, 0);
    bench.install(order("a", 1));
    let reports = reported(&mut bench);
    let [(1, Phase::Degraded { reason })] = &reports[..] else { panic!("{reports:?}") };
    assert!(reason.contains("rarog members recover --force"), "{reason}");
}

#[tokio::test]
async fn newer_order_waits_for_older_placement() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 1));
    bench.install(order("p", 2));
    assert!(bench.runs().is_empty(), "the newer placement is not installed yet");
    bench.pump();
    assert_eq!(bench.runs(), [("p".to_owned(), 2)]);
    let installed: Vec<ExecutorRecord> =
        bench.executor.log().into_iter().filter(|entry| !matches!(entry, ExecutorRecord::Runs(..))).collect();
    assert_eq!(
        installed,
        [
            ExecutorRecord::Installed(key("p"), 1),
            ExecutorRecord::Gone(key("p"), 1),
            ExecutorRecord::Installed(key("p"), 2)
        ]
    );
}

#[tokio::test]
async fn sessions_are_recorded_before_start() {
    let mut bench = AssignmentsBench::new();
    bench.executor.set_clients(BTreeMap::from([client()]));
    bench.install(order("p", 1));
    assert!(bench.runs().is_empty());
    let outbox = bench.assignments.take_outbox();
    let [ToCoordinator::Clients { request, .. }] = outbox.as_slice() else { panic!("{outbox:?}") };
    bench.assignments.frame(ToAgent::Recorded { request: *request, refused: None }, NOW, 0);
    assert_eq!(bench.runs(), [("p".to_owned(), 1)]);
    let mut known = order("q", 1);
    known.clients = BTreeMap::from([client()]);
    bench.install(known);
    assert_eq!(bench.runs().len(), 2, "known sessions are not recorded again");
}

#[tokio::test]
async fn record_request_is_resent_on_reconnect_and_timeout() {
    let mut bench = AssignmentsBench::new();
    bench.executor.set_clients(BTreeMap::from([client()]));
    bench.install(order("p", 1));
    assert_eq!(bench.assignments.take_outbox().len(), 1);
    bench.assignments.connected(&[], NOW, 0);
    assert_eq!(bench.assignments.take_outbox().len(), 1);
    bench.assignments.tick(RECORD_LIMIT, 0);
    assert_eq!(bench.assignments.take_outbox().len(), 1);
}

#[tokio::test]
async fn persisted_assignment_waits_for_new_order() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 5));
    let mut bench = bench.restarted();
    assert!(bench.runs().is_empty());
    assert_eq!(bench.assignments.held()[0].epoch, 5);
    bench.install(order("p", 4));
    assert!(bench.runs().is_empty(), "that is older");
    bench.install(order("p", 5));
    assert_eq!(bench.runs(), [("p".to_owned(), 5)]);
}

/// Sets the order's predecessor to a placement on `w1`.
fn after(epoch: EpochNumber, keeps_state: bool, order: InstallOrder) -> InstallOrder {
    let last_run = Some(Predecessor { epoch, worker: WorkerId::new("w1"), keeps_state, acknowledges_late: false });
    InstallOrder { last_run, plan: stateful(), ..order }
}

fn stateful() -> Arc<Plan> {
    let text = "event E:\n    a: int\nstream S = E\n    .limit(5)\n    .emit(a)\n";
    let options = CompileOptions { name: "p".into(), ..CompileOptions::default() };
    let compiled = compile(text, &options);
    Arc::new(compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics)))
}

fn release() -> ToAgent {
    ToAgent::Release { pipeline: key("p"), epoch: 1, successor: "http://other".into(), api_key: None }
}

/// The phases that were reported since the last call.
fn reported(bench: &mut AssignmentsBench) -> Vec<(EpochNumber, Phase)> {
    let reports = bench.assignments.take_outbox().into_iter().filter_map(|frame| match frame {
        ToCoordinator::Report(held) => Some((held.epoch, held.phase)),
        _ => None,
    });
    reports.collect()
}

/// Returns a bench whose pipeline has been released, and the pending handover.
fn released_bench() -> (AssignmentsBench, Handover) {
    let mut bench = AssignmentsBench::new();
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.assignments.frame(release(), NOW, 0);
    let planned = bench.assignments.take_moves().remove(0);
    bench.assignments.prepared(planned, Ok(()), NOW);
    bench.pump();
    let handover = bench.assignments.take_handovers().remove(0);
    assert!(bench.runs().is_empty());
    (bench, handover)
}

#[tokio::test]
async fn placement_starts_with_delivered_state() {
    let mut bench = AssignmentsBench::new();
    bench.assignments.state_arrived(key("p"), 1, Arc::from(vec![7]), NOW).expect("it is kept");
    bench.install(after(1, true, order("p", 2)));
    assert_eq!(bench.executor.states(), [(2, Some(vec![7]))]);
}

#[tokio::test]
async fn placement_fails_without_expected_state() {
    let mut bench = AssignmentsBench::new();
    bench.install(after(1, true, order("p", 2)));
    assert!(bench.runs().is_empty());
    let reason = "its state was not received from w1".to_owned();
    assert_eq!(reported(&mut bench), [(2, Phase::Failed { reason })]);
}

#[tokio::test]
async fn lost_state_is_reported() {
    let mut bench = AssignmentsBench::new();
    bench.install(after(1, false, order("p", 2)));
    assert_eq!(bench.executor.states(), [(2, None)]);
    let note = bench.assignments.held()[0].note.clone().expect("a note is set");
    assert_eq!(note, "starts without state: its state on w1 is lost");
}

#[tokio::test]
async fn released_state_is_kept_until_successor_runs() {
    let (mut bench, handover) = released_bench();
    reported(&mut bench);
    bench.assignments.handed_over(&handover.pipeline, handover.epoch, Ok(()), 0);
    assert_eq!(reported(&mut bench), [(1, Phase::Released)]);
    bench.install(after(1, false, order("p", 3)));
    let state = handover.state.to_vec();
    assert_eq!(bench.executor.states(), [(1, None), (3, Some(state))], "the successor never started");
    // The initial state is discarded once the pipeline runs.
    bench.assignments.event(ExecutorEvent::Phase { pipeline: key("p"), epoch: 3, phase: Phase::Running }, NOW, 0);
    assert!(bench.assignments.states.newest(&key("p"), 0, 9).is_none());
}

#[tokio::test]
async fn release_before_start_is_deferred() {
    let mut bench = AssignmentsBench::new();
    bench.executor.set_clients(BTreeMap::from([client()]));
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.assignments.frame(release(), NOW, 0);
    bench.assignments.tick(RELEASE_RETRY_DELAY, 0);
    assert!(bench.assignments.take_handovers().is_empty());
    bench.assignments.frame(ToAgent::Recorded { request: 1, refused: None }, NOW, 0);
    bench.assignments.tick(RELEASE_RETRY_DELAY * 2, 0);
    bench.pump();
    assert_eq!(bench.assignments.take_handovers().len(), 1);
}

#[tokio::test]
async fn remove_discards_state() {
    let (mut bench, _) = released_bench();
    bench.assignments.frame(ToAgent::Remove { pipeline: key("p"), epoch: 2 }, NOW, 0);
    bench.install(after(1, false, order("p", 3)));
    assert_eq!(bench.executor.states(), [(1, None), (3, None)]);
}

#[tokio::test]
async fn failed_handover_reports_stranded() {
    let (mut bench, handover) = released_bench();
    reported(&mut bench);
    bench.assignments.handed_over(&handover.pipeline, handover.epoch, Err("nobody is there".into()), 0);
    let reason = "its state could not be handed over: nobody is there".to_owned();
    assert_eq!(reported(&mut bench), [(1, Phase::Stranded { reason })]);
    assert!(bench.runs().is_empty(), "it has stopped: only a higher epoch begins again");
    bench.install(after(1, false, order("p", 2)));
    assert_eq!(bench.executor.states().last(), Some(&(2, Some(handover.state.to_vec()))));
    // A late response from the successor refers to a stale placement.
    bench.assignments.handed_over(&handover.pipeline, handover.epoch, Ok(()), 0);
    assert_eq!(bench.assignments.held()[0].phase, Phase::Deploying);
}

#[tokio::test]
async fn aborted_migration_strands_immediately() {
    let (mut bench, handover) = released_bench();
    reported(&mut bench);
    // A coordinator aborts a migration by repeating the install order.
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    let stranded = reported(&mut bench);
    assert!(matches!(&stranded[..], [(1, Phase::Stranded { .. })]), "{stranded:?}");
    bench.assignments.handed_over(&handover.pipeline, handover.epoch, Ok(()), 0);
    assert_eq!(reported(&mut bench), []);
}

#[tokio::test]
async fn updated_program_inherits_state() {
    let mut bench = AssignmentsBench::new();
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.install(after(1, false, order("p", 2)));
    bench.pump();
    let state = FakeExecutor::state_of(&key("p"));
    assert_eq!(bench.executor.states(), [(1, None), (2, Some(state.to_vec()))]);
    // The next order arrives before this placement has processed records.
    bench.install(after(1, false, order("p", 3)));
    bench.pump();
    assert_eq!(bench.executor.states().len(), 3);
    assert!(bench.executor.states()[2].1.is_some());
}

#[tokio::test]
async fn in_memory_state_supersedes_older_checkpoint() {
    let checkpoint = |epoch| Some(CheckpointSource { id: CheckpointId { epoch, chunk: 1 }, copies: Vec::new() });
    for (of_checkpoint, restores) in [(1, false), (2, true)] {
        let mut bench = AssignmentsBench::new();
        bench.install(InstallOrder { plan: stateful(), is_in_memory: true, ..order("p", 2) });
        bench.install(InstallOrder { checkpoint: checkpoint(of_checkpoint), ..after(1, false, order("p", 3)) });
        bench.pump();
        assert_eq!(bench.executor.states().len(), if restores { 1 } else { 2 });
        assert_eq!(bench.assignments.take_restores().len(), usize::from(restores));
    }
}

#[tokio::test]
async fn restore_duration_is_reported() {
    let mut bench = AssignmentsBench::new();
    let checkpoint = Some(CheckpointSource { id: CheckpointId { epoch: 1, chunk: 1 }, copies: Vec::new() });
    bench.install(InstallOrder { checkpoint, ..after(1, false, order("p", 2)) });
    let state: Arc<[u8]> = vec![7; 5].into();
    let found =
        RestoreProgress { pipeline: key("p"), epoch: 2, update: RestoreUpdate::Found(Some(state.into()), None, None) };
    bench.assignments.restored(found, 1_000);
    let restored = |bench: &mut AssignmentsBench| {
        let shown = bench.assignments.take_status_changes();
        shown.into_iter().find_map(|(_, placed)| placed?.restored)
    };
    assert_eq!(restored(&mut bench), None);
    for (phase, now_ms) in
        [(Phase::Running, 2_500), (Phase::Degraded { reason: String::new() }, 3_000), (Phase::Running, 4_000)]
    {
        bench.assignments.event(ExecutorEvent::Phase { pipeline: key("p"), epoch: 2, phase }, NOW, now_ms);
        assert_eq!(restored(&mut bench), Some(RestoredState { bytes: 5, took_ms: 2_500 }));
    }
}

#[tokio::test]
async fn stale_local_state_is_ignored() {
    let mut bench = AssignmentsBench::new();
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.install(after(2, false, order("p", 3)));
    bench.pump();
    assert_eq!(bench.executor.states(), [(1, None), (3, None)], "epoch 2 ran elsewhere since");
}

#[tokio::test]
async fn refused_release_is_retried_until_timeout() {
    let mut bench = AssignmentsBench::new();
    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.executor.refuse_releases(true);
    bench.install(after(1, false, order("p", 2)));
    bench.pump();
    assert_eq!(bench.runs(), [("p".to_owned(), 1)], "the old placement keeps running");
    let mut late = AssignmentsBench::new();
    std::mem::swap(&mut late, &mut bench);
    late.assignments.tick(RELEASE_RETRY_DELAY, 0);
    late.pump();
    assert_eq!(late.runs(), [("p".to_owned(), 1)]);
    late.executor.refuse_releases(false);
    late.assignments.tick(RELEASE_RETRY_DELAY * 2, 0);
    late.pump();
    assert!(matches!(&late.executor.states()[..], [_, (2, Some(_))]));

    bench.install(InstallOrder { plan: stateful(), ..order("p", 1) });
    bench.executor.refuse_releases(true);
    bench.install(after(1, false, order("p", 2)));
    bench.pump();
    bench.assignments.tick(Duration::from_secs(10), 0);
    bench.pump();
    assert_eq!(bench.executor.states(), [(1, None), (2, None)]);
    assert!(bench.assignments.held()[0].note.is_some(), "the state loss is reported");
}

#[tokio::test]
async fn state_with_stale_epoch_is_rejected() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 3));
    assert_fails(bench.assignments.state_arrived(key("p"), 2, Arc::from(vec![1]), NOW), "is stale: epoch 3");
}

#[tokio::test]
async fn reconnect_reports_changes_since_hello() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 1));
    let in_hello = bench.assignments.held();
    let phase = Phase::Running;
    bench.assignments.event(ExecutorEvent::Phase { pipeline: key("p"), epoch: 1, phase }, NOW, 0);
    bench.assignments.take_outbox();
    bench.assignments.connected(&in_hello, NOW, 0);
    assert_eq!(reported(&mut bench), [(1, Phase::Running)]);
    let held = bench.assignments.held();
    bench.assignments.connected(&held, NOW, 0);
    assert!(bench.assignments.take_outbox().is_empty(), "it knows already");
}

#[tokio::test]
async fn session_cleanup_waits_for_stopping_pipelines() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 1));
    bench.assignments.frame(ToAgent::Remove { pipeline: key("p"), epoch: 1 }, NOW, 0);
    bench.assignments.frame(ToAgent::Bury { sessions: BTreeMap::from([("c".to_owned(), tombstone())]) }, NOW, 0);
    // Deliver the stop event only now.
    bench.pump();
    assert!(bench.assignments.take_outbox().is_empty());
    bench.assignments.tick(Duration::from_secs(1), 0);
    bench.pump();
    let outbox = bench.assignments.take_outbox();
    assert!(matches!(&outbox[..], [ToCoordinator::Buried { .. }]), "{outbox:?}");
}

#[tokio::test]
async fn superseded_assignment_is_removed() {
    let mut bench = AssignmentsBench::new();
    bench.install(order("p", 1));
    bench.assignments.event(ExecutorEvent::Stopped { pipeline: key("p"), epoch: 1 }, NOW, 0);
    assert!(bench.assignments.held().is_empty());
}

#[tokio::test]
async fn session_cleanups_are_deduplicated() {
    let mut bench = AssignmentsBench::new();
    let bury = || ToAgent::Bury { sessions: BTreeMap::from([("c".to_owned(), tombstone())]) };
    bench.assignments.frame(bury(), NOW, 0);
    bench.assignments.frame(bury(), NOW, 0);
    bench.pump();
    let outbox = bench.assignments.take_outbox();
    assert!(matches!(&outbox[..], [ToCoordinator::Buried { sessions }] if sessions == &["c"]), "{outbox:?}");
}

#[derive(Clone, Debug)]
enum OrderedStep {
    Install(u8, EpochNumber),
    Remove(u8, EpochNumber),
    Pump,
    Superseded(u8, EpochNumber),
    Restart,
    Tick(u64),
}

fn step() -> impl Strategy<Value = OrderedStep> {
    prop_oneof![
        4 => (0..2_u8, 1..8_u64).prop_map(|(name, epoch)| OrderedStep::Install(name, epoch)),
        2 => (0..2_u8, 1..8_u64).prop_map(|(name, epoch)| OrderedStep::Remove(name, epoch)),
        4 => Just(OrderedStep::Pump),
        1 => (0..2_u8, 1..8_u64).prop_map(|(name, epoch)| OrderedStep::Superseded(name, epoch)),
        1 => Just(OrderedStep::Restart),
        1 => (0..10_u64).prop_map(OrderedStep::Tick),
    ]
}

proptest! {
    /// The newest order eventually runs unless it was removed, and an older one never starts after it.
    #[test]
    fn epochs_only_grow(steps in prop::collection::vec(step(), 1..60)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it starts");
        let _inside = runtime.enter();
        let mut bench = AssignmentsBench::new();
        let names = ["a", "b"];
        for step in steps {
            match step {
                OrderedStep::Install(name, epoch) => bench.install(order(names[usize::from(name)], epoch)),
                OrderedStep::Remove(name, epoch) => {
                    bench.assignments.frame(ToAgent::Remove { pipeline: key(names[usize::from(name)]), epoch }, NOW, 0);
                }
                OrderedStep::Pump => bench.pump(),
                OrderedStep::Superseded(name, epoch) => {
                    let pipeline = key(names[usize::from(name)]);
                    if bench.executor.running().get(&pipeline) == Some(&epoch) {
                        _ = bench.executor.stop(&pipeline, epoch, StopMode::Now);
                        bench.pump();
                    }
                }
                OrderedStep::Restart => bench = bench.restarted(),
                OrderedStep::Tick(seconds) => bench.assignments.tick(Duration::from_secs(seconds), 0),
            }
            let mut last: BTreeMap<PipelineKey, EpochNumber> = BTreeMap::new();
            for entry in bench.executor.log() {
                if let ExecutorRecord::Installed(key, epoch) = entry {
                    let before = last.insert(key, epoch).unwrap_or(0);
                    prop_assert!(before <= epoch, "an older placement began after a newer one");
                }
            }
        }
        bench.pump();
        bench.assignments.tick(Duration::from_hours(1), 0);
        bench.pump();
        for held in bench.assignments.held() {
            let runs = bench.executor.running().get(&held.pipeline).copied();
            prop_assert!(runs.is_none_or(|epoch| epoch == held.epoch), "{held:?} but {runs:?} runs");
        }
    }
}
