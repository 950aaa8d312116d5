//! Answers a question about a running pipeline by replaying its retained input.

use axum::http::StatusCode;
use parking_lot::Mutex;
use rarog_control::api::error::ApiError;
use rarog_control::api::types::{Explanation, WhyQuery};
use rarog_control::units::size;
use rarog_control::worker::ExplanationTask;
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::operators::EnrichRequest;
use rarog_dataflow::rt::{Counters, DecodedChunk, Intake, PullResult, StartPoint};
use rarog_dataflow::trace::{RetainedChunk, RetainedInput, Retention, RetentionGap, RowId};
use rarog_engine::why::replay::TracedReplay;
use rarog_engine::why::{Question, Subject, time_text};
use rarog_lang::plan::Plan;
use rarog_runtime::pipeline::LivePipeline;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const TRACE_BYTES: usize = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(8);
const GONE: &str = "the input of this result is gone, or another pipeline has produced it: a pipeline retains at most 10 minutes \
                    or 64 MiB of input, and none from before its last start";

/// Names any result of a pipeline, also one without a `rarog-id`: the id of its retention, and its row.
pub struct ResultReference(pub u64, pub RowId);

impl fmt::Display for ResultReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.0, self.1.chunk, self.1.node, self.1.row)
    }
}

impl ResultReference {
    fn parse(text: &str) -> Option<ResultReference> {
        let [retention, chunk, node, row] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(ResultReference(
            retention.parse().ok()?,
            RowId { chunk: chunk.parse().ok()?, node: node.parse().ok()?, row: row.parse().ok()? },
        ))
    }
}

struct RetainedIntake(Mutex<std::vec::IntoIter<RetainedChunk>>);

impl Intake for RetainedIntake {
    fn pull(&self) -> PullResult {
        let Some(RetainedChunk { chunk, inputs, .. }) = self.0.lock().next() else { return PullResult::End };
        let empty = DecodedChunk::empty(Chunk { barrier: Barrier::None, ..Chunk::clone(&chunk) }, 0);
        PullResult::Chunk(Box::new(move || DecodedChunk { inputs: inputs.to_vec(), ..empty }))
    }

    fn on_data(&self, _: Box<dyn Fn() + Send + Sync>) {}
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "input_gone", message)
}

pub fn of_pipeline(live: &LivePipeline, query: WhyQuery) -> ExplanationTask {
    let plan = live.plan().clone();
    let retention = live.counters().retention.clone();
    let is_spread = live.member().is_some();
    Box::new(move || match retention {
        Some(retention) => explain(&plan, &retention, &query),
        None if is_spread => Err(unavailable(
            "a pipeline on several workers retains no input; rescale it to one worker, or ask with --input",
        )),
        None => Err(unavailable("the pipeline retains no input, because --why-memory is 0")),
    })
}

fn explain(plan: &Plan, retention: &Retention, query: &WhyQuery) -> Result<Explanation, ApiError> {
    let gone = RowId { chunk: u64::MAX, node: 0, row: 0 };
    let result = |text: &str| match (ResultReference::parse(text), u128::from_str_radix(text, 16)) {
        (Some(ResultReference(id, row)), _) => Ok(Subject::Row(if id == retention.id { row } else { gone })),
        (None, Ok(id)) if text.len() == 32 => Ok(Subject::Row(retention.find_output(id).unwrap_or(gone))),
        _ => Err(format!(
            "{text} is not a result of a live pipeline; use its rarog-id, which has 32 hexadecimal digits, or last"
        )),
    };
    let question = Question::new(query, plan, result).map_err(ApiError::bad_request)?;
    let RetainedInput { states, chunks, clock_mode } = retention.input().map_err(|gap| unavailable(why_gone(gap)))?;
    let first = chunks[0].chunk.clone();
    let last = chunks[chunks.len() - 1].chunk.seq;
    if matches!(question.subject, Subject::Row(row) if !(first.seq..=last).contains(&row.chunk)) {
        return Err(unavailable(GONE));
    }
    let answers =
        chunks.iter().flat_map(|of| of.answers.iter().map(|(node, answers)| ((of.chunk.seq, *node), answers.clone())));
    let answers: HashMap<_, _> = answers.collect();
    let enricher = Box::new(move |request: EnrichRequest| match answers.get(&(request.chunk, request.node)) {
        Some(answers) if answers.len() == request.keys.len() => (request.reply)(answers.to_vec()),
        _ => request.fail("the response was not retained"),
    });
    let is_story = matches!(question.subject, Subject::Key { .. });
    // Leave the group, because its tables are shared with the running pipelines.
    let replay = Arc::new(TracedReplay::new(
        Arc::new(Plan { group: None, ..plan.clone() }),
        Counters::new(plan),
        Some(question),
        TRACE_BYTES,
        enricher,
    ));
    let start = StartPoint { chunk: first.seq, states, ..StartPoint::default() };
    let ran = replay.run(Arc::new(RetainedIntake(Mutex::new(chunks.into_iter()))), clock_mode, start, Some(TIMEOUT));
    if !ran.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "replay_failed", error))? {
        let message =
            format!("the replay takes more than {} s; use rarog record, and ask with --input", TIMEOUT.as_secs());
        return Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "replay_too_slow", message));
    }
    let mut explanation = replay.explain(true).map_err(unavailable)?;
    if let Some(since) = first.now.filter(|_| is_story) {
        let since = time_text(since - since % 1_000_000_000);
        explanation.notes.push(format!(
            "this covers the input since {since}; rarog dlq lists the messages that could not be decoded"
        ));
    }
    Ok(explanation)
}

fn why_gone(gap: RetentionGap) -> String {
    match gap {
        RetentionGap::NoRecentInput => {
            "the input is gone: the pipeline has had none since it started, or in the last minutes".into()
        }
        RetentionGap::RateTooHigh => {
            "the input is gone: it has exceeded the memory for it, and is retained again after the next snapshot".into()
        }
        RetentionGap::StateTooLarge { bytes, limit } => {
            let [bytes, limit] = [bytes, limit].map(|bytes| size(Some(bytes as u64)));
            format!(
                "no input is retained, because the state has {bytes} and a replay can start from at most {limit}; use rarog record, and ask with --input"
            )
        }
    }
}
