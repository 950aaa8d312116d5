//! Passes the time of the last record from chunk to chunk. A file record without a timestamp inherits that of the
//! previous record, which may be in a chunk that another thread is decoding.
//!
//! ```text
//! chunk 0 ──carry──► chunk 1 ──carry──► chunk 2
//! ```
//! This cannot deadlock: a chunk waits only for its predecessor, and dropping a carry without passing it on unblocks
//! the next chunk.

use super::row_builder::DefaultTime;
use parking_lot::{Condvar, Mutex};
use rarog_plan::plan::Plan;
use std::sync::{Arc, OnceLock};

#[derive(Debug, Default)]
struct CarriedTime {
    time: Mutex<Option<i64>>,
    passed: Condvar,
}

impl CarriedTime {
    fn put(&self, time: i64) {
        self.time.lock().get_or_insert(time);
        self.passed.notify_all();
    }

    fn wait(&self) -> i64 {
        let mut time = self.time.lock();
        loop {
            if let Some(time) = *time {
                return time;
            }
            self.passed.wait(&mut time);
        }
    }
}

/// Creates the carries of consecutive chunks.
#[derive(Debug)]
pub struct TimeCarryChain {
    last: Arc<CarriedTime>,
}

impl Default for TimeCarryChain {
    fn default() -> TimeCarryChain {
        TimeCarryChain::starting_at(0)
    }
}

impl TimeCarryChain {
    /// Starts a chain in which the record before the first chunk has this time, in ns.
    pub fn starting_at(time: i64) -> TimeCarryChain {
        let last = CarriedTime::default();
        last.put(time);
        TimeCarryChain { last: Arc::new(last) }
    }

    /// Returns the carry of the next chunk. Must be called in chunk order.
    pub fn carry(&mut self) -> TimeCarry {
        let after = Arc::new(CarriedTime::default());
        let before = std::mem::replace(&mut self.last, after.clone());
        TimeCarry { before, after, default_time: DefaultTime::Before(None), evt_time: 0, clocks: None }
    }

    /// Returns a handle to the time of the last record so far.
    pub fn last_time(&self) -> LastTime {
        LastTime(self.last.clone())
    }
}

/// The time of the last record in the chunks that have received a carry.
#[derive(Debug)]
pub struct LastTime(Arc<CarriedTime>);

impl LastTime {
    /// Blocks until these chunks are decoded, and returns the time in ns.
    pub fn time(&self) -> i64 {
        self.0.wait()
    }
}

/// Receives the last record time from the previous chunk and passes it on to the next.
#[derive(Debug)]
pub struct TimeCarry {
    before: Arc<CarriedTime>,
    after: Arc<CarriedTime>,
    pub(super) default_time: DefaultTime,
    /// The time of `.evt` lines without one, in ns. They never inherit.
    pub(super) evt_time: i64,
    pub(super) clocks: Option<ClockCarry>,
}

impl TimeCarry {
    /// Creates a carry under which records inherit nothing: those without a timestamp get `time`, in ns.
    pub fn fixed(time: i64) -> TimeCarry {
        TimeCarry {
            before: TimeCarryChain::starting_at(time).last,
            after: Arc::default(),
            default_time: DefaultTime::At(time),
            evt_time: 0,
            clocks: None,
        }
    }

    /// Creates the carry of records that arrived at `time`, in ns. Unlike [`Self::fixed`], it also applies to `.evt`.
    pub fn arrival(time: i64) -> TimeCarry {
        let mut carry = TimeCarry::fixed(time);
        carry.evt_time = time;
        carry
    }

    /// Makes the chunk the next one of a chain, if there is one.
    pub fn with_clocks(mut self, chain: Option<&mut ClockChain>) -> TimeCarry {
        self.clocks = chain.map(|chain| {
            let after = ClockChain::default();
            ClockCarry { before: std::mem::replace(chain, after.clone()), after }
        });
        self
    }

    /// Time of the last record before this chunk, ns; waits until it is known.
    pub(super) fn time_before(&self) -> i64 {
        self.before.wait()
    }

    /// Publishes the time of this chunk's last record, in ns.
    pub(super) fn pass(&self, time: i64) {
        self.after.put(time);
    }
}

impl Drop for TimeCarry {
    fn drop(&mut self) {
        self.after.put(0);
    }
}

/// The highest event time of each source after a live chunk, by which the next one reads local times that occur twice.
#[derive(Clone, Debug, Default)]
pub struct ClockChain(Arc<OnceLock<Vec<i64>>>);

impl ClockChain {
    /// Returns `None` if the plan reads no local times.
    pub fn starting_at(plan: &Plan, clocks: Vec<i64>) -> Option<ClockChain> {
        plan.inputs.iter().any(|input| input.times.zone.is_some()).then(|| ClockChain(Arc::new(clocks.into())))
    }
}

#[derive(Debug)]
pub(super) struct ClockCarry {
    before: ClockChain,
    after: ClockChain,
}

impl ClockCarry {
    /// Waits until the previous chunk is decoded.
    pub fn before(&self, source: usize) -> i64 {
        self.before.0.wait().get(source).copied().unwrap_or(i64::MIN)
    }

    /// Takes sources with times that they have reached.
    pub fn pass(&self, reached: impl Iterator<Item = (usize, i64)>) {
        let mut clocks = self.before.0.wait().clone();
        for (source, time) in reached {
            clocks.resize(clocks.len().max(source + 1), i64::MIN);
            clocks[source] = clocks[source].max(time);
        }
        _ = self.after.0.set(clocks);
    }
}

impl Drop for ClockCarry {
    fn drop(&mut self) {
        _ = self.after.0.set(Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carry_is_independent_of_decode_order() {
        let mut carry_chain = TimeCarryChain::default();
        let carries: Vec<(i64, TimeCarry)> = (0..4).map(|index| (index, carry_chain.carry())).collect();
        let threads: Vec<_> = carries
            .into_iter()
            .rev()
            .map(|(index, carry)| {
                std::thread::spawn(move || {
                    if index % 2 == 1 {
                        carry.pass(index);
                        return carry.time_before();
                    }
                    let before = carry.time_before();
                    carry.pass(before);
                    before
                })
            })
            .collect();
        let before: Vec<i64> = threads.into_iter().rev().map(|thread| thread.join().unwrap()).collect();
        assert_eq!(before, [0, 0, 1, 1]);
    }

    #[test]
    fn dropped_carry_unblocks_next_chunk() {
        let mut carry_chain = TimeCarryChain::default();
        drop(carry_chain.carry());
        assert_eq!(carry_chain.carry().time_before(), 0);
    }
}
