//! Tests which edits change a stable id.

use rarog_lang::compile::compile;
use rarog_lang::plan::Op;
use rarog_lang::stable_id::*;

/// Returns each node's id, labeled with its stream and operator kind.
fn ids(text: &str) -> Vec<(String, StableId)> {
    let compiled = compile(text, &Default::default());
    let plan = compiled.plan.or(compiled.draft).unwrap_or_else(|| panic!("{:?}", compiled.diagnostics));
    let kind = |op: &Op| format!("{op:?}").chars().take_while(|c| c.is_alphanumeric()).collect::<String>();
    let name =
        |node: &rarog_lang::plan::Node| format!("{} {}", plan.streams[node.stream as usize].name, kind(&node.op));
    plan.nodes.iter().map(name).zip(stable_ids(&plan)).collect()
}

fn id(text: &str, name: &str) -> StableId {
    let all = ids(text);
    all.iter().find(|(of, _)| of == name).unwrap_or_else(|| panic!("{name} in {all:?}")).1
}

/// A changed id would orphan the state in users' checkpoints.
#[test]
fn identities_are_those_of_the_release() {
    let stored = std::fs::read_to_string(rarog_testkit::checkout().join("tests/stored/0.5.0/ids.jsonl")).unwrap();
    assert!(stored.lines().count() > 50);
    for line in stored.lines() {
        let released: serde_json::Value = serde_json::from_str(line).unwrap();
        let source = released["source"].as_str().unwrap();
        let plan = compile(source, &Default::default()).plan.expect(source);
        assert_eq!(serde_json::json!(identities(&plan)), released["identities"], "{source}");
    }
}

/// The ids of these values hash the text of their expressions, which must not follow their descriptions.
#[test]
fn remembered_values_keep_the_ids_of_the_release() {
    let source = r#"stream S = A
        .remember(p: prev(to_string(v) + format_time(event_time(), "%Y")), m: max(to_float(`a-b`), over: 5m))
        .emit(p, m)"#;
    let plan = compile(source, &Default::default()).plan.expect(source);
    let lineage = identities(&plan).into_iter().find_map(|(_, lineage)| lineage);
    let accumulators = serde_json::json!(lineage)["accumulators"].take();
    let accumulators: Vec<(StableId, String)> = serde_json::from_value(accumulators).unwrap();
    let (ids, descriptions): (Vec<StableId>, Vec<String>) = accumulators.into_iter().unzip();
    assert_eq!(
        ids,
        [StableId(0x1660f9f8e50f43f6, 0xf37ff8dd6d6a31e3), StableId(0x8dad779567f877df, 0x6c077518dcd84604)]
    );
    assert_eq!(descriptions[1], "max(to_float(`a-b`), over: 5m)");
}

/// A changed hash would load the tables of running pipelines again.
#[test]
fn table_definitions_are_those_of_the_release() {
    let source = r#"connector b = mqtt(host: "h")
event P: id: str, `a-b`: [int], m: {str: float}, ts: timestamp, n: int
table T = P .from(b, topic: "p/{site}")
    .where(starts_with(id, "`x") and `a-b`[0] > 1) .key(id)
    .where(to_string(n) != "1") .clear_when(is_null(m.k)) .ttl(90m)
table U = P .from(b, topic: "q/#", timestamp: null) .key(id, n)
    .delete_when(any(`a-b`, x => x in 1..=3))
stream S = A .lookup(T as t, on: k == t.id) .emit(n: t.n)
"#;
    let plan = compile(source, &Default::default()).plan.expect(source);
    let tables = plan.tables().zip(&plan.subscriptions);
    let hashes: Vec<u64> = tables.map(|((node, ..), from)| table_definition(&plan, node, from)).collect();
    assert_eq!(hashes, [273_065_580_621_997_284, 16_627_758_731_710_740_428]);
}

const SUMS: &str =
    "stream S = A.where(v > 3).partition_by(k).window(10s).aggregate(n: count(), t: sum(v)).emit(k: k, t: t)";

#[test]
fn id_ignores_formatting_and_other_streams() {
    let wanted = id(SUMS, "S Window");
    let forms = [
        format!("# a comment\n{}", SUMS.replace('.', "\n    .")),
        SUMS.replace("v > 3", "(v) > 3"),
        format!("stream R = A.where(a < 1 and z == k).emit(x: b, y: zz)\n{SUMS}"),
        format!("{SUMS}\nstream Q = S.where(t > 5).emit(t: t)\nstream R = A.distinct(b).emit(b: b)"),
        SUMS.replace(".emit(", ".where(n > 2).emit("),
    ];
    for form in &forms {
        assert_eq!(id(form, "S Window"), wanted, "{form}");
    }
    let renamed = SUMS.replace("stream S", "stream T");
    assert_eq!(id(&renamed, "T Window"), wanted);
}

