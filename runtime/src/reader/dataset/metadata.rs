//! Reads the metadata files of a table. An error is the reason why the table cannot be read.

use crate::reader::unpack::UnpackedFile;
use crate::reader::unpack::columnar::{ColumnarInput, FilePartitions, LoggedValue};
use rarog_connectors::file_input::FileSet;
use rarog_dataflow::text::ColumnarRows;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Component, Path, PathBuf};

/// The current version of a table.
#[derive(Default)]
pub(super) struct TableVersion {
    /// Its data files, relative to the root, with the partition values that only the metadata has.
    pub files: HashMap<PathBuf, Vec<LoggedValue>>,
    pub warning: Option<String>,
}

/// Its methods take paths that are relative to the root.
pub(super) struct TableFolder<'t> {
    pub root: &'t Path,
    /// Its access policy also applies to the metadata.
    pub set: &'t FileSet,
}

impl TableFolder<'_> {
    fn read<T>(&self, relative: &Path, read: impl FnOnce(&Path) -> io::Result<T>) -> Result<T, String> {
        let path = self.root.join(relative);
        self.set.check(&path).map_err(|refusal| refusal.error.to_string())?;
        read(&path).map_err(|error| format!("{} is unreadable ({error})", relative.display()))
    }

    /// Returns the names in a folder, sorted.
    pub fn names(&self, folder: impl AsRef<Path>) -> Result<Vec<String>, String> {
        self.read(folder.as_ref(), |folder| {
            let names = folder.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.sort();
            Ok(names)
        })
    }

    /// Returns the records of a JSON, Avro or Parquet file.
    pub fn records<T: DeserializeOwned>(&self, file: impl AsRef<Path>) -> Result<Vec<T>, String> {
        self.read(file.as_ref(), |path| {
            if let Some(input) = ColumnarInput::of_file(path, FilePartitions::default()) {
                return rows(input.rows_from(0));
            }
            match UnpackedFile::open(path, 0)? {
                Some(text) => json_values(BufReader::new(text)),
                None => json_values(BufReader::new(File::open(path)?)),
            }
        })
    }

    /// Returns the JSON records that follow a given first line.
    pub fn records_after<T: DeserializeOwned>(&self, header: &str, file: &Path) -> Result<Vec<T>, String> {
        self.read(file, |path| {
            let mut text = BufReader::new(File::open(path)?);
            let mut first = String::new();
            text.read_line(&mut first)?;
            if first.trim_end() != header {
                return Err(io::Error::other(format!("it does not start with {header}")));
            }
            json_values(text)
        })
    }

    /// Converts a path or URL in the metadata. `location` is where the table was written, which a copy still names.
    pub fn relative(&self, url: &str, location: Option<&str>) -> Result<PathBuf, String> {
        let path = Path::new(without_scheme(url));
        let roots = [location.map(|location| Path::new(without_scheme(location))), self.root.strip_prefix("/").ok()];
        let is_relative = path.as_os_str().len() == url.len();
        let relative = match location {
            None if is_relative => Some(path),
            _ => roots.into_iter().flatten().find_map(|root| path.strip_prefix(root).ok()),
        };
        let is_inside = |path: &&Path| path.components().all(|part| matches!(part, Component::Normal(_)));
        relative.filter(is_inside).map(Into::into).ok_or_else(|| format!("its file {url} lies outside its folder"))
    }
}

/// Removes the likes of `s3a://`, `file:/` and `/`.
fn without_scheme(url: &str) -> &str {
    let parts = url.split_once(":/").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    parts.map_or(url, |(_, rest)| rest).trim_start_matches('/')
}

fn json_values<T: DeserializeOwned>(text: impl Read) -> io::Result<Vec<T>> {
    Ok(serde_json::Deserializer::from_reader(text).into_iter().collect::<Result<_, _>>()?)
}

fn rows<T: DeserializeOwned>(mut reader: Box<dyn ColumnarRows>) -> io::Result<Vec<T>> {
    let mut rows = Vec::new();
    while let Some(batch) = reader.next(usize::MAX)? {
        for row in 0..batch.len() {
            rows.push(serde_json::from_str(&batch.json_line(row))?);
        }
    }
    Ok(rows)
}

/// Fails unless the versions of a log count up from `first`.
pub(super) fn check_contiguous(first: u64, versions: impl Iterator<Item = u64>) -> Result<(), String> {
    let missing = (first..=u64::MAX).zip(versions).find(|(expected, version)| expected != version);
    missing.map_or(Ok(()), |(expected, _)| Err(format!("its log lacks version {expected}")))
}
