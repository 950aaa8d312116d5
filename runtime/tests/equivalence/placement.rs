//! One run of a pipeline, from its start to its shutdown, with all its workers in this process.

use crate::activity::{Activity, HANG_TIMEOUT};
use crate::brokers;
use crate::case::schedule::Layout;
use crate::check::folder;
use crate::simulation::Simulation;
use crate::storage::{MemberStorage, Storage};
use parking_lot::Mutex;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_dataflow::rt::{self, SocketLink};
use rarog_dataflow::state::spill::SpillPool;
use rarog_runtime::checkpoint::{InitialState, SharedContent};
use rarog_runtime::order::UnitState;
use rarog_runtime::output::dead_letters::DeadFile;
use rarog_runtime::output::results::ResultFormat;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::distributed::{self, Member, MemberLinks};
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::pipeline::resume::{self, LiveStart};
use rarog_runtime::run::report::RunContext;
use rarog_runtime::run::threads::{OpenedPipeline, PipelineRun};
use rarog_runtime::support::clock::Clock;
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::{Wiring, wire};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

const NAME: &str = "case";

struct Worker {
    pipeline: Arc<LivePipeline>,
    run: PipelineRun,
}

pub struct Placement {
    pub activity: Arc<Activity>,
    storage: Arc<Storage>,
    /// The primary first.
    workers: Vec<Worker>,
    /// The sources that read real files, on threads of their own.
    file_sources: Vec<usize>,
}

pub fn run_context() -> RunContext {
    RunContext {
        output: ResultFormat::None,
        dead: DeadFile::default(),
        reporter: Reporter::new(|_| {}),
        stop: Arc::default(),
        secrets: Secrets::of_run(),
    }
}

fn logging_context(simulation: &Simulation) -> RunContext {
    let log = simulation.log.clone();
    RunContext { reporter: Reporter::new(move |line| log.lock().push(line.into())), ..run_context() }
}

fn links(simulation: &Simulation, layout: Layout, storage: &Arc<Storage>) -> Vec<MemberLinks> {
    let activity = &storage.activity;
    let epoch = simulation.parts.placements.fetch_add(1, Ordering::Relaxed);
    let unconnected = |member: usize| MemberLinks {
        parts: Arc::new(MemberStorage {
            storage: storage.clone(),
            stored: simulation.parts.clone(),
            member: member as u16,
            // Some placements write no parts, as in a cluster with older workers.
            epoch: Some(epoch).filter(|epoch| !(simulation.case.seed / 2 + epoch).is_multiple_of(5)),
            segments: Arc::default(),
        }),
        workers: (0..layout.workers).map(|worker| format!("w{worker}")).collect(),
        control: Vec::new(),
        data: vec![None; layout.workers],
        threads: layout.threads,
    };
    let mut links: Vec<MemberLinks> = (0..layout.workers).map(unconnected).collect();
    for one in 1..layout.workers {
        for (worker, link) in [0, one].into_iter().zip(SocketLink::pair().unwrap()) {
            links[worker].control.push(activity.watch_link(link));
        }
        for other in 0..one {
            [links[one].data[other], links[other].data[one]] = SocketLink::pair().unwrap().map(Some);
        }
    }
    links
}

/// Divides the input and the state between the workers.
fn divide(
    links: Vec<MemberLinks>,
    wirings: Vec<Wiring>,
    mut start: LiveStart,
) -> Vec<(Option<Arc<Member>>, Wiring, LiveStart)> {
    let mut workers = links.into_iter().zip(wirings);
    let (links, mut wiring) = workers.next().unwrap();
    let secondaries: Vec<_> =
        workers.map(|(links, wiring)| thread::spawn(|| distributed::follow(links, Ok(wiring)).unwrap())).collect();
    let primary = (!secondaries.is_empty()).then(|| distributed::lead(links, &mut wiring, &mut start).unwrap());
    let mut parts = vec![(primary, wiring, start)];
    for secondary in secondaries {
        let (member, wiring, start) = secondary.join().unwrap();
        parts.push((Some(member), wiring, start));
    }
    parts
}

