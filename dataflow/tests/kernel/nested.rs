//! Kernels and the encoder on nested input, which stays JSON text, against the interpreter on its parsed values.

use super::check;
use rarog_dataflow::batch::{Chunk, Rows};
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_dataflow::encode::record_json;
use rarog_lang::compile::compile;
use rarog_lang::plan::{Expr, Op, Plan};
use rarog_lang::value::Value;
use rarog_lang::value::text::write_json;
use rarog_testkit::random::{Random, seeds};

const DECLARATIONS: [&str; 3] = [
    "",
    "event E: a: [any], m: any, k: any",
    "type Item: x: float, s: str, l: [int]\ntype Outer: a: [Item]\nevent E: a: [Item], m: Outer, k: any",
];

const ITEMS: &str = "a, m, inner: m.a, n: len(a), e: a[0], f: m.a[-1].x, g: a[1].l[0], h: sum(a[0].l),
    total: sum(map(m.a, i => i.x * k)), mean: avg(map(filter(a, i => i.x > 0), i => i.x)), texts: map(a, i => i.s),
    kept: filter(m.a, i => i.x != k), some: any(a, i => i.x > 1), every: all(a, i => any(i.l, j => j < i.x)),
    ratio: sum(map(a, i => len(i.l))) / len(filter(m.a, i => i.s == \"b\")), listed: any([1, 2.5], j => j == k)";

fn value(random: &mut Random, key: &str, depth: usize) -> String {
    let space = random.pick(&["", "", " "]);
    let several = |random: &mut Random, one: &dyn Fn(&mut Random) -> String| {
        Vec::from_iter((0..random.below(4)).map(|_| one(random))).join(&format!(",{space}"))
    };
    let member = |random: &mut Random| {
        let key = random.pick(if key == "m" {
            &["a", "a", "z"][..]
        } else {
            &["x", "s", "l", "\\u0078", "a long key of 17 b"]
        });
        format!("\"{key}\"{space}:{space}{}", value(random, key, depth + 1))
    };
    match if random.once_in(25) && depth < 4 { random.pick(&["a", "l", "m", "s", "x"]) } else { key } {
        "a" => format!("[{}]", several(random, &|random| value(random, "item", depth + 1))),
        "l" => format!("[{space}{}]", several(random, &|random| random.pick(&["0", "1", "-2", "3.0", "null"]).into())),
        "m" | "item" => format!("{{{}{space}}}", several(random, &member)),
        "s" => random.pick(&["\"b\"", "\"é:\"", "\"\\u0062\\n\\/\"", "\"\"", "7", "null"]).into(),
        _ => {
            let numbers =
                ["1", "2.5", "-0", "-0.0", "1.50", "1e2", "0.00001", "0.000001", "0.30000000000000004", "\"2\""];
            random.pick(&[&numbers[..], &["10.0", "12345678901234567890", "123456789012345.6", "null"]].concat()).into()
        }
    }
}

fn decoded(plan: &Plan, text: &str) -> Rows {
    let chunk = Decoder::new(plan).lines(Chunk::default(), text.as_bytes(), &TimeCarryChain::default().carry());
    chunk.inputs.into_iter().flatten().next().expect("some records are valid")
}

fn emitted(plan: &Plan) -> &[Expr] {
    let items =
        plan.nodes.iter().find_map(|node| if let Op::Project { items, .. } = &node.op { Some(items) } else { None });
    items.expect("it emits")
}

#[test]
fn json_columns_match_their_values() {
    for seed in seeds(0..60, "RAROG_PROGRAMS") {
        let declarations = DECLARATIONS[seed as usize % DECLARATIONS.len()];
        let random = &mut Random::scrambled(seed);
        let compiled = compile(&format!("{declarations}\nstream S = E.emit({ITEMS})"), &Default::default());
        let plan = compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics));
        let mut line = |_| {
            let [a, m, k] = ["a", "m", "k"].map(|key| value(random, key, 0));
            format!("{{\"a\":{a},\"m\":{m},\"k\":{k}}}\n")
        };
        let text: String = (0..12).map(&mut line).collect::<String>() + "{\"a\":[]}";
        for item in emitted(&plan) {
            // The interpreter parses the columns that it reads, so the kernel gets a batch of its own.
            let checked = check(item, [&decoded(&plan, &text), &decoded(&plan, &text)], &plan.functions.clone().into());
            checked.unwrap_or_else(|difference| panic!("seed {seed}: {item:?}\n{difference}\n{text}"));
        }
        let layout = &plan.layouts[plan.inputs[0].layout as usize];
        let rows = decoded(&plan, &text);
        let written: Vec<_> = (0..rows.len()).map(|row| String::from_utf8(record_json(&rows, layout, row))).collect();
        for (row, written) in written.into_iter().enumerate() {
            let fields =
                layout.columns.iter().zip(&rows.columns).map(|(of, column)| (of.name.clone(), column.get(row)));
            let mut expected = String::new();
            write_json(
                &mut expected,
                &Value::Map(std::sync::Arc::new(fields.filter(|(_, of)| *of != Value::Null).collect())),
            );
            assert_eq!(written, Ok(expected), "seed {seed}");
        }
    }
}

