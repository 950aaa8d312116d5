//! Serves a recording of a running pipeline as a stream of lines.

use rarog_api::seams::Pending;
use rarog_control::worker::{LogItem, OutputWatch, RecordFilter};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::recording::{MAX_STATE_BYTES, Recorder, RecordingItem, RecordingOptions};

struct RecordingWatch(Recorder);

pub fn record(live: &LivePipeline, filter: &RecordFilter) -> Box<dyn OutputWatch> {
    Box::new(RecordingWatch(live.record(RecordingOptions {
        max_state_bytes: filter.max_state_bytes.map(|bytes| bytes.min(MAX_STATE_BYTES)),
        max_records: filter.recording.unwrap_or(u64::MAX),
        is_plain: filter.recording.is_none(),
    })))
}

impl OutputWatch for RecordingWatch {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(async {
            Some(match self.0.next().await? {
                RecordingItem::Missed(count) => LogItem::Missed(count),
                item => LogItem::Line(item.into_line().into()),
            })
        })
    }
}
