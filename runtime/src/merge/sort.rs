//! A stable external merge sort by event time. Runs that do not fit into memory go to one unnamed temporary file.

use super::CHUNK_BYTES;
use crate::error::InputError;
use rarog_connectors::file::private_file;
use rarog_dataflow::decode::TimedRecord;
use rarog_dataflow::text::{RecordSource, SourceFile};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The memory budget of one run.
pub(super) const RUN_BYTES: usize = 64 << 20;
/// The memory overhead per record.
const RECORD_OVERHEAD_BYTES: usize = 2 * size_of::<TimedRecord>();

pub struct SortedRecords {
    runs: Vec<SortedRun>,
    /// The next record of each run.
    next: Vec<Option<TimedRecord>>,
    /// The times of these records, with their runs.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
    /// The files that spilled records refer to by index.
    files: Vec<Arc<SourceFile>>,
}

enum SortedRun {
    Memory(std::vec::IntoIter<TimedRecord>),
    Spilled { reader: BufReader<FileCursor>, records: usize },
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
    pub(super) fn new(
        mut next: impl FnMut() -> Result<Vec<TimedRecord>, InputError>,
        run_bytes: usize,
    ) -> Result<SortedRecords, InputError> {
        let mut sorted =
            SortedRecords { runs: Vec::new(), next: Vec::new(), heads: BinaryHeap::new(), files: Vec::new() };
        let mut run = Vec::new();
        let mut bytes = 0;
        let mut spill = None;
        loop {
            let records = next()?;
            let is_last = records.is_empty();
            bytes += records.iter().map(|record| record.bytes.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
            run.extend(records);
            if is_last || bytes >= run_bytes {
                run.sort_by_key(|record| record.time);
            }
            if is_last {
                break;
            }
            if bytes >= run_bytes {
                sorted.spill(&run, &mut spill).map_err(InputError::Sort)?;
                run.clear();
                bytes = 0;
            }
        }
        sorted.runs.push(SortedRun::Memory(run.into_iter()));
        sorted.next.resize_with(sorted.runs.len(), || None);
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run)).map_err(InputError::Sort)?;
        Ok(sorted)
    }

    /// Returns up to `most` records, or none at the end.
    pub fn next_records(&mut self, most: usize) -> Result<Vec<TimedRecord>, InputError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while records.len() < most
            && bytes < CHUNK_BYTES
            && let Some(Reverse((_, run))) = self.heads.pop()
        {
            let record = self.next[run].take().expect("it has a head");
            bytes += record.bytes.len();
            records.push(record);
            self.advance(run).map_err(InputError::Sort)?;
        }
        Ok(records)
    }

    /// Writes each record as its time, file, position, batch and length, followed by its text.
    fn spill(&mut self, run: &[TimedRecord], spill: &mut Option<Arc<File>>) -> io::Result<()> {
        let file = match spill {
            Some(file) => file.clone(),
            None => spill.insert(Arc::new(temporary_file()?)).clone(),
        };
        let start = (&*file).stream_position()?;
        let mut out = BufWriter::new(&*file);
        let mut indices: HashMap<_, _> = self.files.iter().map(Arc::as_ptr).zip(0_u64..).collect();
        for TimedRecord { time, source, bytes } in run {
            let index = *indices.entry(Arc::as_ptr(&source.file)).or_insert_with(|| {
                self.files.push(source.file.clone());
                self.files.len() as u64 - 1
            });
            let numbers = [*time as u64, index, source.position, source.batch as u64, bytes.len() as u64];
            out.write_all(numbers.map(u64::to_le_bytes).as_flattened())?;
            out.write_all(bytes)?;
        }
        out.flush()?;
        self.runs
            .push(SortedRun::Spilled { reader: BufReader::new(FileCursor(file.clone(), start)), records: run.len() });
        Ok(())
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        self.next[run] = match &mut self.runs[run] {
            SortedRun::Memory(records) => records.next(),
            SortedRun::Spilled { records: 0, .. } => None,
            SortedRun::Spilled { reader, records } => {
                *records -= 1;
                let mut numbers = [[0; 8]; 5];
                reader.read_exact(numbers.as_flattened_mut())?;
                let [time, file, position, batch, length] = numbers.map(u64::from_le_bytes);
                let mut bytes = vec![0; length as usize];
                reader.read_exact(&mut bytes)?;
                let source = RecordSource { file: self.files[file as usize].clone(), position, batch: batch as i64 };
                Some(TimedRecord { time: time as i64, source, bytes })
            }
        };
        self.heads.extend(self.next[run].as_ref().map(|record| Reverse((record.time, run))));
        Ok(())
    }
}

/// The file has no name, so it disappears however the process ends.
fn temporary_file() -> io::Result<File> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let name = format!("rarog-sort-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let path = std::env::temp_dir().join(name);
    let file = private_file().read(true).write(true).create_new(true).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::text::TextSyntax;

    #[test]
    fn spilled_runs_are_merged_stably() {
        let files = ["a", "b"].map(|name| Arc::new(SourceFile { name: name.into(), syntax: TextSyntax::JsonLines }));
        let record = |n: u64| TimedRecord {
            time: (n * 7919 % 101) as i64 - 50,
            source: RecordSource { file: files[n as usize % 2].clone(), position: n, batch: -(n as i64) },
            bytes: n.to_string().into_bytes(),
        };
        let mut input = (0..5000).map(record);
        let mut sorted = SortedRecords::new(|| Ok(input.by_ref().take(70).collect()), 20_000).expect("it sorts");
        assert!(sorted.runs.len() > 10);
        let mut expected: Vec<TimedRecord> = (0..5000).map(record).collect();
        expected.sort_by_key(|record| record.time);
        let parts = |record: TimedRecord| (record.time, record.source, record.bytes);
        let chunks = std::iter::from_fn(|| sorted.next_records(333).ok().filter(|records| !records.is_empty()));
        assert!(chunks.flatten().map(parts).eq(expected.into_iter().map(parts)));
    }
}
