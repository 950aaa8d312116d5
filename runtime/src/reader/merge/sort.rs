//! A stable external merge sort by event time. Runs that do not fit into memory go to one unnamed temporary file.

use super::CHUNK_BYTES;
use crate::support::error::InputError;
use rarog_dataflow::decode::{RecordSource, SourceFile, TimedRecord, TimedRecords};
use rarog_dataflow::state::files::temporary_file;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The memory budget of one run.
const RUN_BYTES: usize = 64 << 20;
/// The memory overhead per record.
const RECORD_OVERHEAD_BYTES: usize = 2 * size_of::<TimedRecord>();

/// The size of the records that are read back from a run at once.
const READ_BYTES: usize = 16 * 1024;

/// The order of records with equal times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TieOrder {
    Input,
    /// For input whose order can change between runs.
    Text,
}

pub struct SortedRecords {
    ties: TieOrder,
    runs: Vec<SortedRun>,
    /// The time of the next record of each run that has one, its text if that breaks ties, and the run.
    heads: BinaryHeap<Reverse<(i64, Vec<u8>, usize)>>,
    /// The files that spilled records refer to by index.
    files: Vec<Arc<SourceFile>>,
}

struct SortedRun {
    records: TimedRecords,
    /// The records after them, and their number.
    spilled: Option<(BufReader<FileCursor>, usize)>,
}

/// Reads a shared file from its own position.
struct FileCursor(Arc<File>, u64);

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, self.1).inspect(|count| self.1 += *count as u64)
    }
}

impl SortedRecords {
    /// Takes records from `next` until it returns none.
    pub fn of(
        ties: TieOrder,
        mut next: impl FnMut() -> Result<TimedRecords, InputError>,
    ) -> Result<SortedRecords, InputError> {
        SortedRecords::new(ties, || next().map(TimedRecords::into_text), RUN_BYTES)
    }

    fn new(
        ties: TieOrder,
        mut next: impl FnMut() -> Result<TimedRecords, InputError>,
        run_bytes: usize,
    ) -> Result<SortedRecords, InputError> {
        let mut sorted = SortedRecords { ties, runs: Vec::new(), heads: BinaryHeap::new(), files: Vec::new() };
        let mut run = TimedRecords::default();
        let mut spill = None;
        let sort = if ties == TieOrder::Text { TimedRecords::sort_with_text } else { TimedRecords::sort };
        while let mut records = next()?
            && !records.is_empty()
        {
            while records.move_first(&mut run).is_some() {}
            if run.text_bytes() + run.len() * RECORD_OVERHEAD_BYTES >= run_bytes {
                sort(&mut run);
                sorted.spill(&std::mem::take(&mut run), &mut spill).map_err(InputError::Sort)?;
            }
        }
        sort(&mut run);
        sorted.runs.push(SortedRun { records: run, spilled: None });
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run)).map_err(InputError::Sort)?;
        Ok(sorted)
    }

    /// Returns up to `most` records, or none at the end.
    pub fn next_records(&mut self, most: usize) -> Result<TimedRecords, InputError> {
        let mut records = TimedRecords::default();
        while records.len() < most
            && records.text_bytes() < CHUNK_BYTES
            && let Some(Reverse((.., run))) = self.heads.pop()
        {
            self.runs[run].records.move_first(&mut records);
            self.advance(run).map_err(InputError::Sort)?;
        }
        Ok(records)
    }

    /// Writes each record as its time, file, position, batch and length, followed by its text.
    fn spill(&mut self, run: &TimedRecords, spill: &mut Option<Arc<File>>) -> io::Result<()> {
        let file = match spill {
            Some(file) => file.clone(),
            None => spill.insert(Arc::new(temporary_file()?)).clone(),
        };
        let start = (&*file).stream_position()?;
        let mut out = BufWriter::new(&*file);
        let mut indices: HashMap<_, _> = self.files.iter().map(Arc::as_ptr).zip(0_u64..).collect();
        for record @ TimedRecord { time, source, .. } in run.iter() {
            let bytes = run.bytes(record);
            let index = *indices.entry(Arc::as_ptr(&source.file)).or_insert_with(|| {
                self.files.push(source.file.clone());
                self.files.len() as u64 - 1
            });
            let numbers = [*time as u64, index, source.position, source.batch as u64, bytes.len() as u64];
            out.write_all(numbers.map(u64::to_le_bytes).as_flattened())?;
            out.write_all(bytes)?;
        }
        out.flush()?;
        let reader = BufReader::new(FileCursor(file.clone(), start));
        self.runs.push(SortedRun { records: TimedRecords::default(), spilled: Some((reader, run.len())) });
        Ok(())
    }

    /// Enqueues the next record of a run, which may have to be read back.
    fn advance(&mut self, run: usize) -> io::Result<()> {
        let SortedRun { records, spilled } = &mut self.runs[run];
        if let Some((reader, left)) = spilled.as_mut().filter(|_| records.is_empty()) {
            *records = TimedRecords::default();
            let mut bytes = Vec::new();
            while *left > 0 && records.text_bytes() < READ_BYTES {
                *left -= 1;
                let mut numbers = [[0; 8]; 5];
                reader.read_exact(numbers.as_flattened_mut())?;
                let [time, file, position, batch, length] = numbers.map(u64::from_le_bytes);
                bytes.resize(length as usize, 0);
                reader.read_exact(&mut bytes)?;
                let source = RecordSource { file: self.files[file as usize].clone(), position, batch: batch as i64 };
                records.push(time as i64, source, &bytes);
            }
        }
        let text = |record| if self.ties == TieOrder::Text { records.bytes(record).to_vec() } else { Vec::new() };
        self.heads.extend(records.first().map(|record| Reverse((record.time, text(record), run))));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::decode::TextSyntax;

    #[test]
    fn spilled_runs_are_merged_stably() {
        let files = ["a", "b"]
            .map(|name| Arc::new(SourceFile { name: name.into(), id: 0, syntax: TextSyntax::JsonLines, event: None }));
        let record = |n: u64| {
            let source = RecordSource { file: files[n as usize % 2].clone(), position: n, batch: -(n as i64) };
            ((n * 7919 % 101) as i64 - 50, source, n.to_string().into_bytes())
        };
        let mut input = (0..5000).map(record);
        let next = || {
            let mut records = TimedRecords::default();
            for (time, source, bytes) in input.by_ref().take(70) {
                records.push(time, source, &bytes);
            }
            Ok(records)
        };
        let mut sorted = SortedRecords::new(TieOrder::Input, next, 20_000).expect("it sorts");
        assert!(sorted.runs.len() > 10);
        let mut expected: Vec<_> = (0..5000).map(record).collect();
        expected.sort_by_key(|(time, ..)| *time);
        let mut found = Vec::new();
        while let Some(records) = sorted.next_records(333).ok().filter(|records| !records.is_empty()) {
            found.extend(records.iter().map(|of| (of.time, of.source.clone(), records.bytes(of).to_vec())));
        }
        assert!(found == expected);
    }
}
