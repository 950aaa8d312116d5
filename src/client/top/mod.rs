//! `rarog top`: ranks pipelines by throughput, resource usage or lag.

mod view;

use super::call::ClusterClient;
use super::keys::KeyInput;
use super::rates::{RateSampler, growth};
use super::show::watch_with_keys;
use super::spread::{self, SpreadRates};
use crate::args::{SortOrder, TopArgs};
use crate::failure::Failure;
use crate::terminal::{Document, Style, print, table};
use rarog_api::types::{CheckpointView, ClusterTopology, FlowCounters, FlowList, PartitionLag, SilentWorker};
use rarog_api::units::{percent, short, size, span};
use rarog_runtime::support::reporter::on_one_line;
use serde::Serialize;
use std::cell::RefCell;
use view::View;

#[derive(Serialize)]
struct Top {
    pipelines: Vec<TopRow>,
    /// All rows, before filtering.
    #[serde(skip)]
    all: Vec<TopRow>,
    /// The keyboard help line.
    #[serde(skip)]
    keys: String,
    /// Workers that did not answer, and why.
    silent_workers: Vec<SilentWorker>,
}

#[derive(Clone, Serialize)]
struct TopRow {
    pipeline: String,
    worker: Option<String>,
    events_in_per_second: f64,
    events_out_per_second: f64,
    /// CPU usage in cores.
    cpu: f64,
    state_bytes: Option<u64>,
    /// The latest checkpoint, from which the next placement would resume.
    checkpoint: Option<CheckpointView>,
    watermark_lag_ms: Option<i64>,
    dead_letters: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions: Vec<PartitionLag>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<SpreadRates>,
}

/// Shows the matching pipelines once, or until Ctrl-C.
pub fn top(args: &TopArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let path = if client.targets_worker() { "/api/v1/flows" } else { "/api/v1/cluster/flows" };
    let sampler = RateSampler::new(args.every);
    let is_once = args.once || args.json;
    let only = args.only.clone().unwrap_or_default();
    let view = RefCell::new(View::new(args.sort, only, !is_once && KeyInput::is_available()));
    let read = || {
        let (before, now) = sampler.next(|| client.get::<FlowList>(path))?;
        let topology = if client.targets_worker() {
            ClusterTopology::default()
        } else {
            client.get("/api/v1/cluster/topology")?
        };
        let all = now.pipelines.iter().map(|now| line(&before.pipelines, now, checkpoint(&topology, now))).collect();
        let silent_workers = now.silent_workers.unwrap_or_default();
        let mut top = Top { all, silent_workers, pipelines: Vec::new(), keys: String::new() };
        top.apply_view(&view.borrow());
        Ok(top)
    };
    if is_once {
        print(&read()?, args.json);
        return Ok(());
    }
    let press = |key, top: &mut Top| {
        let is_known = view.borrow_mut().press(key);
        top.apply_view(&view.borrow());
        is_known
    };
    watch_with_keys(false, args.every, read, press).map(drop)
}

/// The last checkpoint of a pipeline, as the cluster knows it.
fn checkpoint(topology: &ClusterTopology, flow: &FlowCounters) -> Option<CheckpointView> {
    let group = topology.groups.iter().find(|group| Some(&group.group_name) == flow.group_name.as_ref())?;
    // The workers of a pipeline with a partition key are listed like replicas.
    let names = [flow.pipeline_name.clone(), format!("{}#0", flow.pipeline_name)];
    group.pipelines.iter().find(|it| names.contains(&it.name))?.checkpoint.clone()
}

fn line(before: &[FlowCounters], now: &FlowCounters, checkpoint: Option<CheckpointView>) -> TopRow {
    // A migration resets the counters.
    let is_same = |of: &&FlowCounters| of.pipeline_id == now.pipeline_id && of.worker_id == now.worker_id;
    let before = before.iter().find(is_same).unwrap_or(now);
    let passed_ns = growth(before.at_ns, now.at_ns).max(1.0);
    let per_second = |counter: fn(&FlowCounters) -> u64| growth(counter(before), counter(now)) / passed_ns * 1e9;
    let name = &now.pipeline_name;
    TopRow {
        pipeline: now.group_name.as_ref().map_or_else(|| name.clone(), |group| format!("{group}/{name}")),
        worker: now.worker_id.clone(),
        events_in_per_second: per_second(|it| it.events_in),
        events_out_per_second: per_second(|it| it.events_out),
        cpu: per_second(|it| it.processing_time_ns) / 1e9,
        state_bytes: now.state_bytes,
        checkpoint,
        watermark_lag_ms: now.lag_ms,
        dead_letters: now.dead_letters,
        partitions: now.partitions.clone(),
        spread: now.spread.as_ref().map(|now| SpreadRates::between(before.spread.as_ref(), now, passed_ns)),
    }
}

