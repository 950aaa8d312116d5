//! The demo's live and final report, as text or JSON.

use super::account::{BUCKET, DeliveryAccount, PIPELINES, bucket};
use super::stage::name;
use super::timeline::{COLUMNS, Timeline};
use crate::terminal::{Document, Style, table};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Number of buckets shown before a fault in its detail view.
const BEFORE: usize = 10;

/// A killed process.
#[derive(Clone, Debug, Serialize)]
pub struct Fault {
    victim: String,
    role: &'static str,
    /// Time since the traffic started.
    at_ms: u64,
    /// Time until the failure was detected.
    pub seen_after_ms: Option<u64>,
    /// Time until another process took over.
    pub healed_after_ms: Option<u64>,
    /// The longest gap in any pipeline's output.
    longest_pause_ms: u64,
    /// The pipeline with that gap.
    pipeline: String,
}

impl Fault {
    pub fn new(victim: &str, role: &'static str, at_ms: u64) -> Fault {
        Fault {
            victim: victim.into(),
            role,
            at_ms,
            seen_after_ms: None,
            healed_after_ms: None,
            longest_pause_ms: 0,
            pipeline: String::new(),
        }
    }

    /// Describes the fault in one sentence.
    pub fn describe(&self) -> String {
        format!("{}, {}, is killed at {}", self.victim, self.role, seconds(self.at_ms))
    }
}

#[derive(Debug, Serialize)]
struct PipelineAccount {
    name: String,
    worker: Option<String>,
    outputs_due: u64,
    outputs: u64,
    lost: u64,
    repeated: u64,
    /// Outputs received per time bucket.
    #[serde(skip)]
    beats: Vec<u32>,
}

#[derive(Debug, Serialize)]
pub struct DemoReport {
    ms: u64,
    readings: u64,
    outputs_due: u64,
    /// Distinct outputs.
    pub outputs: u64,
    lost: u64,
    repeated: u64,
    /// Outputs that match no reading.
    invented: u64,
    pipelines: Vec<PipelineAccount>,
    pub faults: Vec<Fault>,
    /// Time buckets per chart column.
    #[serde(skip)]
    per_column: usize,
    #[serde(skip)]
    is_over: bool,
}

impl DemoReport {
    /// Builds a report. Until `is_over`, missing outputs count as in flight rather than lost.
    pub fn new(
        account: &DeliveryAccount,
        faults: &[Fault],
        places: &BTreeMap<String, String>,
        elapsed: Duration,
        time: Duration,
        is_over: bool,
    ) -> DemoReport {
        let rows = account.rows.iter().enumerate().map(|(index, row)| PipelineAccount {
            name: name(index),
            worker: places.get(&name(index)).cloned(),
            outputs_due: row.due,
            outputs: row.received,
            lost: if is_over { row.due - row.received } else { 0 },
            repeated: row.repeated,
            beats: row.buckets.clone(),
        });
        let pipelines: Vec<PipelineAccount> = rows.collect();
        let sum = |of: fn(&PipelineAccount) -> u64| pipelines.iter().map(of).sum();
        let faults = faults.iter().zip(&account.pauses);
        let faults = faults.map(|(fault, pause)| Fault {
            longest_pause_ms: pause.length.as_millis() as u64,
            pipeline: name(pause.pipeline),
            ..fault.clone()
        });
        DemoReport {
            ms: elapsed.as_millis() as u64,
            readings: account.published(),
            outputs_due: sum(|it| it.outputs_due),
            outputs: sum(|it| it.outputs),
            lost: sum(|it| it.lost),
            repeated: sum(|it| it.repeated),
            invented: account.spurious,
            faults: faults.collect(),
            pipelines,
            per_column: bucket(time).div_ceil(COLUMNS).max(1),
            is_over,
        }
    }

