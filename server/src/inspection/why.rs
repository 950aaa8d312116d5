//! Answers a question about a running pipeline by replaying its retained input.

use axum::http::StatusCode;
use parking_lot::Mutex;
use rarog_api::error::ApiError;
use rarog_api::types::{Explanation, WhyQuery};
use rarog_api::units::size;
use rarog_control::worker::ExplanationTask;
use rarog_dataflow::batch::{Barrier, Chunk, Rows};
use rarog_dataflow::column::Column;
use rarog_dataflow::decode::DecodedChunk;
use rarog_dataflow::observe::trace::{RetainedChunk, RetainedInput, Retention, RetentionGap, RowId};
use rarog_dataflow::rt::{Intake, PullResult, StartPoint};
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::state::snapshot::hash_values;
use rarog_dataflow::table::enrichment::EnrichRequest;
use rarog_dataflow::table::fetched::ReplayedFetches;
use rarog_engine::why::replay::TracedReplay;
use rarog_engine::why::{Question, Subject, time_text};
use rarog_lang::plan::{Input, NodeId, Plan};
use rarog_lang::value::Value;
use rarog_runtime::pipeline::LivePipeline;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::iter::Zip;
use std::ops::RangeFrom;
use std::sync::Arc;
use std::time::Duration;

const TRACE_BYTES: usize = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(8);
/// The number of chunks times the number of operators that fit into the time and the trace of a replay.
const REPLAY_STEPS: usize = 400_000;
const GONE: &str = "the input of this result is gone, or another pipeline has produced it: a pipeline retains at most 64 MiB \
                    of input, and none from before its last start";
/// The chunk of a result that this retention does not have.
const NO_CHUNK: u64 = u64::MAX;

/// Names any result of a pipeline, also one without a `rarog-id`: the id of its retention, and its row.
pub struct ResultReference(pub u64, pub RowId);

impl fmt::Display for ResultReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.0, self.1.chunk, self.1.node, self.1.row)
    }
}

/// Names the last time that an alarm was raised for a key in a chunk, even if that has caused no output.
pub fn alarm_reference(retention: u64, node: NodeId, chunk: u64, key_hash: u64) -> String {
    format!("{retention}-{chunk}-{node}-k{key_hash:x}")
}

/// Parses a [`ResultReference`], an [`alarm_reference`] or a `rarog-id`.
fn parse_result(text: &str, retention: &Retention) -> Option<Subject> {
    let [id, chunk, node, last] = text.split('-').collect::<Vec<_>>()[..] else {
        let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32)?;
        return Some(Subject::Row(retention.find_output(id).unwrap_or(RowId { chunk: NO_CHUNK, node: 0, row: 0 })));
    };
    let chunk = chunk.parse().ok()?;
    let chunk = if id.parse::<u64>().ok()? == retention.id { chunk } else { NO_CHUNK };
    let node = node.parse().ok()?;
    Some(match last.strip_prefix('k') {
        Some(hash) => Subject::Raised { chunk, node, key_hash: u64::from_str_radix(hash, 16).ok()? },
        None => Subject::Row(RowId { chunk, node, row: last.parse().ok()? }),
    })
}

/// Yields the chunks with consecutive numbers.
struct RetainedIntake(Mutex<Zip<RangeFrom<u64>, std::vec::IntoIter<RetainedChunk>>>);

impl Intake for RetainedIntake {
    fn pull(&self) -> PullResult {
        let Some((seq, RetainedChunk { chunk, inputs, .. })) = self.0.lock().next() else { return PullResult::End };
        let empty = DecodedChunk::empty(Chunk { seq, barrier: Barrier::None, ..Chunk::clone(&chunk) }, 0);
        PullResult::Chunk(Box::new(move || DecodedChunk { inputs: inputs.to_vec(), ..empty }))
    }

    fn on_data(&self, _: Box<dyn Fn() + Send + Sync>) {}
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "input_gone", message)
}

