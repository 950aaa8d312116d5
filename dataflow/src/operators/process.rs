//! `process(f(args))`: replaces each record with those that a user function emits.

use crate::batch::result_rank::ResultRank;
use crate::batch::whole::Whole;
use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::column::{Column, from_values};
use crate::decode::DeadRecord;
use crate::interface::{OperatorContext, StatelessOperator, limits};
use crate::kernel::{Emitter, Kernel};
use crate::order::slice::Cut;
use rarog_plan::plan::Expr;
use rarog_plan::value::{Map, Value};
use std::collections::VecDeque;
use std::sync::Arc;

/// The most rows that the [`Emitter`] gets at once.
const BLOCK_ROWS: usize = 1024;

pub struct Process {
    function: u32,
    args: Vec<Kernel>,
    emitter: Option<Emitter>,
    /// The rows of the next block. They are halved whenever the emitter refuses one.
    block_rows: usize,
    /// Values that are copied from the input to the first output columns.
    carried: Vec<Kernel>,
    /// Type of the records: the stream's name.
    event: Arc<str>,
    paused_input: Option<Calls>,
}

/// A batch with the arguments of its calls.
struct Calls {
    rows: Rows,
    args: Vec<Column>,
    /// The first row for which the function has not been called yet.
    next: usize,
    /// The records of the next rows, as far as they are computed.
    ahead: VecDeque<Vec<Map>>,
}

impl Process {
    /// Compiles the arguments.
    pub fn new(function: u32, args: &[Expr], carried: &[Expr], context: &OperatorContext) -> Process {
        let layout = context.input_layout(0);
        let compile = |expr: &Expr| context.kernel(expr, layout);
        Process {
            function,
            args: args.iter().map(compile).collect(),
            emitter: Emitter::new(context.plan(), &context.functions, function, args.len()),
            block_rows: BLOCK_ROWS,
            carried: carried.iter().map(compile).collect(),
            event: context.stream(),
            paused_input: None,
        }
    }

    fn calls(&mut self, chunk: &Chunk, rows: Rows, context: &OperatorContext) -> Calls {
        let mut args = Vec::with_capacity(self.args.len());
        for arg in &mut self.args {
            args.push(arg.eval_unparsed(&rows));
            context.limit_hits(chunk, &rows, &arg.limit_hits());
        }
        Calls { rows, args, next: 0, ahead: VecDeque::new() }
    }

    /// Returns the records of the rows from `first` on. Is empty if that row needs the interpreter.
    fn block(&mut self, rows: &Rows, args: &[Column], first: usize, limit: usize) -> VecDeque<Vec<Map>> {
        let Some(emitter) = &mut self.emitter else { return VecDeque::new() };
        let arguments = Rows { columns: args.to_vec(), whole: None, ..rows.clone() };
        loop {
            let count = self.block_rows.min(limit.max(1)).min(rows.len() - first);
            let block = Vec::from_iter(first as u32..(first + count) as u32);
            if let Some(records) = emitter.emit(arguments.take(&block)) {
                self.block_rows = BLOCK_ROWS.min(self.block_rows + self.block_rows / 4 + 1);
                let mut by_row = vec![Vec::new(); count];
                for (row, record) in records {
                    by_row[row as usize].push(record);
                }
                return by_row.into();
            }
            if count == 1 {
                return VecDeque::new();
            }
            self.block_rows = count / 2;
        }
    }
}

impl StatelessOperator for Process {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let calls = self.paused_input.take().or_else(|| Some(self.calls(chunk, ports.pop()??, context)));
        let Some(Calls { rows, args, next, mut ahead }) = calls else {
            context.shared.env.pace.emitted(0);
            return None;
        };
        let mut pos = Vec::new();
        let mut time = Vec::new();
        let mut from = Vec::new();
        let mut rank: Vec<ResultRank> = Vec::new();
        let mut records: Vec<Map> = Vec::new();
        let mut hits = Vec::new();
        let mut evaluator = context.evaluator();
        let mut most = 0;
        for row in next..rows.len() {
            if context.should_pause(pos.len()) {
                context.pause(Cut::before(&rows, row));
                self.paused_input = Some(Calls { rows: rows.clone(), args, next: row, ahead });
                break;
            }
            if ahead.is_empty() {
                ahead = self.block(&rows, &args, row, context.output.rows());
            }
            let emitted = ahead.pop_front().unwrap_or_else(|| {
                let values = args.iter().map(|column| column.get(row)).collect();
                evaluator.process(self.function, values).into_iter().map(|(_, fields)| fields).collect()
            });
            let before = pos.len();
            let input_rank = ResultRank::of(&rows, row);
            for (index, fields) in (0..).zip(emitted) {
                rank.push(input_rank.numbered(rows.pos[row], index).branch(index));
                pos.push(rows.pos[row]);
                time.push(rows.time[row]);
                from.push(row as u32);
                records.push(fields);
            }
            most = most.max(pos.len() - before);
            if evaluator.limit_hit() {
                evaluator.reset();
                hits.push(row as u32);
            }
        }
        context.shared.env.pace.emitted(most);
        report(chunk, &rows, &hits, context);
        if pos.is_empty() {
            return None;
        }
        let column =
            |name: &Arc<str>| from_values(records.iter().map(|r| r.get(name).cloned().unwrap_or_default()).collect());
        let mut columns: Vec<Column> = self.carried.iter_mut().map(|value| value.eval(&rows).take(&from)).collect();
        columns.extend(context.layout().columns[columns.len()..].iter().map(|def| column(&def.name)));
        let whole = records.into_iter().map(|record| Value::Map(Arc::new(record))).collect();
        Some(Rows {
            pos: Arc::new(pos),
            time: Arc::new(time),
            event: EventTypes::One(self.event.clone()),
            columns,
            whole: Some(Whole::Values(Arc::new(whole))),
            released: rows.released.map(|all| Arc::new(from.iter().map(|&row| all[row as usize]).collect())),
            rank: Some(Arc::new(rank)),
            tags: None,
        })
    }
}

fn report(chunk: &Chunk, rows: &Rows, hits: &[u32], context: &OperatorContext) {
    for &row in hits {
        context.shared.dead(DeadRecord {
            reason: "eval_limit",
            chunk: chunk.seq,
            index: rows.pos[row as usize] >> phase::BITS,
            position: None,
            stream: Some(context.stream()),
            detail: format!("the function of .process hit a limit: {}; it emits nothing", limits()),
            raw: crate::encode::record_json(rows, context.input_layout(0), row as usize),
            retry: None,
        });
    }
}
