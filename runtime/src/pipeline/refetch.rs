//! Fetches a polled table again for the lookups that have missed in it.
//!
//! The lookup gets the fetched rows directly, because the table's own refresh is behind it in the order of chunks.

use crate::intake::LiveIntake;
use crate::reader::table_text::TableText;
use crate::recording::found_lines;
use crate::recording::observers::IntakeObservers;
use crate::support::secrets::Secrets;
use crate::wiring::SourceEndpoint;
use crate::wiring::tables::TableRoute;
use parking_lot::Mutex;
use rarog_connectors::connector::{ConnectionState, OpenConnectorSource, SourceHooks, SourceSetup};
use rarog_connectors::poll::{AfterFailure, PolledSource, PolledText};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::Decoder;
use rarog_dataflow::table::TableExport;
use rarog_dataflow::table::fetched::{FetchResult, FetchedRows, TableFetcher, TableFetchers};
use rarog_plan::plan::Plan;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, thread};

/// Where a worker fetches a table.
enum FetchOrigin {
    /// The intake's source with this index.
    Inlet(usize),
    /// Another worker polls the table, and no lookup has missed here yet.
    Unopened(Box<dyn SourceSetup>),
    Own(Result<Arc<dyn PolledSource>, Arc<str>>),
}

struct Refetcher {
    plan: Arc<Plan>,
    table: TableRoute,
    origin: Mutex<FetchOrigin>,
    /// When each open request was made.
    requests: Mutex<Vec<Weak<Instant>>>,
    intake: Weak<LiveIntake>,
    observers: Arc<IntakeObservers>,
    secrets: Secrets,
}

/// Returns the fetchers of the tables whose misses wait. `remote` has the sources that other workers read, by index.
pub(super) fn fetchers(
    plan: &Arc<Plan>,
    sources: &[SourceEndpoint],
    mut remote: BTreeMap<usize, Box<dyn SourceSetup>>,
    intake: &Arc<LiveIntake>,
    observers: &Arc<IntakeObservers>,
    secrets: &Secrets,
) -> TableFetchers {
    let polled = |end: &SourceEndpoint| end.routes.first()?.tables.first().filter(|table| table.is_polled).cloned();
    let mut of_events = sources.iter().filter(|end| polled(end).is_none()).map(|end| &end.setup).peekable();
    // The events of complete files are older than the first fetch.
    if of_events.peek().is_some()
        && of_events.all(|of| of.files().is_some() && of.is_repeatable() && !of.is_continued())
    {
        return BTreeMap::new();
    }
    let fetcher = |(inlet, end): (usize, &SourceEndpoint)| {
        let table = polled(end).filter(|table| table.is_refetched)?;
        let origin = remote.remove(&inlet).map_or(FetchOrigin::Inlet(inlet), FetchOrigin::Unopened);
        let node = table.node;
        let fetcher: Arc<dyn TableFetcher> = Arc::new(Refetcher {
            plan: plan.clone(),
            table,
            origin: Mutex::new(origin),
            requests: Mutex::default(),
            intake: Arc::downgrade(intake),
            observers: observers.clone(),
            secrets: secrets.clone(),
        });
        Some((node, fetcher))
    };
    sources.iter().enumerate().filter_map(fetcher).collect()
}

impl Refetcher {
    fn source(&self, intake: &LiveIntake) -> Result<Arc<dyn PolledSource>, Arc<str>> {
        let mut origin = self.origin.lock();
        let source = match std::mem::replace(&mut *origin, FetchOrigin::Inlet(0)) {
            FetchOrigin::Inlet(inlet) => {
                *origin = FetchOrigin::Inlet(inlet);
                return intake.polled_source(inlet).ok_or_else(|| "its source is not open yet".into());
            }
            FetchOrigin::Unopened(setup) => match setup.open(0, SourceHooks::silent()) {
                Ok(OpenConnectorSource::Polled(source)) => Ok(source.into()),
                Ok(_) => unreachable!("the table is polled"),
                Err(error) => Err(error.to_string().into()),
            },
            FetchOrigin::Own(source) => source,
        };
        *origin = FetchOrigin::Own(source.clone());
        source
    }
}

fn rows_of(plan: &Plan, table: &TableRoute, text: PolledText, now: i64) -> Result<FetchedRows, Arc<str>> {
    if text.bytes.trim_ascii().is_empty() {
        return Err("it is empty".into());
    }
    let decoder = Arc::new(Decoder::new(plan));
    let reading = Arc::new(decoder.readings().of_table(&table.name, &table.event, &[table.subscription]));
    TableText::of_fetch(text, decoder, reading, now)
        .into_rows(plan, table.node)
        .map_err(|error| error.to_string().into())
}

impl TableFetcher for Refetcher {
    fn fetch(&self, chunk: &Chunk, reply: Box<dyn FnOnce(FetchResult) + Send>) {
        let Some(intake) = self.intake.upgrade() else { return reply(FetchResult::Nothing) };
        if matches!(*self.origin.lock(), FetchOrigin::Inlet(inlet) if intake.continues_without(inlet)) {
            return reply(FetchResult::Nothing);
        }
        let last_chunk = intake.end_of_arrived_input().saturating_sub(1).max(chunk.seq);
        let now = chunk.now.unwrap_or_default();
        let plan = self.plan.clone();
        let table = self.table.clone();
        let secrets = self.secrets.clone();
        let began = Arc::new(Instant::now());
        let mut requests = self.requests.lock();
        requests.retain(|began| began.strong_count() > 0);
        requests.push(Arc::downgrade(&began));
        drop(requests);
        // Dead letters are replayed when the source is back, which the last fetch may not have seen.
        let after_failure = if chunk.retries.is_some() { AfterFailure::TryAgain } else { AfterFailure::Fail };
        let answer = move |text: Result<PolledText, Arc<str>>| {
            let _open = began;
            reply(match text.and_then(|text| rows_of(&plan, &table, text, now)) {
                Ok(rows) => FetchResult::Rows { rows: Arc::new(rows), last_chunk },
                Err(reason) => FetchResult::Failed(secrets.redact_text(&reason).into()),
            });
        };
        match self.source(&intake) {
            // Decoding a large table would stall the connections of the thread that has fetched it.
            Ok(source) => source.fetch(
                after_failure,
                Box::new(move |text| match text {
                    Ok(text) => _ = thread::spawn(move || answer(Ok(text))),
                    Err(reason) => answer(Err(reason)),
                }),
            ),
            Err(reason) => answer(Err(reason)),
        }
    }

    fn note_used(&self, chunk: &Chunk, rows: Result<TableExport, &str>) {
        if self.observers.is_any() {
            let lines = found_lines(&self.table.name, chunk.now.unwrap_or_default(), rows);
            self.observers.update(chunk.seq, |observed| observed.answers += &lines);
        }
    }

    fn trouble(&self, limit: Duration) -> Option<String> {
        let name = &self.table.name;
        if let FetchOrigin::Own(Ok(source)) = &*self.origin.lock()
            && let ConnectionState::Disconnected(reason) = source.state()
        {
            return Some(format!("table {name} cannot be fetched: {}", self.secrets.redact_text(&reason)));
        }
        let mut requests = self.requests.lock();
        requests.retain(|began| began.strong_count() > 0);
        let is_slow = requests.iter().filter_map(Weak::upgrade).any(|began| began.elapsed() > limit);
        is_slow.then(|| format!("events wait for a fetch of table {name}, whose source is slow to answer"))
    }
}

impl fmt::Debug for Refetcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the fetcher of {}", self.table.name)
    }
}
