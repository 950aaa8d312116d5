//! Starts a recording on all workers of a pipeline, at the same chunk.

use super::LivePipeline;
use crate::recording::observers::{Observation, RecorderQueue};
use crate::recording::{Recorder, RecordingOptions};
use std::sync::atomic::{AtomicU64, Ordering};

impl LivePipeline {
    /// Records the pipeline from its next chunk on. With several workers, this must be the primary.
    pub fn record(&self, options: RecordingOptions) -> Recorder {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let (queue, chunks) = RecorderQueue::new(self.member().map_or(1, |member| member.layout.processes));
        let begin = |from| {
            let observation = Observation { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), from, options };
            self.join_recording(observation, Some(queue));
            observation
        };
        match self.primary() {
            Some((member, primary)) => primary.begin_recording(member, begin),
            None => _ = self.intake.before_next_chunk(begin),
        }
        Recorder::new(self.plan.clone(), self.recording_header.clone(), options, chunks)
    }

    pub(crate) fn join_recording(&self, observation: Observation, queue: Option<RecorderQueue>) {
        self.recorders.add(observation, queue, &self.plan, self.intake.decoder(), &self.env);
    }
}