#[test]
fn state_affecting_edits_change_id() {
    let mut seen = vec![id(SUMS, "S Window")];
    for (from, to) in [
        ("v > 3", "v > 4"),
        ("where(v", "where(w"),
        ("= A.", "= B."),
        ("10s", "11s"),
        ("10s", "10s, sliding: 5s"),
        ("partition_by(k)", "partition_by(j)"),
        ("partition_by(k)", "partition_by(k, j)"),
        ("sum(v)", "sum(w)"),
        ("sum(v)", "max(v)"),
        ("= A.", "= A.watermark(out_of_order: 2s)."),
        ("= A.", "= A.watermark(per: k)."),
        ("= A.", "= A.watermark(per: k, idle: 1m)."),
    ] {
        let other = id(&SUMS.replace(from, to).replace("k: k, t: t", "t: t"), "S Window");
        assert!(!seen.contains(&other), "{from} -> {to}");
        seen.push(other);
    }
}

#[test]
fn columns_are_identified_by_expression() {
    let text =
        |select: &str| format!("stream P = A.select({select})\nstream S = P.window(5).aggregate(n: sum(x)).emit(n: n)");
    let wanted = id(&text("x: a + 1"), "S Window");
    assert_eq!(id(&text("y: b, x: a + 1"), "S Window"), wanted, "an unrelated column");
    assert_ne!(id(&text("x: a + 2"), "S Window"), wanted);
    assert_ne!(id(&text("y: a + 1, x: b"), "S Window"), wanted);
}

#[test]
fn function_bodies_affect_id() {
    let text = |body: &str, other: &str| {
        format!(
            "fn f(x: int) -> int:\n    return {body}\nfn g(x: int) -> int:\n    return {other}\nstream S = A.where(f(v) > 3).limit(4).emit(v: v, w: g(v))"
        )
    };
    let wanted = id(&text("x + 1", "x"), "S Limit");
    assert_eq!(id(&text("x + 1", "x * 2"), "S Limit"), wanted, "a function called downstream");
    assert_ne!(id(&text("x + 2", "x"), "S Limit"), wanted);
    let nested = |other: &str| id(&text("g(x)", other), "S Limit");
    assert_ne!(nested("x"), nested("x * 2"), "a function that a function calls");
}

#[test]
fn identical_operators_get_distinct_ids() {
    let twice = ids("stream S = A.limit(4).emit(v: v)\nstream T = A.limit(4).emit(v: v)");
    let mut all: Vec<StableId> = twice.iter().map(|(_, id)| *id).collect();
    all.sort();
    all.dedup();
    assert_eq!(all.len(), twice.len());
}

/// Covers every stateful operator and every kind of hash input: functions, captures and parameterized aggregates.
const ALL_STATES: &str = r#"
event A:
    k: str
    v: int
event B:
    k: str
    w: float
fn steps(x: int) -> int:
    var n = 0
    for i in 0..x:
        if i % 2 == 0:
            n := n + i
    while n > 100:
        n := n - 1
    return n
stream Ticks = timer(2s, initial_delay: 1s)
    .emit(tick)
stream Rows = left_join(A, B)
    .on(A.k == B.k and A.v < B.w)
    .window(1m)
    .emit(k: A.k, w: B.w)
stream Found = A as a -> all B where k == a.k as b -> not A
    .within(5m)
    .partition_by(k)
    .emit(n: count(b), top: max(b.w), first: b.first.w, at: b[0].w)
stream Kept = A
    .where(steps(v) > 3)
    .distinct(k, within: 1h)
    .emit(v)
stream Running = A
    .partition_by(k)
    .aggregate(mean: ema(v, 5), n: count_distinct(v))
stream Shares = B
    .window(session: 10s)
    .aggregate(half: p50(w), best: top_k(w, 3))
stream Last = merge(Found, Rows)
    .limit(9)
    .emit(k)
"#;

#[test]
fn ids_are_stable_across_versions() {
    assert_eq!(id(SUMS, "S Window").to_string(), "d87607e1fb000476b4ae26d1061385e4");
    let all: Vec<String> = ids(ALL_STATES).iter().map(|(name, id)| format!("{name} {id}")).collect();
    let (high, low) = rarog_lang::hash::hash128(all.join("\n").as_bytes());
    assert_eq!(format!("{high:016x}{low:016x}"), "d8bab74bae4fe5c17dffcf0f39c8003e", "{all:#?}");
}

#[test]
fn only_differing_subscriptions_affect_id() {
    let from = |topic: &str| SUMS.replace("= A.", &format!("= A.from(b, topic: \"{topic}\")."));
    let program = |streams: &str| format!("connector b = mqtt(host: \"h\")\n{streams}");
    let alone = id(&program(&from("x")), "S Window");
    let read_elsewhere = format!("{}\nstream R = A.emit(a: a)", from("x"));
    assert_eq!(id(&program(&read_elsewhere), "S Window"), alone, "there is only one topic");
    let two = |first: &str, second: &str| {
        let other = from(second).replace("stream S", "stream T");
        program(&format!("{}\n{other}", from(first)))
    };
    let x = id(&two("x", "y"), "S Window");
    let y = id(&two("x", "y"), "T Window");
    assert_ne!(x, y);
    assert_eq!((id(&two("y", "x"), "S Window"), id(&two("y", "x"), "T Window")), (y, x), "the order does not matter");
}
