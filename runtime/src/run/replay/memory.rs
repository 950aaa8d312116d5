//! Input that is in memory instead of in a file.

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
        UnpackedFile::of_text(match &self.content {
            MemoryContent::JsonLines(text) => text.clone(),
            MemoryContent::Frame(_) => Bytes::new(),
        })
    }

    pub(crate) fn reader(&self) -> FileReader {
        FileReader::new(MemoryInput::FORMAT, None, 0, None).with_columns(self.columns().map(|frame| frame.rows_from(0)))
    }

    pub(crate) fn columns(&self) -> Option<ColumnarInput> {
        match &self.content {
            MemoryContent::JsonLines(_) => None,
            MemoryContent::Frame(frame) => Some(ColumnarInput::of_frame(frame.clone())),
        }
    }
}
