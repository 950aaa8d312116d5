//! An in-memory copy of a pipeline's latest dead letters. The run's dead-letter file or summary covers all of them.
//!
//! Invariant: evicted dead letters are counted.

use crate::inspection::letter;
use parking_lot::{Mutex, MutexGuard};
use rarog_control::worker::letters::{DeadLetterPage, Letter, ReasonCount, Selection, add};
use rarog_dataflow::rt::DeadRecord;
use rarog_runtime::output::dead_letters::{DeadLetterError, DeadLetterStore, RecordOrigin};
use std::collections::VecDeque;

/// Limits on the count and total size of the retained dead letters.
const LETTERS: usize = 1000;
const BYTES: usize = 4 << 20;

#[derive(Default)]
pub struct RecentDeadLetters(Mutex<DeadLetterBuffer>);

#[derive(Default)]
struct DeadLetterBuffer {
    letters: VecDeque<Letter>,
    bytes: usize,
    last_id: u64,
    dropped: Vec<ReasonCount>,
}

fn bytes(letter: &Letter) -> usize {
    letter.raw.len() + letter.detail.len() + letter.raw_hex.as_ref().map_or(0, String::len)
}

impl RecentDeadLetters {
    fn kept(&self) -> MutexGuard<'_, DeadLetterBuffer> {
        self.0.lock()
    }

    fn keep(&self, letter: Letter) {
        let kept = &mut *self.kept();
        let letter = letter::numbered(letter, kept.last_id);
        (kept.last_id, kept.bytes) = (letter.id, kept.bytes + bytes(&letter));
        kept.letters.push_back(letter);
        while kept.letters.len() > LETTERS || (kept.bytes > BYTES && kept.letters.len() > 1) {
            let Some(oldest) = kept.letters.pop_front() else { break };
            kept.bytes -= bytes(&oldest);
            add(&mut kept.dropped, &letter::sum(&oldest));
        }
    }

    /// Returns the totals and a page of the selected dead letters.
    pub fn find(&self, selection: &Selection) -> DeadLetterPage {
        let kept = self.kept();
        let mut reasons = Vec::new();
        for letter in &kept.letters {
            add(&mut reasons, &letter::sum(letter));
        }
        let selected: Vec<&Letter> =
            kept.letters.iter().filter(|letter| selection.matches(letter.id, &letter.reason)).collect();
        let count = selection.limit.unwrap_or(usize::MAX).min(selected.len());
        let first = if selection.after.is_some() { 0 } else { selected.len() - count };
        DeadLetterPage {
            total: kept.letters.len() as u64,
            last_id: kept.letters.back().map_or(0, |letter| letter.id),
            reasons,
            dropped: kept.dropped.clone(),
            entries: selected[first..first + count].iter().map(|letter| (*letter).clone()).collect(),
            has_more: count < selected.len(),
        }
    }

    /// Deletes the selected dead letters and returns their count.
    pub fn clear(&self, selection: &Selection) -> u64 {
        let kept = &mut *self.kept();
        let before = kept.letters.len();
        kept.letters.retain(|letter| !selection.matches(letter.id, &letter.reason));
        kept.bytes = kept.letters.iter().map(bytes).sum();
        (before - kept.letters.len()) as u64
    }
}

impl DeadLetterStore for RecentDeadLetters {
    fn add(&self, record: &DeadRecord, place: &RecordOrigin) {
        self.keep(letter::from_record(record, place));
    }

    fn flush(&self) -> Result<(), DeadLetterError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_are_evicted_and_counted() {
        let letters = RecentDeadLetters::default();
        let keep = |raw: String| letters.keep(Letter { reason: "bad_json".into(), raw, ..Letter::default() });
        for number in 0..LETTERS + 5 {
            keep(number.to_string());
        }
        let raws = |page: &DeadLetterPage| page.entries.iter().map(|letter| letter.raw.clone()).collect::<Vec<_>>();
        let newest = letters.find(&Selection { limit: Some(2), ..Selection::default() });
        assert_eq!(
            (raws(&newest), newest.total, newest.dropped[0].count),
            (vec!["1003".into(), "1004".into()], 1000, 5)
        );
        let oldest = letters.find(&Selection { limit: Some(1), after: Some(0), ..Selection::default() });
        assert_eq!((raws(&oldest), oldest.has_more), (vec!["5".into()], true));
        assert_eq!(letters.clear(&Selection { until: Some(oldest.entries[0].id), ..Selection::default() }), 1);
        for _ in 0..9 {
            keep("x".repeat(1 << 20));
        }
        let large = letters.find(&Selection::default());
        assert_eq!((large.total, large.dropped[0].count), (4, 1009));
    }
}
