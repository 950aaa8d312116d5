//! Tests for lowering `.from`: topics, event types and idle timeouts.

use super::kinds::kinds;
use crate::compile::{CompileOptions, Compiled, compile};
use crate::plan::{Op, Plan, UntypedMessage};
use crate::value::text::to_text;

const BROKER: &str = "connector b = mqtt(host: \"h\")\n";

fn compiled(text: &str) -> Compiled {
    compile(&format!("{BROKER}{text}"), &CompileOptions { connector_kinds: &kinds(), ..CompileOptions::default() })
}

#[track_caller]
fn plan(text: &str) -> Plan {
    let compiled = compiled(text);
    compiled.plan.unwrap_or_else(|| panic!("{text}\n{:?}", compiled.diagnostics))
}

#[test]
fn idle_timeout_propagates_upstream() {
    let second = 1_000_000_000;
    let from = "stream In = Beat .from(b, topic: \"beats\")";
    for (text, expected) in [
        (format!("{from}\nstream A = In .emit(x)\n"), None),
        (format!("{from}\nstream A = In .watermark(idle: 1s) .window(3s) .emit(x)\n"), Some(second)),
        (format!("{from} .watermark(idle: 5s)\nstream A = In .watermark(idle: 2s) .emit(x)\n"), Some(2 * second)),
        (
            format!(
                "{from} .emit(x)\nstream A = Beat as a -> not Beat .within(3s) .watermark(idle: 1s) .emit(x: a.x)\n"
            ),
            Some(second),
        ),
    ] {
        assert_eq!(plan(&text).subscriptions[0].idle, expected, "{text}");
    }
}

#[test]
fn differing_subscriptions_add_filters() {
    let filters = |text: &str| plan(text).nodes.iter().filter(|node| matches!(node.op, Op::Filter(_))).count();
    let stream = |name: &str, topic: &str| format!("stream {name} = R .from(b, topic: \"{topic}\") .emit(x)\n");
    for (text, expected) in [
        (stream("A", "a"), 0),
        (stream("A", "a") + &stream("B", "a"), 0),
        (stream("A", "a") + &stream("B", "b"), 2),
        (stream("A", "a") + "stream B = R .emit(x)\n", 1),
        (stream("A", "a") + "stream B = R .from(b, topic: \"b\") .from(b, topic: \"c\") .emit(x)\n", 2),
        (stream("A", "a") + "stream B = R as r -> R .within(1m) .emit(x: r.x)\n", 1),
    ] {
        assert_eq!(filters(&text), expected, "{text}");
    }
}

#[test]
fn topic_determines_untyped_event() {
    for (topic, filter, untyped) in [
        ("a/b", "a/b", UntypedMessage::OwnEvent),
        ("a/+", "a/+", UntypedMessage::LastPart),
        ("a/{d}", "a/+", UntypedMessage::OwnEvent),
        ("a/{d...}", "a/#", UntypedMessage::OwnEvent),
    ] {
        let plan = plan(&format!("stream A = R .from(b, topic: \"{topic}\") .emit(x)\n"));
        let subscription = &plan.subscriptions[0];
        let topic_param = subscription.params.iter().find(|(name, _)| &**name == "topic");
        assert_eq!(topic_param.map(|(_, value)| to_text(value).to_string()).as_deref(), Some(filter));
        assert_eq!(subscription.untyped, untyped, "{topic}");
        assert_eq!(plan.untyped_event.as_deref(), Some("R"));
    }
}

#[test]
fn http_path_matches_literally_except_for_captures() {
    for (path, requested, expected) in [
        ("in", "/in", true),
        ("/in", "/in", true),
        ("/a/{b}", "/a/{b}", true),
        ("/a/{b}", "/a/c", true),
        ("/a/{b}", "/a/c/d", false),
        ("/+", "/c", false),
    ] {
        let plan = plan(&format!("connector h = http(port: 80)\nstream A = R .from(h, path: \"{path}\") .emit(x)\n"));
        let topic = plan.subscriptions[0].topic.as_ref().expect("it has a path");
        assert_eq!(topic.matches(requested), expected, "{path} {requested}");
    }
}

#[test]
fn invalid_topics_and_formats_are_reported() {
    for (from, code, message) in [
        ("topic: \"a/x{d}\"", "E0305", "{name} must be a whole level"),
        ("topic: \"{d}/{d}\"", "E0305", "d names two topic levels"),
        ("topic: \"a\", fields: [\"x\"]", "E0304", "format: \"csv\""),
        ("topic: \"a\", format: \"jsn\"", "E0802", "format jsn is unknown"),
        ("topic: \"a\", retained: 1", "E0305", "true or false"),
    ] {
        let found = compiled(&format!("stream A = R .from(b, {from}) .emit(x)\n")).diagnostics;
        let is_reported = |code: &str| found.iter().any(|found| found.code == code && found.message.contains(message));
        assert!(is_reported(code), "{from}: {found:?}");
    }
    let after_emit = "stream A = R .from(b, topic: \"a\") .emit(x) .where(topic() == \"a\")\n";
    let found = compiled(after_emit).diagnostics;
    assert!(
        found.iter().any(|found| found.code == "E0207" && found.message.contains("unmodified input records")),
        "{found:?}"
    );
}
