//! Tests which edits keep the state of an operator, and that stored identities keep their meaning.

use rarog_lang::compile::compile;
use rarog_lang::identity::migrate::{earlier_plans, identities};
use rarog_lang::identity::*;
use rarog_lang::plan::Plan;

fn plan(text: &str) -> Plan {
    let compiled = compile(text, &Default::default());
    compiled
        .plan
        .or(compiled.refused)
        .or(compiled.draft)
        .unwrap_or_else(|| panic!("{:?} in {text}", compiled.diagnostics))
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Unchanged,
    /// It is kept, and the operator is told of the edit.
    Kept,
    /// The state, or a part of it.
    Lost,
}
use Fate::*;

/// Returns what becomes of the last state of the first program.
fn fate(old: &str, new: &str) -> Fate {
    let [old, new] = [old, new].map(|text| Vec::from_iter(ProgramIdentity::of(&plan(text)).operators.into_values()));
    let heirs = StateMatch::new(&old, &Vec::from_iter(&new)).heirs;
    match heirs.into_iter().flatten().find(|heir| heir.from == old.len() - 1) {
        Some(heir) if heir.dropped.is_empty() => heir.edit.map_or(Unchanged, |_| Kept),
        _ => Lost,
    }
}

#[track_caller]
fn assert_fates(program: &str, edits: &[(&str, &str, Fate)]) {
    for (from, to, expected) in edits {
        assert!(program.contains(from), "{from}");
        assert_eq!(fate(program, &program.replace(from, to)), *expected, "{from} -> {to}");
    }
}

const SUMS: &str = "stream S = A.where(v > 3).partition_by(k).window(10s).aggregate(n: count(), t: sum(v)).emit(t: t)";

#[test]
fn window_is_known_by_its_types_keys_size_and_values() {
    assert_fates(
        SUMS,
        &[
            (".", "\n    .", Unchanged),
            ("v > 3", "(v) > 3", Unchanged),
            ("stream S", "stream T", Unchanged),
            ("stream S", "stream R = A.where(a < 1 and z == k).distinct(b).emit(x: b)\nstream S", Unchanged),
            (".emit(", ".where(n > 2).emit(", Unchanged),
            ("v > 3", "w > 4", Kept),
            (".where(v > 3)", "", Kept),
            ("= A.", "= A.distinct(id, within: 1m).", Kept),
            ("n: count()", "m: max(w), n: count()", Kept),
            ("= A.", "= B.", Lost),
            ("10s", "11s", Lost),
            ("10s", "10s, sliding: 5s", Lost),
            ("partition_by(k)", "partition_by(j)", Lost),
            ("partition_by(k)", "partition_by(k, j)", Lost),
            ("sum(v)", "sum(w)", Lost),
            ("sum(v)", "max(v)", Lost),
            ("= A.", "= A.watermark(per: k).", Lost),
        ],
    );
}

#[test]
fn values_are_known_by_their_expressions() {
    let program = "fn f(x: int) -> int:\n    return g(x)\nfn g(x: int) -> int:\n    return x + 1\n\
        fn h(x: int) -> int:\n    return x - 1\n\
        stream P = A.select(power: f(kw))\nstream S = P.window(5).aggregate(n: sum(power)).emit(n: h(n))";
    assert_fates(
        program,
        &[
            ("select(", "select(y: b, ", Unchanged),
            ("power", "load", Unchanged),
            ("x - 1", "x * 2", Unchanged),
            ("f(kw)", "f(kw) * 1000", Lost),
            ("power: f(kw)", "y: f(kw), power: b", Lost),
            ("x + 1", "x + 2", Lost),
        ],
    );
}

