//! Taps a running pipeline's records for one reader.
//!
//! ```text
//!  operators ── batches that share their columns ──> a short queue ──> condition, sample, JSON ──> reader
//! ```
//! Invariant: the pipeline never blocks. Records that do not fit in the queue are counted and reported to the reader.
//! Filtering and JSON encoding happen lazily on the reader's side and are rate-limited, because they compete with the
//! pipeline for CPU.

use rarog_api::seams::Pending;
use rarog_control::worker::{LogItem, OutputWatch, RecordFilter};
use rarog_dataflow::batch::Rows;
use rarog_dataflow::column::Column;
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::kernel::Kernel;
use rarog_dataflow::observe::gauge::{Gauges, RecordObserver};
use rarog_lang::check::suggestion::did_you_mean;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::{Layout, NodeId, Op, Plan};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::sleep;

/// Maximum number of batches by which a reader may lag.
const BEHIND_LIMIT: usize = 64;
/// How long a reader sleeps when the queue is empty. Waking it for each batch would cost more than processing the
/// batch.
const IDLE_SLEEP: Duration = Duration::from_millis(5);
/// Up to this many records per second, none are skipped.
const SHOWN_PER_SECOND: f64 = 5_000.0;
/// Above that rate, bursts of this many records alternate with a [`PAUSE`].
const BURST_RECORDS: f64 = 100.0;
const PAUSE: Duration = Duration::from_millis(250);
/// Minimum interval between reports of missed records.
const MISSED_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The pipeline's side of a tap.
#[derive(Debug)]
struct Probe {
    nodes: Vec<NodeId>,
    batches: Sender<(NodeId, Rows)>,
    skipped: Arc<SkippedRecords>,
}

/// Skipped-record state shared by the probe and the reader.
#[derive(Debug, Default)]
struct SkippedRecords {
    /// The number skipped since the last report.
    count: AtomicU64,
    /// Whether the reader is paused. Nothing is queued then, because queued batches pin memory that the pipeline could
    /// reuse.
    is_pausing: AtomicBool,
}

impl SkippedRecords {
    fn add(&self, count: usize) {
        self.count.fetch_add(count as u64, Ordering::Relaxed);
    }
}

impl RecordObserver for Probe {
    fn observe(&self, node: NodeId, rows: &Rows) {
        if !self.nodes.contains(&node) {
            return;
        }
        let is_seen =
            !self.skipped.is_pausing.load(Ordering::Relaxed) && self.batches.try_send((node, rows.clone())).is_ok();
        if !is_seen {
            self.skipped.add(rows.len());
        }
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn miss(&self, node: NodeId, rows: u64) {
        if self.nodes.contains(&node) {
            self.skipped.add(rows as usize);
        }
    }

    fn is_done(&self) -> bool {
        self.batches.is_closed()
    }
}

/// The reader's side of a tap.
struct ProbeReader {
    batches: Receiver<(NodeId, Rows)>,
    skipped: Arc<SkippedRecords>,
    last_report: Option<Instant>,
    shown: BTreeMap<NodeId, NodeDisplay>,
    /// One in this many records is shown.
    sample: u64,
    passed: u64,
    /// The current batch and its remaining selected rows.
    current: Option<(NodeId, Rows, VecDeque<u32>)>,
    allowance: ReaderQuota,
}

/// A token bucket that limits the reader's record rate.
struct ReaderQuota {
    per_second: f64,
    left: f64,
    at: Instant,
}

impl ReaderQuota {
    /// Creates a quota with the requested rate, capped at the global maximum.
    fn new(wanted: Option<u32>) -> ReaderQuota {
        let per_second = wanted.map_or(SHOWN_PER_SECOND, |wanted| f64::from(wanted).clamp(1.0, SHOWN_PER_SECOND));
        ReaderQuota { per_second, left: per_second, at: Instant::now() }
    }

    /// Refills the bucket after a pause.
    fn renew(&mut self) {
        (self.left, self.at) = (BURST_RECORDS.min(self.per_second * PAUSE.as_secs_f64() + self.left), Instant::now());
    }

