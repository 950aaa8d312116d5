//! The bytes of the only input of a replay.
//!
//! A file is read by the pulling thread. A pipe may block, so it has a thread of its own.

use crate::reader::supply_from;
use crate::reader::unpack::UnpackedFile;
use crate::support::wakers::Wakers;
use parking_lot::Mutex;
use rarog_connectors::connector::SourceHooks;
use rarog_connectors::file_input::BlockReader;
use rarog_connectors::text::TextSource;
use rarog_dataflow::state::files::is_stdin;
use rarog_dataflow::text::{BatchOrder, FileReader, OrderedText, Supply, TextFormat};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;

pub(super) enum ReplayBytes {
    File(Box<dyn Read + Send>),
    Pipe { source: TextSource, failure: Arc<Mutex<Option<io::Error>>>, wakers: Arc<Wakers> },
}

pub(super) struct OpenBytes {
    pub bytes: ReplayBytes,
    /// The size of a file that is not packed.
    pub length: Option<u64>,
    /// Set if the file's batches are reordered.
    pub order: Option<Arc<BatchOrder>>,
}

impl OpenBytes {
    /// Opens a file at a position, or standard input for `-`.
    pub fn at(path: &Path, format: Option<TextFormat>, offset: u64) -> io::Result<OpenBytes> {
        if let Some(file) = UnpackedFile::open(path, offset)? {
            return Ok(OpenBytes { bytes: ReplayBytes::File(Box::new(file)), length: None, order: None });
        }
        let input = BlockReader::open(path, offset)?;
        let length = input.length();
        if length.is_none() {
            return Ok(OpenBytes { bytes: ReplayBytes::of_pipe(input)?, length, order: None });
        }
        let mut file = input.into_file();
        let mut order = None;
        // Standard input is never reordered, even if it is a file.
        if format == Some(TextFormat::Evt) && !is_stdin(path) {
            order = BatchOrder::of(&mut file)?.map(Arc::new);
            file.seek(SeekFrom::Start(offset))?;
        }
        let bytes = ReplayBytes::File(match &order {
            Some(order) => Box::new(OrderedText::new(file, order.clone(), offset)),
            None => Box::new(file),
        });
        Ok(OpenBytes { bytes, length, order })
    }
}

impl ReplayBytes {
    fn of_pipe(input: BlockReader) -> io::Result<ReplayBytes> {
        let failure = Arc::new(Mutex::new(None));
        let wakers = Arc::new(Wakers::default());
        let hooks = SourceHooks {
            wake: Arc::new({
                let wakers = wakers.clone();
                move || wakers.wake()
            }),
            failed: Box::new({
                let failure = failure.clone();
                move |failed| *failure.lock() = Some(failed.error)
            }),
            ..SourceHooks::silent()
        };
        Ok(ReplayBytes::Pipe { source: input.into_source(None, hooks)?, failure, wakers })
    }

    pub fn supply(&mut self, reader: &mut FileReader) -> io::Result<Supply> {
        match self {
            ReplayBytes::File(file) => reader.read_from(file),
            ReplayBytes::Pipe { source, failure, .. } => match supply_from(source, reader) {
                Supply::End => failure.lock().take().map_or(Ok(Supply::End), Err),
                supply => Ok(supply),
            },
        }
    }
}
