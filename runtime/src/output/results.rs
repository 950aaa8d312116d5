//! Counts results and writes them to stdout as whole lines, in the order of the records that caused them.

use crate::support::reporter::is_invisible;
use crate::support::stop::Stop;
use rarog_dataflow::batch::{EventTypes, Rows};
use rarog_dataflow::encode::ResultEncoder;
use rarog_dataflow::encode::csv::{CsvEncoder, CsvTable};
use rarog_dataflow::rt::outputs_in_order;
use rarog_dataflow::run::{CompletedChunk, OutputRows};
use rarog_plan::plan::Plan;
use rarog_plan::value::text::write_time;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The format of results on standard output.
#[derive(Clone, Debug)]
pub enum ResultFormat {
    /// One JSON object per line.
    Jsonl,
    Pretty,
    /// One CSV table for all outputs.
    Csv(Arc<ResultTable>),
    /// Results are only counted.
    None,
    /// Results are passed on instead, and their [causes](rarog_dataflow::batch::Chunk::cause_of) are known.
    Observed(Arc<dyn ResultObserver>),
}

pub trait ResultObserver: Debug + Send + Sync {
    /// Called for each chunk, and may block. `encoders` are those of the nodes that have results.
    fn completed(&self, completed: &CompletedChunk, encoders: &[Option<ResultEncoder>]);
}

/// The CSV table that the pipelines of a run share.
#[derive(Debug)]
pub struct ResultTable {
    table: CsvTable,
    /// Whether this run or an earlier one has written the header.
    has_header: AtomicBool,
}

impl ResultTable {
    /// Creates the table for the outputs of these plans.
    pub fn new<'p>(plans: impl IntoIterator<Item = &'p Plan>) -> ResultTable {
        let layouts = plans.into_iter().flat_map(|plan| {
            let outputs = plan.nodes.iter().filter(|node| node.op.emits_results());
            outputs.map(|node| &plan.layouts[node.layout as usize])
        });
        ResultTable { table: CsvTable::new(layouts), has_header: AtomicBool::new(false) }
    }

    /// Called when a pipeline starts. The first one writes the header, unless it `continues` a table. A write error
    /// surfaces with the next results.
    pub fn begin(&self, continues: bool) {
        if !self.has_header.swap(true, Ordering::AcqRel) && !continues {
            let mut header = Vec::new();
            self.table.header(&mut header);
            let mut out = io::stdout().lock();
            _ = out.write_all(&header).and_then(|()| out.flush());
        }
    }
}

impl ResultFormat {
    /// Returns whether results are only counted.
    pub fn is_none(&self) -> bool {
        matches!(self, ResultFormat::None)
    }

    pub fn is_observed(&self) -> bool {
        matches!(self, ResultFormat::Observed(_))
    }

    /// Called when a pipeline starts; `continues` is true if it resumes the same program from a checkpoint.
    pub fn begin(&self, continues: bool) {
        if let ResultFormat::Csv(table) = self {
            table.begin(continues);
        }
    }
}

/// The buffer size at which results are flushed.
const WRITE_BYTES: usize = 64 * 1024;

/// Writes and counts the results of one pipeline.
pub struct Results {
    format: ResultFormat,
    /// Indexed by node. Set for the nodes that produce results.
    encoders: Vec<Option<ResultEncoder>>,
    /// Likewise, once a node has had a result as CSV.
    csv_encoders: Vec<Option<CsvEncoder>>,
    buffer: Vec<u8>,
    /// Whether stdout is a terminal.
    on_terminal: bool,
    written: BTreeMap<Arc<str>, u64>,
    plan: Arc<Plan>,
    stop: Arc<Stop>,
    failure: Option<String>,
}

impl Results {
    /// A closed pipe or a full disk triggers `stop`.
    pub fn new(plan: &Arc<Plan>, format: ResultFormat, stop: Arc<Stop>) -> Results {
        let encoders = ResultEncoder::of_nodes(plan);
        let outputs = (0..).zip(&encoders).filter(|(_, encoder)| encoder.is_some());
        // Event types without any output are listed with a count of zero.
        let written = outputs.filter_map(|(node, _)| Some((plan.event_of(node)?.clone(), 0))).collect();
        Results {
            format,
            csv_encoders: vec![None; encoders.len()],
            encoders,
            buffer: Vec::new(),
            on_terminal: io::stdout().is_terminal(),
            written,
            plan: plan.clone(),
            stop,
            failure: None,
        }
    }

