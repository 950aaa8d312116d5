//! What is known about input files only as a whole: which of them their table still has, and the types of their partitions.
//!
//! ```text
//! folder or glob ─► files ─► in a Delta, Iceberg, Hudi or Spark table? ─► its current files ─► partition types
//! ```
//! Invariant: a folder or glob yields no file that the current version of its table lacks.

mod delta;
mod hudi;
mod iceberg;
mod location;
mod metadata;
mod partition_key;
mod spark;

use crate::reader::unpack::columnar::{ColumnarInput, FilePartitions, key_folders};
use crate::support::error::InputError;
use location::{TableFormat, TableLocation};
use metadata::{TableFolder, TableVersion};
use partition_key::KeyValues;
use rarog_connectors::file_input::{FileSet, PathMatcher};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Default)]
pub struct Dataset {
    /// By root, so that all paths see the same version of a table. An error is the reason why it cannot be read.
    versions: HashMap<PathBuf, Result<Arc<TableVersion>, String>>,
    /// The tables that folders and globs have reached.
    tables: Vec<(TableLocation, Arc<TableVersion>)>,
    keys: HashMap<String, KeyValues>,
    notes: Vec<String>,
}

pub(crate) fn has_lake_tables(paths: &[PathBuf]) -> bool {
    !location::by_table(paths).is_empty()
}

impl Dataset {
    /// Returns the files of a folder or glob, or else the path itself, whose reader reports what is wrong with it.
    pub fn expand(&mut self, path: &Path) -> Result<Vec<PathBuf>, InputError> {
        self.select(&FileSet::of_path(path), FileSet::expand(path))
    }

    /// Returns the files of a source. There must be one, unless they are followed.
    pub fn list(&mut self, set: &FileSet) -> Result<Vec<PathBuf>, InputError> {
        let paths = set.list()?;
        if paths.is_empty() && !set.follows {
            return Err(InputError::NoMatch(set.path.clone()));
        }
        self.select(set, paths)
    }

    /// Returns the lines of a log that say which files were left out, or should have been.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Returns `None` if the file is not columnar.
    pub fn columns(&self, path: &Path) -> Option<ColumnarInput> {
        let mut partitions = FilePartitions::default();
        for (key, text) in key_folders(path) {
            let mut values = self.keys.get(key).cloned().unwrap_or_default();
            values.add(text);
            partitions.key_types.push(values.key_type());
        }
        let logged = self.tables.iter().find_map(|(table, version)| version.files.get(&table.relative(path)?));
        partitions.logged = logged.cloned().unwrap_or_default();
        ColumnarInput::of_file(path, partitions)
    }

    /// Returns whether a file was, or could have been, part of a table that no longer has it.
    pub(crate) fn is_removed(&self, path: &Path) -> bool {
        let lacks = |(table, version): &(TableLocation, Arc<TableVersion>)| {
            table.relative(path).is_some_and(|relative| !version.files.contains_key(&relative))
                && (table.is_data(path) || !path.exists())
        };
        self.tables.iter().any(lacks) && self.tables.iter().all(|(table, version)| !version.has(table, path))
    }

    fn select(&mut self, set: &FileSet, mut paths: Vec<PathBuf>) -> Result<Vec<PathBuf>, InputError> {
        for (table, files) in location::by_table(&paths) {
            let version = self.version(&table, set);
            if set.is_glob() && !set.follows {
                let version = version.map_err(|reason| InputError::LakeTable { table: table.to_string(), reason })?;
                self.keep_current(set, &mut paths, &table, &version, &files)?;
                self.tables.push((table, version));
            } else {
                self.check_named(&table, version, &files);
            }
        }
        for (key, text) in paths.iter().flat_map(|path| key_folders(path)) {
            self.keys.entry(key.into()).or_default().add(text);
        }
        Ok(paths)
    }

    fn version(&mut self, table: &TableLocation, set: &FileSet) -> Result<Arc<TableVersion>, String> {
        let read = || {
            let folder = TableFolder { root: &table.root, set };
            let version = match table.format {
                TableFormat::Delta => delta::read(&folder),
                TableFormat::Hudi => hudi::read(&folder),
                TableFormat::Iceberg => iceberg::read(&folder),
                TableFormat::Spark => spark::read(&folder),
            }?;
            self.notes.extend(version.warning.iter().map(|warning| format!("warning: the {table}: {warning}")));
            Ok(Arc::new(version))
        };
        self.versions.entry(table.root.clone()).or_insert_with(read).clone()
    }

    /// Replaces the `files` that were found in a table with its current ones.
    fn keep_current(
        &mut self,
        set: &FileSet,
        paths: &mut Vec<PathBuf>,
        table: &TableLocation,
        version: &TableVersion,
        files: &[PathBuf],
    ) -> Result<(), InputError> {
        let stale: HashSet<&PathBuf> = files.iter().filter(|path| !version.has(table, path)).collect();
        paths.retain(|path| !stale.contains(path));
        // A file may have been committed since the listing. If it is missing, its reader reports that.
        let matcher = PathMatcher::new(&set.path);
        for path in version.files.keys().filter_map(|relative| table.spelled(relative)) {
            if matcher.matches(&path) {
                set.check(&path)?;
                paths.push(path);
            }
        }
        paths.sort();
        paths.dedup();
        if paths.is_empty() {
            return Err(InputError::NoCurrentFile { path: set.path.clone(), table: table.to_string() });
        }
        if let count @ 1.. = stale.iter().filter(|path| table.is_data(path)).count() {
            self.notes.push(format!("the {table}: files that are not read, being removed or uncommitted: {count}"));
        }
        Ok(())
    }

    /// Warns about files that are read whatever their table says, because they are named or followed.
    fn check_named(&mut self, table: &TableLocation, version: Result<Arc<TableVersion>, String>, files: &[PathBuf]) {
        let problem = match version {
            Ok(version) => files.iter().find(|path| !version.has(table, path)).map(|path| {
                format!("{} is removed or uncommitted, but it is read because it is named or followed", path.display())
            }),
            Err(reason) => Some(format!("its files are read as plain ones, although {reason}")),
        };
        let note = problem.map(|problem| format!("warning: the {table}: {problem}"));
        self.notes.extend(note.filter(|note| !self.notes.contains(note)));
    }
}

impl TableVersion {
    fn has(&self, table: &TableLocation, path: &Path) -> bool {
        table.relative(path).is_some_and(|relative| self.files.contains_key(&relative))
    }
}

/// The logs of tables hold paths as URIs.
fn decoded_path(uri: &str) -> String {
    percent_encoding::percent_decode_str(uri).decode_utf8_lossy().into()
}
