//! End-to-end replay tests: the records do not depend on chunk boundaries.

use super::*;
use rarog_dataflow::batch::phase;
use rarog_dataflow::decode::DecodedChunk;
use rarog_plan::plan::{ColumnDef, Connector, Expr, Function, Input, Layout, Node, Op, Stmt};
use rarog_plan::span::Span;
use rarog_plan::value::{Type, Value};
use rarog_testkit::{Scratch, assert_fails};

fn plan() -> Arc<Plan> {
    let column = ColumnDef { name: "i".into(), ty: Type::Any, keep_null: false, hidden: false };
    let event = "A".into();
    let subscriptions = vec![];
    let input = Input { event, subscriptions, ..Input::default() };
    let node = Node { op: Op::Input(0), inputs: vec![], layout: 0, stream: 0, span: Span::default() };
    let layouts = vec![Layout { columns: vec![column], open: true }];
    Arc::new(Plan { inputs: vec![input], layouts, nodes: vec![node], ..Plan::default() })
}

/// Value of `i`, event time and clock of every record, and the reasons of dead letters.
type Seen = (Vec<(Value, i64, i64)>, Vec<&'static str>);

fn read_all(replay: &Replay) -> Seen {
    let mut records = Vec::new();
    let mut dead = Vec::new();
    let mut clock = i64::MIN;
    let mut seq = 0;
    loop {
        let decoded = match replay.pull() {
            PullResult::Chunk(decode) => decode(),
            PullResult::Pending | PullResult::Later(_) => panic!("a file is never pending"),
            PullResult::End => return (records, dead),
        };
        assert_eq!(decoded.chunk.seq, seq);
        seq += 1;
        dead.extend(decoded.dead.iter().map(|dead| dead.reason));
        let Some(rows) = &decoded.inputs[0] else { continue };
        for row in 0..rows.len() {
            let index = (rows.pos[row] >> phase::BITS) as usize;
            records.push((rows.columns[0].get(row), rows.time[row], clock.max(decoded.chunk.clocks.times()[index])));
        }
        clock = clock.max(decoded.chunk.clocks.last().copied().unwrap_or(i64::MIN));
    }
}

fn file(scratch: &Scratch, name: &str, content: &str) -> std::path::PathBuf {
    scratch.file(name, content).into()
}

#[test]
fn records_are_independent_of_chunk_size() {
    let mut jsonl = String::new();
    let mut evt = String::new();
    for i in 0..9000_u64 {
        match i % 11 {
            0 => jsonl.push_str(&format!("{{\"type\":\"A\",\"i\":{i},\"ts\":{}}}\n", i * 7919 % 10_007)),
            1 => jsonl.push_str("nonsense\n"),
            _ => jsonl.push_str(&format!("{{\"type\":\"A\",\"i\":{i},\"pad\":\"{}\"}}\n", "p".repeat(40))),
        }
        match i % 13 {
            0 => evt.push_str(&format!("BATCH {}\n", i * 7919 % 10_007)),
            1 => evt.push_str(&format!("@{i} A {{ i: {i} }}\n")),
            2 => evt.push_str("nonsense\n"),
            _ => evt.push_str(&format!("A {{ i: {i}, pad: {} }}\n", "p".repeat(40))),
        }
    }
    for (name, content, format) in [("a.jsonl", jsonl, TextFormat::Json), ("a.evt", evt, TextFormat::Evt)] {
        let scratch = Scratch::new("replay");
        let path = file(&scratch, name, &content);
        let open =
            |rows| Replay::open(&path, Some(format), plan(), rows, ReplayStart::default()).expect("the read succeeds");
        let replay = open(None);
        let by_size = read_all(&replay);
        assert_eq!(replay.progress(), (content.len() as u64, Some(content.len() as u64)));
        assert!(by_size.0.len() > 6000 && by_size.1.len() > 600);
        for rows in [1, 7, 4096] {
            assert!(read_all(&open(Some(rows))) == by_size, "{name} by {rows} rows");
        }
    }
}

/// A timer, and a function that may emit any number of records for each of its ticks.
fn emitting_plan() -> Arc<Plan> {
    let mut plan = Plan::clone(&plan());
    let turns = Stmt::For(0, Expr::Local(0), vec![Stmt::Emit("P".into(), Vec::new())]);
    plan.functions.push(Function { body: vec![turns], slots: 1, ..Function::default() });
    let timer = Op::Timer { interval: 1_000_000_000, initial_delay: 0, event: "T".into() };
    let process = Op::Process { function: 0, args: vec![], carried: vec![] };
    plan.connectors.push(Connector { name: "c".into(), kind: "kafka".into(), params: Vec::new() });
    let sink = Op::Send { connector: 0, params: Vec::new(), topic: Vec::new(), payload: Box::default(), output: false };
    for (op, inputs) in [(timer, vec![]), (process, vec![1]), (sink, vec![2])] {
        plan.nodes.push(Node { op, inputs, layout: 0, stream: 0, span: Span::default() });
    }
    Arc::new(plan)
}

#[test]
fn unbounded_emit_limits_records_and_ticks_per_chunk() {
    let seconds = (0..300_i64).map(|i| if i == 150 { 500 } else { i });
    let lines = seconds.enumerate().map(|(i, second)| format!("@{second}s A {{ i: {i} }}\n"));
    let scratch = Scratch::new("replay");
    let path = file(&scratch, "emitting.evt", &lines.collect::<String>());
    let open = |plan: Arc<Plan>, pace: Arc<EmissionPace>| {
        let from = ReplayStart { pace, ..ReplayStart::default() };
        Replay::open(&path, Some(TextFormat::Evt), plan, None, from).expect("the read succeeds")
    };
    let whole = read_all(&open(plan(), Arc::default()));
    assert_eq!(whole.0.len(), 300);
    let plan = emitting_plan();
    let pace = Arc::new(EmissionPace::new(&plan));
    assert_eq!(read_all(&open(plan.clone(), pace.clone())), whole);
    for emitted in [100_000, 4000, 0] {
        for _ in 0..500 {
            pace.emitted(emitted);
        }
        let replay = open(plan.clone(), pace.clone());
        let most = pace.records().expect("functions may emit many");
        let mut clock = 0;
        let mut ticks = 0;
        while let PullResult::Chunk(decode) = replay.pull() {
            let chunk = decode().chunk;
            let now = chunk.ticks.or(chunk.clocks.last().copied()).unwrap_or(clock).max(clock);
            assert!(chunk.clocks.len() <= most && now - clock <= (most as i64 + 1) * 1_000_000_000);
            ticks += usize::from(chunk.ticks.is_some());
            clock = now;
        }
        // There are 351 ticks between 149 s and 500 s.
        assert_eq!(ticks, 350 / most);
    }
}

#[test]
fn memory_does_not_grow_with_a_table() {
    let rows: String = (0..40_000).map(|i| format!("A;{i};{}\n", "p".repeat(40))).collect();
    let scratch = Scratch::new("replay");
    let path = file(&scratch, "long.csv", &format!("type;i;pad\n{rows}"));
    let replay = Replay::open(&path, None, plan(), None, ReplayStart::default()).expect("the read succeeds");
    assert_eq!(read_all(&replay).0.len(), 40_000);
    assert!(replay.inner.spare.lock().len() < 3, "buffers are used again");
}

#[test]
fn out_of_order_decoding_preserves_times() {
    let content: String = (0..200)
        .map(|i| {
            if i % 50 == 3 {
                format!("{{\"type\":\"A\",\"i\":{i},\"ts\":{i}}}\n")
            } else {
                format!("{{\"type\":\"A\",\"i\":{i}}}\n")
            }
        })
        .collect();
    let scratch = Scratch::new("replay");
    let path = file(&scratch, "threads.jsonl", &content);
    let open = || {
        Replay::open(&path, Some(TextFormat::Json), plan(), Some(3), ReplayStart::default()).expect("the read succeeds")
    };
    let expected: Vec<i64> = read_all(&open()).0.iter().map(|(_, time, _)| *time).collect();
    let replay = open();
    let decodes: Vec<_> = std::iter::from_fn(|| match replay.pull() {
        PullResult::Chunk(decode) => Some(decode),
        _ => None,
    })
    .collect();
    let threads: Vec<_> = decodes.into_iter().rev().map(std::thread::spawn).collect();
    let mut chunks: Vec<DecodedChunk> =
        threads.into_iter().map(|thread| thread.join().expect("no thread panics")).collect();
    chunks.sort_by_key(|decoded| decoded.chunk.seq);
    let times: Vec<i64> =
        chunks.iter().flat_map(|decoded| decoded.inputs[0].iter().flat_map(|rows| rows.time.to_vec())).collect();
    assert_eq!(times, expected);
}

#[test]
fn unreadable_input_is_an_error() {
    assert_fails(
        Replay::open(Path::new("/no/such/file"), Some(TextFormat::Json), plan(), None, ReplayStart::default()),
        "there is no such file",
    );
    assert_fails(
        Replay::open(Path::new("/"), Some(TextFormat::Json), plan(), None, ReplayStart::default()),
        "it is a directory",
    );
}

#[test]
fn memory_does_not_grow_with_merged_inputs() {
    let scratch = Scratch::new("replay");
    let path = file(&scratch, "merged.jsonl", &"{\"type\":\"A\",\"i\":1}\n".repeat(100));
    let inputs = MergedInputs { files: vec![InputFile::untyped(path.clone(), None); 2], ..MergedInputs::default() };
    let replay = Replay::merged(&inputs, &plan(), Some(10), ReplayStart::default()).expect("the read succeeds");
    assert_eq!(read_all(&replay).0.len(), 200);
    assert!(replay.inner.spare.lock().len() < 3);
}

/// Reads inputs in time order, and resumes from the position after every `resume_after` records or more.
fn values_in_time_order(inputs: &MergedInputs, resume_after: usize) -> Result<Vec<Value>, String> {
    let mut values = Vec::new();
    let mut position = FilePosition::default();
    loop {
        let sortable = SortableInputs::new(inputs, &plan(), &Arc::default(), Some(9)).map(Arc::new);
        let from = ReplayStart { position, sortable, ..ReplayStart::default() };
        let replay = match inputs.single() {
            Some(file) => Replay::open(&file.path, None, plan(), Some(9), from),
            None => Replay::merged(inputs, &plan(), Some(9), from),
        };
        let replay = replay.expect("the read succeeds");
        let limit = values.len() + resume_after;
        while values.len() < limit {
            let PullResult::Chunk(decode) = replay.pull() else { return replay.failure().map_or(Ok(values), Err) };
            let DecodedChunk { chunk, inputs, .. } = decode();
            values.extend(inputs[0].iter().flat_map(|rows| (0..rows.len()).map(|row| rows.columns[0].get(row))));
            if chunk.end {
                return Ok(values);
            }
        }
        let after = replay.inner.position_task(&replay.inner.state.lock());
        position = after();
    }
}

#[test]
fn input_is_sorted_from_its_first_disorder_or_refused() {
    for seed in 0..60 {
        let random = &mut rarog_testkit::Random::scrambled(seed);
        let mut order: Vec<i64> = (0..600).collect();
        // The look-ahead has about 100 lines.
        let distance = random.pick(&[0, 1, 30, 300]);
        let from = random.below(600 - distance);
        order[from..=from + distance].rotate_left(1);
        let lines = order.iter().map(|i| format!("{{\"type\":\"A\",\"i\":{i},\"ts\":{}}}\n", 1_700_000_000 + i));
        let scratch = Scratch::new("replay");
        let texts = [lines.collect(), String::new()];
        let files = (0..random.pick(&[1, 2])).map(|index| file(&scratch, &format!("{index}.jsonl"), &texts[index]));
        let files = files.map(|path| InputFile::untyped(path, None)).collect();
        let values =
            values_in_time_order(&MergedInputs { files, ..MergedInputs::default() }, random.pick(&[1, 60, 1000]));
        if distance > 100 {
            assert_fails(values, "not in time order");
        } else {
            assert_eq!(values, Ok((0..600).map(Value::Int).collect()), "seed {seed}");
        }
    }
}
