//! Executes the steps of a case on simulated brokers and a virtual clock.
//!
//! The seed decides when each unit connects and fetches. The operating system decides how threads interleave in between.

use crate::brokers::{Brokers, Publication};
use crate::case::Case;
use crate::case::input::RecordKind;
use crate::case::schedule::{Layout, Shutdown, Step};
use crate::check::folder;
use crate::outcome::Collector;
use crate::placement::Placement;
use crate::recording::Recording;
use crate::sink::SentOutputs;
use crate::storage::{KeptParts, StoredSegments};
use parking_lot::Mutex;
use rarog_dataflow::observe::alarms::AlarmCommand;
use rarog_lang::plan::Plan;
use rarog_runtime::checkpoint::SharedContent;
use rarog_runtime::recording::RecordingOptions;
use rarog_runtime::run::threads::ThreadPool;
use rarog_runtime::support::clock::{Clock, VirtualClock};
use rarog_testkit::Random;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// 2026-01-01, in ms since the Unix epoch.
pub const ORIGIN_MS: i64 = 1_767_225_600_000;
/// Idleness fires all windows and deadlines within this many ticks.
const FINAL_SILENCE_TICKS: i64 = 600;

pub fn wall_at(time: i64) -> i64 {
    (ORIGIN_MS + time) * 1_000_000
}

pub struct Simulation {
    pub case: Case,
    pub plan: Arc<Plan>,
    pub clock: Arc<VirtualClock>,
    pub brokers: Arc<Mutex<Brokers>>,
    pub collector: Arc<Collector>,
    pub sent: Arc<SentOutputs>,
    /// The lines that the runtime has logged.
    pub log: Arc<Mutex<Vec<String>>>,
    /// The checkpoint that the next placement resumes from.
    pub checkpoint: Option<SharedContent>,
    pub segments: Arc<StoredSegments>,
    pub parts: Arc<KeptParts>,
    placement: Option<Placement>,
    /// The pool waits for its pipelines on drop, so it must be dropped after the placement.
    pub pool: ThreadPool,
    recording: Option<Recording>,
    layout: Layout,
    pub now: i64,
    random: Random,
    /// See [`Connection::step`](crate::connection::Connection::step).
    speed: usize,
}

/// Returns the results and dead letters of a case.
pub fn run(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    let mut simulation = Simulation::new(case, plan);
    for step in case.steps() {
        simulation.take(step)?;
    }
    simulation.settle()?;
    let unread: usize = simulation.brokers.lock().connections.values().map(|connection| connection.unread()).sum();
    if unread > 0 {
        return Err(format!("records are held back although no unit is behind: {unread}"));
    }
    // If all input was queued at the first start, each source's silence counts from then, however old its last record is.
    let is_backlog = case.history_ids == 0 && case.start > case.end();
    // After a history, the records of a key that lags may be a backlog until they have reached its end. Without live
    // records, time advances from that end, however late the start is.
    let lag = if case.history_ids > 0 {
        case.start + case.records.iter().map(|record| -record.skew).max().unwrap_or(0)
    } else {
        0
    };
    // Each step is a single chunk. One proves the listening, one fires the keys, and one tells the streams that wait for them.
    for _ in 0..3 {
        let silence = FINAL_SILENCE_TICKS * case.tick() + lag + if is_backlog { case.end() } else { 0 };
        simulation.advance(simulation.now + silence)?;
    }
    simulation.settle()?;
    simulation.shut_down(Shutdown::Crash)?;
    let lines = simulation.collector.lines();
    simulation.sent.check_placements()?;
    if case.has_sink && case.exception().is_none() {
        simulation.sent.check_deduplicated(&lines)?;
    }
    Ok(lines)
}

impl Simulation {
    pub fn new(case: &Case, plan: &Arc<Plan>) -> Simulation {
        let transit_ns = if case.is_untimed { 0 } else { 500_000 };
        let clock = Arc::new(VirtualClock::new(wall_at(0) + transit_ns));
        Simulation {
            case: case.clone(),
            plan: plan.clone(),
            brokers: Arc::new(Mutex::new(Brokers::new(case, Clock::Virtual(clock.clone())))),
            clock,
            collector: Collector::new(plan),
            sent: Arc::default(),
            log: Arc::default(),
            checkpoint: None,
            segments: Arc::default(),
            parts: Arc::default(),
            placement: None,
            pool: ThreadPool::new(),
            recording: None,
            layout: case.layout,
            now: 0,
            random: Random(case.seed),
            speed: 100,
        }
    }

