//! Reports a pipeline's results, dead letters, `.print` and `.log` lines, and summary.

use crate::checkpoint::Checkpoints;
use crate::output::dead_letters::{DeadFile, DeadLetterStore, DeadLetters, RecordOrigin};
use crate::output::results::{ResultFormat, Results};
use crate::output::unusable_input;
use crate::support::reporter::{Reporter, abbreviated};
use crate::support::secrets::Secrets;
use crate::support::stop::Stop;
use parking_lot::{Mutex, MutexGuard};
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::run::{CompletedChunk, RunEnvironment};
use rarog_plan::plan::{Node, Op, Plan};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Dead-letter reasons for records that were already counted as input.
const AFTER_INTAKE: [&str; 7] =
    ["late", "bad_command", "no_key", "no_answer", "no_table", "eval_limit", "undeliverable"];

/// The state that the pipelines of a run share.
#[derive(Clone)]
pub struct RunContext {
    pub output: ResultFormat,
    pub dead: DeadFile,
    pub reporter: Reporter,
    /// The stop signal of the run.
    pub stop: Arc<Stop>,
    /// Resolves and redacts the variables and secret files of connectors.
    pub secrets: Secrets,
}

pub struct RunReport {
    plan: Arc<Plan>,
    /// The pipeline's name, if there are several.
    label: Option<String>,
    context: RunContext,
    results: Mutex<Results>,
    dead: DeadLetters,
    checkpoints: Option<Arc<Checkpoints>>,
    posts_alerts: bool,
}

impl RunReport {
    /// `checkpoints` are the pipeline's checkpoints, if it has any.
    pub fn new(
        plan: Arc<Plan>,
        label: Option<String>,
        context: RunContext,
        checkpoints: Option<Arc<Checkpoints>>,
    ) -> RunReport {
        let results = Mutex::new(Results::new(&plan, context.output.clone(), context.stop.clone()));
        let dead = DeadLetters::new(context.dead.clone(), context.reporter.clone());
        RunReport { plan, label, context, results, dead, checkpoints, posts_alerts: false }
    }

    /// Marks the run as one that posts alerts.
    pub fn posting_alerts(self) -> RunReport {
        RunReport { posts_alerts: true, ..self }
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock()
    }

    /// Processes the results of a completed chunk.
    pub fn completed(&self, completed: &CompletedChunk) {
        self.results().take(completed);
    }

    /// Returns the detail of the first dead letter with the most frequent reason.
    pub fn dead_letter_example(&self) -> Option<String> {
        Some(self.dead.example()?.detail)
    }

    /// Additionally writes each dead letter to `store`.
    pub fn copy_dead_letters(&self, store: Arc<dyn DeadLetterStore>) {
        self.dead.copy_to(store);
    }

    /// Records a dead letter with its origin.
    pub fn dead(&self, record: &DeadRecord, origin: &RecordOrigin) {
        self.dead.take(record, origin);
    }

    pub fn undeliverable(&self) -> u64 {
        self.dead.counts().get("undeliverable").copied().unwrap_or(0)
    }

    /// Returns the number of dead letters.
    pub fn dead_letters(&self) -> u64 {
        self.dead.counts().values().sum()
    }

    /// Returns the number of results, printed or not.
    pub fn outputs(&self) -> u64 {
        self.results().written().values().sum()
    }

    /// Returns the error from writing results, if any.
    pub fn failure(&self) -> Option<String> {
        self.results().failure()
    }

    /// Describes the actual and expected input if records arrived but none was usable.
    pub fn unusable_input(&self, env: &RunEnvironment) -> Option<String> {
        let refused = self.refused();
        if refused == 0 || env.counters.records.load(Ordering::Relaxed) > 0 {
            return None;
        }
        let label = self.label.as_ref().map(|label| format!("{label}: ")).unwrap_or_default();
        Some(label + &unusable_input::message(&self.plan, refused, &self.dead.example()?))
    }

    /// Returns the number of records rejected at intake.
    fn refused(&self) -> u64 {
        self.dead.counts().iter().filter(|(reason, _)| !AFTER_INTAKE.contains(reason)).map(|(_, n)| n).sum()
    }

    /// Reports the input and output totals.
    pub fn summary(&self, env: &RunEnvironment, elapsed: Duration) {
        self.context.reporter.report(self.summary_text(env, elapsed).trim_end());
    }

