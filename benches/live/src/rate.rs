//! Throughput when draining a backlog.

use super::bare::BareJob;
use super::{Contestant, THREAD, TOPIC_IN, TOPIC_OUT, bare, reading};
use rarog_connectors::client_id::{ConnectionEnd, for_run};
use rarog_testkit::observer::Counter;
use rarog_testkit::{Broker, Observer, Process, Publisher, Settings};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How long one contestant may take.
const TIMEOUT: Duration = Duration::from_mins(2);

/// The measurements of one run.
#[derive(Debug, Clone, Copy)]
pub struct Turn {
    /// Readings per second.
    pub rate: f64,
    /// Processor time of the broker, seconds.
    pub broker_seconds: f64,
    /// Processor time of the contestant, seconds.
    pub seconds: f64,
}

/// Runs the contestants alternately and prints their rates.
pub fn compare(contestants: &[Contestant], events: usize, rounds: usize) {
    for max_inflight in [20, 0] {
        println!("broker with max_inflight_messages {max_inflight}, {events} readings, half of them forwarded:");
        let mut turns = vec![Vec::new(); contestants.len()];
        for _ in 0..rounds {
            for (contestant, turns) in contestants.iter().zip(&mut turns) {
                turns.push(turn(*contestant, events, max_inflight));
            }
        }
        let median = |turns: &[Turn], figure: fn(&Turn) -> f64| {
            let mut figures: Vec<f64> = turns.iter().map(figure).collect();
            figures.sort_by(f64::total_cmp);
            figures[figures.len() / 2]
        };
        let micros = |seconds: f64| seconds / events as f64 * 1e6;
        let first_rate = median(&turns[0], |turn| turn.rate);
        let first_seconds = median(&turns[0], |turn| turn.seconds);
        for (contestant, turns) in contestants.iter().zip(&turns) {
            let rate = median(turns, |turn| turn.rate);
            let seconds = median(turns, |turn| turn.seconds);
            println!(
                "  {contestant:?}: {rate:.0} readings/s ({:.2} of the first), {:.1} us of CPU each ({:.2}), broker {:.1} us",
                rate / first_rate,
                micros(seconds),
                seconds / first_seconds,
                micros(median(turns, |turn| turn.broker_seconds))
            );
        }
    }
}

/// Creates the contestant's session, in which readings wait until it starts. Returns its client id.
pub(super) fn create_session(broker: &Broker) -> String {
    let source_id = for_run("", "bench", "broker", ConnectionEnd::Source);
    drop(Observer::subscribe(&broker.uri(), &source_id, TOPIC_IN, 1));
    source_id
}

fn turn(contestant: Contestant, events: usize, max_inflight: u32) -> Turn {
    let broker = Broker::with(&Settings { max_inflight, ..Settings::default() });
    let source_id = &create_session(&broker);
    let mut publisher = Publisher::direct(&broker.uri(), "load");
    for seq in 0..events {
        publisher.publish(TOPIC_IN, 1, reading(seq));
    }
    publisher.finish();
    let counter = Counter::subscribe(&broker.uri(), "judge", TOPIC_OUT);
    let before = processor_seconds(broker.pid());
    let running = Running::start(contestant, &broker, source_id);
    let (first, last) = counter.wait_for(events / 2, TIMEOUT);
    let broker_seconds = processor_seconds(broker.pid()) - before;
    let seconds = running.processor_seconds();
    drop(running);
    Turn { rate: events as f64 / (last - first).as_secs_f64(), broker_seconds, seconds }
}

/// Returns the processor time in which the bare client only acknowledges the messages that `load` publishes.
pub fn consumer_seconds(broker: &Broker, filter: &'static str, load: impl FnOnce()) -> f64 {
    drop(Observer::subscribe(&broker.uri(), "consumer", filter, 1));
    let running = Running::bare(BareJob::Consume(filter), broker, "consumer");
    load();
    running.processor_seconds()
}

/// A running contestant, stopped on drop.
pub(super) enum Running {
    Thread(Arc<AtomicBool>, Option<JoinHandle<()>>),
    Process(Process),
}

impl Running {
    pub(super) fn start(contestant: Contestant, broker: &Broker, source_id: &str) -> Running {
        if contestant != Contestant::Bare {
            return Running::Process(super::start(contestant, broker));
        }
        Running::bare(BareJob::Forward, broker, source_id)
    }

    fn bare(job: BareJob, broker: &Broker, source_id: &str) -> Running {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let port = broker.port();
        let source_id = source_id.to_owned();
        let thread =
            thread::Builder::new().name(THREAD.into()).spawn(move || bare::run(port, &source_id, job, &stopped));
        Running::Thread(stop, Some(thread.expect("a thread starts")))
    }

    fn processor_seconds(&self) -> f64 {
        match self {
            Running::Process(process) => processor_seconds(process.pid()),
            Running::Thread(..) => {
                let threads = fs::read_dir("/proc/self/task").expect("this is Linux").flatten();
                let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
                stats.filter(|stat| stat.contains(THREAD)).map(|stat| seconds_of(&stat)).sum()
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Running::Thread(stop, thread) = self {
            stop.store(true, Ordering::Relaxed);
            if let Some(thread) = thread.take() {
                thread.join().expect("the contestant ends well");
            }
        }
    }
}

/// Processor time of a process so far.
pub fn processor_seconds(pid: u32) -> f64 {
    seconds_of(&fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default())
}

fn seconds_of(stat: &str) -> f64 {
    // The second field is the name in parentheses; user and system ticks are fields 14 and 15.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
    (ticks(11) + ticks(12)) / 100.0
}