#[test]
fn variable_keeps_its_value_unless_its_unit_may_have_changed() {
    let program = "stream S = A .select(energy: kwh, load: kw, is_on: kw > 1) \
        .remember(used: if is_on and load > 5 then energy else 0, total: (prev(total) ?? 0) + used) .emit(total)";
    assert_fates(
        program,
        &[
            ("> 5", "> 6", Unchanged),
            ("kw > 1", "kw > 2", Unchanged),
            ("(prev(total) ?? 0) + used", "if load < 0 then 0 else (prev(total) ?? 0) + used", Unchanged),
            ("+ used", "+ 1000 * used", Lost),
            ("then energy", "then 1000 * energy", Lost),
            ("energy: kwh", "energy: 1000 * kwh", Lost),
        ],
    );
}

#[test]
fn lookup_upstream_may_change_unless_its_values_do() {
    let program = r#"connector b = mqtt(host: "h")
event P: id: str, price: float, cost: float
table T = P .from(b, topic: "p") .key(id)
stream S = A .from(b, topic: "a") .lookup(T as t, on: k == t.id) .select(amount: n * (t.price ?? 0.0))
    .window(1h) .aggregate(revenue: sum(amount)) .emit(revenue)"#;
    assert_fates(program, &[("t.id)", "t.id, outer: true)", Kept), ("t.price", "t.cost", Lost)]);
}

#[test]
fn rows_from_a_stream_are_known_by_their_definitions() {
    let program = "event N: id: str, k: str, v: int, w: int\nstream R = N .select(id, p: v)\n\
        table T = R .key(id)\nstream S = M .lookup(T as t, on: id == t.id) .emit(n, o: t.p)";
    let loses = |from: &str, to: &str, tail: &str| {
        let edited = program.replace(from, to) + tail;
        let [old, new] =
            [program, &edited].map(|text| Vec::from_iter(ProgramIdentity::of(&plan(text)).operators.into_values()));
        StateMatch::new(&old, &Vec::from_iter(&new)).heirs[0].as_ref().is_none_or(|table| !table.dropped.is_empty())
    };
    assert!(loses("p: v", "p: 1000 * v", "") && loses("select(id,", "select(id: k,", ""));
    let reader = "\nstream U = M .lookup(T as t, on: id == t.id)";
    assert!(!loses("p: v", "p: v, q: w", &format!("{reader} .emit(q: t.q)")));
    assert!(loses("p: v", "p: v, q: w", &format!("{reader} .where(t.q > 0) .emit(n)")));
}

#[test]
fn durations_and_conditions_may_change() {
    let sequence = "stream S = A where v > 1 as a -> not B where k == a.k .within(5m) .emit(k: a.k)";
    assert_fates(
        sequence,
        &[
            ("5m", "1m", Kept),
            ("v > 1", "v > 2", Kept),
            ("k == a.k", "k == a.k and w > 0", Kept),
            ("k == a.k", "k == a.k and w > a.other", Lost),
            ("not B", "not C", Lost),
            ("not B", "B", Lost),
        ],
    );
    let join = "stream S = join(A, B) .on(A.k == B.k) .window(1m) .emit(k: A.k)";
    assert_fates(join, &[("1m", "2m", Kept), ("A.k == B.k", "A.j == B.k", Lost)]);
    let session = "stream S = A .partition_by(k) .window(session: 10s) .aggregate(n: count()) .emit(n)";
    assert_fates(session, &[("10s", "1m", Kept), ("session: 10s", "10s", Lost)]);
}

#[test]
fn identical_operators_keep_their_own_states() {
    let twice = "stream S = A.limit(4).limit(4).emit(v: v)\nstream T = A.limit(4).emit(v: v)";
    let operators = Vec::from_iter(ProgramIdentity::of(&plan(twice)).operators.into_values());
    assert_eq!(std::collections::BTreeSet::from_iter(operators.iter().map(|operator| operator.id)).len(), 3);
    let heirs = StateMatch::new(&operators, &[&operators[2], &operators[0], &operators[1]]).heirs;
    assert_eq!(Vec::from_iter(heirs.into_iter().flatten().map(|heir| heir.from)), [2, 0, 1]);
}