const FUNCTIONS: &str = "fn total(items: any) -> any:
    var sum = 0.0
    for i in items:
        if i.x == null:
            continue
        if i.x > 9:
            break
        sum := sum + i.x
    return sum
fn find(items: any, k: any) -> any:
    for i in items:
        for j in i.l:
            if j == k:
                return i.s
    return \"none\"
";

const TEXT_ITEMS: &str = r#"a1: t[1:3], a2: t[-2:], a3: t[:n], a4: t[n:], a5: a[1:], a6: substring(t, n, 4), a7: substring(t, 2),
    b1: split(t, "/"), b2: split(t, "/")[1], b3: split(t, "=")[-1], b4: len(split(t, "")), b5: split(t, "//")[n],
    b6: join(split(t, "/"), "-"), b7: join(map(a, i => i.s), ","), b8: any(split(t, "/"), p => p == "a"),
    c1: extract(t, r"=(\w+)"), c2: to_int(extract(t, r"(\d+)")), c3: to_float(extract(t, r"[\d.]+")),
    c4: captures(t, r"(?<name>[^@]+)@(?<host>.+)"), c5: captures(t, r"^(?<first>\S*) ?(?<rest>.+)?$").rest,
    c6: captures(t, r"(?<name>[^@]+)@(?<host>.+)(?<missing>!)?").missing, c7: extract(t[1:], r"(\w)(\w)?", 2),
    d1: in_network(t, "10.0.0.0/8"), d2: any(["10.1.0.0/16", "::/0"], p => in_network(t, p)), d3: all([1, 2], j => n < j),
    e1: [n, k], e2: {n: n, t: t}, e3: {"a": 1, "7": 2}[t], e4: abs(n) ?? 7, e5: n / 2 + n % 3,
    f1: total(a), f2: find(a, n), g1: format_time(to_timestamp(n * 400000000), "%d.%m.%Y %H:%M:%S")"#;

#[test]
fn texts_and_loops_match_the_interpreter() {
    let pieces = ["a", "é", "/", "//", "=", "7", "1.5", "@", " ", "10.1.0.3", "::1", "\\n", "\\u0061", "😀"];
    for seed in seeds(0..90, "RAROG_PROGRAMS") {
        let declarations = ["", "event E: a: [any], t: str, n: int, k: any"][seed as usize % 2];
        let random = &mut Random::scrambled(seed);
        let compiled =
            compile(&format!("{FUNCTIONS}{declarations}\nstream S = E.emit({TEXT_ITEMS})"), &Default::default());
        let plan = compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics));
        let line = |_| {
            let [a, k] = ["a", "k"].map(|key| value(random, key, 0));
            let t: String = (0..random.below(6)).map(|_| random.pick(&pieces)).collect();
            format!("{{\"a\":{a},\"k\":{k},\"t\":\"{t}\",\"n\":{}}}\n", random.within(-3..=5))
        };
        let text: String = (0..20).map(line).collect::<String>() + "{\"a\":[]}";
        for item in emitted(&plan) {
            let checked = check(item, [&decoded(&plan, &text), &decoded(&plan, &text)], &plan.functions.clone().into());
            checked.unwrap_or_else(|difference| panic!("seed {seed}: {item:?}\n{difference}\n{text}"));
        }
    }
}
