//! The keys whose clocks have recently jumped, for the log and the status.

use super::keys::ClockJump;
use parking_lot::Mutex;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Only the latest keys are kept.
const MAX_KEYS: usize = 8;
/// At most this many lines are logged in each interval.
const MAX_LINES: usize = 10;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct ClockJumps(Mutex<JumpLog>);

#[derive(Debug, Default)]
struct JumpLog {
    jumps: VecDeque<ReportedJump>,
    /// When the latest lines were logged.
    logged: VecDeque<Instant>,
}

#[derive(Debug)]
struct ReportedJump {
    key: String,
    text: String,
    at: Instant,
}

impl ClockJumps {
    /// Notes a jump of the key with this name. Returns the line to log, if any.
    pub(crate) fn add(&self, key: String, jump: ClockJump) -> Option<String> {
        let text = describe(&key, jump);
        let at = Instant::now();
        let JumpLog { jumps, logged } = &mut *self.0.lock();
        let earlier = jumps.iter().position(|other| other.key == key).and_then(|place| jumps.remove(place));
        if jumps.len() == MAX_KEYS {
            jumps.pop_front();
        }
        jumps.push_back(ReportedJump { key, text: text.clone(), at });
        logged.retain(|time| at - *time < LOG_INTERVAL);
        if logged.len() == MAX_LINES || earlier.is_some_and(|earlier| earlier.text == text) {
            return None;
        }
        logged.push_back(at);
        Some(text)
    }

    /// Describes the latest jump of each key, if it is at most this old.
    pub fn recent(&self, age: Duration) -> Vec<String> {
        let log = self.0.lock();
        log.jumps.iter().rev().filter(|jump| jump.at.elapsed() <= age).map(|jump| jump.text.clone()).collect()
    }
}

fn describe(key: &str, jump: ClockJump) -> String {
    let time = |time: i64| to_text(&Value::Time(time));
    match jump {
        ClockJump::Step { from, to } if to > from => {
            format!("the clock of {key} has jumped ahead from {} to {}", time(from), time(to))
        }
        ClockJump::Step { from, to } => {
            format!("the clock of {key} was set back from {} to {}, and its windows start again", time(from), time(to))
        }
        ClockJump::Stopped { at } => {
            format!("the clock of {key} has stopped at {}, so its records count by their arrival", time(at))
        }
        ClockJump::Doubtful { clock, stamp } => {
            format!("{key} has sent a record of {}, but its clock is at {}", time(stamp), time(clock))
        }
    }
}