#[test]
fn state_follows_its_subscription_through_a_rename() {
    let stream =
        |name: &str, topic: &str| SUMS.replace("S = A.", &format!("{name} = A.from(b, topic: \"{topic}\").")) + "\n";
    let operators = |streams: [String; 2]| {
        let text = format!("connector b = mqtt(host: \"h\")\n{}", streams.concat());
        Vec::from_iter(ProgramIdentity::of(&plan(&text)).operators.into_values())
    };
    let old = operators([stream("S", "x"), stream("T", "y")]);
    let new = operators([stream("U", "y"), stream("V", "x")]);
    let heirs = StateMatch::new(&old, &Vec::from_iter(&new)).heirs;
    assert_eq!(Vec::from_iter(heirs.into_iter().flatten().map(|heir| heir.from)), [1, 0]);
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
table Latest = Kept
    .key(v)
stream Counted = A
    .partition_by(k)
    .remember(n: (prev(n) ?? 0) + if v > 1 then v else 0, top: max(v, over: 1m))
stream Last = merge(Found, Rows)
    .limit(9)
    .emit(k)
"#;

/// A changed identity would orphan the state in users' checkpoints. The texts for users may change.
#[test]
fn encoding_is_pinned() {
    let program = ProgramIdentity::of(&plan(ALL_STATES));
    let line = |operator: &OperatorIdentity| {
        let mut state = serde_json::json!(operator.state);
        for value in state.get_mut("values").and_then(|values| values.as_array_mut()).into_iter().flatten() {
            value["text"].take();
        }
        format!("{} {} {state}\n", operator.stream, operator.id)
    };
    let actual = String::from_iter(program.operators.values().map(line));
    let pinned = std::fs::read_to_string(rarog_testkit::checkout().join("tests/stored/0.6.0/identities.txt")).unwrap();
    assert!(actual == pinned, "{actual}");
}

/// These hashes find the state in checkpoints of 0.5.0.
#[test]
fn earlier_identities_are_those_of_the_release() {
    let stored = std::fs::read_to_string(rarog_testkit::checkout().join("tests/stored/0.5.0/ids.jsonl")).unwrap();
    assert!(stored.lines().count() > 50);
    for line in stored.lines() {
        let released: serde_json::Value = serde_json::from_str(line).unwrap();
        let source = released["source"].as_str().unwrap();
        let mut expected: Vec<(StableId, Option<migrate::Lineage>)> =
            serde_json::from_value(released["identities"].clone()).unwrap();
        for lineage in expected.iter_mut().filter_map(|(_, lineage)| lineage.as_mut()) {
            *lineage = without_fields(lineage);
        }
        // Descriptions leave out the default of `carry:`, which has changed.
        let text = |all| serde_json::json!(all).to_string().replace(", carry: true", "").replace(", carry: false", "");
        assert_eq!(text(identities(&earlier_plans(&plan(source))[0])), text(expected), "{source}");
    }
}

/// The names of stored fields are only read.
fn without_fields(lineage: &migrate::Lineage) -> migrate::Lineage {
    let mut json = serde_json::json!(lineage);
    json["fields"].take();
    for relaxed in json.get_mut("relaxed").and_then(|all| all.as_array_mut()).into_iter().flatten() {
        relaxed["fields"].take();
    }
    serde_json::from_value(json).unwrap()
}

/// The ids of these values hash the text of their expressions, which must not follow their descriptions.
#[test]
fn remembered_values_keep_the_ids_of_the_release() {
    let source = r#"stream S = A
        .remember(p: prev(to_string(v) + format_time(event_time(), "%Y")), m: max(to_float(`a-b`), over: 5m))
        .emit(p, m)"#;
    let plan = plan(source);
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
    let plan = plan(source);
    let tables = plan.tables().zip(&plan.subscriptions);
    let hashes: Vec<u64> = tables.map(|((node, ..), from)| table_definition(&plan, node, from)).collect();
    assert_eq!(hashes, [273_065_580_621_997_284, 16_627_758_731_710_740_428]);
}
