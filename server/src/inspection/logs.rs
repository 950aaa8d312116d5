//! Buffers the results of pipelines for clients that follow them (ADR 45).
//!
//! Readers exert no backpressure, and hold only a cursor. Invariants: a reader gets every result after its cursor, or a
//! gap in its place; a log that nobody reads stops buffering, so that its results are no longer encoded.

use super::latest_results::RecentResults;
use parking_lot::Mutex;
use rarog_api::seams::real::SystemEntropy;
use rarog_api::seams::{Entropy, Pending};
use rarog_control::worker::{LogItem, OutputWatch, ResultCursor, ResultFeed};
use rarog_model::ids::PipelineKey;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The buffer of a pipeline that is followed.
const BUFFER_BYTES: usize = 16 << 20;
/// The buffer of a pipeline that nobody has followed yet. It serves clients that return after a failover.
const INITIAL_BYTES: usize = 256 << 10;
/// When all buffers together exceed this, those that grow evict their oldest results, down to [`INITIAL_BYTES`].
const TOTAL_BYTES: usize = 256 << 20;
/// The memory of an entry apart from its text.
const ENTRY_BYTES: usize = 48;
/// How long a log waits for its first reader, and for a reader after all its results were replaced.
const READER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the latest results of a stopped pipeline are kept for its return.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of results that are added or read while the lock is held.
pub const RESULTS_PER_LOCK: usize = 256;

/// An uninterrupted sequence of results.
struct ResultBuffer {
    /// The position before the first entry.
    start: ResultCursor,
    entries: VecDeque<Arc<str>>,
    bytes: usize,
    /// The bytes of all buffers.
    total: Arc<AtomicUsize>,
    is_followed: bool,
    /// The bytes added since the last read.
    unread_bytes: usize,
    /// When it is given up, unless it is read before.
    expires: Option<Instant>,
}

impl ResultBuffer {
    fn new(total: &Arc<AtomicUsize>) -> ResultBuffer {
        ResultBuffer {
            start: ResultCursor { sequence: SystemEntropy.next_u64().max(1), offset: 0 },
            entries: VecDeque::new(),
            bytes: 0,
            total: total.clone(),
            is_followed: false,
            unread_bytes: 0,
            expires: Some(Instant::now() + READER_TIMEOUT),
        }
    }

    fn end(&self) -> ResultCursor {
        ResultCursor { offset: self.start.offset + self.entries.len() as u64, ..self.start }
    }

    /// Appends results. Returns `false` if nobody is expected to read them.
    fn push(&mut self, lines: Vec<Arc<str>>, now: Instant) -> bool {
        let added: usize = lines.iter().map(|line| line.len() + ENTRY_BYTES).sum();
        self.entries.extend(lines);
        self.bytes += added;
        self.unread_bytes += added;
        let others = self.total.fetch_add(added, Relaxed).saturating_sub(self.bytes - added);
        let limit = TOTAL_BYTES.saturating_sub(others).clamp(INITIAL_BYTES, BUFFER_BYTES);
        let before = self.bytes;
        while self.bytes > limit
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.len() + ENTRY_BYTES;
            self.start.offset += 1;
        }
        self.total.fetch_sub(before - self.bytes, Relaxed);
        if self.unread_bytes > limit {
            self.expires.get_or_insert(now + READER_TIMEOUT);
        }
        (self.is_followed || self.unread_bytes <= INITIAL_BYTES) && self.expires.is_none_or(|expires| now < expires)
    }

    /// Returns the next items after a cursor, and advances it.
    fn read(&self, cursor: &mut ResultCursor) -> VecDeque<LogItem> {
        let mut items = VecDeque::new();
        let is_foreign = cursor.sequence != self.start.sequence || cursor.offset > self.end().offset;
        if is_foreign || cursor.offset < self.start.offset {
            let missed = (!is_foreign).then(|| self.start.offset - cursor.offset);
            *cursor = self.start;
            items.push_back(LogItem::Gap { missed, cursor: *cursor });
        }
        for line in self.entries.range((cursor.offset - self.start.offset) as usize..).take(RESULTS_PER_LOCK) {
            cursor.offset += 1;
            items.push_back(LogItem::Result { line: line.clone(), cursor: *cursor });
        }
        items
    }
}

impl Drop for ResultBuffer {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

#[derive(Default)]
struct LogState {
    buffer: Option<ResultBuffer>,
    /// Whether the pipeline has left this process.
    is_closed: bool,
}

type SharedResults = Arc<Mutex<RecentResults>>;

/// The results of one pipeline. It outlasts restarts of the pipeline in this process.
#[derive(Clone)]
pub struct ResultLog {
    state: watch::Sender<LogState>,
    total: Arc<AtomicUsize>,
    pub(super) latest: SharedResults,
}

impl ResultLog {
    fn new(total: Arc<AtomicUsize>, latest: SharedResults) -> ResultLog {
        let state = LogState { buffer: Some(ResultBuffer::new(&total)), is_closed: false };
        ResultLog { state: watch::Sender::new(state), total, latest }
    }

    /// Returns a log that buffers nothing.
    pub fn unused() -> ResultLog {
        ResultLog { state: watch::Sender::default(), total: Arc::default(), latest: Arc::default() }
    }

    /// Returns whether it needs all results.
    pub fn is_buffering(&self) -> bool {
        self.state.borrow().buffer.is_some()
    }

    /// Appends results as JSON lines.
    pub fn push(&self, lines: Vec<Arc<str>>) {
        self.state.send_modify(|state| _ = state.buffer.take_if(|buffer| !buffer.push(lines, Instant::now())));
    }

