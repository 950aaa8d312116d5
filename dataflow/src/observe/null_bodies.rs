//! Counts the outputs that a null has made null, and keeps their latest causes.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// Further causes replace the oldest, and are not logged.
const MAX_CAUSES: usize = 64;

/// The null outputs of a run.
#[derive(Debug, Default)]
pub struct NullBodies {
    pub count: AtomicU64,
    /// The latest comes last.
    causes: Mutex<Vec<NullCause>>,
}

#[derive(Debug)]
struct NullCause {
    stream: Arc<str>,
    text: String,
    at: Instant,
}

impl NullBodies {
    /// Returns whether the cause is to be logged.
    pub(crate) fn add(&self, stream: Arc<str>, text: &str) -> bool {
        let mut causes = self.causes.lock();
        let known = causes.iter().position(|cause| cause.stream == stream && cause.text == text);
        let replaced = known.or((causes.len() == MAX_CAUSES).then_some(0));
        if let Some(index) = replaced {
            causes.remove(index);
        }
        causes.push(NullCause { stream, text: text.into(), at: Instant::now() });
        replaced.is_none()
    }

    /// Describes the causes that are at most this old, each with its stream.
    pub fn recent(&self, age: Duration) -> Vec<(Arc<str>, String)> {
        let causes = self.causes.lock();
        let recent = causes.iter().rev().take_while(|cause| cause.at.elapsed() <= age);
        recent.map(|cause| (cause.stream.clone(), cause.text.clone())).collect()
    }
}
