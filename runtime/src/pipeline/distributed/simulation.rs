//! The sequencer and the checkpoint assembly under random schedules and crashes, with models of the members.
//!
//! Every member reads one file of a merged source, and counts the records whose time it owns. Links delay messages at
//! random. `RAROG_SCHEDULES` is the number of seeds.

use super::assembly::{CheckpointAssembly, CheckpointPart};
use crate::checkpoint::{CompletedState, FileProgress, LivePosition, SourcePosition};
use crate::intake::sequencer::{
    ChunkOrder, ChunkRequest, InputProgress, MemberStatus, RequestContent, Sequencer, SequencerInput, TicketContent,
};
use crate::intake::units::{InputUnits, UnitReader};
use crate::order::{Activity, InputRelations, SourceGraph, SourceReport, SourceTimes, UnitState};
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates};
use rarog_dataflow::state::time::NEVER;
use rarog_testkit::random::{Random, seeds};
use std::collections::{BTreeMap, VecDeque};

const RECORDS: usize = 20;
const MAX_STEPS: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    /// A position includes the input that still waits for its ticket.
    CountsRequestedInput,
    /// A checkpoint is committed without the part of the last member.
    OmitsPart,
    AcknowledgesAtBarrier,
    /// A chunk moves the source's clock regardless of the other members.
    IgnoresClockRange,
    /// A member executes its orders out of sequence.
    ReordersOrders,
}

enum Upward {
    Sequencer(SequencerInput),
    Part(u64, CheckpointPart),
}

#[derive(Default)]
struct ModelMember {
    /// The numbers of records that it has requested tickets for, and cut.
    requested: usize,
    cut: usize,
    has_reported_end: bool,
    /// The next chunk to process, and its state before that.
    next_chunk: u64,
    count: u8,
    inbox: VecDeque<ChunkOrder>,
    outbox: VecDeque<Upward>,
}

#[derive(Clone, Copy)]
struct ModelChunk {
    record: Option<i64>,
    clock: i64,
    is_barrier: bool,
}

/// The state that survives a crash.
#[derive(Clone, Default)]
struct Durable {
    /// The record times of each member's file.
    files: Vec<Vec<i64>>,
    acknowledged: Vec<usize>,
    /// The last committed checkpoint: its next chunk, and the position and state of each member.
    checkpoint: (u64, Vec<(usize, u8)>),
}

struct ModelRun<'d> {
    durable: &'d mut Durable,
    defect: Option<Defect>,
    members: Vec<ModelMember>,
    sequencer: Sequencer,
    assembly: CheckpointAssembly,
    units: InputUnits,
    chunks: BTreeMap<u64, ModelChunk>,
    /// The last chunk, once it is cut.
    last: Option<u64>,
}