    /// Starts another sequence, because results may have been lost on their way here.
    pub fn interrupt(&self) {
        self.state.send_modify(|state| {
            // Followers expect the results of the next sequence, too.
            let is_followed = state.buffer.as_ref().is_some_and(|buffer| buffer.is_followed);
            state.buffer.insert(ResultBuffer::new(&self.total)).is_followed = is_followed;
        });
    }

    /// Marks the log as followed, and reads its buffer.
    fn read<T>(&self, read: impl FnOnce(&ResultBuffer) -> T) -> T {
        let mut result = None;
        self.state.send_if_modified(|state| {
            let buffer = state.buffer.get_or_insert_with(|| ResultBuffer::new(&self.total));
            buffer.is_followed = true;
            buffer.unread_bytes = 0;
            buffer.expires = None;
            result = Some(read(buffer));
            false
        });
        result.expect("the closure has run")
    }

    /// Returns the position after the last result, and makes sure that later ones are buffered.
    pub fn end(&self) -> ResultCursor {
        self.read(ResultBuffer::end)
    }

    /// Follows the results after a cursor, or else from now on.
    pub fn follow(&self, after: Option<ResultCursor>) -> ResultFeed {
        let end = self.end();
        let start = after.unwrap_or(end);
        let ready = VecDeque::from([LogItem::Start(start)]);
        let reader = ResultReader { changes: self.state.subscribe(), log: self.clone(), cursor: start, ready };
        ResultFeed { start, items: Box::new(reader) }
    }
}

struct ResultReader {
    log: ResultLog,
    changes: watch::Receiver<LogState>,
    /// The position after `ready`.
    cursor: ResultCursor,
    ready: VecDeque<LogItem>,
}

impl OutputWatch for ResultReader {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(async {
            while self.ready.is_empty() {
                let is_closed = self.changes.borrow_and_update().is_closed;
                self.ready = self.log.read(|buffer| buffer.read(&mut self.cursor));
                if self.ready.is_empty() && (is_closed || self.changes.changed().await.is_err()) {
                    break;
                }
            }
            self.ready.pop_front()
        })
    }
}

/// The result logs of all pipelines.
#[derive(Default)]
pub struct Logs {
    logs: Mutex<BTreeMap<PipelineKey, ResultLog>>,
    /// The latest results of the pipelines that have stopped last, because an edit stops a pipeline too.
    stopped: Mutex<VecDeque<(PipelineKey, SharedResults, Instant)>>,
    total: Arc<AtomicUsize>,
}

impl Logs {
    /// Returns a pipeline's log, creating it if needed.
    pub fn of(&self, pipeline: &PipelineKey) -> ResultLog {
        let new = || {
            let mut stopped = self.stopped.lock();
            let earlier = stopped.iter().position(|(key, _, at)| key == pipeline && at.elapsed() < RETURN_TIMEOUT);
            let latest = earlier.and_then(|index| stopped.remove(index)).map(|(_, latest, _)| latest);
            ResultLog::new(self.total.clone(), latest.unwrap_or_default())
        };
        self.logs.lock().entry(pipeline.clone()).or_insert_with(new).clone()
    }

    /// Removes a stopped pipeline's log. Its readers still get the buffered results.
    pub fn forget(&self, pipeline: &PipelineKey) {
        if let Some(log) = self.logs.lock().remove(pipeline) {
            log.state.send_modify(|state| state.is_closed = true);
            let mut stopped = self.stopped.lock();
            stopped.retain(|(.., at)| at.elapsed() < RETURN_TIMEOUT);
            stopped.push_back((pipeline.clone(), log.latest, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(count: usize, entry_bytes: usize) -> Vec<Arc<str>> {
        vec!["x".repeat(entry_bytes - ENTRY_BYTES).into(); count]
    }

    fn followed(total: &Arc<AtomicUsize>) -> ResultBuffer {
        let mut buffer = ResultBuffer::new(total);
        buffer.is_followed = true;
        buffer.expires = None;
        buffer
    }

    #[test]
    fn unread_buffers_are_given_up() {
        let total = Arc::default();
        let now = Instant::now();
        let mut initial = ResultBuffer::new(&total);
        assert!(initial.push(lines(1, INITIAL_BYTES), now));
        assert!(!initial.push(lines(1, 100), now));
        assert!(!ResultBuffer::new(&total).push(lines(1, 100), now + 2 * READER_TIMEOUT));
        let mut buffer = followed(&total);
        let later = now + 100 * READER_TIMEOUT;
        assert!(buffer.push(lines(16, 1 << 20), later), "a slow pipeline keeps its results for a long time");
        assert!(buffer.push(lines(1, 100), later + READER_TIMEOUT));
        assert!(!buffer.push(lines(1, 100), later + 2 * READER_TIMEOUT));
        drop((initial, buffer));
        assert_eq!(total.load(Relaxed), 0);
    }

    #[test]
    fn buffers_share_a_limit() {
        let total = Arc::default();
        let mut buffers: Vec<_> = (0..20).map(|_| followed(&total)).collect();
        for buffer in &mut buffers {
            buffer.push(lines(200, 128 << 10), Instant::now());
        }
        assert_eq!((buffers[0].bytes, buffers[19].bytes), (BUFFER_BYTES, INITIAL_BYTES));
        assert_eq!(total.load(Relaxed), TOTAL_BYTES + 4 * INITIAL_BYTES);
    }
}
