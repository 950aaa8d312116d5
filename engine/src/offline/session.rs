//! A session that also reads frames and table files.

use super::side_data::{ReaderNotes, SideData, no_rows, unsupplied_tables};
use crate::why::file::silent_context;
use crate::{Error, Output, Program, Session, SessionBuilder};
use rarog_dataflow::kernel::can_take_long;
use rarog_dataflow::rt::{Intake, PullResult};
use rarog_lang::plan::{Node, Op};
use rarog_runtime::run::replay::side_inputs::{SideInputs, TableFiles};
use rarog_runtime::run::replay::{MemoryContent, MemoryInput, MergedInputs, Replay, ReplayStart};
use rarog_runtime::support::stop::Stop;
use std::sync::Arc;

/// The most JSON of a quick push.
const QUICK_BYTES: usize = 4096;

pub struct OfflineSession {
    pub session: Session,
    program: Program,
    cancel: Arc<Stop>,
    /// Whether a single event can take long, or call a responder.
    can_take_long: bool,
}

impl OfflineSession {
    /// Starts a session and loads its tables. Restored tables do not read their own files again.
    pub fn start(program: &Program, mut builder: SessionBuilder, side: &SideData) -> Result<OfflineSession, Error> {
        let plan = program.plan();
        let inputs = side.inputs(plan)?;
        side.check_responders(plan, |_| false)?;
        builder.emptied = inputs.replaced_nodes(plan);
        let restored = builder.restored_nodes();
        builder.enricher = Some(side.enricher(plan.clone(), Box::new(drop)));
        let mut session = builder.start()?;
        session.has_checked_tables = true;
        // A table without a `.from` gets its rows from later events.
        let needs_rows = |node: &_| !restored.contains(node) && plan.subscriptions_of_table(*node).next().is_some();
        if let Some(table) = unsupplied_tables(plan, &inputs).into_iter().find(needs_rows) {
            return Err(no_rows(plan, table));
        }
        let has_state = |node| restored.contains(&node);
        let context = silent_context(&ReaderNotes::default().reporter());
        let side_inputs =
            SideInputs { plan, recording: None, inputs: &inputs, has_state: &has_state, context: &context };
        let (tables, ..) = side_inputs.open().map_err(Error::argument)?;
        let waits = |node: &Node| matches!(node.op, Op::Enrich(_) | Op::Timer { .. });
        let can_take_long = can_take_long(plan) || plan.nodes.iter().any(waits);
        let mut session =
            OfflineSession { session, program: program.clone(), cancel: side.cancel.clone(), can_take_long };
        session.read(Vec::new(), tables)?;
        Ok(session)
    }

    /// Returns what the start has produced, if no other call has been made.
    pub fn initial_output(&mut self) -> Result<Output, Error> {
        self.session.take_output()
    }

    /// Returns whether a push of these events needs no way to interrupt it.
    pub fn is_quick(&self, events: &[MemoryInput]) -> bool {
        let [MemoryInput { content: MemoryContent::JsonLines(lines), .. }] = events else { return false };
        !self.can_take_long && lines.len() <= QUICK_BYTES
    }

    /// Pushes inputs that are merged by event time.
    pub fn push(&mut self, events: Vec<MemoryInput>) -> Result<Output, Error> {
        if let [MemoryInput { content: MemoryContent::JsonLines(lines), .. }] = &events[..] {
            return self.session.push_json("", lines);
        }
        self.read(events, TableFiles::default())?;
        self.session.take_output()
    }

    fn read(&mut self, memory: Vec<MemoryInput>, tables: TableFiles) -> Result<(), Error> {
        let notes = ReaderNotes::default();
        let reporter = Some(notes.reporter());
        let cancel = self.cancel.clone();
        let mut from = ReplayStart { reporter, tables, keeps_time: true, cancel, ..ReplayStart::default() };
        let events = MergedInputs { memory, ..MergedInputs::default() };
        self.session.call(|input, thread| {
            from.position.time = input.times.carried;
            let replay = Replay::merged(&events, self.program.plan(), None, from).map_err(Error::argument)?;
            let mut has_effect = false;
            while let PullResult::Chunk(decode) = replay.pull() {
                let decoded = decode();
                if decoded.chunk.clocks.is_empty() && decoded.dead.is_empty() && decoded.advice.is_empty() {
                    continue;
                }
                if !decoded.chunk.loading {
                    input.pass(decoded.chunk.clocks.times()).map_err(Error::failed)?;
                }
                has_effect = true;
                thread.submit(decoded)?;
            }
            match replay.failure() {
                Some(failure) if has_effect => Err(Error::failed(failure)),
                Some(failure) => Err(Error::argument(failure)),
                None => {
                    input.times.carried = replay.last_time();
                    thread.output.messages.extend(notes.take());
                    Ok(())
                }
            }
        })
    }
}