    /// Takes one token, and returns whether one was available.
    fn take(&mut self) -> bool {
        let passed = self.at.elapsed();
        self.at += passed;
        self.left = (self.left + passed.as_secs_f64() * self.per_second).min(self.per_second);
        let is_left = self.left >= 1.0;
        self.left -= f64::from(u8::from(is_left));
        is_left
    }
}

/// The encoder and filter for one node's records.
struct NodeDisplay {
    encoder: ResultEncoder,
    conditions: Vec<RecordCondition>,
}

/// Starts tapping the input, a stream or an operator. Returns an error message for an invalid request.
pub fn attach(plan: &Plan, gauges: &Gauges, filter: &RecordFilter) -> Result<Box<dyn OutputWatch>, String> {
    let nodes = match filter.operator {
        Some(operator) if operator as usize >= plan.nodes.len() => {
            return Err(format!("the pipeline has no operator {operator}; its graph has {}", plan.nodes.len()));
        }
        Some(operator) => vec![operator],
        None => nodes(plan, filter.stream.as_deref())?,
    };
    let shown = nodes.iter().map(|&node| {
        let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
        let conditions = filter.condition.as_deref().map_or(Ok(Vec::new()), |text| conditions(text, layout));
        Ok((node, NodeDisplay { encoder: ResultEncoder::of_node(plan, node), conditions: conditions? }))
    });
    let shown = shown.collect::<Result<_, String>>()?;
    let (sender, batches) = channel(BEHIND_LIMIT);
    let skipped = Arc::<SkippedRecords>::default();
    gauges.watch(Arc::new(Probe { nodes, batches: sender, skipped: skipped.clone() }));
    Ok(Box::new(ProbeReader::new(batches, skipped, shown, filter)))
}

/// Returns the node of the named stream or event type, or all input nodes if there is no name.
fn nodes(plan: &Plan, name: Option<&str>) -> Result<Vec<NodeId>, String> {
    let inputs = (0..).zip(&plan.nodes).filter_map(|(id, node)| match node.op {
        Op::Input(input) => Some((&*plan.inputs[input as usize].event, id)),
        _ => None,
    });
    let Some(name) = name else { return Ok(inputs.map(|(_, id)| id).collect()) };
    let streams = plan.streams.iter().map(|stream| (&*stream.name, stream.node));
    let all: Vec<(&str, NodeId)> = streams.chain(inputs).collect();
    match all.iter().find(|(known, _)| *known == name) {
        Some((_, id)) => Ok(vec![*id]),
        None => {
            let known: Vec<&str> = all.iter().map(|(known, _)| *known).collect();
            Err(format!("the pipeline has no stream {name}; it has {}", known.join(", ")))
        }
    }
}

/// A compiled condition, with its columns mapped to the tapped rows' layout.
struct RecordCondition {
    kernel: Kernel,
    /// The index in the tapped rows of each column that the condition reads.
    columns: Vec<usize>,
}

/// Compiles a VPL filter expression for records with this layout.
fn conditions(text: &str, layout: &Layout) -> Result<Vec<RecordCondition>, String> {
    let compiled = compile(&format!("stream Shown = Passing\n    .where({text}\n)\n"), &CompileOptions::default());
    let invalid = || {
        let problem = compiled.diagnostics.iter().find(|problem| problem.code.starts_with('E'));
        let reason = problem.map_or("it is not a single condition", |problem| &problem.message);
        let reason = if reason.ends_with("found `)`") && !text.contains(')') { "it is not complete" } else { reason };
        format!("the condition {text} cannot be used: {reason}; write it like `sensor == \"s1\" and celsius > 60`")
    };
    let plan = compiled.plan.as_ref().ok_or_else(invalid)?;
    let functions: Arc<[_]> = plan.functions.clone().into();
    let mut conditions = Vec::new();
    for node in &plan.nodes {
        let condition = match &node.op {
            Op::Input(_) => continue,
            Op::Filter(condition) => condition,
            _ => return Err(invalid()),
        };
        let own = &plan.layouts[plan.nodes[node.inputs[0] as usize].layout as usize];
        let place = |name: &str| layout.columns.iter().position(|column| &*column.name == name && !column.hidden);
        let missing = |name: &str| {
            let known = layout.columns.iter().filter(|column| !column.hidden).map(|column| &*column.name);
            let known: Vec<&str> = known.collect();
            let other = || {
                format!(
                    "a string needs quotes, as in \"{name}\", and fields that the program does not read are omitted"
                )
            };
            let hint = did_you_mean(name, known.iter().copied()).unwrap_or_else(other);
            format!("{name} is not a field at that point of the pipeline; the fields are {}; {hint}", known.join(", "))
        };
        let columns = own.columns.iter().map(|column| place(&column.name).ok_or_else(|| missing(&column.name)));
        let columns = columns.collect::<Result<_, String>>()?;
        conditions.push(RecordCondition { kernel: Kernel::compile(condition, own, functions.clone()), columns });
    }
    Ok(conditions)
}

impl RecordCondition {
    fn select(&mut self, rows: &Rows) -> Vec<u32> {
        let columns: Vec<Column> = self.columns.iter().map(|column| rows.columns[*column].clone()).collect();
        self.kernel.select(&Rows { columns, ..rows.clone() })
    }
}

impl ProbeReader {
    fn new(
        batches: Receiver<(NodeId, Rows)>,
        skipped: Arc<SkippedRecords>,
        shown: BTreeMap<NodeId, NodeDisplay>,
        filter: &RecordFilter,
    ) -> ProbeReader {
        let sample = filter.sample.unwrap_or(1).max(1);
        let allowance = ReaderQuota::new(filter.per_second);
        ProbeReader { batches, skipped, last_report: None, shown, sample, passed: 0, current: None, allowance }
    }

