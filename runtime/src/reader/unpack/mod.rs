//! Reads compressed files and Avro containers as the text that they hold.
//!
//! Positions count bytes of that text. Such a file cannot be read from its middle, so resuming unpacks and skips them.

mod avro;
pub mod columnar;

use crate::reader::merge::ByteSource;
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use rarog_connectors::file_input::{BlockReader, Packing};
use rarog_connectors::text::{ByteBlock, NextBlock};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 64 * 1024;

/// Opens its file for each read, because a glob can match more files than a process may keep open.
struct ClosedFile {
    path: PathBuf,
    offset: u64,
}

impl io::Seek for ClosedFile {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        let offset = match to {
            io::SeekFrom::Start(offset) => Some(offset),
            io::SeekFrom::End(distance) => self.path.metadata()?.len().checked_add_signed(distance),
            io::SeekFrom::Current(distance) => self.offset.checked_add_signed(distance),
        };
        self.offset = offset.ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(self.offset)
    }
}

impl Read for ClosedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        File::open(&self.path)?.read_at(buffer, self.offset).inspect(|count| self.offset += *count as u64)
    }
}

pub struct UnpackedFile {
    text: Box<dyn BufRead + Send + Sync>,
    /// `None` for text in memory.
    packing: Option<Packing>,
    offset: u64,
}

fn invalid(cause: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}

fn zstd_frames<R: BufRead>(input: R) -> zstd::Decoder<'static, R> {
    let mut decoder = zstd::Decoder::with_buffer(input).expect("a decoder without a dictionary is valid");
    // `zstd --long` has larger windows than a decoder accepts by default.
    decoder.window_log_max(31).expect("64-bit decoders support this size");
    decoder
}

impl UnpackedFile {
    pub fn new(packed: impl BufRead + Send + Sync + 'static, packing: Packing) -> UnpackedFile {
        let text: Box<dyn BufRead + Send + Sync> = match packing {
            Packing::Gzip => Box::new(BufReader::new(MultiGzDecoder::new(packed))),
            Packing::Zstd => Box::new(BufReader::new(zstd_frames(packed))),
            Packing::AvroContainer => Box::new(BufReader::new(avro::ContainerLines::new(packed))),
            // It holds no text; its cutter reads the rows.
            Packing::Columnar(_) => Box::new(io::empty()),
        };
        UnpackedFile { text, packing: Some(packing), offset: 0 }
    }

    pub fn of_text(text: Bytes) -> UnpackedFile {
        UnpackedFile { text: Box::new(io::Cursor::new(text)), packing: None, offset: 0 }
    }

    /// Opens a file at a position in its text. Returns `None` if it is not packed.
    pub fn open(path: &Path, offset: u64) -> io::Result<Option<UnpackedFile>> {
        let Some(packing) = Packing::of_file(path).filter(|_| !rarog_dataflow::state::files::is_stdin(path)) else {
            return Ok(None);
        };
        let file = BufReader::with_capacity(BLOCK_BYTES, ClosedFile { path: path.into(), offset: 0 });
        let mut unpacked = UnpackedFile::new(file, packing);
        if io::copy(&mut unpacked.by_ref().take(offset), &mut io::sink())? < offset && packing.columnar().is_none() {
            return Err(invalid(format_args!("it unpacks to less than the {offset} bytes that were read before")));
        }
        unpacked.text.fill_buf().map_err(|error| explain(Some(packing), error))?;
        Ok(Some(unpacked))
    }
}

fn explain(packing: Option<Packing>, error: io::Error) -> io::Error {
    let Some(packing) = packing else { return error };
    let name = match packing {
        Packing::Gzip => "gzip",
        Packing::Zstd => "zstd",
        Packing::AvroContainer => "Avro container",
        Packing::Columnar(_) => "columnar",
    };
    let cause = if error.kind() == io::ErrorKind::UnexpectedEof { "it ends early".into() } else { error.to_string() };
    invalid(format_args!("cannot unpack this {name} file: {cause}"))
}

impl Read for UnpackedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.text.read(buffer).map_err(|error| explain(self.packing, error))?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl ByteSource for UnpackedFile {
    fn next_block(&mut self) -> io::Result<NextBlock> {
        let offset = self.offset;
        let mut bytes = vec![0; BLOCK_BYTES];
        let count = self.read(&mut bytes)?;
        bytes.truncate(count);
        Ok(if count == 0 { NextBlock::End } else { NextBlock::Block(ByteBlock { offset, bytes }) })
    }
}

/// A file or pipe that is read to its end.
pub enum WholeFile {
    Plain(BlockReader),
    Packed(UnpackedFile),
}

impl WholeFile {
    pub fn open(path: &Path) -> io::Result<WholeFile> {
        WholeFile::at(path, 0)
    }

    pub fn at(path: &Path, offset: u64) -> io::Result<WholeFile> {
        match UnpackedFile::open(path, offset)? {
            Some(file) => Ok(WholeFile::Packed(file)),
            None => BlockReader::open(path, offset).map(WholeFile::Plain),
        }
    }

    pub fn is_pipe(&self) -> bool {
        matches!(self, WholeFile::Plain(reader) if reader.length().is_none())
    }
}

impl ByteSource for WholeFile {
    fn next_block(&mut self) -> io::Result<NextBlock> {
        match self {
            WholeFile::Plain(reader) => reader.read_block(),
            WholeFile::Packed(file) => file.next_block(),
        }
    }
}
