//! Reads Parquet files, Arrow IPC files and data frames in batches of rows. Positions count rows.

#[cfg(feature = "parquet")]
mod footer;
mod partitions;
#[cfg(feature = "parquet")]
mod reader;

use bytes::Bytes;
pub(crate) use partitions::{FilePartitions, KeyType, LoggedValue, is_null_folder, key_folders};
use rarog_connectors::file_input::{ColumnarFormat, Packing};
use rarog_dataflow::text::ColumnarRows;
#[cfg(feature = "parquet")]
use reader::ColumnarReader;
#[cfg(feature = "parquet")]
pub use reader::DataFrame;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A columnar file, on disk or in memory.
#[derive(Clone)]
#[cfg_attr(not(feature = "parquet"), expect(dead_code))]
pub struct ColumnarInput {
    format: ColumnarFormat,
    /// Its `key=value` folders are columns.
    path: PathBuf,
    partitions: FilePartitions,
    bytes: Option<Bytes>,
    frame: Option<Arc<DataFrame>>,
}

impl ColumnarInput {
    pub(crate) fn of_file(path: &Path, partitions: FilePartitions) -> Option<ColumnarInput> {
        let format = Packing::of_file(path).filter(|_| !rarog_dataflow::state::files::is_stdin(path))?.columnar()?;
        Some(ColumnarInput { format, path: path.into(), partitions, bytes: None, frame: None })
    }

    pub fn of_bytes(bytes: &Bytes) -> Option<ColumnarInput> {
        Some(ColumnarInput {
            format: Packing::of(bytes)?.columnar()?,
            path: PathBuf::new(),
            partitions: FilePartitions::default(),
            bytes: Some(bytes.clone()),
            frame: None,
        })
    }

    /// Returns its rows from a position on.
    pub fn rows_from(self, position: u64) -> Box<dyn ColumnarRows> {
        Box::new(ColumnarReader::new(self, position))
    }

    pub fn of_frame(frame: Arc<DataFrame>) -> ColumnarInput {
        ColumnarInput {
            format: ColumnarFormat::ArrowStream,
            path: PathBuf::new(),
            partitions: FilePartitions::default(),
            bytes: None,
            frame: Some(frame),
        }
    }
}

#[cfg(not(feature = "parquet"))]
pub use left_out::MissingFrame as DataFrame;
#[cfg(not(feature = "parquet"))]
use left_out::MissingReader as ColumnarReader;

#[cfg(not(feature = "parquet"))]
mod left_out {
    use super::ColumnarInput;
    use rarog_dataflow::decode::{ColumnBatch, Decoder, TopicReading};
    use rarog_dataflow::text::ColumnarRows;
    use std::io;

    pub enum MissingFrame {}

    pub(super) struct MissingReader;

    impl MissingReader {
        pub fn new(_: ColumnarInput, _: u64) -> MissingReader {
            MissingReader
        }
    }

    impl ColumnarRows for MissingReader {
        fn select(&mut self, _: &Decoder, _: &TopicReading) {}

        fn next(&mut self, _: usize) -> io::Result<Option<ColumnBatch>> {
            Err(io::Error::other("this build cannot read Parquet and Arrow files; build it with --features parquet"))
        }

        fn position(&self) -> u64 {
            0
        }

        fn count(&self) -> Option<u64> {
            None
        }

        fn take_notes(&mut self) -> (Vec<String>, Vec<String>) {
            Default::default()
        }

        fn close(&mut self) {}
    }
}