    pub fn take(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Advance(time) => self.advance(time.max(self.now))?,
            Step::Publish(records) => {
                let origin = if self.case.is_untimed { None } else { Some(ORIGIN_MS) };
                self.publish(records.iter().map(|record| Publication {
                    topic: record.topic,
                    partition: record.partition,
                    id: record.id,
                    is_retained: record.kind == RecordKind::InitialRow,
                    is_best_effort: false,
                    payload: record.payload(origin),
                }))?;
            }
            Step::Start(layout) => self.start(layout)?,
            Step::Shutdown(shutdown) => self.shut_down(shutdown)?,
            Step::Network(fault) => {
                self.settle()?;
                self.speed = 50;
                self.change_network(|brokers| brokers.fault = fault);
            }
            Step::Record => self.record()?,
        }
        Ok(())
    }

    pub fn publish(&mut self, records: impl IntoIterator<Item = Publication>) -> Result<(), String> {
        self.settle()?;
        self.speed = self.random.pick(&[50, 100, 100, 100]);
        self.change_network(|brokers| {
            for record in records {
                brokers.publish(record);
            }
        });
        Ok(())
    }

    /// Sends a command as the REST API does, without waiting for its outcome.
    pub fn command(&self, command: AlarmCommand) {
        let pipeline = self.placement.as_ref().expect("it runs").primary();
        let outcome = pin!(pipeline.command_alarm(command)).poll(&mut Context::from_waker(Waker::noop()));
        assert_ne!(outcome.map(|outcome| outcome.is_some()), Poll::Ready(false), "it is refused");
    }

    fn advance(&mut self, time: i64) -> Result<(), String> {
        self.settle()?;
        let _gate = self.placement.as_ref().map(|placement| placement.activity.gate.write());
        self.clock.advance(Duration::from_millis((time - self.now).try_into().unwrap()));
        self.now = time;
        // Reseed, so that removing a step during shrinking does not change the choices of later steps.
        self.random = Random(self.case.seed ^ ((time as u64) << 32));
        Ok(())
    }

    /// Makes a change, and lets each connection take a step. Returns whether one had anything to do.
    fn change_network(&mut self, change: impl FnOnce(&mut Brokers)) -> bool {
        let _gate = self.placement.as_ref().map(|placement| placement.activity.gate.write());
        let mut brokers = self.brokers.lock();
        change(&mut brokers);
        let mut has_work = false;
        for connection in brokers.connections.values() {
            has_work |= connection.step(brokers.fault, self.speed, &mut self.random);
        }
        has_work
    }

    fn round(&mut self) -> Result<bool, String> {
        let Some(placement) = &self.placement else { return Ok(false) };
        placement.catch_up()?;
        Ok(self.change_network(|_| ()))
    }

    pub fn settle(&mut self) -> Result<(), String> {
        while self.round()? {}
        if self.brokers.lock().fault.is_none() {
            self.wait_for_files()?;
            // A history holds back the live sources.
            while self.round()? {}
        }
        Ok(())
    }

    /// During a fault, this returns only if no file is merged with a source that is behind.
    pub fn wait_for_files(&self) -> Result<(), String> {
        let Some(placement) = &self.placement else { return Ok(()) };
        placement.wait_for_files()?;
        placement.catch_up()
    }

    fn start(&mut self, layout: Layout) -> Result<(), String> {
        self.shut_down(Shutdown::Stop)?;
        self.layout = layout;
        self.speed = self.random.pick(&[30, 50, 100]);
        self.placement = Placement::start(self, layout, false)?;
        self.record()?;
        // Without a checkpoint, a restart would load the table again.
        if self.checkpoint.is_none() && self.case.topics.iter().any(|topic| topic.is_table) {
            self.advance(self.now + 500)?;
            self.settle()?;
            self.placement.as_ref().unwrap().primary().store_state();
        }
        Ok(())
    }

    fn record(&mut self) -> Result<(), String> {
        let is_due = self.recording.is_none() && self.case.recorded_from.is_some_and(|from| from <= self.now);
        // Files are read asynchronously, so recorded results could not be distinguished from earlier ones.
        if let Some(placement) = self.placement.as_ref().filter(|placement| is_due && !placement.reads_files()) {
            placement.catch_up()?;
            let earlier_lines = self.collector.lines().len();
            let recorder = placement.primary().record(RecordingOptions::default());
            self.recording = Some(Recording { recorder, earlier_lines });
        }
        Ok(())
    }

    /// Ends the placement wherever it is in its backlog.
    fn shut_down(&mut self, shutdown: Shutdown) -> Result<(), String> {
        for _ in 0..self.random.below(6) {
            self.round()?;
            if let Some(placement) = self.placement.as_ref().filter(|_| self.random.percent(20)) {
                placement.primary().intake().hurry();
            }
        }
        let Some(placement) = self.placement.take() else { return Ok(()) };
        if let Some(recording) = self.recording.take() {
            placement.catch_up()?;
            recording.check(&self.plan, &self.collector, &folder())?;
        }
        if shutdown != Shutdown::Crash {
            placement.stop()?;
        }
        self.checkpoint = placement.take_checkpoint();
        drop(placement);
        self.brokers.lock().connections.clear();
        if shutdown == Shutdown::Pause {
            self.placement = Placement::start(self, self.layout, true)?;
        }
        Ok(())
    }
}
