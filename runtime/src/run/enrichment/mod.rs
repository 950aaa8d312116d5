//! Serves `.enrich` lookups from a server, with an optional cache, or from a recording.
//!
//! Nothing here blocks. The limit on chunks in flight bounds the open requests. Invariant: each dataflow request gets
//! one reply, with a result for every key.

mod cache;

use crate::recording::observers::IntakeObservers;
use crate::recording::{self, RecordedAnswers};
use crate::run::report::RunContext;
use crate::run::status::EndpointStatus;
use crate::support::error::PipelineError;
use crate::support::secrets::Secrets;
use crate::wiring::tables::RequestEndpoint;
use cache::AnswerCache;
use parking_lot::Mutex;
use rarog_connectors::connector::ConnectionState;
use rarog_connectors::failure_log::TroubleReport;
use rarog_connectors::request::{OnOutage, Reply, RequestClient, RequestError};
use rarog_dataflow::table::enrichment::{AnswerStatus, EnrichAnswer, EnrichRequest};
use rarog_plan::plan::{NodeId, Op, Plan};
use rarog_plan::value::text::to_text;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The clients and caches of all `.enrich` operators of a pipeline.
#[derive(Default)]
pub struct Enrichment {
    servers: BTreeMap<NodeId, (Box<dyn RequestClient>, Arc<Enricher>)>,
    recorded: Mutex<BTreeMap<NodeId, RecordedAnswers>>,
}

/// The state of one `.enrich` that queries a server.
struct Enricher {
    /// The operator's name in recordings.
    name: String,
    fields: Vec<Arc<str>>,
    secrets: Secrets,
    observers: Arc<IntakeObservers>,
    /// `None` if caching is off, so that each record sends its own request.
    cached: Option<Mutex<CachedKeys>>,
    /// The server's status. Requests count as sent, and successful responses as received.
    status: Arc<Mutex<EndpointStatus>>,
    on_outage: OnOutage,
}

struct CachedKeys {
    cache: AnswerCache,
    /// For each key with a request in flight, the other records that wait for it.
    in_flight: HashMap<Arc<str>, Vec<(Arc<OpenRequest>, usize)>>,
}

/// Shared by all waiting records of a chunk. Sends the reply when the last reference is dropped.
struct OpenRequest {
    answers: Vec<OnceLock<EnrichAnswer>>,
    reply: Mutex<Option<AnswerHook>>,
}

type AnswerHook = Box<dyn FnOnce(Vec<EnrichAnswer>) + Send>;

impl Drop for OpenRequest {
    fn drop(&mut self) {
        // Results are missing only if the pipeline stopped and cancelled its requests.
        let answers: Option<Vec<EnrichAnswer>> = self.answers.iter_mut().map(OnceLock::take).collect();
        for (reply, answers) in self.reply.lock().take().into_iter().zip(answers) {
            reply(answers);
        }
    }
}

const NO_KEY: &str = "the key is null";

impl Enrichment {
    /// Opens the clients without waiting for their servers.
    pub fn open(
        plan: &Plan,
        ends: Vec<RequestEndpoint>,
        context: &RunContext,
        observers: &Arc<IntakeObservers>,
    ) -> Result<Enrichment, PipelineError> {
        let mut enrichment = Enrichment::default();
        for RequestEndpoint { name, node, setup } in ends {
            let Op::Enrich(enrich) = &plan.nodes[node as usize].op else { continue };
            let [timeout, ttl] = [enrich.timeout, enrich.cache_ttl].map(|ns| Duration::from_nanos(ns.unsigned_abs()));
            let reporter = context.reporter.clone();
            let secrets = context.secrets.clone();
            let status = Arc::new(Mutex::new(EndpointStatus {
                state: ConnectionState::Connected,
                ..EndpointStatus::waiting(&name)
            }));
            let hook_status = status.clone();
            let on_trouble = move |report: TroubleReport| match report {
                TroubleReport::Failing { reason, .. } => {
                    let reason = secrets.redact_text(reason);
                    reporter.report(&format!("{} (out): requests from .enrich are failing: {reason}", name.connector));
                    hook_status.lock().state = ConnectionState::Disconnected(reason);
                }
                TroubleReport::Over => {
                    reporter.report(&format!("{} (out): requests succeed again", name.connector));
                    hook_status.lock().state = ConnectionState::Connected;
                }
            };
            let on_outage = if enrich.fallback.is_some() { OnOutage::Fail } else { OnOutage::Wait };
            let client =
                setup.open(timeout, on_outage, Box::new(on_trouble)).map_err(|error| context.secrets.redact(error))?;
            let enricher = Enricher {
                name: recording::enrich_name(plan, node),
                fields: enrich.fields.clone(),
                secrets: context.secrets.clone(),
                observers: observers.clone(),
                cached: (!ttl.is_zero())
                    .then(|| Mutex::new(CachedKeys { cache: AnswerCache::new(ttl), in_flight: HashMap::new() })),
                status,
                on_outage,
            };
            enrichment.servers.insert(node, (client, Arc::new(enricher)));
        }
        Ok(enrichment)
    }

    /// Adds recorded answers for the operators that have no client.
    pub fn with_recorded(self, answers: BTreeMap<NodeId, RecordedAnswers>) -> Enrichment {
        Enrichment { recorded: Mutex::new(answers), ..self }
    }

