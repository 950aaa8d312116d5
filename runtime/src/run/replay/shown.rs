//! Echoes input records to the log.

use crate::support::reporter::{Reporter, on_one_line};
use rarog_dataflow::decode::{TextChunk, TextSyntax};
use rarog_plan::evt::{LineContent, content};

/// Logs each raw record on one line.
pub fn show(part: &TextChunk, reporter: &Reporter) {
    let is_event = |record: &str| match part.syntax {
        TextSyntax::Evt => !matches!(content(record), Some(LineContent::Nothing | LineContent::Batch(_))),
        _ => !record.is_empty(),
    };
    let show = |record: &[u8]| {
        let record = String::from_utf8_lossy(record);
        let record = record.trim();
        if is_event(record) {
            reporter.report(&format!("event: {}", on_one_line(record)));
        }
    };
    if part.ends.is_empty() {
        for line in part.text.split(|byte| *byte == b'\n') {
            show(line);
        }
        return;
    }
    let mut begin = 0;
    for end in &part.ends {
        show(&part.text[begin..*end as usize]);
        begin = *end as usize;
    }
}