    /// Returns the number of missed records, if a report is due.
    fn missed_report(&mut self) -> Option<LogItem> {
        if self.last_report.is_some_and(|told| told.elapsed() < MISSED_REPORT_INTERVAL) {
            return None;
        }
        let missed = self.skipped.count.swap(0, Ordering::Relaxed);
        (missed > 0).then(|| {
            self.last_report = Some(Instant::now());
            LogItem::Missed(missed)
        })
    }

    /// Encodes the next record of the current batch.
    fn next_record(&mut self) -> Option<LogItem> {
        let (node, rows, left) = self.current.as_mut()?;
        let row = left.pop_front()?;
        let mut line = Vec::new();
        self.shown.get(node)?.encoder.jsonl(&mut line, rows, row as usize);
        Some(LogItem::Line(String::from_utf8_lossy(&line).trim_end().into()))
    }

    /// Skips records for a while, so that the next ones shown are fresh.
    async fn pause(&mut self) {
        self.skipped.is_pausing.store(true, Ordering::Relaxed);
        self.skipped.add(self.current.take().map_or(0, |(_, _, left)| left.len()));
        self.discard_queued();
        sleep(PAUSE).await;
        self.discard_queued();
        self.skipped.is_pausing.store(false, Ordering::Relaxed);
        self.allowance.renew();
    }

    fn discard_queued(&mut self) {
        while let Ok((_, rows)) = self.batches.try_recv() {
            self.skipped.add(rows.len());
        }
    }