    fn strip<'b>(&self, beats: &'b [u32]) -> Timeline<'b> {
        let over = bucket(Duration::from_millis(self.ms));
        let usual = self.readings as f64 / 2.0 / PIPELINES as f64 / over.max(1) as f64;
        let from = over.saturating_sub(COLUMNS * self.per_column);
        // Align to column boundaries, so that columns stay stable as the chart scrolls.
        Timeline {
            buckets: beats,
            usual,
            completed: over,
            from: from - from % self.per_column,
            per_column: self.per_column,
        }
    }

    /// The numbers of the faults, below the columns in which they happened.
    fn marks(&self, style: Style) -> String {
        let from = self.strip(&[]).from;
        let column = |fault: &Fault| {
            let beat = bucket(Duration::from_millis(fault.at_ms));
            beat.checked_sub(from).map(|since| since / self.per_column)
        };
        let columns: Vec<_> = self.faults.iter().map(column).collect();
        let mark = |at: usize| columns.iter().position(|column| *column == Some(at));
        let mark = |at: usize| mark(at).map_or(" ".into(), |index| style.bad(&(index + 1).to_string()));
        (0..COLUMNS).map(mark).collect()
    }

    /// Draws the output of the pipeline that a fault delayed most, around the time of the fault.
    fn fault_detail(&self, fault: &Fault, style: Style) -> String {
        let pipeline = self.pipelines.iter().find(|pipeline| pipeline.name == fault.pipeline);
        let strip = self.strip(pipeline.map_or(&[], |pipeline| &pipeline.beats));
        let from = bucket(Duration::from_millis(fault.at_ms)).saturating_sub(BEFORE);
        Timeline { from, per_column: 1, ..strip }.draw(style)
    }

    fn pipelines_table(&self, style: Style) -> String {
        let row = |it: &PipelineAccount| {
            let worker = it.worker.clone().unwrap_or_else(|| "-".into());
            let outputs = it.outputs.to_string();
            [it.name.clone(), self.strip(&it.beats).draw(style), worker, outputs, it.repeated.to_string()]
        };
        let mut rows: Vec<_> = self.pipelines.iter().map(row).collect();
        rows.push([String::new(), self.marks(style), String::new(), String::new(), String::new()]);
        let outputs = format!("OUTPUTS, EVERY {} ms", self.per_column * BUCKET.as_millis() as usize);
        table(["PIPELINE", &outputs, "WORKER", "OUTPUTS", "REPEATED"], &rows)
    }

    /// Formats the fault table and a blank line, or nothing if there are no faults.
    fn faults_table(&self, style: Style) -> String {
        if self.faults.is_empty() {
            return String::new();
        }
        let after = |ms: Option<u64>| ms.map_or_else(|| "-".into(), |ms| format!("{ms} ms"));
        let row = |(index, it): (usize, &Fault)| {
            // Pad to the width of the pipeline names, so that the charts line up.
            let victim = format!("{} {:2$}", style.bad(&(index + 1).to_string()), it.victim, name(0).len() - 2);
            let pause = after(Some(it.longest_pause_ms));
            [victim, self.fault_detail(it, style), after(it.seen_after_ms), after(it.healed_after_ms), pause]
        };
        let rows: Vec<_> = self.faults.iter().enumerate().map(row).collect();
        let around = format!("OUTPUTS AROUND THAT TIME, EVERY {} ms", BUCKET.as_millis());
        table(["KILLED", &around, "SEEN IN", "HEALED IN", "PAUSE"], &rows) + "\n"
    }

    fn verdict(&self, style: Style) -> String {
        let missing = self.outputs_due - self.outputs;
        let missing = match (self.is_over, missing) {
            (false, _) => format!("{missing} in flight"),
            (true, 0) => style.good("0 lost"),
            (true, _) => style.bad(&format!("{missing} lost")),
        };
        let invented = match self.invented {
            0 => String::new(),
            count => style.bad(&format!(", {count} that match no reading")),
        };
        format!(
            "{} readings in, {} of {} outputs out, {missing}, {} repeated{invented}\n",
            self.readings, self.outputs, self.outputs_due, self.repeated
        )
    }
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1e3)
}

impl Document for DemoReport {
    const SCHEMA: &'static str = "rarog.demo-cluster/1";

    fn text(&self, style: Style) -> String {
        let head = style.strong("3 coordinators, 4 workers, one broker: a worker is killed, then the leader");
        let tables = self.pipelines_table(style) + "\n" + &self.faults_table(style);
        format!("{head}  {}\n\n{tables}{}", seconds(self.ms), self.verdict(style))
    }

    fn is_healthy(&self) -> bool {
        self.lost + self.invented == 0
    }
}

#[cfg(test)]
mod tests {
    use super::super::account::is_hot;
    use super::*;
    use serde_json::json;

    fn report(is_over: bool) -> DemoReport {
        let ms = Duration::from_millis;
        let mut account = DeliveryAccount::default();
        for number in 0..4000 {
            account.publish(ms(number));
        }
        // Pipeline 1 emits nothing for 200 ms, and readings 3996 and 3999 never arrive.
        for number in (0..3996).filter(|number| is_hot(*number)) {
            if number == 1000 {
                account.record_fault();
            }
            let is_held = number % 4 == 0 && (1000..1200).contains(&number);
            account.arrive(Some(number), ms(if is_held { 1200 } else { number }));
        }
        let faults = [Fault { seen_after_ms: Some(3), ..Fault::new("worker-2", "a worker", 1000) }];
        let places = BTreeMap::from([(name(0), "worker-4".to_owned())]);
        DemoReport::new(&account, &faults, &places, ms(4000), ms(10_000), is_over)
    }

    #[test]
    fn fault_has_marker_and_detail_chart() {
        let text = report(false).text(Style::default());
        let line = |start: &str| text.lines().find(|line| line.starts_with(start)).unwrap_or_else(|| panic!("{text}"));
        assert!(
            line("sensor_filter_1").contains("▄▄▄▄▄▁█▄▄") && line("sensor_filter_1").contains("worker-4"),
            "{text}"
        );
        assert!(!line("sensor_filter_2").contains('▁'), "{text}");
        let column = |text: &str, c: char| text.chars().position(|of| of == c);
        assert_eq!(column(line("  "), '1'), column(line("sensor_filter_1"), '▁'), "{text}");
        let closely = line("1 worker-2");
        assert!(closely.contains("▁▁▁▁▁▁▁▁▁▁█") && closely.contains("  3 ms  "), "{text}");
        assert!(text.ends_with(" in flight, 0 repeated\n"), "{text}");
    }

    #[test]
    fn missing_outputs_count_as_lost_at_end() {
        assert!(report(false).is_healthy());
        let over = report(true);
        assert!(!over.is_healthy() && over.text(Style::default()).contains("2 lost"));
        let over = over.json();
        assert_eq!((&over["lost"], &over["schema"]), (&json!(2), &json!("rarog.demo-cluster/1")), "{over}");
    }
}