impl Placement {
    /// Resumes from the checkpoint of a simulation. Returns `None` if all its files were read to the end.
    pub fn start(simulation: &Simulation, layout: Layout, is_paused: bool) -> Result<Option<Placement>, String> {
        let activity = Arc::new(Activity::default());
        let clock = Clock::Virtual(simulation.clock.clone());
        let newest = Mutex::new(simulation.checkpoint.clone());
        let storage = Arc::new(Storage {
            activity: activity.clone(),
            clock: clock.clone(),
            newest,
            segments: simulation.segments.clone(),
            is_fenced: false.into(),
        });
        // Sessions stay as they are in a rescale: their handover needs the control plane.
        let client = ClientIdentity { splits_input: simulation.case.is_distributed(), ..ClientIdentity::of_run(NAME) };
        let number = simulation.parts.placements.load(Ordering::Relaxed);
        let mut wirings = Vec::new();
        for worker in 0..layout.workers {
            wirings.push(wire(&client, &Secrets::of_run(), &simulation.plan).unwrap());
            brokers::substitute(&simulation.brokers, &mut wirings[worker], worker, layout.window);
            simulation.sent.substitute(&mut wirings[worker], number);
        }
        let files = wirings[0].sources.iter().filter(|end| end.name.kind == "file" && !is_paused);
        let file_sources = files.map(|end| end.routes[0].source as usize).collect();
        let state = simulation.checkpoint.clone().map(|content| InitialState { content, prepared: None });
        let target = (storage.clone() as _, Duration::from_secs(layout.checkpoint_seconds));
        let mut start = resume::resume_on_worker(state, NAME, 0, &mut wirings[0], Some(target), &Reporter::new(|_| {}))
            .map_err(|error| format!("the pipeline cannot resume: {error}"))?;
        if start.only_delivers && start.outputs.iter().all(|sink| sink.outputs.is_empty()) {
            return Ok(None);
        }
        simulation.collector.roll_back(start.start.chunk);
        if layout.workers == 1 {
            start.load_parts(&*simulation.parts, &simulation.plan).map_err(|error| error.to_string())?;
        }
        let links = links(simulation, layout, &storage);
        let mut placement = Placement { activity: activity.clone(), storage, workers: Vec::new(), file_sources };
        for (member, wiring, start) in divide(links, wirings, start) {
            let processes = member.as_ref().map(|member| member.processes.clone()).unwrap_or_default();
            let observer = activity.clone();
            let notify = move || observer.notify();
            let options = PipelineOptions {
                chunk_rows: layout.chunk_rows,
                notice: Some(Arc::new(notify.clone())),
                is_paused,
                member,
                // Every other case evicts all keys after each chunk.
                spill: (simulation.case.seed % 2 == 1).then(|| SpillPool::new(0, folder())),
                clock: clock.clone(),
                ..PipelineOptions::default()
            };
            let (pipeline, job) =
                LivePipeline::open(NAME, wiring, start, &logging_context(simulation), &options).unwrap();
            let job = activity.watch_job(job, simulation.collector.clone());
            let opened = OpenedPipeline { job, stop: pipeline.stop.clone() };
            let run = match layout.workers {
                1 => simulation.pool.start(opened, layout.threads as u16).unwrap(),
                _ => PipelineRun::spawn(opened, move |job, end| rt::run_wide(job, layout.threads, processes, end))
                    .unwrap(),
            };
            run.on_end(notify);
            placement.workers.push(Worker { pipeline, run });
        }
        let is_open = |worker: &Worker| is_paused || !worker.pipeline.intake().sources().is_empty();
        placement.wait_until(|| placement.workers.iter().all(is_open))?;
        Ok(Some(placement))
    }

    pub fn primary(&self) -> &Arc<LivePipeline> {
        &self.workers[0].pipeline
    }

    fn members(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.workers.iter().filter_map(|worker| worker.pipeline.member())
    }

    fn wait_until(&self, condition: impl Fn() -> bool) -> Result<(), String> {
        self.activity.wait_until(|| {
            for worker in &self.workers {
                let of_run = worker.run.ended().and_then(Result::err).map(|error| error.to_string());
                if let Some(error) = of_run.or_else(|| Some(worker.pipeline.failure()?.to_string())) {
                    return Err(format!("the pipeline failed: {error}"));
                }
            }
            Ok(condition())
        })
    }

    /// Waits until no thread has work, and returns the number of chunks so far.
    fn wait_until_quiet(&self) -> Result<u64, String> {
        self.wait_until(|| {
            let state = self.activity.state.lock();
            // Both counts only grow, so in this order they are equal only if nothing was in transit in between.
            let handled: u64 = self.members().map(|member| member.messages_handled()).sum();
            state.is_quiet() && handled == self.members().map(|member| member.messages_sent()).sum::<u64>()
        })?;
        Ok(self.activity.state.lock().chunks)
    }

    /// Lets the pipeline do all that is due at the current time.
    pub fn catch_up(&self) -> Result<(), String> {
        let mut chunks = self.wait_until_quiet()?;
        loop {
            for worker in &self.workers {
                worker.pipeline.intake().next_tick();
            }
            for member in self.members() {
                member.tick();
            }
            if std::mem::replace(&mut chunks, self.wait_until_quiet()?) == chunks {
                return Ok(());
            }
        }
    }

    pub fn reads_files(&self) -> bool {
        !self.file_sources.is_empty()
    }

    /// Waits for the threads that read files. No other unit may be behind.
    pub fn wait_for_files(&self) -> Result<(), String> {
        let has_read = |worker: &Worker| {
            let intake = worker.pipeline.intake();
            self.file_sources.iter().all(|source| intake.clock_statuses()[*source].state == UnitState::Ended)
        };
        self.wait_until(|| self.workers.iter().all(has_read))
    }

    /// Stops with a final checkpoint.
    pub fn stop(&self) -> Result<(), String> {
        let deadline = Some(Instant::now() + HANG_TIMEOUT);
        self.primary().keep_state();
        self.primary().stop.request();
        self.wait_until(|| self.workers.iter().all(|worker| worker.run.ended().is_some()))?;
        thread::scope(|scope| {
            scope.spawn(|| self.primary().close(deadline));
            for (worker, member) in self.workers.iter().zip(self.members()).skip(1) {
                self.wait_until(|| member.is_closed())?;
                worker.pipeline.close(deadline);
                member.disconnect();
            }
            Ok(())
        })
    }

    /// Returns the checkpoint for a successor, and stores no later one.
    pub fn take_checkpoint(&self) -> Option<SharedContent> {
        let newest = self.storage.newest.lock();
        self.storage.is_fenced.store(true, Ordering::SeqCst);
        newest.clone()
    }
}

impl Drop for Placement {
    fn drop(&mut self) {
        for member in self.members() {
            member.disconnect();
        }
        for worker in &self.workers {
            worker.pipeline.abort();
            worker.run.drop_now();
        }
    }
}
