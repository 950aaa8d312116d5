//! Injects events and replays dead letters, and returns the outputs that they cause.
//!
//! Consecutive events from one source form a chunk, and the [`super::tap::Tap`] reports each chunk's outputs.
//! Invariant: the response is sent once all direct outputs have been passed to the sinks, and a checkpoint covers the
//! events if the pipeline has checkpoints. It does not include later window results.

use super::tap::{Caused, CausedHook, Tap};
use parking_lot::Mutex;
use rarog_api::seams::Pending;
use rarog_api::types::UNDELIVERABLE;
use rarog_control::agent::executor::{InjectedRecord, Refused};
use rarog_control::worker::Letter;
use rarog_control::worker::letters::is_retried;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::operators::takes_retry;
use rarog_runtime::intake::{CHUNK_ROWS, InjectionTarget, ReinjectedMessage};
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::coverage::CheckpointCoverage;
use rarog_runtime::source::ChunkBody;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long an injection waits for its checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(10);

/// The pending result of an injection. It does not keep the pipeline alive.
pub struct CausedAnswer {
    processed: oneshot::Receiver<Caused>,
    coverage: Option<CheckpointCoverage>,
}

impl CausedAnswer {
    pub async fn wait(self) -> Result<Caused, Refused> {
        let CausedAnswer { processed, coverage } = self;
        let ended = |_| Refused::Cannot("it stopped before all events were processed".into());
        let Some(coverage) = coverage else { return processed.await.map_err(ended) };
        let covered = async {
            let caused = processed.await.map_err(ended)?;
            if let Some(chunk) = caused.chunk {
                coverage.until_covered(chunk).await.ok_or(Refused::NotConfirmed)?;
            }
            Ok(caused)
        };
        timeout(CHECKPOINT_TIMEOUT, covered).await.unwrap_or(Err(Refused::NotConfirmed))
    }
}

/// Collects the outputs of one request's chunks.
struct CausedRecords {
    /// The results by chunk, and the number of chunks still pending.
    caused: Mutex<(Vec<Caused>, usize)>,
    answer: Mutex<Option<oneshot::Sender<Caused>>>,
}

impl CausedRecords {
    fn complete_chunk(&self, index: usize, caused: Caused) {
        let mut collected = self.caused.lock();
        collected.0[index] = caused;
        collected.1 -= 1;
        if collected.1 > 0 {
            return;
        }
        let mut all = Caused::default();
        for Caused { outputs, dead, refused, chunk } in std::mem::take(&mut collected.0) {
            all.chunk = all.chunk.max(chunk);
            all.outputs.extend(outputs);
            all.dead += dead;
            all.refused.extend(refused);
        }
        if let Some(answer) = self.answer.lock().take() {
            // The requester may have dropped the receiver.
            _ = answer.send(all);
        }
    }
}

/// Injects events into a pipeline.
pub fn inject(pipeline: &LivePipeline, tap: &Arc<Tap>, events: Vec<InjectedRecord>) -> Result<CausedAnswer, Refused> {
    let to_message = |InjectedRecord { event_type, mut fields }: InjectedRecord| {
        let source = source_of(pipeline, &event_type);
        fields.insert("event_type".into(), Value::String(event_type));
        ReinjectedMessage { inlet: None, topic: "".into(), payload: Value::Object(fields).to_string().into(), source }
    };
    enqueue(pipeline, tap, events.into_iter().map(to_message).collect(), Vec::new())
}

/// Replays dead letters through their original source. If the program no longer has that connector, the record is
/// injected as an event.
pub fn replay(pipeline: &LivePipeline, tap: &Arc<Tap>, mut letters: Vec<Letter>) -> Result<CausedAnswer, Refused> {
    if letters.iter().any(|letter| letter.reason == UNDELIVERABLE) {
        return resend(pipeline, letters);
    }
    let retry = |Letter { id, reason, output, stream, .. }| {
        output.filter(|retry| takes_retry(pipeline.plan(), retry)).ok_or_else(|| {
            let stream = stream.unwrap_or_default();
            Refused::Cannot(format!(
                "dead letter {id} ({reason}) matches no .lookup or .enrich that stream {stream} has now; purge it, or select \
                 another reason"
            ))
        })
    };
    let retries = letters.extract_if(.., |letter| is_retried(&letter.reason)).map(retry).collect::<Result<_, _>>()?;
    let to_message = |letter: Letter| {
        let payload = letter.bytes();
        let event: Option<Value> = serde_json::from_slice(&payload).ok();
        let event_type = event.as_ref().and_then(|event| event["event_type"].as_str().or(event["type"].as_str()));
        ReinjectedMessage {
            inlet: letter.connector.and_then(|connector| pipeline.source_of(&connector)),
            topic: letter.topic.unwrap_or_default().into(),
            source: event_type.map_or(0, |event_type| source_of(pipeline, event_type)),
            payload,
        }
    };
    enqueue(pipeline, tap, letters.into_iter().map(to_message).collect(), retries)
}