pub fn of_pipeline(live: &LivePipeline, query: WhyQuery) -> ExplanationTask {
    let plan = live.plan().clone();
    let retention = live.env().retention.clone();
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
    let result = |text: &str| {
        parse_result(text, retention).ok_or_else(|| {
            format!(
                "{text} is not a result of a live pipeline; use its rarog-id, which has 32 hexadecimal digits, or last"
            )
        })
    };
    let mut question = Question::new(query, plan, result).map_err(ApiError::bad_request)?;
    let RetainedInput { states, chunks, clock_mode } = input_for(&mut question.subject, plan, retention)?;
    let first = chunks[0].chunk.clone();
    let answers = (first.seq..)
        .zip(&chunks)
        .flat_map(|(seq, of)| of.answers.iter().map(move |(node, answers)| ((seq, *node), answers.clone())));
    let answers: HashMap<_, _> = answers.collect();
    let enricher = Box::new(move |request: EnrichRequest| match answers.get(&(request.chunk, request.node)) {
        Some(answers) if answers.len() == request.keys.len() => (request.reply)(answers.to_vec()),
        _ => request.fail("the response was not retained"),
    });
    let mut fetches: BTreeMap<_, ReplayedFetches> = BTreeMap::new();
    for retained in &chunks {
        for (table, rows) in &retained.fetched {
            fetches.entry(*table).or_default().add(retained.chunk.now, rows.clone());
        }
    }
    let fetchers = ReplayedFetches::into_fetchers(fetches).into();
    let is_story = matches!(question.subject, Subject::Key { .. });
    let wanted_keys = match &question.subject {
        Subject::Key { field, value } => wanted_keys(plan, field, value, &chunks),
        _ => BTreeMap::new(),
    };
    // Leave the group, because its tables are shared with the running pipelines.
    let replay = Arc::new(TracedReplay::new(
        Arc::new(Plan { group: None, ..plan.clone() }),
        RunEnvironment { wanted_keys, fetchers, ..RunEnvironment::new(plan) },
        Some(question),
        TRACE_BYTES,
        enricher,
    ));
    let start = StartPoint { chunk: first.seq, states, ..StartPoint::default() };
    let intake = RetainedIntake(Mutex::new((first.seq..).zip(chunks)));
    let ran = replay.run(Arc::new(intake), clock_mode, start, Some(TIMEOUT));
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

/// Returns the hashes that a value has as the key of each operator, if its story needs no other keys.
fn wanted_keys(plan: &Plan, field: &str, value: &str, chunks: &[RetainedChunk]) -> BTreeMap<NodeId, Vec<u64>> {
    // A value of another type can have the same text.
    let is_plain = |(input, rows): (&Input, &Option<Rows>)| {
        let column = plan.layouts[input.layout as usize].columns.iter().position(|def| *def.name == *field);
        let column = rows.as_ref().zip(column).map(|(rows, column)| &rows.columns[column]);
        matches!(column, None | Some(Column::Str(_) | Column::Int(_) | Column::Null(_)))
    };
    let are_plain = chunks.iter().all(|chunk| plan.inputs.iter().zip(chunk.inputs.iter()).all(is_plain));
    if !are_plain || !plan.isolates(field) || value.starts_with('"') {
        return BTreeMap::new();
    }
    let mut values = vec![Value::Str(value.into())];
    values.extend(value.parse().map(Value::Int));
    values.extend((value == "null").then_some(Value::Null));
    let hashes: Vec<u64> = values.into_iter().map(|value| hash_values(&[value])).collect();
    let nodes = (0..plan.nodes.len() as NodeId).filter(|node| plan.is_divided_by(*node, field));
    nodes.map(|node| (node, hashes.clone())).collect()
}

/// Returns the input that leads to a subject, and gives the subject's chunk the number that it has in the replay.
fn input_for(subject: &mut Subject, plan: &Plan, retention: &Retention) -> Result<RetainedInput, ApiError> {
    let max_chunks = REPLAY_STEPS / plan.nodes.len().max(1);
    let (Subject::Row(RowId { chunk, .. }) | Subject::Raised { chunk, .. }) = subject else {
        return retention.input(None, max_chunks).map_err(|gap| unavailable(why_gone(gap)));
    };
    match retention.input(Some(*chunk), max_chunks) {
        Ok(input) if input.chunks.last().is_some_and(|last| last.chunk.seq == *chunk) => {
            *chunk = input.chunks[0].chunk.seq + input.chunks.len() as u64 - 1;
            Ok(input)
        }
        Ok(_) | Err(RetentionGap::NoInput) => Err(unavailable(GONE)),
        Err(gap) => Err(unavailable(why_gone(gap))),
    }
}

fn why_gone(gap: RetentionGap) -> String {
    match gap {
        RetentionGap::NoInput => {
            "the input is gone: the pipeline has had none since it started, or since its memory was freed".into()
        }
        RetentionGap::RateTooHigh => {
            "the input is gone: it has exceeded the memory for it, and is retained again after the next snapshot".into()
        }
        RetentionGap::StateTooLarge { bytes, limit } => {
            let [bytes, limit] = [bytes, limit].map(|bytes| size(Some(bytes as u64)));
            format!(
                "no input is retained, because the state has {bytes} and a replay can start from at most {limit}; raise --why-memory, or use rarog record, and ask with --input"
            )
        }
    }
}
