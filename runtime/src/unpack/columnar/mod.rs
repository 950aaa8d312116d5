//! Reads Parquet and Arrow IPC files in batches of rows. Positions count rows.

#[cfg(feature = "parquet")]
mod reader;

use bytes::Bytes;
use rarog_connectors::file::{ColumnarFormat, Packing};
#[cfg(feature = "parquet")]
pub(crate) use reader::ColumnarReader;
use std::path::{Path, PathBuf};

/// A columnar file, on disk or in memory.
#[derive(Clone)]
#[cfg_attr(not(feature = "parquet"), expect(dead_code))]
pub struct ColumnarInput {
    format: ColumnarFormat,
    /// Its `key=value` folders are columns.
    path: PathBuf,
    bytes: Option<Bytes>,
}

impl ColumnarInput {
    pub fn of_file(path: &Path) -> Option<ColumnarInput> {
        let format = Packing::of_file(path).filter(|_| !crate::files::is_stdin(path))?.columnar()?;
        Some(ColumnarInput { format, path: path.into(), bytes: None })
    }

    pub fn of_bytes(bytes: &Bytes) -> Option<ColumnarInput> {
        Some(ColumnarInput {
            format: Packing::of(bytes)?.columnar()?,
            path: PathBuf::new(),
            bytes: Some(bytes.clone()),
        })
    }
}

#[cfg(not(feature = "parquet"))]
pub(crate) use left_out::MissingReader as ColumnarReader;

#[cfg(not(feature = "parquet"))]
mod left_out {
    use super::ColumnarInput;
    use rarog_dataflow::decode::{ColumnBatch, ColumnRequest};
    use std::io;

    #[derive(Default)]
    pub(crate) struct MissingReader {
        pub request: ColumnRequest,
        pub position: u64,
        pub rows: Option<u64>,
        pub notes: Vec<String>,
        pub warnings: Vec<String>,
    }

    impl MissingReader {
        pub fn new(_: ColumnarInput, _: u64) -> MissingReader {
            MissingReader::default()
        }

        pub fn next(&mut self, _: usize) -> io::Result<Option<ColumnBatch>> {
            Err(io::Error::other("this build cannot read Parquet and Arrow files; build it with --features parquet"))
        }

        pub fn close(&mut self) {}
    }
}
