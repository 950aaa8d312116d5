//! Side inputs of a run on a file: table rows, which are loaded before all events, and `.enrich` responses.
//!
//! A table reads its `--table` file, falling back to recorded rows and then to its declared files. Invariant: these
//! rows advance no clock, so they never make an event late.

use super::{FileInputs, MemoryInput};
use crate::reader::table_text::TableText;
use crate::reader::text_format;
use crate::recording::{RecordedNotes, has_notes};
use crate::run::enrichment::Enrichment;
use crate::run::report::RunContext;
use crate::support::error::{InputError, PipelineError, WiringError};
use crate::support::reporter::Reporter;
use crate::wiring::filled_in::resolve_secrets;
use crate::wiring::tables::{RequestEndpoint, poll_setup, request_endpoint};
use rarog_connectors::text::LineFormat;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedChunk, Decoder};
use rarog_dataflow::table::TIMELESS;
use rarog_dataflow::table::fetched::{ReplayedFetches, TableFetchers};
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::{NodeId, Op, Plan, Subscription};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The sources of table rows and `.enrich` responses for a run on a file.
pub struct SideInputs<'s> {
    pub plan: &'s Plan,
    /// The input, if it is an `.evt` file.
    pub recording: Option<&'s Path>,
    pub inputs: &'s FileInputs,
    /// Tables that have a state are not read again.
    pub has_state: &'s dyn Fn(NodeId) -> bool,
    pub context: &'s RunContext,
}

/// The table files that are still to be read.
#[derive(Default)]
pub struct TableFiles(VecDeque<TableFile>);

struct TableFile {
    name: String,
    text: TableText,
    is_recorded: bool,
}

