//! Ensures that CSV rows are appended only to a file with a matching header.

use crate::message::{Outcome, Output, RefusedOutput, Ticket};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// The cached header check of an output file.
#[derive(Debug, Default)]
pub(super) struct FileHeader {
    /// The header that was checked last, and whether the file starts with it.
    checked: Option<(Arc<[u8]>, bool)>,
    /// Whether outputs were appended, which may still be in a buffer.
    has_outputs: bool,
}

impl FileHeader {
    /// Returns what to write before an output: its header if the file is empty, or else nothing. Returns `None` if the
    /// file has another header.
    pub fn before<'o>(&mut self, path: &Path, output: &'o Output) -> io::Result<Option<&'o [u8]>> {
        let had_outputs = std::mem::replace(&mut self.has_outputs, true);
        let Some(header) = &output.metadata().file_header else { return Ok(Some(b"")) };
        if let Some((_, fits)) = self.checked.as_ref().filter(|(checked, _)| checked == header) {
            return Ok(fits.then_some(b""));
        }
        let mut start = Vec::new();
        // A pipe or a device cannot be read back.
        if path.is_file() {
            File::open(path)?.take(header.len() as u64).read_to_end(&mut start)?;
        }
        let is_empty = start.is_empty() && !had_outputs;
        let fits = is_empty || start == **header;
        if fits || self.checked.is_none() {
            self.checked = Some((header.clone(), fits));
        }
        Ok(fits.then_some(if is_empty { header } else { b"" }))
    }
}

/// The outcome of an output for which [`FileHeader::before`] has returned `None`.
pub(super) fn header_mismatch(output: &Output) -> Outcome {
    let header = String::from_utf8_lossy(output.metadata().file_header.as_deref().unwrap_or_default());
    refused(
        output,
        format!("the file does not start with the header {}; move it away, or write to another one", header.trim_end()),
    )
}

pub(super) fn refused(output: &Output, reason: String) -> Outcome {
    Outcome::Failed(Box::new(RefusedOutput { ticket: Ticket(0), output: output.clone(), reason }))
}

pub(super) fn confirmed(output: &Output) -> Outcome {
    Outcome::Confirmed { ticket: Ticket(0), tag: output.tag }
}
