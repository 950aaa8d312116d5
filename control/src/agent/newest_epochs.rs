//! Refuses outdated orders: only the newest epoch of a pipeline counts, also after the pipeline is gone.
//!
//! The agent and the executor both check this, because orders may overtake each other on the way between them.

use super::executor::Refused;
use rarog_model::ids::{EpochNumber, PipelineKey};
use std::collections::BTreeMap;

/// The maximum number of pipelines whose newest epoch is tracked. Beyond it, removed pipelines are evicted; the
/// ownership check still keeps a former owner from connecting.
pub const EPOCHS_REMEMBERED: usize = 65_536;

/// The reason why a placement does not run although the coordinators consider it the newest.
pub const OUTDATED_EPOCH: &str = "workers have seen a newer placement of it than the coordinators know, so these were \
    probably restored from an older backup: run `rarog members recover --force`";

/// The newest epoch seen of each pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewestEpochs(BTreeMap<PipelineKey, EpochNumber>);

impl NewestEpochs {
    /// Records an epoch, or rejects it if a newer one is known. Returns whether the epoch is new. Pipelines for which
    /// `is_here` holds are never evicted.
    pub fn admit(
        &mut self,
        pipeline: &PipelineKey,
        given: EpochNumber,
        is_here: impl Fn(&PipelineKey) -> bool,
    ) -> Result<bool, Refused> {
        let before = self.0.get(pipeline).copied();
        match before {
            Some(newest) if given < newest => return Err(Refused::OldEpoch { given, newest }),
            Some(newest) if given == newest => return Ok(false),
            _ => _ = self.0.insert(pipeline.clone(), given),
        }
        if self.0.len() > EPOCHS_REMEMBERED {
            let gone = self.0.keys().find(|key| *key != pipeline && !is_here(key)).cloned();
            gone.map(|key| self.0.remove(&key));
        }
        Ok(true)
    }

    /// Returns the newest known epoch of a pipeline, or 0.
    pub fn of(&self, pipeline: &PipelineKey) -> EpochNumber {
        self.0.get(pipeline).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::Uuid;

    #[test]
    fn rejects_stale_epochs_and_evicts_removed_pipelines() {
        let mut epochs = NewestEpochs::default();
        let key = |number: usize| PipelineKey::new(Uuid::nil(), &number.to_string(), 0);
        let is_here = |pipeline: &PipelineKey| *pipeline == key(0);
        assert_eq!([2, 2, 3].map(|epoch| epochs.admit(&key(0), epoch, is_here)), [Ok(true), Ok(false), Ok(true)]);
        assert_eq!(epochs.admit(&key(0), 2, is_here), Err(Refused::OldEpoch { given: 2, newest: 3 }));
        for number in 1..=EPOCHS_REMEMBERED {
            epochs.admit(&key(number), 1, is_here).expect("it is new");
        }
        assert_eq!((epochs.0.len(), epochs.of(&key(0)), epochs.of(&key(EPOCHS_REMEMBERED))), (EPOCHS_REMEMBERED, 3, 1));
    }
}
