//! Input that is in memory instead of in a file.

use crate::reader::FileProgress;
use crate::reader::unpack::UnpackedFile;
use crate::reader::unpack::columnar::{ColumnarInput, DataFrame};
use bytes::Bytes;
use rarog_dataflow::text::{FileReader, TextFormat};
use std::sync::Arc;

/// Events or table rows.
#[derive(Clone)]
pub struct MemoryInput {
    /// What messages call it.
    pub name: String,
    pub content: MemoryContent,
}

#[derive(Clone)]
pub enum MemoryContent {
    JsonLines(Bytes),
    Frame(Arc<DataFrame>),
}

impl MemoryContent {
    pub fn of_json(lines: impl AsRef<[u8]> + Send + 'static) -> MemoryContent {
        MemoryContent::JsonLines(Bytes::from_owner(lines))
    }
}

impl MemoryInput {
    pub(crate) const FORMAT: Option<TextFormat> = Some(TextFormat::Json);

    pub(crate) fn text(&self) -> UnpackedFile {
        self.text_from(0)
    }

    pub(super) fn text_from(&self, offset: u64) -> UnpackedFile {
        UnpackedFile::of_text(match &self.content {
            MemoryContent::JsonLines(text) => text.slice(offset as usize..),
            MemoryContent::Frame(_) => Bytes::new(),
        })
    }

    pub(crate) fn reader(&self) -> FileReader {
        self.reader_from(&FileProgress::default())
    }

    pub(super) fn reader_from(&self, from: &FileProgress) -> FileReader {
        FileReader::new(MemoryInput::FORMAT, None, from.offset, from.form.clone())
            .with_columns(self.columns().map(|frame| frame.rows_from(from.offset)))
    }

    pub(crate) fn columns(&self) -> Option<ColumnarInput> {
        match &self.content {
            MemoryContent::JsonLines(_) => None,
            MemoryContent::Frame(frame) => Some(ColumnarInput::of_frame(frame.clone())),
        }
    }
}