impl SideInputs<'_> {
    /// Opens the table files and the `.enrich` clients.
    pub fn open(&self) -> Result<(TableFiles, Enrichment, TableFetchers), PipelineError> {
        if !has_notes(self.plan) {
            return Ok(Default::default());
        }
        let mut notes =
            self.recording.map(|path| RecordedNotes::read(path, self.plan)).transpose()?.unwrap_or_default();
        let mut texts = TableFiles::default();
        let decoder = Arc::new(Decoder::new(self.plan));
        for (node, name, _) in self.plan.tables().filter(|(node, ..)| !(self.has_state)(*node)) {
            let opened = self.open_table(node, name, notes.tables.remove(&node), &decoder);
            texts.0.extend(
                opened.map_err(|error| self.context.secrets.redact(error).labelled(&format!("table {name}: ")))?,
            );
        }
        let needs_client = |node: &NodeId| {
            matches!(self.plan.nodes[*node as usize].op, Op::Enrich(_))
                && !notes.answers.contains_key(node)
                && self.inputs.program_folder.is_some()
                && !self.inputs.is_offline
        };
        let ends: Result<Vec<_>, WiringError> =
            (0..).take(self.plan.nodes.len()).filter(needs_client).map(|node| self.server(node)).collect();
        let enrichment = Enrichment::open(
            self.plan,
            ends.map_err(|error| self.context.secrets.redact(error))?,
            self.context,
            &Arc::default(),
        )?;
        let mut fetches = self.recorded_fetches(notes.found, &decoder)?;
        for (table, now, reason) in notes.unfetched {
            fetches.entry(table).or_default().add(Some(now), Err(reason));
        }
        Ok((texts, enrichment.with_recorded(notes.answers), ReplayedFetches::into_fetchers(fetches)))
    }

    fn recorded_fetches(
        &self,
        mut found: BTreeMap<(NodeId, i64), Vec<u8>>,
        decoder: &Arc<Decoder>,
    ) -> Result<BTreeMap<NodeId, ReplayedFetches>, InputError> {
        let mut fetches: BTreeMap<NodeId, ReplayedFetches> = BTreeMap::new();
        for (node, name, _) in self.plan.tables().filter(|(_, name, _)| !self.inputs.has_table(name)) {
            let Some(input) = self.plan.input_of_table(node) else { continue };
            let numbers: Vec<u32> = self.plan.subscriptions_of_table(node).map(|(number, _)| number).collect();
            let reading =
                Arc::new(decoder.readings().of_table(name, &self.plan.inputs[input as usize].event, &numbers));
            for ((_, now), lines) in found.range_mut((node, i64::MIN)..=(node, i64::MAX)) {
                let lines = Cursor::new(std::mem::take(lines));
                let text = TableText::new(lines, Some(TextFormat::Evt), decoder.clone(), reading.clone(), *now);
                let invalid = |error| InputError::Text { name: format!("the fetched rows of {name}"), error };
                let rows = text.into_rows(self.plan, node).map_err(invalid)?;
                let fetches = fetches.entry(node).or_default();
                // The chunks of a plain recording have no time.
                fetches.add(None, Ok(rows.clone()));
                fetches.add(Some(*now), Ok(rows));
            }
        }
        Ok(fetches)
    }

    /// Resolves the variables in a single-endpoint plan, so that those of other endpoints need not be set.
    fn resolve_variables(&self, end: Plan) -> Result<Plan, WiringError> {
        resolve_secrets(&self.context.secrets, &Plan { connectors: self.plan.connectors.clone(), ..end })
    }

    fn server(&self, node: NodeId) -> Result<RequestEndpoint, WiringError> {
        let alone =
            self.resolve_variables(Plan { nodes: vec![self.plan.nodes[node as usize].clone()], ..Plan::default() })?;
        Ok(RequestEndpoint { node, ..request_endpoint(&alone, 0).expect("it is an enrich")? })
    }

    fn open_table(
        &self,
        node: NodeId,
        name: &str,
        recorded: Option<Vec<u8>>,
        decoder: &Arc<Decoder>,
    ) -> Result<Vec<TableFile>, PipelineError> {
        let given = self.inputs.tables.iter().filter(|(table, _)| table == name);
        let (numbers, own): (Vec<u32>, Vec<&Subscription>) = self.plan.subscriptions_of_table(node).unzip();
        let mut paths: Vec<_> =
            given.map(|(_, path)| ((path.clone(), LineFormat::of_path(path)), &numbers[..])).collect();
        let Some(input) = self.plan.input_of_table(node) else {
            return if self.inputs.has_table(name) { Err(InputError::ComputedTable.into()) } else { Ok(Vec::new()) };
        };
        let event = &self.plan.inputs[input as usize].event;
        let reading = |numbers: &[u32]| Arc::new(decoder.readings().of_table(name, event, numbers));
        match recorded {
            _ if self.inputs.has_table(name) => {}
            Some(rows) => {
                let text = TableText::new(
                    Cursor::new(rows),
                    Some(TextFormat::Evt),
                    decoder.clone(),
                    reading(&numbers),
                    TIMELESS,
                );
                return Ok(vec![TableFile { name: format!("the recorded rows of {name}"), text, is_recorded: true }]);
            }
            None => {
                for (of, number) in own.into_iter().zip(numbers.chunks(1)) {
                    paths.extend(self.own_file(of)?.map(|file| (file, number)));
                }
            }
        }
        let open = |((path, format), numbers): ((PathBuf, Option<LineFormat>), &[u32])| {
            let file = File::open(&path).map_err(|error| InputError::TableFile {
                table: name.into(),
                path: path.clone(),
                error,
            })?;
            let text = TableText::new(file, format.map(text_format), decoder.clone(), reading(numbers), TIMELESS);
            let text = text.with_columns(self.inputs.dataset.columns(&path));
            Ok(TableFile { name: path.display().to_string(), text, is_recorded: false })
        };
        let in_memory = self.inputs.table_rows.iter().filter(|(table, _)| table == name).map(|(_, rows)| {
            let text = TableText::new(rows.text(), MemoryInput::FORMAT, decoder.clone(), reading(&numbers), TIMELESS);
            Ok(TableFile { name: rows.name.clone(), text: text.with_columns(rows.columns()), is_recorded: false })
        });
        paths.into_iter().map(open).chain(in_memory).collect()
    }

    /// Returns the file that a `.from` reads, if any.
    fn own_file(&self, of: &Subscription) -> Result<Option<(PathBuf, Option<LineFormat>)>, WiringError> {
        let is_file = &*self.plan.connectors[of.connector as usize].kind == "file";
        let Some(program_folder) = self.inputs.program_folder.as_deref().filter(|_| is_file) else { return Ok(None) };
        let alone = self.resolve_variables(Plan { subscriptions: vec![of.clone()], ..Plan::default() })?;
        let setup = poll_setup(&alone, &alone.subscriptions[0])?;
        Ok(setup.as_ref().and_then(|setup| setup.file()).map(|(path, format)| {
            let beside = program_folder.join(path);
            (if !path.exists() && beside.exists() { beside } else { path.into() }, format)
        }))
    }
}

impl TableFiles {
    /// Returns whether all files have been read.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the next rows as chunk `seq`, or `None` once all files have been read.
    pub(super) fn next_chunk(
        &mut self,
        seq: u64,
        reporter: Option<&Reporter>,
    ) -> Result<Option<DecodedChunk>, InputError> {
        while let Some(TableFile { name, text, is_recorded }) = self.0.front_mut() {
            let Some(part) = text.next_part().map_err(|error| InputError::Text { name: name.clone(), error })? else {
                self.0.pop_front();
                continue;
            };
            if let Some(reporter) = &reporter {
                for note in &text.notes(name) {
                    reporter.report(note);
                }
            }
            let mut decoded =
                text.decode(Chunk { seq, loading: true, restores: *is_recorded, ..Chunk::default() }, &part);
            decoded.chunk.stop_clocks();
            // Positions are reported as offsets into the main input, so move these into the message text.
            let dead = decoded.dead.iter_mut().map(|dead| (&mut dead.position, &mut dead.detail));
            for (position, text) in
                dead.chain(decoded.remarks.iter_mut().map(|remark| (&mut remark.position, &mut remark.text)))
            {
                let byte = position.take().map(|byte| format!(", byte {byte}")).unwrap_or_default();
                *text = format!("in {name}{byte}: {text}");
            }
            return Ok(Some(DecodedChunk { records: 0, ..decoded }));
        }
        Ok(None)
    }
}
