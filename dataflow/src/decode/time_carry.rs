//! The time of the last record, handed from chunk to chunk: records of a file that have no time take that of the record
//! before, which may be in a chunk that another thread is decoding.
//!
//! ```text
//! chunk 0 ──carry──► chunk 1 ──carry──► chunk 2
//! ```
//! Nobody waits for ever: a chunk waits only for the one before it, which was cut earlier and waits for nothing later; and
//! a carry that is dropped without having been passed lets the next chunk go.

use super::row_builder::DefaultTime;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

#[derive(Debug, Default)]
struct CarriedTime {
    time: Mutex<Option<i64>>,
    passed: Condvar,
}

impl CarriedTime {
    fn put(&self, time: i64) {
        self.time.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(time);
        self.passed.notify_all();
    }

    fn wait(&self) -> i64 {
        let mut time = self.time.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if let Some(time) = *time {
                return time;
            }
            time = self.passed.wait(time).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Makes the carries of consecutive chunks.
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
    /// Before the first chunk, the last record had this time, ns.
    pub fn starting_at(time: i64) -> TimeCarryChain {
        let last = CarriedTime::default();
        last.put(time);
        TimeCarryChain { last: Arc::new(last) }
    }

    /// The carry of the next chunk; in the order in which chunks are cut.
    pub fn carry(&mut self) -> TimeCarry {
        let after = Arc::new(CarriedTime::default());
        let before = std::mem::replace(&mut self.last, after.clone());
        TimeCarry { before, after, default_time: DefaultTime::Before(None) }
    }

    /// The time of the last record up to here.
    pub fn last_time(&self) -> LastTime {
        LastTime(self.last.clone())
    }
}

/// The time of the last record of the chunks that have got a carry.
#[derive(Debug)]
pub struct LastTime(Arc<CarriedTime>);

impl LastTime {
    /// The time, ns; waits until they are decoded.
    pub fn time(&self) -> i64 {
        self.0.wait()
    }
}

/// What a chunk gets from the one before it and owes to the next.
#[derive(Debug)]
pub struct TimeCarry {
    before: Arc<CarriedTime>,
    after: Arc<CarriedTime>,
    pub(super) default_time: DefaultTime,
}

impl TimeCarry {
    /// For a chunk whose records take nothing from each other: those without a time have this one, ns.
    pub fn fixed(time: i64) -> TimeCarry {
        TimeCarry {
            before: TimeCarryChain::starting_at(time).last,
            after: Arc::default(),
            default_time: DefaultTime::At(time),
        }
    }

    /// Time of the last record before this chunk, ns; waits until it is known.
    pub(super) fn time_before(&self) -> i64 {
        self.before.wait()
    }

    /// Time of the last record of this chunk, ns.
    pub(super) fn pass(&self, time: i64) {
        self.after.put(time);
    }
}

impl Drop for TimeCarry {
    fn drop(&mut self) {
        self.after.put(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_go_from_chunk_to_chunk_whoever_decodes_first() {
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
    fn a_lost_baton_lets_the_next_chunk_go() {
        let mut carry_chain = TimeCarryChain::default();
        drop(carry_chain.carry());
        assert_eq!(carry_chain.carry().time_before(), 0);
    }
}