impl ModelRun<'_> {
    fn resume(durable: &mut Durable, defect: Option<Defect>) -> Result<ModelRun<'_>, String> {
        let (first, parts) = durable.checkpoint.clone();
        if parts.iter().zip(&durable.acknowledged).any(|((position, _), acknowledged)| position < acknowledged) {
            return Err("acknowledged input is not in the checkpoint".into());
        }
        let member = |&(cut, count): &(usize, u8)| {
            let mut member = ModelMember { requested: cut, cut, count, next_chunk: first, ..ModelMember::default() };
            member.request(RequestContent::Report, UnitState::Backlog);
            member
        };
        let mut units = InputUnits::default();
        (units.members, units.sources) =
            (parts.len() - usize::from(defect == Some(Defect::OmitsPart)), vec![UnitReader::All]);
        let members = parts.iter().map(member).collect();
        let sequencer = Sequencer::new(SourceTimes::new(parts.len(), Default::default(), [true].into_iter()), first, 6);
        let (assembly, chunks) = Default::default();
        Ok(ModelRun { durable, defect, members, sequencer, assembly, units, chunks, last: None })
    }

    fn step(&mut self, random: &mut Random) -> Result<(), String> {
        let index = random.below(self.members.len());
        match random.below(20) {
            0 if self.assembly.is_empty() => self.sequencer.step(0, SequencerInput::Barrier, 0),
            0 | 1 => self.sequencer.tick(0),
            2..=4 => self.members[index].read(),
            5..=9 => self.execute_order(index),
            10..=13 => self.process(index)?,
            _ => match self.members[index].outbox.pop_front() {
                Some(Upward::Sequencer(input)) => self.sequencer.step(index, input, 0),
                Some(Upward::Part(chunk, part)) if index < self.units.members => self.assemble(chunk, index, part)?,
                _ => {}
            },
        }
        for (to, order) in std::mem::take(&mut self.sequencer.orders) {
            if let (1, ChunkOrder::Barrier(chunk)) = (to, &order) {
                self.assembly.begin(*chunk);
            }
            self.members[to].inbox.push_back(order);
        }
        Ok(())
    }

    fn execute_order(&mut self, index: usize) {
        let member = &mut self.members[index];
        let has = |defect| self.defect == Some(defect);
        let barrier = match if has(Defect::ReordersOrders) { member.inbox.pop_back() } else { member.inbox.pop_front() }
        {
            Some(ChunkOrder::Cut(ticket)) => {
                let mut chunk = ModelChunk { record: None, clock: NEVER, is_barrier: false };
                match ticket.content {
                    TicketContent::Input => {
                        let time = self.durable.files[index][member.cut];
                        member.cut += 1;
                        member.send(SequencerInput::Reached { source: 0, clock: time });
                        let clock =
                            if has(Defect::IgnoresClockRange) { time - 1 } else { ticket.time.clocks.apply(time) };
                        (chunk.record, chunk.clock) = (Some(time), clock);
                    }
                    TicketContent::Clock(clock) => chunk.clock = clock,
                    TicketContent::Time => {}
                    TicketContent::Barrier => chunk.is_barrier = true,
                    TicketContent::Last { .. } => (chunk.is_barrier, self.last) = (true, Some(ticket.seq)),
                }
                assert!(self.chunks.insert(ticket.seq, chunk).is_none(), "a number is given once");
                if !chunk.is_barrier {
                    return;
                }
                ticket.seq
            }
            Some(ChunkOrder::Barrier(chunk)) => chunk,
            _ => return,
        };
        let offset = if has(Defect::CountsRequestedInput) { member.requested } else { member.cut };
        if has(Defect::AcknowledgesAtBarrier) {
            self.durable.acknowledged[index] = offset;
        }
        let files = vec![FileProgress { inode: index as u64, offset: offset as u64, ..FileProgress::default() }];
        let position = LivePosition {
            sources: vec![SourcePosition { files, ..SourcePosition::default() }],
            ..LivePosition::default()
        };
        member.outbox.push_back(Upward::Part(barrier, CheckpointPart::Position(Box::new(position), Vec::new())));
    }

    fn process(&mut self, index: usize) -> Result<(), String> {
        let count = self.members.len();
        let member = &mut self.members[index];
        let Some(chunk) = self.chunks.get(&member.next_chunk) else { return Ok(()) };
        if let Some(time) = chunk.record {
            // A file that is read alone has the clock of its own records.
            let clock = self.chunks.range(..member.next_chunk).map(|(_, earlier)| earlier.clock).max();
            if Some(time) < clock {
                return Err(format!("the record at {time} is behind the clock"));
            }
            member.count += u8::from(time as usize % count == index);
        }
        if chunk.is_barrier {
            let bins = [(index as u8, vec![member.count])].into();
            let states = OperatorStates::from([(0, OperatorState { bins, ..OperatorState::default() })]);
            let part = CheckpointPart::State(Box::new(CompletedState { states, ..CompletedState::default() }));
            member.outbox.push_back(Upward::Part(member.next_chunk, part));
        }
        member.send(SequencerInput::Completed(member.next_chunk));
        member.next_chunk += 1;
        Ok(())
    }

    /// Commits a checkpoint that is complete, and releases its input.
    fn assemble(&mut self, chunk: u64, from: usize, part: CheckpointPart) -> Result<(), String> {
        let Some((position, state)) = self.assembly.add(chunk, from, part, &self.units) else { return Ok(()) };
        let part = |member: usize| {
            let file = position.sources[0].files.iter().find(|file| file.inode == member as u64);
            (
                file.map_or(0, |file| file.offset as usize),
                state.states[&0].bins.get(&(member as u8)).map_or(0, |bin| bin[0]),
            )
        };
        let parts: Vec<(usize, u8)> = (0..self.members.len()).map(part).collect();
        let (read, counted) = parts.iter().fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + usize::from(part.1)));
        if read != counted {
            return Err(format!("a checkpoint has {counted} of {read} records"));
        }
        if chunk >= self.durable.checkpoint.0 {
            for (known, part) in self.durable.acknowledged.iter_mut().zip(&parts) {
                *known = part.0.max(*known);
            }
            self.durable.checkpoint = (chunk + 1, parts);
        }
        Ok(())
    }
}

impl ModelMember {
    fn send(&mut self, input: SequencerInput) {
        self.outbox.push_back(Upward::Sequencer(input));
    }

    fn request(&mut self, content: RequestContent, state: UnitState) {
        self.send(request(content, state, NEVER));
    }

    fn read(&mut self) {
        if self.requested < RECORDS.min(self.cut + 2) {
            self.requested += 1;
            self.request(RequestContent::Input { sources: vec![0], records: 1 }, UnitState::Backlog);
        } else if self.cut == RECORDS && !std::mem::replace(&mut self.has_reported_end, true) {
            self.request(RequestContent::Time, UnitState::Ended);
            self.send(SequencerInput::Status(MemberStatus { input: InputProgress::Ended, ..MemberStatus::default() }));
        }
    }
}

