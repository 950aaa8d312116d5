//! Field names in backticks.

use crate::common::{problems, shape};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::describe::operator;
use rarog_lang::format::format;
use rarog_lang::identity::ProgramIdentity;
use rarog_lang::plan::Plan;

/// Uses the field `FIELD` in every position.
const PROGRAM: &str = r#"event E: FIELD: int, m: any, ts: timestamp
event F:
    ts: timestamp FIELD: int
type T { FIELD: int }
fn twice():
    emit Out(FIELD: FIELD * 2)
pattern P = E as a -> F+.increasing(FIELD) where FIELD > a.FIELD as b within 1m partition by FIELD
table Rows = F .key(FIELD)
stream A = E
    .where(not FIELD in [1] and m.FIELD?.FIELD is null)
    .emit(FIELD, text: f"{FIELD}!", all: map([1], x => {FIELD: x}))
stream B = E
    .partition_by(FIELD)
    .window(1m)
    .aggregate(n: sum(FIELD))
    .emit(FIELD: n + FIELD)
stream C = P .emit(b.FIELD, first: b.first.FIELD, top: max(b.FIELD))
stream D = join(E, F) .on(E.FIELD == F.FIELD) .window(1m) .emit(E.FIELD)
stream G = E .lookup(Rows as r, on: FIELD == r.FIELD) .emit(r.FIELD)
stream H = E .select(v: FIELD) .remember(FIELD: (prev(FIELD) ?? 0) + v) .emit(FIELD)
stream I = E .process(twice())
for i in 0..2:
    stream J{i} = E .emit(FIELD)
"#;

fn plan(text: &str) -> Plan {
    let compiled = compile(text, &CompileOptions::default());
    compiled.plan.unwrap_or_else(|| panic!("{:?} in\n{text}", compiled.diagnostics))
}

fn descriptions(text: &str) -> String {
    let plan = plan(text);
    plan.nodes.iter().map(|node| operator(&plan, node) + "\n").collect()
}

#[test]
fn quoted_names_behave_like_identifiers() {
    let plain = PROGRAM.replace("FIELD", "qq");
    let id = |text: &str| ProgramIdentity::of(&plan(text)).id;
    assert_eq!(id(&PROGRAM.replace("FIELD", "`qq`")), id(&plain));
    for name in ["cs-method", "id.orig_h", "null", "größe in °C", "a\\", "# /* {'}", "1"] {
        let quoted = format!("`{name}`");
        let text = PROGRAM.replace("FIELD", &quoted);
        let described = descriptions(&text);
        assert_eq!(described.replace(&quoted, name), descriptions(&plain).replace("qq", name));
        assert!(described.contains(&format!(".partition_by({quoted}) .window(1m)")), "{described}");
        let formatted = format(&text).expect("it is valid");
        assert_eq!(shape(&formatted), shape(&text));
    }
}

#[test]
fn formatting_keeps_quoted_names() {
    let formatted = format("stream S=E.emit( `a  b` :not`c` . `d`,`e`)").expect("it is valid");
    assert_eq!(formatted, "stream S = E .emit(`a  b`: not `c`.`d`, `e`)\n");
}

#[test]
fn malformed_or_misplaced_backticks_are_errors() {
    for (text, expected) in [
        ("let a = `b\nlet c = 1", "E0102 1:9"),
        ("let a = `", "E0102 1:9"),
        ("let a = ``", "E0110 1:9"),
        ("let a = b.`c `", "E0110 1:11"),
        ("let a = [`f`(1)]", "E0110 1:13"),
        ("let a = [b.`f`(1)]", "E0110 1:15"),
        ("let a = f\"{`b}\"", "E0113 1:11"),
        ("stream `S` = E", "E0110 1:8"),
    ] {
        assert_eq!(problems(text), [expected], "{text}");
    }
}
