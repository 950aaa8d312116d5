//! The host of a run on a file: writes results and dead letters chunk by chunk, and stores checkpoints after them.
//!
//! Invariant: a checkpoint records the output lengths after its chunk, so dead letters of later chunks are held back.

use crate::checkpoint::{Checkpoints, CompletedState, StandardOutput};
use crate::dead_letters::RecordOrigin;
use crate::enrichment::Enrichment;
use crate::reporter::on_one_line;
use crate::run_report::{RunContext, RunReport};
use parking_lot::Mutex;
use rarog_dataflow::operators::EnrichRequest;
use rarog_dataflow::rt::{CompletedChunk, Counters, DeadRecord, Host, RecordRemark};
use rarog_lang::plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub struct ReplayHost {
    report: RunReport,
    context: RunContext,
    /// Where all records come from.
    origin: RecordOrigin,
    checkpoints: Option<Arc<Checkpoints>>,
    /// Standard output, unless several pipelines share it.
    output: Option<Arc<StandardOutput>>,
    /// With checkpoints: dead letters of chunks that are not through.
    dead: Mutex<BTreeMap<u64, Vec<DeadRecord>>>,
    enrichment: Enrichment,
}

impl ReplayHost {
    /// `label`: the pipeline's name, if there are several. `origin`: the file. `output`: standard output, unless several pipelines
    /// share it.
    pub fn new(
        plan: Arc<Plan>,
        label: Option<String>,
        origin: String,
        context: RunContext,
        checkpoints: Option<Arc<Checkpoints>>,
        output: Option<Arc<StandardOutput>>,
    ) -> ReplayHost {
        let report = RunReport::new(plan, label, context.clone(), checkpoints.clone());
        let origin = RecordOrigin { connector: Some(origin.into()), ..RecordOrigin::default() };
        ReplayHost {
            report,
            context,
            origin,
            checkpoints,
            output,
            dead: Mutex::default(),
            enrichment: Enrichment::default(),
        }
    }

    /// Sets what answers `.enrich` requests.
    pub fn with_enrichment(self, enrichment: Enrichment) -> ReplayHost {
        ReplayHost { enrichment, ..self }
    }

    /// Why results could not be written.
    pub fn failure(&self) -> Option<String> {
        self.report.failure()
    }

    /// If records arrived but none was usable, describes what arrived and what was expected.
    pub fn unusable_input(&self, counters: &Counters) -> Option<String> {
        self.report.unusable_input(counters)
    }

    /// Prints the summary of the run.
    pub fn summary(&self, counters: &Counters, elapsed: Duration) {
        self.report.summary(counters, elapsed);
    }

    /// Writes the dead letters of the chunks up to this one.
    fn write_dead_letters(&self, chunk: u64) {
        let mut waiting = self.dead.lock();
        let later = waiting.split_off(&(chunk + 1));
        let due = std::mem::replace(&mut *waiting, later);
        due.values().flatten().for_each(|record| self.report.dead(record, &self.origin));
    }
}

impl Host for ReplayHost {
    fn completed(&self, mut completed: CompletedChunk) {
        let states = completed.states.take();
        self.write_dead_letters(completed.chunk.seq);
        self.report.completed(&completed);
        if let (Some(states), Some(checkpoints)) = (states, &self.checkpoints) {
            // What could not be written is not to be taken for written.
            if self.failure().is_some() || self.context.stop.reader_is_gone() {
                return;
            }
            if self.context.dead.flush().is_err() {
                // Without further checkpoints going on is of no use; the end of the run says why.
                self.context.stop.request();
            } else {
                let of_output = |output: &Arc<StandardOutput>| [output.position(), self.context.dead.position()];
                let outputs = self.output.iter().flat_map(of_output).flatten().collect();
                let dead_letters = self.context.dead.clone();
                let state = CompletedState { states, outputs, dead_letters, ..CompletedState::default() };
                checkpoints.store(completed.chunk.seq, state);
            }
        }
    }

    fn dead(&self, record: DeadRecord) {
        match &self.checkpoints {
            Some(_) => self.dead.lock().entry(record.chunk).or_default().push(record),
            None => self.report.dead(&record, &self.origin),
        }
    }

    fn remark(&self, remark: RecordRemark) {
        let file = self.origin.connector.as_deref().unwrap_or_default();
        let byte = remark.position.map(|byte| format!(", byte {byte}")).unwrap_or_default();
        self.context.reporter.log("warn", &format!("a record from {file}{byte}: {}", remark.text));
    }

    fn enrich(&self, request: EnrichRequest) {
        self.enrichment.answer(request);
    }

    fn print(&self, line: String) {
        self.context.reporter.report(&on_one_line(&line));
    }

    fn log(&self, level: &str, line: String) {
        self.context.reporter.log(level, &on_one_line(&line));
    }
}
