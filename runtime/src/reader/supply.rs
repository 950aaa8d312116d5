//! Joins the text sources of connectors to a [`FileReader`].

use rarog_connectors::text::{LineFormat, TextSource};
use rarog_dataflow::text::{FileReader, Supply, TextFormat};

/// Passes the next block of a source to its reader, without blocking.
pub fn supply_from(source: &mut TextSource, reader: &mut FileReader) -> Supply {
    match source.take() {
        Some(block) => {
            reader.push(&block.bytes);
            Supply::Bytes
        }
        None if source.has_ended() => Supply::End,
        None if source.is_live => Supply::Idle,
        None => Supply::Pending,
    }
}

/// Converts a connector's declared format to the decoder's.
pub fn text_format(format: LineFormat) -> TextFormat {
    match format {
        LineFormat::Evt => TextFormat::Evt,
        LineFormat::Jsonl => TextFormat::Json,
        LineFormat::Csv => TextFormat::Csv,
    }
}
