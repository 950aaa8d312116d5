//! End-to-end tests of the time, pattern, byte and geo functions.

use super::{Record, outcome};
use crate::plan::Expr;
use crate::value::json::write_json;

/// Asserts that each constant expression has the value that follows `=>`, in JSON.
#[track_caller]
fn assert_values(cases: &str) {
    for (expr, expected) in cases.lines().filter_map(|line| line.trim().split_once(" => ")) {
        let checked = outcome("", expr, &mut Record::closed());
        assert_eq!(checked.errors(), [], "{expr}");
        let Expr::Const(value) = &checked.typed().expr else { panic!("{expr} is not constant") };
        let mut json = String::new();
        write_json(&mut json, value);
        assert_eq!(json, expected, "{expr}");
    }
}

#[test]
fn calendar_functions_handle_dst() {
    assert_values(
        r#"[year(@2025-12-31T23:30:00Z), year(@2025-12-31T23:30:00Z, time_zone: "Europe/Berlin")] => [2025,2026]
        [month(@2026-02-01), day(@2026-02-01), weekday(@2026-02-01), weekday(@2026-02-02)] => [2,1,7,1]
        [hour(@2026-03-29T00:59:59Z, "Europe/Berlin"), hour(@2026-03-29T01:00:00Z, "Europe/Berlin")] => [1,3]
        [minute(@2026-01-01, time_zone: "+05:45"), second(@1969-12-31T23:59:58.5Z)] => [45,58]
        start_of(@2026-10-25T01:30:00Z, "hour", time_zone: "Europe/Berlin") => "2026-10-25T01:00:00Z"
        start_of(@2026-10-25T12:00:00Z, "day", time_zone: "Europe/Berlin") => "2026-10-24T22:00:00Z"
        start_of(@2018-11-04T12:00:00Z, "day", time_zone: "America/Sao_Paulo") => "2018-11-04T03:00:00Z"
        start_of(@2026-01-01T00:10:00Z, "hour", time_zone: "Asia/Kolkata") => "2025-12-31T23:30:00Z"
        [start_of(@2026-02-01, "week"), start_of(@2026-02-11, "month")] => ["2026-01-26T00:00:00Z","2026-02-01T00:00:00Z"]
        [start_of(@1969-12-31T23:59:58.5Z, "minute"), start_of(@1677-12-01, "year")] => ["1969-12-31T23:59:00Z",null]
        format_time(@2026-07-01T10:00:00Z, "%F %H:%M %z", time_zone: "Europe/Berlin") => "2026-07-01 12:00 +0200"
        parse_time("01.07.2026 12:00", "%d.%m.%Y %H:%M", time_zone: "Europe/Berlin") => "2026-07-01T10:00:00Z"
        [parse_time("2026-07-01", "%F"), parse_time("2026-02-30", "%F")] => ["2026-07-01T00:00:00Z",null]"#,
    );
}

#[test]
fn add_time_follows_the_calendar() {
    assert_values(
        r#"add_time(@2026-03-29T00:00:00+01:00, days: 1, time_zone: "Europe/Berlin") => "2026-03-29T22:00:00Z"
        add_time(@2026-10-25T00:00:00+02:00, time_zone: "Europe/Berlin", days: 1) => "2026-10-25T23:00:00Z"
        add_time(@2026-03-28T02:30:00+01:00, 1, 0, "Europe/Berlin") => "2026-03-29T01:30:00Z"
        add_time(@2026-10-26T02:30:00+01:00, days: -1, time_zone: "Europe/Berlin") => "2026-10-25T00:30:00Z"
        add_time(@2026-10-25T02:30:00+01:00, time_zone: "Europe/Berlin") => "2026-10-25T01:30:00Z"
        [add_time(@2024-01-31, months: 1), (@2026-01-01).add_time(months: 2, days: -1)] => ["2024-02-29T00:00:00Z","2026-02-28T00:00:00Z"]
        [add_time(@2026-01-01, months: 3000), add_time(@2026-01-01, days: -9223372036854775808), add_time(@2026-01-01, null)] => [null,null,null]"#,
    );
}

