//! Watches the threads of a run, so that the simulation can wait until they have nothing left to do.

use crate::outcome::Collector;
use parking_lot::{Condvar, Mutex, RecursiveRwLock};
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::rt::{Intake, Link, PipelineJob, PullResult};
use rarog_dataflow::run::{CompletedChunk, Host};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A run without activity for this much real time is considered hung.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub struct WorkerActivity {
    will_pull: bool,
    has_ended: bool,
    completed: u64,
}

#[derive(Clone, Debug, Default)]
pub struct ActivityState {
    workers: Vec<WorkerActivity>,
    /// Pulls and checkpoint tasks in progress.
    pub tasks: usize,
    pub chunks: u64,
    changes: u64,
}

impl ActivityState {
    pub fn is_quiet(&self) -> bool {
        self.tasks == 0 && self.workers.iter().all(|of| (of.has_ended || !of.will_pull) && of.completed == self.chunks)
    }
}

#[derive(Default)]
pub struct Activity {
    pub state: Mutex<ActivityState>,
    changed: Condvar,
    /// Each pull holds a read lock, so that it sees all changes of a step or none.
    pub gate: RecursiveRwLock<()>,
}

impl Activity {
    pub fn update(&self, change: impl FnOnce(&mut ActivityState)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.changes += 1;
        if state.is_quiet() {
            self.changed.notify_all();
        }
    }

    pub fn notify(&self) {
        self.state.lock().changes += 1;
        self.changed.notify_all();
    }

    /// Tests a condition whenever the run becomes quiet or [notifies](Self::notify).
    pub fn wait_until(&self, condition: impl Fn() -> Result<bool, String>) -> Result<(), String> {
        loop {
            let seen = self.state.lock().changes;
            if condition()? {
                return Ok(());
            }
            let mut state = self.state.lock();
            if self.changed.wait_while_for(&mut state, |state| state.changes == seen, HANG_TIMEOUT).timed_out() {
                return Err(format!("the pipeline hangs: {:?}", *state));
            }
        }
    }

    pub fn watch_job(self: &Arc<Self>, job: PipelineJob, collector: Arc<Collector>) -> PipelineJob {
        let mut state = self.state.lock();
        let worker = state.workers.len();
        state.workers.push(WorkerActivity { will_pull: true, ..WorkerActivity::default() });
        let watched =
            Arc::new(WatchedJob { activity: self.clone(), worker, intake: job.intake, host: job.host, collector });
        PipelineJob { intake: watched.clone(), host: watched, ..job }
    }

    pub fn watch_link(self: &Arc<Self>, link: Arc<dyn Link>) -> Arc<dyn Link> {
        Arc::new(WatchedLink { activity: self.clone(), link })
    }
}

struct WatchedJob {
    activity: Arc<Activity>,
    worker: usize,
    intake: Arc<dyn Intake>,
    host: Arc<dyn Host>,
    collector: Arc<Collector>,
}

impl Intake for WatchedJob {
    fn pull(&self) -> PullResult {
        let _gate = self.activity.gate.read();
        self.activity.update(|state| {
            state.tasks += 1;
            state.workers[self.worker].will_pull = false;
        });
        let pulled = self.intake.pull();
        self.activity.update(|state| {
            state.tasks -= 1;
            state.chunks += u64::from(matches!(pulled, PullResult::Chunk(_)));
            state.workers[self.worker].will_pull |= !matches!(pulled, PullResult::Pending);
            state.workers[self.worker].has_ended |= matches!(pulled, PullResult::End);
        });
        pulled
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        let activity = self.activity.clone();
        let worker = self.worker;
        self.intake.on_data(Box::new(move || {
            activity.update(|state| state.workers[worker].will_pull = true);
            wake();
        }));
    }
}

impl Host for WatchedJob {
    fn completed(&self, completed: CompletedChunk) {
        self.collector.add_results(&completed);
        self.host.completed(completed);
        self.activity.update(|state| state.workers[self.worker].completed += 1);
    }

    fn dead(&self, record: DeadRecord) {
        self.collector.dead(record.clone());
        self.host.dead(record);
    }

    fn print(&self, _line: String) {}

    fn log(&self, _level: &str, _line: String) {}
}

struct WatchedLink {
    activity: Arc<Activity>,
    link: Arc<dyn Link>,
}

impl Link for WatchedLink {
    fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.link.send(frame)
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        // The messages of the previous frame are handled.
        self.activity.update(|_| ());
        self.link.receive()
    }

    fn close(&self) {
        self.link.close();
    }
}
