//! Replays the recording of a placement, and compares that with what the placement emitted.

use crate::outcome::{Collector, compare};
use crate::placement::run_context;
use rarog_dataflow::rt::{self, StartPoint};
use rarog_lang::plan::Plan;
use rarog_runtime::recording::{Recorder, RecordingItem};
use rarog_runtime::run::replay::{FileInputs, ReplayStart};
use std::fs;
use std::path::Path;
use std::sync::Arc;

pub struct Recording {
    pub recorder: Recorder,
    /// The number of results and dead letters before the recording started.
    pub earlier_lines: usize,
}

impl Recording {
    pub fn check(mut self, plan: &Arc<Plan>, live: &Collector, folder: &Path) -> Result<(), String> {
        let mut input = String::new();
        let mut expected = Vec::new();
        while let Some(item) = self.recorder.try_next() {
            match item {
                RecordingItem::Input(line) => input += &(line + "\n"),
                RecordingItem::Result(line) => expected.push(line),
                RecordingItem::Dead(_) | RecordingItem::ChunkEnd => {}
                RecordingItem::Warning(_) | RecordingItem::Missed(_) => {
                    return Err(format!("the recording is incomplete: {}", item.into_line()));
                }
            }
        }
        let emitted = live.lines().split_off(self.earlier_lines);
        let results: Vec<String> = emitted.iter().filter(|line| line.starts_with('{')).cloned().collect();
        compare("the recording expects other results than the live run emitted", &results, &expected)?;
        let path = folder.join("recording.evt");
        fs::write(&path, input).unwrap();
        let inputs =
            FileInputs::of_file(&path).open(plan, &run_context(), StartPoint::default(), ReplayStart::default());
        let inputs = inputs.map_err(|error| format!("the recording cannot be opened: {error}"))?;
        let replayed = Collector::new(plan);
        rt::run(inputs.into_job(replayed.clone()), 1).map_err(|error| format!("the replay failed: {error}"))?;
        compare("the replay differs from the live run", &emitted, &replayed.lines())
    }
}
