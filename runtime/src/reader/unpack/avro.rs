//! Reads an Avro object container file as JSON lines.
//!
//! Checkpoints store positions in these lines, so a record must keep the length of its line in later versions.

use super::{invalid, zstd_frames};
use flate2::bufread::DeflateDecoder;
use rarog_dataflow::codec::{RegisteredText, RegistrySchema};
use std::collections::HashMap;
use std::io::{self, BufRead, Cursor, Read};

/// The maximum size of a block or of the metadata, also after decompression.
const BLOCK_LIMIT_BYTES: u64 = 256 << 20;
/// The number of records by which a block may exceed its byte count. Only nulls and empty records take no bytes.
const EMPTY_RECORDS: u64 = 65_536;

#[derive(Clone, Copy)]
enum BlockCodec {
    Null,
    Deflate,
    Snappy,
    Zstandard,
}

struct ContainerHeader {
    schema: RegistrySchema,
    codec: BlockCodec,
    sync: [u8; 16],
}

pub(super) struct ContainerLines<R> {
    input: R,
    header: Option<ContainerHeader>,
    block: Vec<u8>,
    /// The start of the next record in `block`.
    next: usize,
    records_left: u64,
    line: Cursor<Vec<u8>>,
}

fn array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

fn long(input: &mut impl Read) -> io::Result<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let [byte] = array(input)?;
        zigzag |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    Err(invalid("an integer is too long"))
}

fn too_large() -> io::Error {
    invalid(format_args!("a block exceeds {} MiB", BLOCK_LIMIT_BYTES >> 20))
}

fn limited(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if input.take(BLOCK_LIMIT_BYTES + 1).read_to_end(&mut bytes)? as u64 > BLOCK_LIMIT_BYTES {
        Err(too_large())
    } else {
        Ok(bytes)
    }
}

fn bytes(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = u64::try_from(long(input)?).map_err(|_| invalid("a length is negative"))?;
    let bytes = limited(input.take(length))?;
    if bytes.len() as u64 == length { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

impl ContainerHeader {
    fn read(input: &mut impl Read) -> io::Result<ContainerHeader> {
        let input = &mut input.take(BLOCK_LIMIT_BYTES);
        array::<4>(input)?;
        let mut metadata = HashMap::new();
        while let count = long(input)?
            && count != 0
        {
            if count < 0 {
                // Skip the block's byte size.
                long(input)?;
            }
            for _ in 0..count.unsigned_abs() {
                let key = bytes(input)?;
                let value = bytes(input)?;
                metadata.extend(matches!(&key[..], b"avro.schema" | b"avro.codec").then_some((key, value)));
            }
        }
        let text = |key: &[u8]| metadata.get(key).map(|value| String::from_utf8_lossy(value));
        let schema = text(b"avro.schema").ok_or_else(|| invalid("it has no schema"))?;
        let codec = match text(b"avro.codec").as_deref() {
            None | Some("null") => BlockCodec::Null,
            Some("deflate") => BlockCodec::Deflate,
            Some("snappy") => BlockCodec::Snappy,
            Some("zstandard") => BlockCodec::Zstandard,
            Some(other) => {
                return Err(invalid(format_args!(
                    "the codec {other:.20} is not supported; use deflate, snappy or zstandard"
                )));
            }
        };
        let schema = RegistrySchema::avro(RegisteredText { text: &schema, references: &[] }, None).map_err(invalid)?;
        Ok(ContainerHeader { schema, codec, sync: array(input)? })
    }
}

impl BlockCodec {
    fn decompress(self, block: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            BlockCodec::Null => Ok(block),
            BlockCodec::Deflate => limited(DeflateDecoder::new(&block[..])),
            BlockCodec::Zstandard => limited(zstd_frames(&block[..])),
            BlockCodec::Snappy => {
                let (data, checksum) = block.split_last_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
                if snap::raw::decompress_len(data)? as u64 > BLOCK_LIMIT_BYTES {
                    return Err(too_large());
                }
                let plain = snap::raw::Decoder::new().decompress_vec(data)?;
                if crc32fast::hash(&plain).to_be_bytes() == *checksum {
                    Ok(plain)
                } else {
                    Err(invalid("a checksum is wrong"))
                }
            }
        }
    }
}

impl<R: BufRead> ContainerLines<R> {
    pub fn new(input: R) -> ContainerLines<R> {
        ContainerLines { input, header: None, block: Vec::new(), next: 0, records_left: 0, line: Cursor::default() }
    }

    /// Converts the next record, and returns whether there is one.
    fn next_line(&mut self) -> io::Result<bool> {
        let header = match &mut self.header {
            Some(header) => header,
            none => none.insert(ContainerHeader::read(&mut self.input)?),
        };
        while self.records_left == 0 {
            if self.next < self.block.len() {
                return Err(invalid("a block has bytes after its last record"));
            }
            if self.input.fill_buf()?.is_empty() {
                return Ok(false);
            }
            let count = long(&mut self.input)?.unsigned_abs();
            let block = bytes(&mut self.input)?;
            if array(&mut self.input)? != header.sync {
                return Err(invalid("a block does not end with the sync marker"));
            }
            self.block = header.codec.decompress(block)?;
            self.next = 0;
            if count > self.block.len() as u64 + EMPTY_RECORDS {
                return Err(invalid("a block has too many records"));
            }
            self.records_left = count;
        }
        let (mut line, length) = header.schema.first_to_json(&self.block[self.next..]).map_err(invalid)?;
        line.push(b'\n');
        self.line = Cursor::new(line);
        self.next += length;
        self.records_left -= 1;
        Ok(true)
    }
}

impl<R: BufRead> Read for ContainerLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = self.line.read(buffer)?;
        // An error must not take the lines before it with it, so a read ends with its block.
        while count < buffer.len() && (count == 0 || self.records_left > 0) && self.next_line()? {
            count += self.line.read(&mut buffer[count..])?;
        }
        Ok(count)
    }
}