    pub fn has_recorded(&self, node: NodeId) -> bool {
        self.recorded.lock().contains_key(&node)
    }

    /// Returns the status of each server.
    pub fn servers(&self) -> Vec<EndpointStatus> {
        self.servers.values().map(|(_, enricher)| enricher.status.lock().clone()).collect()
    }

    /// Names a failing server for which records wait.
    pub fn awaited_server(&self) -> Option<String> {
        self.servers.values().find_map(|(_, enricher)| {
            let EndpointStatus { name, state: ConnectionState::Disconnected(reason), .. } = &*enricher.status.lock()
            else {
                return None;
            };
            // Each open request holds a reference.
            let waits = enricher.on_outage == OnOutage::Wait && Arc::strong_count(enricher) > 1;
            waits.then(|| format!("{} (out): records wait for .enrich: {reason}", name.connector))
        })
    }

    /// Looks up the keys of a chunk.
    pub fn answer(&self, request: EnrichRequest) {
        if let Some((client, enricher)) = self.servers.get(&request.node) {
            return enricher.look_up(&**client, request);
        }
        let mut recorded = self.recorded.lock();
        let recorded = recorded.entry(request.node).or_default();
        // Keep the last result of each key, in case the program looks it up more often than recorded.
        let mut next = |key: &Arc<str>| {
            let answer = recorded
                .get_mut(key)
                .and_then(|all| if all.len() > 1 { all.pop_front() } else { all.front().cloned() });
            answer.unwrap_or_else(|| EnrichAnswer::error("the recording has no answer for this key"))
        };
        (request.reply)(
            request
                .keys
                .iter()
                .map(|key| key.as_ref().map_or_else(|| EnrichAnswer::error(NO_KEY), &mut next))
                .collect(),
        );
    }
}

impl Enricher {
    fn look_up(self: &Arc<Self>, client: &dyn RequestClient, EnrichRequest { chunk, keys, reply, .. }: EnrichRequest) {
        let name = self.name.clone();
        let observers = self.observers.clone();
        let all = keys.clone();
        let reply = move |answers: Vec<EnrichAnswer>| {
            let line =
                |(key, answer): (&Option<Arc<str>>, _)| Some(recording::answer_line(&name, key.as_ref()?, answer));
            observers.update(chunk, |observed| observed.answers.extend(all.iter().zip(&answers).filter_map(line)));
            reply(answers);
        };
        let open = Arc::new(OpenRequest {
            answers: vec![OnceLock::new(); keys.len()],
            reply: Mutex::new(Some(Box::new(reply))),
        });
        let now = Instant::now();
        for (row, key) in keys.into_iter().enumerate() {
            match key {
                None => _ = open.answers[row].set(EnrichAnswer::error(NO_KEY)),
                Some(key)
                    if self.cached.as_ref().is_some_and(|cached| cached.lock().try_serve(&key, &open, row, now)) => {}
                Some(key) => {
                    let this = self.clone();
                    let open = open.clone();
                    client.look_up(
                        key.to_string(),
                        Box::new(move |reply| _ = open.answers[row].set(this.handle_reply(key, reply))),
                    );
                }
            }
        }
    }

    /// Converts a reply to the requesting record's result, and shares it with the records that wait for the same key.
    fn handle_reply(&self, key: Arc<str>, Reply { result, took }: Reply) -> EnrichAnswer {
        let mut status = self.status.lock();
        (status.sent, status.received) = (status.sent + 1, status.received + u64::from(result.is_ok()));
        drop(status);
        let mut answer = match result {
            Ok(json) => EnrichAnswer::of_json(&json, &self.fields),
            Err(error @ RequestError::Timeout) => {
                EnrichAnswer { status: AnswerStatus::Timeout, ..EnrichAnswer::error(&error.to_string()) }
            }
            Err(error) => EnrichAnswer::error(&self.secrets.redact_text(&error.to_string())),
        };
        answer.latency_ms = u32::try_from(took.as_millis()).unwrap_or(u32::MAX);
        let Some(mut cached) = self.cached.as_ref().map(Mutex::lock) else { return answer };
        let others = cached.in_flight.remove(&key).unwrap_or_default();
        if let Ok(fields) = &answer.fields {
            cached.cache.insert(
                key,
                fields.clone(),
                fields.values().map(|value| to_text(value).len()).sum(),
                Instant::now(),
            );
        }
        drop(cached);
        let again = answer.fields.clone().map_or_else(|_| answer.clone(), EnrichAnswer::cached);
        for (open, row) in others {
            _ = open.answers[row].set(again.clone());
        }
        answer
    }
}

impl CachedKeys {
    /// Serves a record from the cache or from a request in flight. Returns `false` if the caller must send a request.
    fn try_serve(&mut self, key: &Arc<str>, open: &Arc<OpenRequest>, row: usize, now: Instant) -> bool {
        match (self.cache.get(key, now), self.in_flight.get_mut(key)) {
            (Some(fields), _) => _ = open.answers[row].set(EnrichAnswer::cached(fields)),
            (None, Some(waiting)) => waiting.push((open.clone(), row)),
            (None, None) => return self.in_flight.insert(key.clone(), Vec::new()).is_some(),
        }
        true
    }
}
