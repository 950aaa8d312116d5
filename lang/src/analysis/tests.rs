//! Tests of the analyses that editors use.

use super::*;

const EVENTS: &str =
    "event Login: user: str, ok: bool\nevent Sale: user: str, eur: float\ntable Users = Login .key(user)\n";

/// `|` marks the cursor.
fn split(marked: &str) -> (String, usize) {
    let text = format!("{EVENTS}{marked}");
    (text.replacen('|', "", 1), text.find('|').expect("there is a cursor"))
}

fn offered(marked: &str, kind: CompletionKind) -> Vec<String> {
    let (text, cursor) = split(marked);
    let all = complete(&text, cursor, &CompileOptions::default());
    all.into_iter().filter(|of| of.kind == kind).map(|of| of.name).collect()
}

fn renamed(marked: &str, name: &str) -> Result<String, RenameError> {
    let (mut text, cursor) = split(marked);
    let options = CompileOptions::default();
    for place in analyze(&text, &options).rename(cursor as u32, name, &options)?.iter().rev() {
        text.replace_range(place.start as usize..place.end as usize, name);
    }
    Ok(text)
}

#[test]
fn syntax_errors_do_not_hide_or_cause_other_errors() {
    let text = format!(
        "{EVENTS}stream A = Sale .where(eur >\nfn f(x: 1\nstream B = A .emit(y: f(2))\nstream C = Sale .emit(euro)\n"
    );
    let analysis = analyze(&text, &CompileOptions::default());
    let found: Vec<_> = analysis.diagnostics.iter().map(|of| (of.code, analysis.fix(of))).collect();
    assert_eq!(found, [("E0110", None), ("E0110", None), ("E0206", Some("eur"))]);
}

#[test]
fn completion_follows_the_scope() {
    use CompletionKind::{Function, Keyword, Name, Operator, Parameter};
    for (marked, kind, present, absent) in [
        ("stream S = Sale .where(e|", Name, "eur", "ok"),
        ("stream S = Sale .select(net: eur) .where(|) .emit()\nlet x = 1", Name, "net", "eur"),
        ("stream S = Login as l -> Sale where user == l.|", Name, "ok", "eur"),
        ("stream S = Login as l -> Sale as s .emit(s.e|)", Name, "eur", "ok"),
        ("stream S = Sale .lookup(Users as u, on: user == u.user) .where(u.|", Name, "ok", "eur"),
        ("stream S = Sale .window(1m) .aggregate(n: sum(|", Name, "eur", "ok"),
        ("stream S = Sale\n    .wh|", Operator, "where", "eur"),
        ("stream S = Login as l -> Sale where eur > 5\n    .|", Operator, "within", "eur"),
        ("stream S = Sale .window(1m, |", Parameter, "sliding", "eur"),
        ("stream S = Sa|", Name, "Sale", "eur"),
        ("fn net(gross): ro|", Name, "gross", "eur"),
        ("fn net(gross): ro|", Function, "round", "eur"),
        ("str|", Keyword, "stream", "int"),
        ("event E: a: |", Keyword, "float", "stream"),
    ] {
        let names = offered(marked, kind);
        assert!(names.iter().any(|of| of == present) && names.iter().all(|of| of != absent), "{marked}: {names:?}");
    }
    assert!(offered("stream S = Sale # a|", Function).is_empty() && offered("let x = \"a|", Function).is_empty());
}

#[test]
fn completion_accepts_any_cursor() {
    let (text, _) = split("stream Sé = Login as l -> Sale+ where f\"{l.ok}\" == \"ü\" .emit(a: [1, {b: 2}])|\n");
    let offsets = text.char_indices().map(|(offset, _)| offset);
    assert!(offsets.filter(|at| !complete(&text, *at, &CompileOptions::default()).is_empty()).count() > 20);
}

#[test]
fn names_have_types() {
    let (text, cursor) = split("stream S = Sale .select(half: eur / 2) .emit(ha|lf)");
    let analysis = analyze(&text, &CompileOptions::default());
    let symbol = analysis.symbol_at(cursor as u32).expect("a field");
    assert_eq!(
        (symbol.ty.as_deref(), symbol.definitions[0].start as usize),
        (Some("float"), text.find("half").unwrap_or(0))
    );
}

#[test]
fn rename_changes_exactly_the_references() {
    // Every `x` and no other word is renamed.
    let old_name = regex::Regex::new(r"\bx\b").expect("valid");
    for marked in [
        "stream |x = Sale .select(eur)\nstream T = x .emit(eur)",
        "stream S = Sale .select(x: eur)\nstream T = S .where(|x > 1) .emit(t: f\"{x}\")",
        "stream S = Login as |x -> Sale where user == x.user .within(1m) .emit(x.ok)",
        "stream S = Sale .lookup(Users as x, on: user == |x.user) .emit(x.ok)",
        "fn |x(v): v * 2\nstream S = Sale .emit(a: x(eur), b: eur.x())",
        "fn f(|x):\n    var s = x\n    s := s + x\n    s\nstream S = Sale .emit(a: f(eur))",
        "connector x = console()\nstream S = Sale .emit(eur) .to(|x)",
    ] {
        let expected = old_name.replace_all(&split(marked).0, "y").into_owned();
        assert_eq!(renamed(marked, "y"), Ok(expected), "{marked}");
    }
    let text = renamed("stream S = Login as l -> Sale where us|er == l.user .within(1m) .emit(l.user)", "buyer");
    let text = text.expect("it is renamed");
    assert!(
        text.contains("Login: user: str") && text.contains("Sale: buyer") && text.contains("buyer == l.user"),
        "{text}"
    );
}

#[test]
fn unsafe_renames_are_rejected() {
    assert_eq!(renamed("stream S = merge(Login, Sale) .emit(us|er)", "u"), Err(RenameError::Ambiguous(4)));
    assert_eq!(renamed("stream S = Sale .emit(x: rou|nd(eur))", "r"), Err(RenameError::NotDeclared));
    for (marked, name) in [
        ("stream |S = Sale .emit(eur)", "Users"),
        ("let li|mit = 5\nstream S = Sale .where(eur > limit) .emit()", "eur"),
        ("stream S = Sale .where(e|ur > 1) .alert(webhook: \"http://h/\", message: \"{eur}\")", "euro"),
    ] {
        assert!(matches!(renamed(marked, name), Err(RenameError::Breaks(_))), "{marked}");
    }
}

#[test]
fn names_in_backticks_are_completed_fixed_and_renamed() {
    let event = "event Web: `cs-method`: str\n";
    assert!(
        offered(&format!("{event}stream S = Web .where(cs|"), CompletionKind::Name).contains(&"`cs-method`".into())
    );
    for typo in ["cs_method", "`cs-methd`"] {
        let analysis = analyze(&format!("{event}stream S = Web .emit({typo})"), &CompileOptions::default());
        assert_eq!(analysis.fix(&analysis.diagnostics[0]), Some("`cs-method`"));
    }
    let marked = format!("{event}stream S = Web as w .where(`cs-|method` != '') .emit(m: w.`cs-method`)");
    for name in ["verb", "`http verb`"] {
        assert_eq!(renamed(&marked, name), Ok(split(&marked).0.replace("`cs-method`", name)));
    }
}
