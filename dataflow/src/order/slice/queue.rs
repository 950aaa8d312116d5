//! Merges sorted runs of rows, a slice at a time. Rows that exceed its memory budget wait in a temporary file.

use super::{Cut, OutputCut};
use crate::batch::Rows;
use crate::order::packed::PackedBatch;
use crate::state::files::temporary_file;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::Arc;

/// The memory budget of a queue, in slices.
const RESIDENT_SLICES: usize = 8;
/// The lower bound of the budget, in rows.
const MIN_RESIDENT_ROWS: usize = 64;
/// A merge has a piece of every overlapping run in memory, so an operator's runs are split into this many.
const PIECES_PER_RUN: usize = 128;

pub(crate) struct SliceLimits {
    /// The number of results after which an operator ends a slice.
    pub rows: usize,
    /// Called if rows must stay in memory because they cannot be written.
    pub on_write_error: Box<dyn Fn(&io::Error) + Send + Sync>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read results back from a temporary file: {0}; set TMPDIR to another directory")]
pub(crate) struct SpillError(#[from] io::Error);

enum PieceRows {
    Resident(Arc<Rows>, Range<usize>),
    /// The bytes in the file.
    Spilled(Range<u64>),
}

/// A part of a run that is loaded at once.
struct Piece<T> {
    tag: T,
    stream: u32,
    /// The point before its last row.
    last: OutputCut,
    /// Its size, in rows of ordinary size.
    weight: usize,
    rows: PieceRows,
}

/// `T` identifies the destination of rows.
pub(crate) struct SliceQueue<T> {
    limits: Arc<SliceLimits>,
    /// Keyed by the point before the first row, and the order of insertion.
    pieces: BTreeMap<(OutputCut, u64), Piece<T>>,
    pushed: u64,
    /// The weight of the pieces in memory.
    resident: usize,
    spills: bool,
    file: Option<File>,
}

impl<T: Copy> SliceQueue<T> {
    pub fn new(limits: Arc<SliceLimits>) -> SliceQueue<T> {
        SliceQueue { limits, pieces: BTreeMap::new(), pushed: 0, resident: 0, spills: true, file: None }
    }

    /// For rows that will all be popped at once.
    pub fn keep_in_memory(&mut self) {
        self.spills = false;
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Adds rows that are in stream order.
    pub fn push(&mut self, tag: T, stream: u32, rows: Rows) {
        let piece_rows = self.limits.rows.saturating_mul(2);
        self.push_pieces(tag, stream, rows, piece_rows, 1);
    }

    /// Adds one of an operator's many runs, which has as much data as two slices even if it has fewer rows.
    pub fn push_run(&mut self, tag: T, rows: Rows) {
        let row_weight = (self.limits.rows.saturating_mul(2) / rows.len().max(1)).max(1);
        let piece_rows = rows.len().div_ceil(PIECES_PER_RUN).max(1);
        self.push_pieces(tag, 0, rows, piece_rows, row_weight);
    }

    fn push_pieces(&mut self, tag: T, stream: u32, rows: Rows, piece_rows: usize, row_weight: usize) {
        let is_full = self.resident >= self.limits.rows.saturating_mul(RESIDENT_SLICES).max(MIN_RESIDENT_ROWS);
        let all = Arc::new(rows);
        for start in (0..all.len()).step_by(piece_rows) {
            let range = start..start.saturating_add(piece_rows).min(all.len());
            let first = Cut::before(&all, range.start).in_stream(stream);
            let last = Cut::before(&all, range.end - 1).in_stream(stream);
            let weight = range.len() * row_weight;
            let spilled = if is_full && self.spills { self.spill(&section(all.clone(), range.clone())) } else { None };
            let rows = spilled.map_or_else(|| PieceRows::Resident(all.clone(), range), PieceRows::Spilled);
            self.pushed += 1;
            self.insert((first, self.pushed), Piece { tag, stream, last, weight, rows });
        }
    }

    fn insert(&mut self, key: (OutputCut, u64), piece: Piece<T>) {
        if let PieceRows::Resident(..) = piece.rows {
            self.resident += piece.weight;
        }
        self.pieces.insert(key, piece);
    }

    fn spill(&mut self, rows: &Rows) -> Option<Range<u64>> {
        let mut write = || {
            let bytes = postcard::to_vec(&PackedBatch::of(rows)).map_err(io::Error::other)?;
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(temporary_file()?),
            };
            let start = file.seek(SeekFrom::End(0))?;
            file.write_all(&bytes)?;
            Ok(start..start + bytes.len() as u64)
        };
        let written = write().inspect_err(&self.limits.on_write_error).ok();
        self.spills = written.is_some();
        written
    }

    fn load(&mut self, place: Range<u64>) -> io::Result<Rows> {
        let file = self.file.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; (place.end - place.start) as usize];
        file.seek(SeekFrom::Start(place.start))?;
        file.read_exact(&mut bytes)?;
        Ok(postcard::from_bytes::<PackedBatch>(&bytes).map_err(io::Error::other)?.unpack())
    }

    /// Removes about a slice of the rows before `limit`. Also returns the point before which no rows remain.
    pub fn pop(&mut self, limit: OutputCut) -> Result<(Vec<(T, Rows)>, OutputCut), SpillError> {
        self.pop_up_to(limit, self.limits.rows)
    }

    /// Removes all rows before `limit`.
    pub fn pop_all(&mut self, limit: OutputCut) -> Result<Vec<(T, Rows)>, SpillError> {
        Ok(self.pop_up_to(limit, usize::MAX)?.0)
    }

    fn pop_up_to(&mut self, mut cut: OutputCut, enough: usize) -> Result<(Vec<(T, Rows)>, OutputCut), SpillError> {
        let mut taken = Vec::new();
        let mut weight = 0;
        let mut earliest_last = cut;
        while let Some(next) = self.pieces.first_entry().filter(|next| next.key().0 < cut) {
            if weight >= enough && next.key().0 > earliest_last {
                cut = next.key().0;
                break;
            }
            let ((_, number), piece) = next.remove_entry();
            weight += piece.weight;
            earliest_last = earliest_last.min(piece.last);
            taken.push((number, piece));
        }
        taken.sort_unstable_by_key(|(number, _)| *number);
        let mut popped = Vec::with_capacity(taken.len());
        for (number, piece) in taken {
            let (rows, range) = match piece.rows {
                PieceRows::Resident(rows, range) => {
                    self.resident -= piece.weight;
                    (rows, range)
                }
                PieceRows::Spilled(place) => {
                    let rows = self.load(place)?;
                    let all = 0..rows.len();
                    (Arc::new(rows), all)
                }
            };
            let at = |row: usize| Cut::before(&rows, row).in_stream(piece.stream);
            let end = if piece.last < cut { range.end } else { partition_point(range.clone(), |row| at(row) < cut) };
            if end < range.end {
                let weight = piece.weight / range.len() * (range.end - end);
                let rest = PieceRows::Resident(rows.clone(), end..range.end);
                self.insert((at(end), number), Piece { weight, rows: rest, ..piece });
            }
            popped.push((piece.tag, section(rows, range.start..end)));
        }
        if self.pieces.is_empty() {
            self.file = None;
        }
        Ok((popped, cut))
    }
}

fn section(rows: Arc<Rows>, range: Range<usize>) -> Rows {
    if range.len() == rows.len() {
        return Arc::unwrap_or_clone(rows);
    }
    rows.take(&range.map(|row| row as u32).collect::<Vec<_>>())
}

/// Returns the first row that fails the test. The first one of the range is known to pass.
fn partition_point(range: Range<usize>, passes: impl Fn(usize) -> bool) -> usize {
    let mut low = range.start + 1;
    let mut high = range.end;
    while low < high {
        let middle = low.midpoint(high);
        if passes(middle) { low = middle + 1 } else { high = middle }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{EventTypes, phase};
    use crate::column::from_values;
    use rarog_plan::value::Value;

    fn fired(times: impl Iterator<Item = i64>) -> Rows {
        let time: Vec<i64> = times.collect();
        let texts = from_values(time.iter().map(|time| Value::Str(time.to_string().into())).collect());
        Rows::new(vec![phase::FIRED; time.len()], time, EventTypes::One("E".into()), vec![texts])
    }

    fn queue(rows: usize) -> SliceQueue<()> {
        SliceQueue::new(Arc::new(SliceLimits { rows, on_write_error: Box::new(|error| panic!("{error}")) }))
    }

    #[test]
    fn overlapping_runs_merge_within_budget() {
        let mut queue = queue(256);
        for run in 0..40 {
            queue.push_run((), fired((0..512).map(|row| row * 40 + run)));
        }
        assert!(queue.file.is_some() && queue.resident <= 256 * (RESIDENT_SLICES + 2));
        let mut next = 0;
        while !queue.is_empty() {
            let (parts, _) = queue.pop(OutputCut::end()).unwrap();
            let rows = Rows::in_order(parts.into_iter().map(|((), rows)| rows).collect()).unwrap();
            assert!(rows.len() <= 512, "{}", rows.len());
            for row in 0..rows.len() {
                assert_eq!((rows.time[row], rows.columns[0].get(row)), (next, Value::Str(next.to_string().into())));
                next += 1;
            }
        }
        assert_eq!((next, queue.resident, queue.file.is_some()), (40 * 512, 0, false));
    }

    #[test]
    fn rows_at_the_limit_stay() {
        let mut queue = queue(100);
        queue.push((), 0, fired([1, 2, 2, 3].into_iter()));
        let limit = Cut::at(phase::FIRED, 2).in_stream(0);
        let (parts, cut) = queue.pop(limit).unwrap();
        assert_eq!((&parts[0].1.time[..], cut), (&[1][..], limit));
        assert!(queue.pop_all(limit).unwrap().is_empty());
        assert_eq!(*queue.pop_all(OutputCut::end()).unwrap()[0].1.time, [2, 2, 3]);
    }
}