fn resend(pipeline: &LivePipeline, letters: Vec<Letter>) -> Result<CausedAnswer, Refused> {
    if letters.iter().any(|letter| letter.reason != UNDELIVERABLE) {
        return Err(Refused::Cannot("undeliverable outputs must be replayed apart from other dead letters".into()));
    }
    let record = |letter: Letter| {
        let raw = letter.bytes();
        (
            DeadRecord {
                reason: UNDELIVERABLE,
                chunk: 0,
                index: 0,
                position: None,
                stream: None,
                detail: letter.detail,
                raw,
                retry: None,
            },
            letter.output,
        )
    };
    let (answer, receiver) = oneshot::channel();
    let done = move |dead| _ = answer.send(Caused { dead, ..Caused::default() });
    pipeline.resend(letters.into_iter().map(record).collect(), Box::new(done)).map_err(Refused::Cannot)?;
    Ok(CausedAnswer { processed: receiver, coverage: None })
}

/// Waits for a replay and returns the number of new dead letters.
pub fn count_new_dead_letters(answer: Result<CausedAnswer, Refused>) -> Pending<'static, Result<u64, Refused>> {
    Box::pin(async move { Ok(answer?.wait().await?.dead) })
}

fn enqueue(
    pipeline: &LivePipeline,
    tap: &Arc<Tap>,
    messages: Vec<ReinjectedMessage>,
    mut retries: Vec<String>,
) -> Result<CausedAnswer, Refused> {
    if messages.len() > CHUNK_ROWS {
        return Err(Refused::Cannot(format!(
            "{} events at a time are too many; send at most {CHUNK_ROWS}",
            messages.len()
        )));
    }
    let intake = pipeline.intake();
    let (answer, processed) = oneshot::channel();
    let receiver = CausedAnswer { processed, coverage: pipeline.coverage() };
    if messages.is_empty() && retries.is_empty() {
        _ = answer.send(Caused::default());
        return Ok(receiver);
    }
    let mut targets = intake.route_injected(messages);
    if !retries.is_empty() {
        let source = source_of(pipeline, "");
        targets.push(InjectionTarget { inlet: None, source, messages: Vec::new(), readings: Vec::new() });
    }
    let caused = targets.iter().map(|_| Caused::default()).collect();
    let collected =
        Arc::new(CausedRecords { caused: Mutex::new((caused, targets.len())), answer: Mutex::new(Some(answer)) });
    let mut first = 0;
    let bodies = targets.into_iter().enumerate().map(|(index, target)| {
        let collected = collected.clone();
        let offset = first;
        first += target.messages.len();
        let hook = move |mut caused: Caused| {
            for event in &mut caused.refused {
                event.index += offset;
            }
            collected.complete_chunk(index, caused);
        };
        let retries = if target.messages.is_empty() { std::mem::take(&mut retries) } else { Vec::new() };
        (target.inlet, body(target, retries, Box::new(hook), tap))
    });
    if intake.inject(bodies.collect()) {
        Ok(receiver)
    } else {
        Err(Refused::Cannot("it is not accepting input at the moment".into()))
    }
}

fn body(target: InjectionTarget, retries: Vec<String>, hook: CausedHook, tap: &Arc<Tap>) -> ChunkBody {
    let tap = tap.clone();
    ChunkBody::Injected {
        messages: target.messages,
        readings: target.readings,
        retries,
        source: target.source,
        cut: Box::new(move |chunk| tap.expect(chunk, hook)),
    }
}

/// Returns the source whose clock is advanced by events of this type.
fn source_of(pipeline: &LivePipeline, event_type: &str) -> u32 {
    let plan = pipeline.plan();
    let input = plan.inputs.iter().find(|input| &*input.event == event_type);
    let of_events = || plan.sources_of(None, pipeline.intake().clock_statuses().len()).first().copied();
    input.and_then(|input| input.subscriptions.first()).copied().or_else(of_events).unwrap_or(0)
}
