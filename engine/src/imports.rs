//! Reads the files that a program imports or embeds.

use rarog_dataflow::codec;
use rarog_dataflow::state::files::cannot_read;
use rarog_lang::embedded::EmbeddedFile;
use rarog_lang::limits::PROGRAM_BYTES;
use rarog_lang::model;
use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Reads a file as text. The error names the file.
pub fn read_file(path: &Path) -> Result<String, String> {
    read_text(path, fs::File::open(path).map_err(|error| cannot_read(path, &error))?)
}

/// Reads a program. An oversized one is read only far enough to report that it is too large.
pub fn read_text(path: &Path, from: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    from.take(PROGRAM_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(|error| cannot_read(path, &error))?;
    if bytes.len() > PROGRAM_BYTES {
        return Ok(String::from_utf8_lossy(&bytes).into_owned());
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = 1 + error.as_bytes()[..error.utf8_error().valid_up_to()].iter().filter(|b| **b == b'\n').count();
        format!("cannot read {}: line {line} is not UTF-8; is it a program? save it as UTF-8", path.display())
    })
}

/// Reads a schema or a model. Its path is relative to the file that names it.
pub fn embedded(kind: EmbeddedFile, program: &str, path: &str) -> Result<String, String> {
    embedded_as(kind, program, path, false)
}

/// `compress` applies to models.
pub fn embedded_as(kind: EmbeddedFile, program: &str, path: &str, compress: bool) -> Result<String, String> {
    let path = Path::new(program).parent().unwrap_or(Path::new("")).join(path);
    match kind {
        EmbeddedFile::Schema => codec::inline_schema(&path),
        EmbeddedFile::Model if path.exists() && !path.is_file() => Err("it is not a regular file".into()),
        EmbeddedFile::Model => {
            fs::File::open(path).and_then(|file| model::inline(file, compress)).map_err(|error| error.to_string())
        }
    }
}

/// Resolves imports, treating different paths to the same file as one import.
pub struct Imports {
    /// Each file's display name, by canonical path.
    shown: RefCell<HashMap<PathBuf, String>>,
}

impl Imports {
    /// Creates a resolver for the named program, which need not be a file.
    pub fn of(program: &str) -> Imports {
        let own = fs::canonicalize(program).map(|place| (place, program.to_string()));
        Imports { shown: RefCell::new(own.into_iter().collect()) }
    }

    /// Reads an import relative to the importing file. Returns its display name and its text.
    pub fn read(&self, importing: &str, path: &str) -> Result<(String, String), String> {
        let base = Path::new(importing).parent().unwrap_or(Path::new(""));
        let resolved = base.join(path);
        let shown = resolved.display().to_string();
        let text = read_file(&resolved).map_err(|reason| {
            // The diagnostic already names the file.
            reason.strip_prefix(&format!("cannot read {shown}: ")).unwrap_or(&reason).to_string()
        })?;
        let place = fs::canonicalize(&resolved).unwrap_or(resolved);
        Ok((self.shown.borrow_mut().entry(place).or_insert(shown).clone(), text))
    }
}
