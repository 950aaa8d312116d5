//! A file to which incremental checkpoints are appended, so that each takes a single `fdatasync`.
//!
//! ```text
//!   file    "rarogcl1" | synced length, its CRC-32 | record … record
//!   record  header | link | head
//! ```
//! Links and heads are those of a [chain](super::chain). A file begins with the links that its first checkpoint needs,
//! as records without a head, so it can be read on its own.
//!
//! Invariant: the synced length is written after the sync. An invalid record before it is damage, and one after it is an
//! append that a crash has interrupted.

use super::chain::{CheckpointChain, OpenedChain};
use super::error::CheckpointFormatError;
use super::format::Checkpoint;
use bytes::Bytes;
use rarog_connectors::file::private_file;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const MAGIC: &[u8; 8] = b"rarogcl1";
const FILE_HEADER: usize = MAGIC.len() + 12;
pub const RECORD_HEADER: usize = 48;
const COPY_BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub chunk: u64,
    /// The checkpoint needs the links from this chunk on.
    pub oldest: u64,
    /// The chunk of the link before this one, or its own if there is none.
    pub previous: u64,
    pub link_length: u64,
    pub head_length: u64,
    pub link_crc: u32,
}

impl RecordHeader {
    pub fn bytes(&self) -> [u8; RECORD_HEADER] {
        let mut bytes = [0; RECORD_HEADER];
        let words = [self.chunk, self.oldest, self.previous, self.link_length, self.head_length];
        for (into, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *into = word.to_le_bytes();
        }
        bytes[40..44].copy_from_slice(&self.link_crc.to_le_bytes());
        let crc = crc32fast::hash(&bytes[..44]);
        bytes[44..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub fn parse(bytes: &[u8]) -> Option<RecordHeader> {
        let bytes = bytes.get(..RECORD_HEADER)?;
        let word = |index: usize| number(&bytes[8 * index..][..8]);
        (number(&bytes[44..]) == u64::from(crc32fast::hash(&bytes[..44]))).then(|| RecordHeader {
            chunk: word(0),
            oldest: word(1),
            previous: word(2),
            link_length: word(3),
            head_length: word(4),
            link_crc: number(&bytes[40..44]) as u32,
        })
    }

    fn without_head(self) -> RecordHeader {
        RecordHeader { head_length: 0, ..self }
    }

    /// Returns the link before this one, if a checkpoint that needs those from `oldest` on needs it.
    fn needed_previous(&self, oldest: u64) -> Option<u64> {
        (oldest..self.chunk).contains(&self.previous).then_some(self.previous)
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn file_header(synced: u64) -> Vec<u8> {
    let length = synced.to_le_bytes();
    [&MAGIC[..], &length, &crc32fast::hash(&length).to_le_bytes()].concat()
}

pub fn is_log(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

/// A link of the chain, and where its bytes are.
#[derive(Debug)]
struct LoggedLink {
    header: RecordHeader,
    place: LinkPlace,
}

#[derive(Debug)]
enum LinkPlace {
    Offset(u64),
    /// It could not be stored yet.
    Memory(Bytes),
}

/// The records of a file.
pub struct LogContent<'b> {
    bytes: &'b [u8],
    /// With the offsets of their links.
    records: Vec<(RecordHeader, usize)>,
    synced: usize,
    /// Set if records that were synced are missing.
    pub damage: Option<CheckpointFormatError>,
}

impl<'b> LogContent<'b> {
    pub fn parse(bytes: &'b [u8]) -> LogContent<'b> {
        let header = bytes.get(..FILE_HEADER);
        let synced = header.map(|header| number(&header[8..16])).filter(|synced| header == Some(&file_header(*synced)));
        let synced = synced.map_or(bytes.len().max(FILE_HEADER), |synced| synced.try_into().unwrap_or(usize::MAX));
        let mut records = Vec::new();
        let mut end = FILE_HEADER.min(bytes.len());
        while let Some(header) = RecordHeader::parse(&bytes[end..]) {
            let start = end + RECORD_HEADER;
            let length = header.link_length.saturating_add(header.head_length);
            if length > (bytes.len() - start) as u64 {
                break;
            }
            records.push((header, start));
            end = start + length as usize;
        }
        let damage = if bytes.len() < synced {
            Some(CheckpointFormatError::Truncated)
        } else {
            (end < synced).then_some(CheckpointFormatError::DamagedHead)
        };
        LogContent { bytes, records, synced, damage }
    }

    /// Returns the indices of the records that are checkpoints, newest first.
    pub fn checkpoints(&self) -> impl Iterator<Item = usize> {
        (0..self.records.len()).rev().filter(|index| self.records[*index].0.head_length > 0)
    }

    /// Returns whether a crash cannot explain a fault in this record.
    pub fn is_synced(&self, index: usize) -> bool {
        self.records[index].1 <= self.synced
    }

    /// Returns the records that a checkpoint needs.
    fn chain(&self, index: usize) -> Result<&[(RecordHeader, usize)], CheckpointFormatError> {
        let oldest = self.records[index].0.oldest;
        let mut first = index;
        while let Some(previous) = self.records[first].0.needed_previous(oldest) {
            if first == 0 || self.records[first - 1].0.chunk != previous {
                return Err(CheckpointFormatError::MissingBlocks);
            }
            first -= 1;
        }
        Ok(&self.records[first..=index])
    }

    /// Verifies and merges a checkpoint. Also returns the chain that the next one extends.
    pub fn read(&self, index: usize) -> Result<(Checkpoint, CheckpointChain), CheckpointFormatError> {
        let (header, start) = self.records[index];
        let head = &self.bytes[start + header.link_length as usize..][..header.head_length as usize];
        let head = Checkpoint::read_plain(head)?;
        let links = self.chain(index)?.iter();
        let links = links.map(|(header, start)| (header, &self.bytes[*start..][..header.link_length as usize]));
        OpenedChain::of_records(head, links)?.merge()
    }

    /// Returns the newest checkpoint, unless that is damaged.
    pub fn newest(&self) -> Result<Checkpoint, CheckpointFormatError> {
        if let Some(damage) = &self.damage {
            return Err(damage.clone());
        }
        for index in self.checkpoints() {
            match self.read(index) {
                Err(_) if !self.is_synced(index) => {}
                result => return Ok(result?.0),
            }
        }
        Err(CheckpointFormatError::Truncated)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a link is missing or damaged")]
    BrokenChain,
}

/// Appends records, and keeps track of the links that the newest one needs.
#[derive(Default)]
pub struct LogWriter {
    file: Option<File>,
    length: u64,
    links: VecDeque<LoggedLink>,
    /// The size of `links` as records.
    live_bytes: u64,
    /// The head of the last link.
    head: Bytes,
}

impl LogWriter {
    /// Takes the links of a checkpoint from the `file` that has it. The next record needs a new file.
    pub fn resume(file: File, content: &LogContent<'_>, index: usize) -> LogWriter {
        let mut writer = LogWriter { file: Some(file), ..LogWriter::default() };
        for (header, start) in content.chain(index).unwrap_or_default() {
            writer.push(LoggedLink { header: *header, place: LinkPlace::Offset(*start as u64) });
        }
        writer
    }

    fn push(&mut self, link: LoggedLink) {
        self.live_bytes += RECORD_HEADER as u64 + link.header.link_length;
        self.links.push_back(link);
    }

    /// Adds the record to store next. Its link is kept even if that fails, because later checkpoints need it.
    pub fn add(&mut self, mut record: Bytes) -> Result<(), LogError> {
        let header = RecordHeader::parse(&record).expect("the chain writes a header");
        while let Some(link) = self.links.front().filter(|link| link.header.chunk < header.oldest) {
            self.live_bytes -= RECORD_HEADER as u64 + link.header.link_length;
            self.links.pop_front();
        }
        if header.needed_previous(header.oldest) != self.links.back().map(|link| link.header.chunk) {
            return Err(LogError::BrokenChain);
        }
        self.head = record.split_off(RECORD_HEADER + header.link_length as usize);
        self.push(LoggedLink { header, place: LinkPlace::Memory(record) });
        Ok(())
    }

    /// Returns the size of a new file without its head.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Returns the length of the file, unless nothing can be appended to it.
    pub fn length(&self) -> Option<u64> {
        let is_linked = self.file.as_ref()?.metadata().is_ok_and(|found| found.nlink() > 0);
        (self.length > 0 && is_linked).then_some(self.length)
    }

    /// Makes the next record begin a new file.
    pub fn seal(&mut self) {
        self.length = 0;
        if let Some(LoggedLink { place: LinkPlace::Memory(record), .. }) = self.links.back_mut() {
            // Frees its head.
            *record = Bytes::copy_from_slice(record);
        }
        self.head = Bytes::new();
    }

    /// Durably appends the last record.
    pub fn append(&mut self) -> io::Result<()> {
        let (Some(file), Some(link)) = (&self.file, self.links.back_mut()) else { return Ok(()) };
        let LinkPlace::Memory(record) = &link.place else { return Ok(()) };
        let head_start = self.length + record.len() as u64;
        file.write_all_at(record, self.length)?;
        file.write_all_at(&self.head, head_start)?;
        file.sync_data()?;
        link.place = LinkPlace::Offset(self.length + RECORD_HEADER as u64);
        self.length = head_start + std::mem::take(&mut self.head).len() as u64;
        file.write_all_at(&file_header(self.length), 0)
    }

    /// Writes and syncs a new file that ends with the last record. Later ones are appended to it.
    pub fn create(&mut self, path: &Path) -> Result<(), LogError> {
        let file = private_file().read(true).write(true).create(true).truncate(true).open(path)?;
        let length = (FILE_HEADER + self.head.len()) as u64 + self.live_bytes;
        let mut into = io::BufWriter::with_capacity(COPY_BUFFER_BYTES.min(length as usize), &file);
        into.write_all(&file_header(length))?;
        for (index, link) in self.links.iter().enumerate() {
            let header = if index + 1 == self.links.len() { link.header } else { link.header.without_head() };
            into.write_all(&header.bytes())?;
            self.copy(link, &mut into)?;
        }
        into.write_all(&self.head)?;
        into.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        let mut end = FILE_HEADER as u64;
        for link in &mut self.links {
            link.place = LinkPlace::Offset(end + RECORD_HEADER as u64);
            end += RECORD_HEADER as u64 + link.header.link_length;
        }
        self.file = Some(file);
        self.length = length;
        self.head = Bytes::new();
        Ok(())
    }

    fn copy(&self, link: &LoggedLink, into: &mut impl Write) -> Result<(), LogError> {
        let mut offset = match &link.place {
            LinkPlace::Memory(record) => return Ok(into.write_all(&record[RECORD_HEADER..])?),
            LinkPlace::Offset(offset) => *offset,
        };
        let file = self.file.as_ref().ok_or(LogError::BrokenChain)?;
        let end = offset + link.header.link_length;
        let mut buffer = vec![0; COPY_BUFFER_BYTES.min(link.header.link_length as usize)];
        let mut crc = crc32fast::Hasher::new();
        while offset < end {
            buffer.truncate((end - offset) as usize);
            file.read_exact_at(&mut buffer, offset).map_err(|_| LogError::BrokenChain)?;
            crc.update(&buffer);
            into.write_all(&buffer)?;
            offset += buffer.len() as u64;
        }
        if crc.finalize() == link.header.link_crc { Ok(()) } else { Err(LogError::BrokenChain) }
    }
}