    fn load_batch(&mut self, node: NodeId, rows: Rows) {
        let Some(shown) = self.shown.get_mut(&node) else { return };
        let both =
            |all: Vec<u32>, more: Vec<u32>| all.into_iter().filter(|row| more.binary_search(row).is_ok()).collect();
        let left = shown.conditions.iter_mut().map(|condition| condition.select(&rows)).reduce(both);
        let left = left.unwrap_or_else(|| (0..rows.len() as u32).collect());
        let sample = self.sample;
        let passed = self.passed;
        self.passed += left.len() as u64;
        let left = (passed..).zip(left).filter(|(number, _)| number % sample == 0).map(|(_, row)| row);
        self.current = Some((node, rows, left.collect()));
    }
}

impl OutputWatch for ProbeReader {
    fn next(&mut self) -> Pending<'_, Option<LogItem>> {
        Box::pin(async {
            loop {
                if let Some(told) = self.missed_report() {
                    return Some(told);
                }
                if self.current.as_ref().is_none_or(|(_, _, left)| left.is_empty()) {
                    if self.batches.is_empty() {
                        sleep(IDLE_SLEEP).await;
                    }
                    let (node, rows) = self.batches.recv().await?;
                    self.load_batch(node, rows);
                } else if !self.allowance.take() {
                    self.pause().await;
                } else if let Some(shown) = self.next_record() {
                    return Some(shown);
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_dataflow::batch::EventTypes;
    use rarog_dataflow::column::from_values;
    use rarog_lang::value::Value;

    fn plan() -> Plan {
        let text = "event Reading:\n    t: int\nstream Hot = Reading\n    .where(t > 5)\n    .emit(t)\n";
        compile(text, &CompileOptions::default()).plan.expect("it compiles")
    }

    fn rows(from: i64, to: i64) -> Rows {
        let count = (to - from) as usize;
        Rows {
            pos: Arc::new((0..count as u64).collect()),
            time: Arc::new(vec![0; count]),
            event: EventTypes::One("Reading".into()),
            columns: vec![from_values((from..to).map(Value::Int).collect())],
            whole: None,
            released: None,
            rank: None,
            tags: None,
        }
    }

    fn filter(stream: Option<&str>, condition: Option<&str>, sample: Option<u64>) -> RecordFilter {
        RecordFilter {
            stream: stream.map(String::from),
            condition: condition.map(String::from),
            sample,
            ..RecordFilter::default()
        }
    }

    fn watcher(filter: &RecordFilter) -> (ProbeReader, Probe) {
        let plan = plan();
        let ids = nodes(&plan, filter.stream.as_deref()).expect("there is such a stream");
        let layout = &plan.layouts[plan.nodes[ids[0] as usize].layout as usize];
        let conditions =
            filter.condition.as_deref().map_or(Vec::new(), |text| conditions(text, layout).expect("right"));
        let shown =
            BTreeMap::from([(ids[0], NodeDisplay { encoder: ResultEncoder::of_node(&plan, ids[0]), conditions })]);
        let (batches, receiver) = channel(BEHIND_LIMIT);
        let skipped = Arc::<SkippedRecords>::default();
        let probe = Probe { nodes: ids, batches, skipped: skipped.clone() };
        (ProbeReader::new(receiver, skipped, shown, filter), probe)
    }

    fn t_of(line: &str) -> i64 {
        let record: serde_json::Value = serde_json::from_str(line).expect("a line of JSON Lines");
        record["data"]["t"].as_i64().expect("a number")
    }

    #[tokio::test]
    async fn filters_samples_and_counts_overflow() {
        let (mut watcher, probe) = watcher(&filter(None, Some("t >= 4 and t != 6"), Some(2)));
        let node = probe.nodes[0];
        for _ in 0..BEHIND_LIMIT + 2 {
            probe.observe(node, &rows(0, 10));
            probe.observe(node + 1, &rows(0, 10));
        }
        drop(probe);
        assert_eq!(watcher.next().await, Some(LogItem::Missed(20)));
        let mut seen = Vec::new();
        while let Some(LogItem::Line(line)) = watcher.next().await {
            seen.push(t_of(&line));
        }
        assert_eq!(seen[..4], [4, 7, 9, 5], "every second one of 4 5 7 8 9 4 5 …");
        assert_eq!(seen.len(), 5 * BEHIND_LIMIT / 2);
    }

    #[tokio::test]
    async fn records_over_rate_limit_are_counted() {
        let (mut watcher, probe) = watcher(&filter(None, None, None));
        let all = 3 * SHOWN_PER_SECOND as i64;
        probe.observe(probe.nodes[0], &rows(0, all));
        let mut shown = 0;
        let mut missed = 0;
        while shown + missed < all {
            match watcher.next().await {
                Some(LogItem::Line(_)) => shown += 1,
                Some(LogItem::Missed(count)) => missed += count as i64,
                other => panic!("{other:?}"),
            }
        }
        assert!(shown >= SHOWN_PER_SECOND as i64 && missed > 0, "{shown} shown, {missed} missed");
        probe.observe(probe.nodes[0], &rows(7, 8));
        let Some(LogItem::Line(next)) = watcher.next().await else { panic!("what comes later is shown") };
        assert_eq!(t_of(&next), 7);
    }

    #[tokio::test]
    async fn reader_can_lower_rate_limit() {
        let (mut watcher, probe) = watcher(&RecordFilter { per_second: Some(2), ..RecordFilter::default() });
        probe.observe(probe.nodes[0], &rows(0, 1000));
        let mut shown = 0;
        let missed = loop {
            match watcher.next().await {
                Some(LogItem::Line(_)) => shown += 1,
                Some(LogItem::Missed(count)) => break count,
                other => panic!("{other:?}"),
            }
        };
        assert!((2..100).contains(&shown) && shown + missed == 1000, "{shown} shown, {missed} missed");
    }

    #[test]
    fn invalid_requests_list_alternatives() {
        let plan = plan();
        let gauges = Gauges::default();
        for (filter, expected) in [
            (filter(Some("Hto"), None, None), "it has Hot, Reading"),
            (RecordFilter { operator: Some(99), ..RecordFilter::default() }, "no operator 99"),
            (filter(None, Some("x > 1"), None), "x is not a field"),
            (filter(None, Some("t >"), None), "cannot be used: it is not complete"),
            (filter(None, Some("t == hot"), None), "a string needs quotes, as in \"hot\""),
            (filter(None, Some("t > 1).limit(3"), None), "cannot be used"),
        ] {
            let message = attach(&plan, &gauges, &filter).err().unwrap_or_default();
            assert!(message.contains(expected), "{filter:?}: {message}");
        }
    }
}
