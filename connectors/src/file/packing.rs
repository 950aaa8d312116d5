//! Recognizes files that must be unpacked before their records can be read.

use std::fs::File;
use std::io::Read;
use std::path::Path;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    Gzip,
    Zstd,
    AvroContainer,
}

impl Packing {
    /// Detects the format from the magic bytes of a regular file. I/O errors yield `None`; the reader reports them.
    pub fn of_file(path: &Path) -> Option<Packing> {
        let mut magic = [0; 4];
        path.is_file().then(|| File::open(path).and_then(|mut file| file.read_exact(&mut magic)))?.ok()?;
        Packing::of(&magic)
    }

    /// Detects the format from the first bytes.
    pub fn of(head: &[u8]) -> Option<Packing> {
        match head.first_chunk::<4>()? {
            [0x1f, 0x8b, ..] => Some(Packing::Gzip),
            // Parallel compressors start with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Some(Packing::Zstd),
            [b'O', b'b', b'j', 1] => Some(Packing::AvroContainer),
            _ => None,
        }
    }
}