    /// Processes the results of a completed chunk.
    pub fn take(&mut self, completed: &CompletedChunk) {
        let is_output = |output: &&OutputRows| self.encoders[output.node as usize].is_some();
        let outputs: Vec<&OutputRows> = completed.outputs.iter().filter(is_output).collect();
        for output in &outputs {
            count(&mut self.written, &output.rows);
        }
        match &self.format {
            ResultFormat::None => return,
            ResultFormat::Observed(observer) => return observer.completed(completed, &self.encoders),
            _ => {}
        }
        match outputs[..] {
            [] => return,
            [output] => {
                for row in 0..output.rows.len() {
                    self.write(output, row);
                }
            }
            _ => {
                for (index, row) in outputs_in_order(&self.plan, &outputs) {
                    self.write(outputs[index], row);
                }
            }
        }
        self.flush();
    }

    fn write(&mut self, output: &OutputRows, row: usize) {
        let Some(encoder) = &self.encoders[output.node as usize] else { return };
        match &self.format {
            ResultFormat::None | ResultFormat::Observed(_) => {}
            ResultFormat::Jsonl => encoder.jsonl(&mut self.buffer, &output.rows, row),
            ResultFormat::Pretty => pretty(&mut self.buffer, encoder, &output.rows, row),
            ResultFormat::Csv(table) => {
                let node = output.node as usize;
                let new = || table.table.encoder(&self.plan.layouts[self.plan.nodes[node].layout as usize]);
                self.csv_encoders[node].get_or_insert_with(new).row(&mut self.buffer, &output.rows, row);
            }
        }
        if self.buffer.len() >= WRITE_BYTES {
            self.flush();
        }
    }

    /// Flushes buffered results.
    pub fn flush(&mut self) {
        let mut out = io::stdout().lock();
        let shown = if self.on_terminal { escape_for_terminal(&self.buffer) } else { (&self.buffer).into() };
        let written = out.write_all(&shown).and_then(|()| out.flush());
        self.buffer.clear();
        let Err(error) = written else { return };
        self.format = ResultFormat::None;
        // The reader closed the pipe, which ends the run without an error.
        if error.kind() == ErrorKind::BrokenPipe {
            self.stop.reader_has_gone();
        } else {
            self.failure.get_or_insert(format!("cannot write results to standard output: {error}"));
            self.stop.request();
        }
    }

    /// Returns the write error, if any.
    pub fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    /// Returns the number of results by event type.
    pub fn written(&self) -> &BTreeMap<Arc<str>, u64> {
        &self.written
    }
}

/// Replaces control and formatting characters with JSON escapes, so that results are safe to show on a terminal.
fn escape_for_terminal(results: &[u8]) -> Cow<'_, [u8]> {
    let is_escaped = |character: char| !matches!(character, '\n' | '\t') && is_invisible(character);
    let text = String::from_utf8_lossy(results);
    if !text.contains(is_escaped) {
        return results.into();
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if is_escaped(character) {
            for unit in character.encode_utf16(&mut [0; 2]).iter() {
                shown += &format!("\\u{unit:04x}");
            }
        } else {
            shown.push(character)
        }
    }
    shown.into_bytes().into()
}

fn count(written: &mut BTreeMap<Arc<str>, u64>, rows: &Rows) {
    let mut add = |event: &Arc<str>, count: usize| match written.get_mut(event) {
        Some(sum) => *sum += count as u64,
        None => _ = written.insert(event.clone(), count as u64),
    };
    match &rows.event {
        EventTypes::One(event) => add(event, rows.len()),
        EventTypes::Each(events) => {
            for event in events.iter() {
                add(event, 1);
            }
        }
    }
}

/// `2026-01-01T08:00:35Z  Hot  sensor: "s1", fahrenheit: 142.7`
fn pretty(out: &mut Vec<u8>, encoder: &ResultEncoder, rows: &Rows, row: usize) {
    let mut time = String::new();
    write_time(&mut time, rows.time[row]);
    out.extend_from_slice(format!("{time}  {}  ", rows.event.get(row)).as_bytes());
    encoder.record.record(out, rows, row);
    encoder.payload(out, b"  ", rows, row);
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        let shown =
            |text: &str| String::from_utf8(escape_for_terminal(text.as_bytes()).into_owned()).expect("valid UTF-8");
        assert_eq!(shown("{\"a\":\"é\\u001b\"}\n"), "{\"a\":\"é\\u001b\"}\n");
        assert_eq!(shown("\u{9b}2J\u{202e}x\n"), "\\u009b2J\\u202ex\n");
    }
}
