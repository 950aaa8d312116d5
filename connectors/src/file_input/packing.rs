//! Recognizes files that must be unpacked before their records can be read.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The deepest level of a folder that is searched, which ends cycles of links.
const FOLDER_DEPTH: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    Gzip,
    Zstd,
    AvroContainer,
    Columnar(ColumnarFormat),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnarFormat {
    Parquet,
    ArrowFile,
    ArrowStream,
}

impl Packing {
    /// Detects the format from the magic bytes of a regular file. I/O errors yield `None`; the reader reports them.
    pub fn of_file(path: &Path) -> Option<Packing> {
        let mut head = Vec::new();
        path.is_file().then(|| File::open(path)?.take(8).read_to_end(&mut head))?.ok()?;
        // Such a file is damaged, unless it is text.
        let is_text = head.len() >= 4 && head.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
        Packing::of(&head).or_else(|| ColumnarFormat::of_extension(path).filter(|_| !is_text).map(Packing::Columnar))
    }

    /// Detects the format from the first bytes.
    pub fn of(head: &[u8]) -> Option<Packing> {
        match head {
            [0x1f, 0x8b, _, _, ..] => Some(Packing::Gzip),
            // Parallel compressors start with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Packing::Zstd),
            [b'O', b'b', b'j', 1, ..] => Some(Packing::AvroContainer),
            [b'P', b'A', b'R', b'1', ..] => Some(Packing::Columnar(ColumnarFormat::Parquet)),
            [b'A', b'R', b'R', b'O', b'W', b'1', 0, 0, ..] => Some(Packing::Columnar(ColumnarFormat::ArrowFile)),
            [0xff, 0xff, 0xff, 0xff, ..] => Some(Packing::Columnar(ColumnarFormat::ArrowStream)),
            _ => None,
        }
    }

    pub fn columnar(self) -> Option<ColumnarFormat> {
        if let Packing::Columnar(format) = self { Some(format) } else { None }
    }
}

impl ColumnarFormat {
    fn of_extension(path: &Path) -> Option<ColumnarFormat> {
        match &*path.extension()?.to_str()?.to_ascii_lowercase() {
            "parquet" => Some(ColumnarFormat::Parquet),
            "arrow" | "feather" => Some(ColumnarFormat::ArrowFile),
            _ => None,
        }
    }
}

/// Writers keep metadata and unfinished files under names that start with a dot or an underscore, except for partitions.
pub fn is_hidden(name: &str) -> bool {
    name.starts_with('.') || name.starts_with('_') && !name.contains('=')
}

/// Returns the Parquet and Arrow files at any depth of a folder that are not hidden, sorted by path.
pub fn columnar_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut folders = vec![(folder.to_owned(), 0)];
    while let Some((folder, depth)) = folders.pop() {
        for entry in folder.read_dir()? {
            let entry = entry?;
            let path = entry.path();
            if is_hidden(&entry.file_name().to_string_lossy()) {
                continue;
            }
            if path.is_dir() && depth == FOLDER_DEPTH {
                return Err(io::Error::other(format!("its folders are nested deeper than {FOLDER_DEPTH}")));
            } else if path.is_dir() {
                folders.push((path, depth + 1));
            } else if ColumnarFormat::of_extension(&path).or_else(|| Packing::of_file(&path)?.columnar()).is_some() {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}