fn request(content: RequestContent, state: UnitState, front: i64) -> SequencerInput {
    let report = SourceReport {
        activity: Activity::Active,
        clock: None,
        state,
        front,
        backlog_end: None,
        outage: None,
        listened: None,
    };
    SequencerInput::Request(ChunkRequest { content, reports: vec![Some(report)], is_loading: false })
}

fn play(seed: u64, defect: Option<Defect>) -> Result<(), String> {
    let mut random = Random(seed);
    let members = 2 + random.below(3);
    let mut file = |_| (0..RECORDS).scan(0, |time, _| (*time += random.below(9) as i64, Some(*time)).1).collect();
    let files = (0..members).map(&mut file).collect();
    let mut durable = Durable { files, acknowledged: vec![0; members], checkpoint: (0, vec![(0, 0); members]) };
    for crashes in (0..4).rev() {
        let steps = if crashes > 0 { random.below(600) } else { MAX_STEPS };
        let mut run = ModelRun::resume(&mut durable, defect)?;
        for _ in 0..steps {
            run.step(&mut random)?;
            if run.last.is_some_and(|last| run.durable.checkpoint.0 > last) {
                if run.chunks.values().any(|chunk| chunk.record > run.chunks.values().map(|of| of.clock).max()) {
                    return Err("the final clock is earlier than a record".into());
                }
                let is_whole = run.durable.acknowledged.iter().all(|count| *count == RECORDS);
                return if is_whole { Ok(()) } else { Err("it has ended early".into()) };
            }
        }
    }
    Err("it does not end".into())
}

#[test]
fn invariants_hold_for_random_schedules() {
    for seed in seeds(0..300, "RAROG_SCHEDULES") {
        assert_eq!(play(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn planted_defects_are_found() {
    use Defect::*;
    for (defect, reason) in [
        (CountsRequestedInput, "a checkpoint has"),
        (OmitsPart, "a checkpoint has"),
        (AcknowledgesAtBarrier, "acknowledged input is not in the checkpoint"),
        (IgnoresClockRange, "is behind the clock"),
        (ReordersOrders, "a checkpoint has"),
    ] {
        let errors = || (0..20).filter_map(|seed| play(seed, Some(defect)).err());
        assert!(errors().any(|error| error.contains(reason)), "{defect:?}: {:?}", Vec::from_iter(errors()));
    }
}

/// Returns an open sequencer for a window whose source all members read.
fn sequencer_of_window(members: usize) -> Sequencer {
    let compiled =
        rarog_lang::compile::compile("stream S = A .window(1s) .aggregate(n: count()) .emit(n)", &Default::default());
    let relations = InputRelations::new(&compiled.plan.expect("the program is valid"), 1, &[]);
    let graph = SourceGraph { relations, ..Default::default() };
    let mut sequencer = Sequencer::new(SourceTimes::new(members, graph.into(), [members > 1].into_iter()), 0, 100);
    for member in 0..members {
        sequencer.step(member, request(RequestContent::Report, UnitState::CaughtUp, NEVER), 0);
    }
    sequencer
}

#[test]
fn no_input_is_granted_while_a_disk_is_awaited() {
    let mut sequencer = sequencer_of_window(1);
    sequencer.awaits_disk = true;
    sequencer.step(0, request(RequestContent::Time, UnitState::CaughtUp, NEVER), 0);
    assert_eq!(sequencer.next_chunk(), 0);
    sequencer.awaits_disk = false;
    sequencer.tick(0);
    assert_eq!(sequencer.next_chunk(), 1);
}

#[test]
fn only_commands_are_granted_while_a_sink_is_full() {
    let mut sequencer = sequencer_of_window(2);
    sequencer.step(1, SequencerInput::Status(MemberStatus { is_full: true, ..MemberStatus::default() }), 0);
    for content in [RequestContent::Commands, RequestContent::Time] {
        sequencer.step(0, request(content, UnitState::CaughtUp, NEVER), 0);
        assert_eq!(sequencer.next_chunk(), 1);
    }
}

#[test]
fn leading_share_pauses_for_backlog() {
    let mut sequencer = sequencer_of_window(2);
    let mut read = |member, front| -> Vec<(usize, bool)> {
        let input = RequestContent::Input { sources: vec![0], records: 40_000 };
        sequencer.step(member, request(input, UnitState::Backlog, front), 0);
        let pause = |(to, order)| {
            if let ChunkOrder::Pause { holder, .. } = order { Some((to, holder.is_some())) } else { None }
        };
        sequencer.orders.drain(..).filter_map(pause).collect()
    };
    assert_eq!([read(0, 1), read(1, 10)].concat(), []);
    assert_eq!(read(1, 20), [(1, true)]);
    assert_eq!(read(0, 5), []);
    assert_eq!(read(0, 15), [(1, false)]);
}
