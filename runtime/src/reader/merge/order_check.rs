//! Finds out whether files are in time order, before they are read.

use super::{ByteSource, CHUNK_RECORDS, FileMerge};
use rarog_dataflow::decode::{RecordTimer, TextSyntax};
use rarog_dataflow::state::time::NEVER;
use rarog_dataflow::text::{ColumnarRows, FileReader, Supply};
use std::path::Path;

/// How much text is checked, as that costs nearly as much as decoding it.
pub const CHECKED_BYTES: usize = 64 << 20;

impl<S: ByteSource> FileMerge<S> {
    /// Returns whether the unread rows of its columnar files are in order, and the first records of its texts. `.evt`
    /// scripts count as in order.
    pub fn check_order(mut self, mut timer: RecordTimer) -> bool {
        for file in std::mem::take(&mut self.files) {
            let Some(columns) = self.dataset.columns(Path::new(&*file.name)) else {
                self.files.push(file);
                continue;
            };
            if !is_in_order(columns.rows_from(file.progress().offset), &mut timer) {
                return false;
            }
        }
        let mut reached = NEVER;
        let mut bytes = 0;
        while bytes < CHECKED_BYTES
            && let Ok(records) = self.next_records(CHUNK_RECORDS)
            && !records.is_empty()
        {
            for record in records.iter() {
                if record.source.file.syntax == TextSyntax::Evt {
                    return true;
                } else if std::mem::replace(&mut reached, record.time) > record.time {
                    return false;
                }
            }
            bytes += records.text_bytes();
        }
        true
    }
}

/// A file that cannot be read counts as in order, and fails when its rows are read.
pub fn is_in_order(rows: Box<dyn ColumnarRows>, timer: &mut RecordTimer) -> bool {
    let (decoder, reading) = timer.decoder();
    let mut reader = FileReader::new(None, None, 0, None).with_columns(Some(rows)).for_reading(decoder, reading);
    let mut last = None;
    while let Ok(Some(part)) = reader.next(|_| Ok(Supply::End)) {
        let times = timer.times_of(part, last.unwrap_or(0));
        if !times.is_sorted() || times.first().is_some_and(|first| Some(*first) < last) {
            return false;
        }
        last = times.last().copied().or(last);
    }
    true
}
