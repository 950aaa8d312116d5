//! Finds the files of a copy store that have disappeared or are corrupt. The next checkpoint that needs one stores it again.

use crate::copy_store::{
    CheckpointCopy, CheckpointId, CopyIndex, CopyStore, PipelineKey, SEGMENT, SegmentId, file_name,
};
use std::collections::BTreeSet;
use std::io;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StoredFile {
    Checkpoint(PipelineKey, CheckpointId),
    Segment(SegmentId),
}

impl StoredFile {
    fn name(&self) -> String {
        match self {
            StoredFile::Checkpoint(pipeline, id) => file_name(pipeline, *id),
            StoredFile::Segment(id) => format!("{id}{SEGMENT}"),
        }
    }
}

impl CopyIndex {
    /// Returns the files that count as intact, in order.
    fn intact_files(&self) -> Vec<StoredFile> {
        let mut files = Vec::new();
        for (pipeline, copies) in &self.pipelines {
            let intact = copies.checkpoints.keys().filter(|id| !copies.damaged.contains(id));
            files.extend(intact.map(|id| StoredFile::Checkpoint(pipeline.clone(), *id)));
        }
        files.extend(self.segments.keys().filter(|id| self.has(id)).map(|id| StoredFile::Segment(*id)));
        files
    }

    /// Returns `false` if the file is already marked, or has become obsolete meanwhile.
    pub(super) fn mark_damaged(&mut self, file: &StoredFile) -> bool {
        match file {
            StoredFile::Checkpoint(pipeline, id) => self
                .pipelines
                .get_mut(pipeline)
                .is_some_and(|copies| copies.checkpoints.contains_key(id) && copies.damaged.insert(*id)),
            StoredFile::Segment(id) => {
                self.segments.get_mut(id).is_some_and(|segment| !std::mem::replace(&mut segment.is_damaged, true))
            }
        }
    }
}

impl CopyStore {
    /// Returns, for each checkpoint, whether it or a later one is here, and not known to be damaged.
    pub fn confirm(&self, wanted: &[(PipelineKey, CheckpointId)]) -> Vec<bool> {
        let index = self.index.lock();
        let has = |(pipeline, id): &(PipelineKey, CheckpointId)| {
            index.pipelines.get(pipeline).is_some_and(|copies| {
                let mut later = copies.checkpoints.range(id..);
                later.any(|(id, segments)| {
                    !copies.damaged.contains(id) && segments.iter().all(|segment| index.has(segment))
                })
            })
        };
        wanted.iter().map(has).collect()
    }

    /// Looks for all files, and reads about `budget` bytes of them, starting where the last call has ended.
    pub async fn scrub(&self, mut budget: usize) -> io::Result<()> {
        self.run_blocking(move |store| {
            let mut files = store.index.lock().intact_files();
            let present: BTreeSet<String> = match store.disk.list() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
                names => names?.into_iter().collect(),
            };
            let last = store.index.lock().scrubbed.clone();
            let done = files.partition_point(|file| Some(file) <= last.as_ref());
            files.rotate_left(done);
            for file in files {
                if budget > 0 {
                    budget = budget.saturating_sub(store.check(&file).unwrap_or(0));
                    store.index.lock().scrubbed = Some(file);
                } else if !present.contains(&file.name()) {
                    store.check(&file);
                }
            }
            Ok(())
        })
        .await
    }

    /// Reads all segments of a checkpoint, and returns those that are missing or damaged.
    pub async fn verify(&self, pipeline: PipelineKey, id: CheckpointId) -> io::Result<Vec<SegmentId>> {
        self.run_blocking(move |store| {
            let segments =
                store.index.lock().pipelines.get(&pipeline).and_then(|copies| copies.checkpoints.get(&id).cloned());
            let damaged = segments.into_iter().flatten().filter(|id| store.check(&StoredFile::Segment(*id)).is_none());
            Ok(damaged.collect())
        })
        .await
    }

    /// Returns the size of a file if it is intact.
    fn check(&self, file: &StoredFile) -> Option<usize> {
        let name = file.name();
        let fault = match (self.disk.read(&name), file) {
            (Ok(Some(bytes)), StoredFile::Segment(id)) if SegmentId::of(&bytes) == *id => return Some(bytes.len()),
            (Ok(Some(bytes)), StoredFile::Checkpoint(..)) if CheckpointCopy::decode(&bytes).is_ok() => {
                return Some(bytes.len());
            }
            (Ok(Some(_)), _) => "is damaged".into(),
            (Ok(None), _) => "has disappeared".into(),
            (Err(error), _) => format!("cannot be read: {error}"),
        };
        if self.index.lock().mark_damaged(file) {
            tracing::error!("{}/{name} {fault}", self.disk.location());
        }
        None
    }
}
