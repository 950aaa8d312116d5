//! Access to the dead letters of an executor's current and former pipelines.

use super::LiveExecutor;
use crate::inspection::inject;
use rarog_api::seams::Pending;
use rarog_control::agent::executor::Refused;
use rarog_control::worker::letters::{DeadLetterAccess, DeadLetterPage, Letter, Selection};
use rarog_model::ids::{PipelineKey, Uuid};
use std::io;

impl DeadLetterAccess for LiveExecutor {
    fn find(&self, pipeline: Uuid, selection: &Selection) -> io::Result<DeadLetterPage> {
        let folders = self.0.settings.dead_letters.as_ref();
        folders.map_or_else(|| Ok(DeadLetterPage::default()), |folders| folders.of(pipeline).find(selection))
    }

    fn stored(&self) -> Vec<Uuid> {
        self.0.settings.dead_letters.as_ref().map(|folders| folders.stored()).unwrap_or_default()
    }

    fn clear(&self, pipeline: Uuid, selection: &Selection) -> io::Result<u64> {
        let folders = self.0.settings.dead_letters.as_ref();
        folders.map_or(Ok(0), |folders| folders.of(pipeline).clear(selection))
    }

    fn replay(&self, pipeline: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>> {
        let supervisor = self.0.supervisor(pipeline).ok_or_else(|| Refused::Unknown(pipeline.clone()));
        inject::count_new_dead_letters(supervisor.and_then(|supervisor| supervisor.replay(letters)))
    }
}