impl TopRow {
    fn rank(&self, order: SortOrder) -> f64 {
        match order {
            SortOrder::Events => self.events_in_per_second,
            SortOrder::Cpu => self.cpu,
            SortOrder::State => self.state_bytes.map_or(-1.0, |bytes| bytes as f64),
            SortOrder::Lag => self.watermark_lag_ms.map_or(f64::NEG_INFINITY, |ms| ms as f64),
            SortOrder::Dead => self.dead_letters as f64,
        }
    }
}

impl Top {
    /// Lists the partitions with the largest lag.
    fn partitions(&self) -> String {
        const SHOWN: usize = 16;
        let mut all: Vec<_> =
            self.pipelines.iter().flat_map(|row| row.partitions.iter().map(move |of| (row, of))).collect();
        if all.is_empty() {
            return String::new();
        }
        all.sort_by_key(|(_, partition)| std::cmp::Reverse(partition.lag));
        let row = |(row, of): &(&TopRow, &PartitionLag)| {
            let topic = on_one_line(&of.topic).into_owned();
            [row.pipeline.clone(), topic, of.partition.to_string(), of.offset.to_string(), of.lag.to_string()]
        };
        let rows: Vec<_> = all.iter().take(SHOWN).map(row).collect();
        let more =
            (all.len() > SHOWN).then(|| format!("and {} more partitions; --json shows all\n", all.len() - SHOWN));
        format!("\n{}{}", table(["PIPELINE", "TOPIC", "PARTITION", "OFFSET", "LAG"], &rows), more.unwrap_or_default())
    }

    fn apply_view(&mut self, view: &View) {
        self.pipelines = self.all.iter().filter(|it| it.pipeline.contains(&view.only)).cloned().collect();
        let rank = |line: &TopRow| line.rank(view.order);
        self.pipelines.sort_by(|a, b| rank(b).total_cmp(&rank(a)).then(a.pipeline.cmp(&b.pipeline)));
        self.keys = view.line();
    }
}

impl Document for Top {
    const SCHEMA: &'static str = "rarog.top/1";

    fn text(&self, style: Style) -> String {
        let row = |it: &TopRow| {
            let dead = if it.dead_letters > 0 { style.warning(&it.dead_letters.to_string()) } else { "0".into() };
            let worker = it.worker.clone().unwrap_or_else(|| "-".into());
            let rate_in = short(it.events_in_per_second);
            let rate_out = short(it.events_out_per_second);
            let state = size(it.state_bytes);
            let lag = span(it.watermark_lag_ms);
            let (saved, restore) = it.checkpoint.as_ref().map_or((None, None), |of| (Some(of.age_ms), of.restore));
            let saved = span(saved.and_then(|ms| i64::try_from(ms).ok()));
            let restore = span(restore.map(|restore| (restore.seconds * 1e3).round() as i64));
            [it.pipeline.clone(), worker, rate_in, rate_out, percent(it.cpu), state, saved, restore, lag, dead]
        };
        let rows: Vec<_> = self.pipelines.iter().map(row).collect();
        let silent = self
            .silent_workers
            .iter()
            .map(|it| format!("worker {} does not answer: {}\n", style.bad(&it.worker_id), it.reason));
        self.keys.clone()
            + &table(
                ["PIPELINE", "WORKER", "IN/s", "OUT/s", "CPU", "STATE", "SAVED", "RESTORE", "BEHIND", "DEAD"],
                &rows,
            )
            + &spread::text(self.pipelines.iter().filter_map(|row| Some((&*row.pipeline, row.spread.as_ref()?))))
            + &self.partitions()
            + &silent.collect::<String>()
    }
}