#[test]
fn user_functions_take_precedence_over_new_builtins() {
    let functions = "fn regex_match(a, b): a + b\nfn add_time(a): a\n";
    let checked = outcome(functions, "add_time(regex_match(i, j))", &mut Record::closed());
    assert_eq!(checked.errors(), []);
    assert!(matches!(checked.typed().expr, Expr::CallFn(..)));
}

#[test]
fn many_and_large_regular_expressions_are_accepted() {
    let words = (0..400).map(|rule| format!(r"for \w+ from \w+ x{rule}"));
    let patterns = (0..5000).map(|rule| format!("x{rule}")).chain(words).chain([r"^\w{1,255}$".into()]);
    let calls: Vec<String> = patterns.map(|pattern| format!("matches(s, r'{pattern}')")).collect();
    assert_eq!(outcome("", &format!("[{}]", calls.join(", ")), &mut Record::closed()).errors(), []);
}

#[test]
fn patterns_match_and_extract() {
    assert_values(
        r#"[matches("a12", r"\d+"), matches("a12", r"^\d+$"), matches(null, "a")] => [true,false,null]
        [regex_match("Ab", "(?i)^a"), regex_match("^a", "Ab")] => [true,false]
        [extract("k=v", r"(\w)=(\w)"), extract("k=v", r"(\w)=(\w)", 2), extract("k=v", r"(\w)=", group: 0)] => ["k","v","k="]
        [extract("é12", r"\d+"), extract("k=v", r"=(?<value>.)", "value"), extract("x", "(y)"), extract("x", "(y)?")] => ["12","v",null,null]
        [extract_all("a1b22", r"[a-z](\d+)"), extract_all("ab", r"\d")] => [["1","22"],[]]
        [replace_matches("a1b22", r"(\d+)", "<$1$$>"), replace_matches("é", "", "-")] => ["a<1$>b<22$>","-é-"]
        [replace_matches("k=v", r"(?<key>\w)=(\w)", "$1_x $2$key.${key}s $ ${")] => ["k_x vk.ks $ ${"]
        [captures("k=v", r"(?<key>\w)=(\w)(!)?"), captures("k", "=")] => [{"key":"k","2":"v","3":null},null]
        [like("a.exe", "*.exe"), like("a.exe.txt", "*.exe"), like("é", "?"), like("", "*"), like("", "?")] => [true,false,true,true,false]
        [like("aab", "*ab"), like("abcab", "a*b*b"), like("ab", "a*b*b"), like(r"C:\x\", r"C:\*\")] => [true,true,false,true]
        [index_of("éab", "b"), index_of("ab", "c"), index_of("ab", "")] => [2,null,0]
        [pad_left("7", 3, "0"), pad_right("é", 2), pad_left("abc", 2), pad_left("a", 4, fill: "xy")] => ["007","é ","abc","xyxa"]
        [pad_left("a", -1), pad_left("a", 2, "")] => [null,null]"#,
    );
}

#[test]
fn json_and_bytes_convert() {
    assert_values(
        r#"parse_json(r' {"b": [1, 2.0, 1e2, true, null], "a": "\u00e9"} ') => {"b":[1,2.0,100.0,true,null],"a":"é"}
        [parse_json("{"), parse_json("1 2"), parse_json("1e999"), parse_json("9223372036854775808")] => [null,null,null,9.223372036854776e18]
        parse_json(pad_left("", 65, "[") + pad_left("", 65, "]")) => null
        to_json({a: [1s, "x"]}) => "{\"a\":[\"1s\",\"x\"]}"
        [from_base64("/+8="), from_base64("_-8"), from_base64("a"), from_hex("0aFF"), from_hex("0")] => [[255,239],[255,239],null,[10,255],null]
        [to_base64([255, 239]), to_base64("é"), to_hex([10, 255]), to_hex([256])] => ["/+8=","w6k=","0aff",null]
        sha256("abc") => "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        [unpack(from_hex("fe0ce4"), ">hB"), unpack(from_hex("fe0ce4"), "<H b"), unpack([1, 2], ">B")] => [[-500,228],[3326,-28],null]
        unpack(from_hex("3fc00000c100006869ff01"), "!fex2sx?") => [1.5,-2.5,"hi",true]
        [unpack([1, 0, 2, 0], "Bh"), unpack(from_hex("ffffffffffffffff"), ">Q"), unpack([1, 2], "2B")] => [[1,2],[null],[1,2]]
        [to_int("ff", base: 16), to_int("-0x1F", 16), to_int("102", 2), to_int("0x-1", 16), 0xff, -0x8000000000000000] => [255,-31,null,null,255,-9223372036854775808]
        [min([3, null, 1.5]), max(["a", "b"]), max([]), [1, 2].max()] => [1.5,"b",null,2]"#,
    );
}

#[test]
fn geo_and_network_functions() {
    assert_values(
        r#"[round(atan2(1, -1), 4), round(asin(1), 4), acos(2), atan(0)] => [2.3562,1.5708,null,0.0]
        [round(distance(0, 179.5, 0, -179.5)), round(distance(90, 0, -90, 0)), distance(91, 0, 0, 0)] => [111195,20015114,null]
        [in_polygon(1, 1, [[0, 0], [0, 4], [4, 0]]), in_polygon(3, 3, [[0, 0], [0, 4], [4, 0]]), in_polygon(2, 2, [[0, 0], [0, 4], [4, 0]])] => [true,false,true]
        [in_polygon(3, 2, [[0, 0], [0, 4], [4, 4], [2, 2], [4, 0]]), in_polygon(2, 1, [[0, 0], [0, 4], [4, 4], [2, 2], [4, 0]])] => [false,true]
        [in_network("10.255.0.1", "10.0.0.0/8"), in_network("11.0.0.1", "10.0.0.0/8"), in_network("1.2.3.4", "0.0.0.0/0")] => [true,false,true]
        [in_network("fd12::1", "fd00::/8"), in_network("::ffff:10.0.0.1", "10.0.0.1"), in_network("10.0.0.1", "::/0"), in_network("host", "::/0")] => [true,true,false,null]"#,
    );
}

#[test]
fn invalid_constant_arguments_are_errors() {
    for (expr, code) in [
        (r#"matches(s, "(")"#, "E0309"),
        (r#"matches(s, r"(a)\1")"#, "E0309"),
        (r#"matches(s, r"\w{1000}{1000}")"#, "E0309"),
        (r#"matches(s, s)"#, "E0309"),
        (r#"captures(s, s)"#, "E0309"),
        (r#"extract(s, "(a)", 2)"#, "E0309"),
        (r#"format_time(@2026-01-01, "%!")"#, "E0309"),
        (r#"parse_time(s, "%H")"#, "E0309"),
        (r#"unpack([1], ">z")"#, "E0309"),
        (r#"in_network(s, "10.0.0.0/33")"#, "E0309"),
        (r#"in_polygon(1, 1, [[0, 0], [1, 1]])"#, "E0309"),
        (r#"to_int(s, base: 1)"#, "E0309"),
        (r#"to_int(1.5, base: 2)"#, "E0301"),
        (r#"hour(@2026-01-01, time_zone: "Berlin")"#, "E0502"),
        (r#"start_of(@2026-01-01, "decade")"#, "E0502"),
        (r#"add_time(t, days: 1, time_zone: "Berlin")"#, "E0502"),
        (r#"add_time(t, days: 1d)"#, "E0301"),
        (r#"add_time(t, hours: 1)"#, "E0304"),
        (r#"add_time(t, 1, days: 1)"#, "E0217"),
        (r#"add_time(days: 1)"#, "E0303"),
        (r#"hour(@2026-01-01, zone: "UTC")"#, "E0304"),
        (r#"start_of(@2026-01-01, time_zone: "UTC")"#, "E0304"),
    ] {
        let checked = outcome("", expr, &mut Record::closed());
        assert_eq!(checked.errors().iter().map(|(code, _)| *code).collect::<Vec<_>>(), [code], "{expr}");
    }
}