    fn summary_text(&self, env: &RunEnvironment, elapsed: Duration) -> String {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let label = self.label.as_ref().map(|label| format!("{label}: ")).unwrap_or_default();
        let results = self.results();
        let dead = self.dead.counts();
        let total_in = count(&env.counters.records) + self.refused().saturating_sub(count(&env.counters.future));
        let mut text = format!(
            "{label}in {total_in}, out {}, late {}, dead {}, {:.2} s, {} events/s\n",
            results.written().values().sum::<u64>(),
            count(&env.counters.late),
            dead.values().sum::<u64>(),
            elapsed.as_secs_f64(),
            abbreviated(total_in as f64 / elapsed.as_secs_f64().max(1e-9)),
        );
        // Writing to memory does not fail.
        let mut line = |line: String| _ = writeln!(text, "{label}  {line}");
        if self.context.output.is_none() {
            for (event, count) in results.written() {
                line(format!("{event}: {count}"));
            }
        }
        for (reason, count) in &dead {
            line(format!("dead letters {reason}: {count}"));
        }
        if count(&env.counters.no_reader) > 0 {
            let unread = count(&env.counters.no_reader);
            line(format!("{unread} of types that no stream reads"));
            let explanation = env.counters.unread.get().filter(|_| unread == count(&env.counters.records));
            if let Some(explanation) = explanation {
                line(explanation.clone());
            }
        }
        for (node, name, table) in self.plan.tables() {
            let kind = if table.is_view { "view" } else { "table" };
            let rows = env.tables.count(node).unwrap_or_default();
            line(format!("{kind} {name}: {rows} {}", if rows == 1 { "row" } else { "rows" }));
            match env.tables.ignored_removals(node) {
                0 => {}
                1 => line(format!("table {name}: 1 removal ignored because it was older than the row")),
                ignored => {
                    line(format!("table {name}: {ignored} removals ignored because they were older than the row"))
                }
            }
        }
        if count(&env.counters.no_row) > 0 {
            line(format!(
                "{} dropped by a lookup that found no row; outer: true keeps them",
                count(&env.counters.no_row)
            ));
        }
        if count(&env.counters.voided) > 0 {
            line(format!(
                "absences, unmatched records and empty windows dropped in a gap: {}",
                count(&env.counters.voided)
            ));
        }
        if let Some((keys, end)) = *env.counters.final_silences.lock() {
            line(format!(
                "keys that are silent at the end of the input, whose time is {}: {keys}",
                to_text(&Value::Time(end))
            ));
        }
        if count(&env.counters.unscored) > 0 {
            line(format!(
                "{} got null from .score, because an input was null or invalid",
                count(&env.counters.unscored)
            ));
        }
        if count(&env.counters.skipped_values) > 0 {
            line(format!(
                "values skipped by aggregates, because they are not numbers: {}",
                count(&env.counters.skipped_values)
            ));
        }
        if count(&env.counters.trailing_disorder) > 0 {
            line(format!("records out of order for over: {}", count(&env.counters.trailing_disorder)));
        }
        if count(&env.counters.missing_cells) > 0 {
            line(format!("CSV cells read as null (n/a, NaN, -, #N/A): {}", count(&env.counters.missing_cells)));
        }
        if count(&env.counters.rounded_numbers) > 0 {
            line(format!("numbers rounded to floats: {}", count(&env.counters.rounded_numbers)));
        }
        if count(&env.counters.sequence_gaps) > 0 {
            line(format!("Sparkplug sequence gaps: {}", count(&env.counters.sequence_gaps)));
        }
        if count(&env.counters.overlapping_matches) > 0 {
            line(format!(
                "matches that share their last event with another: {} (.after_match(\"skip_past_last\") keeps only the first)",
                count(&env.counters.overlapping_matches)
            ));
        }
        if count(&env.counters.undecided) > 0 {
            line(format!(
                "absences undecided at the end of the input: {} (--end flush fires them)",
                count(&env.counters.undecided)
            ));
        }
        if count(&env.counters.run_dropped) > 0 {
            line(format!("{} runs dropped (max_runs)", count(&env.counters.run_dropped)));
        }
        let has_webhook = |stream: usize| {
            let has =
                |node: &Node| node.stream as usize == stream && matches!(node.op, Op::Alert { webhook: Some(_), .. });
            self.plan.nodes.iter().any(has)
        };
        for (index, (stream, counts)) in self.plan.streams.iter().zip(&env.counters.streams).enumerate() {
            match count(&counts.alerts) {
                0 => {}
                alerts if self.posts_alerts && has_webhook(index) => line(format!("{}: {alerts} alerts", stream.name)),
                alerts => line(format!("{}: {alerts} alerts, none posted", stream.name)),
            }
        }
        let kept = self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.has_stored());
        let fate = if kept { "kept in the checkpoint" } else { "discarded" };
        match count(&env.counters.discarded) {
            _ if !self.context.stop.is_requested() => {}
            0 => {}
            1 => line(format!("1 open window {fate}")),
            open => line(format!("{open} open windows {fate}")),
        }
        text
    }
}
