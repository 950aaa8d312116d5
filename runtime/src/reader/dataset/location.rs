//! Finds the table that a file lies in, by the metadata in a folder above it.

use super::iceberg;
use rarog_connectors::file_input::{Packing, is_hidden};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableFormat {
    Delta,
    Hudi,
    Iceberg,
    /// The output of Spark's structured streaming.
    Spark,
}

/// A table, and the way by which the user's paths reach it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TableLocation {
    pub format: TableFormat,
    /// An absolute path.
    pub root: PathBuf,
    /// The table's highest folder in the user's paths. It is below the root if they start there, or pass through a link.
    folder: PathBuf,
    /// That folder, relative to the root.
    within: PathBuf,
}

impl TableFormat {
    /// The first two can also write metadata in the Iceberg format, which lags behind their own.
    fn of_root(root: &Path) -> Option<TableFormat> {
        if root.join("_delta_log").is_dir() {
            Some(TableFormat::Delta)
        } else if root.join(".hoodie").is_dir() {
            Some(TableFormat::Hudi)
        } else if iceberg::is_root(root) {
            Some(TableFormat::Iceberg)
        } else if root.join("_spark_metadata").is_dir() {
            Some(TableFormat::Spark)
        } else {
            None
        }
    }
}

/// Groups the data and metadata files of tables. Paths that reach only a table's metadata are meant to read that.
pub(super) fn by_table(paths: &[PathBuf]) -> BTreeMap<TableLocation, Vec<PathBuf>> {
    let mut formats = HashMap::new();
    let mut folders = HashMap::new();
    let mut tables: BTreeMap<TableLocation, Vec<PathBuf>> = BTreeMap::new();
    for path in paths {
        let Some(folder) = path.parent() else { continue };
        if let Some(table) = folders.entry(folder).or_insert_with(|| TableLocation::of_folder(folder, &mut formats))
            && (table.is_metadata(path) || table.is_data(path))
        {
            tables.entry(table.clone()).or_default().push(path.clone());
        }
    }
    tables.retain(|table, files| files.iter().any(|path| !table.is_metadata(path)));
    tables
}

impl TableLocation {
    /// `formats` caches which folders are roots.
    fn of_folder(folder: &Path, formats: &mut HashMap<PathBuf, Option<TableFormat>>) -> Option<TableLocation> {
        let here = Path::new(".").join(folder);
        for absolute in [std::path::absolute(&here), here.canonicalize()].into_iter().flatten() {
            // What precedes `..` is no ancestor.
            for root in absolute.ancestors().take_while(|root| root.file_name().is_some()) {
                let Some(format) = *formats.entry(root.into()).or_insert_with(|| TableFormat::of_root(root)) else {
                    continue;
                };
                let within = absolute.strip_prefix(root).ok()?.into();
                let mut table = TableLocation { format, root: root.into(), folder: folder.into(), within };
                while table.within.file_name().is_some() && table.within.file_name() == table.folder.file_name() {
                    table.within.pop();
                    table.folder.pop();
                }
                return Some(table);
            }
        }
        None
    }

    /// Converts a user's path to one that is relative to the root.
    pub fn relative(&self, path: &Path) -> Option<PathBuf> {
        Some(self.within.join(path.strip_prefix(&self.folder).ok()?))
    }

    /// The inverse of [`TableLocation::relative`].
    pub fn spelled(&self, relative: &Path) -> Option<PathBuf> {
        Some(self.folder.join(relative.strip_prefix(&self.within).ok()?))
    }

    fn is_metadata(&self, path: &Path) -> bool {
        let relative = self.relative(path).unwrap_or_default();
        relative.starts_with(iceberg::METADATA) || relative.iter().any(|name| is_hidden(&name.to_string_lossy()))
    }

    /// Returns whether a writer of the table may have written the file, as opposed to a user who keeps it there.
    pub fn is_data(&self, path: &Path) -> bool {
        let is_part = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("part-"));
        !self.is_metadata(path)
            && (is_part && path.is_file()
                || matches!(Packing::of_file(path), Some(Packing::Columnar(_) | Packing::AvroContainer)))
    }
}

impl fmt::Display for TableLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = match self.format {
            TableFormat::Delta => "Delta table",
            TableFormat::Hudi => "Hudi table",
            TableFormat::Iceberg => "Iceberg table",
            TableFormat::Spark => "Spark output",
        };
        write!(f, "{format} {}", self.root.display())
    }
}
