//! Generates VPL for the observed records: the connector, and an event and a `.from` for each kind of record.
//!
//! Invariant: untrusted names, topics and values appear only in string literals and comments, and cannot break out of
//! them.

use super::shape::SeenValues;
use super::topics::TopicRecords;
use crate::support::reporter::{is_invisible, printable};
use rarog_plan::plan::Connector;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use rarog_plan::variables::is_variable;
use std::fmt::Write;
use std::sync::Arc;

/// Maximum fields per event in the generated `.emit`.
const SHOWN_FIELDS: usize = 8;
/// The format whose records have the same fields on all topics.
pub const SPARKPLUG: &str = "sparkplug";
const SPARKPLUG_FIELDS: &str = "group, node, device, kind, name";
/// Keywords that cannot be identifiers.
const RESERVED: [&str; 11] = ["true", "false", "null", "and", "or", "not", "in", "is", "if", "then", "else"];
/// Credential parameters, which are omitted from the generated program.
const SECRETS: [&str; 5] = ["username", "password", "sasl_username", "sasl_password", "token"];

/// The observations from which a program is generated.
pub struct FoundEvents<'f> {
    /// The connector that was read.
    pub connector: &'f Connector,
    /// The kinds of records found, each with its topic if the connector has topics.
    pub events: Vec<FoundEvent>,
}

/// A kind of record.
pub struct FoundEvent {
    /// The event type given in the records, if any.
    pub named: Option<String>,
    /// The records' topic and shape.
    pub records: TopicRecords,
    /// The connector has topics.
    pub has_topic: bool,
}

/// Generates the declarations and, if `whole` is set, the output streams.
pub fn write(found: &FoundEvents<'_>, whole: bool) -> String {
    let mut names = Vec::new();
    let mut text = connector(found.connector);
    for event in &found.events {
        if let Some(named) = event.named.as_ref().filter(|named| !is_name(named)) {
            let count = event.records.count;
            _ = write!(text, "\n# {count} records of the type {}: not a valid event name\n", quoted(named));
            continue;
        }
        let name = unique_name(event.name(), &mut names);
        let stream = unique_name(plural(&name), &mut names);
        let topic = event.topic();
        text.push('\n');
        text += &event.comment();
        text += &event.declaration(&name, &topic);
        let mut from = format!("    .from({}", found.connector.name);
        if event.has_topic {
            from += &format!(", topic: {}", quoted(&topic.text()));
        }
        let format = if !event.records.is_plain() {
            event.records.format
        } else if !event.has_topic {
            None
        } else if event.records.is_binary {
            Some("hex")
        } else {
            Some("text")
        };
        from.extend(format.map(|format| format!(", format: \"{format}\"")));
        if let Some((_, parameters)) = event.written_time() {
            from = format!("{from}, {parameters}");
        }
        _ = write!(text, "\nstream {stream} = {name}\n{from})\n");
        if whole {
            text += &event.emit_clause(&name, &topic);
            text += &event.summary_stream(&name, &topic, &mut names);
        }
    }
    text
}

/// A topic template with named placeholders for the levels that vary.
struct NamedTopic {
    levels: Vec<Result<String, String>>,
    separator: &'static str,
}

impl NamedTopic {
    fn text(&self) -> String {
        let level = |level: &Result<String, String>| match level {
            Ok(level) => level.clone(),
            Err(name) => format!("{{{name}}}"),
        };
        self.levels.iter().map(level).collect::<Vec<_>>().join(self.separator)
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.levels.iter().filter_map(|level| level.as_ref().err().map(|name| &**name))
    }
}

/// A value that the generated program emits.
struct ShownItem {
    name: String,
    /// The VPL expression for the value.
    value: String,
    /// Whether it is a number other than a timestamp.
    is_measured: bool,
}

impl FoundEvent {
    /// Returns the topic template. A placeholder is named after the preceding level if that is a plural:
    /// `rooms/{room}`.
    fn topic(&self) -> NamedTopic {
        let mut names = Vec::new();
        let mut levels: Vec<Result<String, String>> = Vec::new();
        for level in &self.records.levels {
            // Literal braces would be parsed as a placeholder.
            let Some(level) = level.as_ref().filter(|level| !level.contains(['{', '}'])) else {
                let before = levels.last().and_then(|before| before.as_ref().ok());
                let one = before.and_then(|many| many.strip_suffix('s')).map(str::to_lowercase);
                let name = one.filter(|one| one.len() > 2 && is_name(one)).unwrap_or_else(|| "device".into());
                let name = if self.records.shape.has(&name) { format!("topic_{name}") } else { name };
                levels.push(Err(unique_name(name, &mut names)));
                continue;
            };
            levels.push(Ok(level.clone()));
        }
        NamedTopic { levels, separator: self.records.syntax.marks().0 }
    }

    /// Returns the event's name: the type in its records, or else the last word of its topic.
    fn name(&self) -> String {
        if let Some(name) = &self.named {
            return name.clone();
        }
        if self.is_sparkplug() {
            return "Metric".into();
        }
        let levels = self.records.levels.iter().rev().flatten();
        let mut names = levels.map(|level| capitalised(level)).filter(|name| !name.is_empty());
        names.next().unwrap_or_else(|| "Message".into())
    }

    fn is_sparkplug(&self) -> bool {
        self.records.format == Some(SPARKPLUG)
    }

    fn comment(&self) -> String {
        let TopicRecords { count, topics, example, .. } = &self.records;
        let messages = if *count == 1 { "1 record".into() } else { format!("{count} records") };
        let place = match topics {
            _ if !self.has_topic => String::new(),
            1 => format!(" at {}", printable(example)),
            _ => format!(" at {topics} topics, such as {}", printable(example)),
        };
        let hint = match (self.records.is_plain() && self.records.is_binary, self.records.protobuf == *count) {
            (false, _) => "",
            (true, true) => {
                "# This looks like protobuf: use format: \"protobuf\", schema: \"FILE.proto\", message: \"NAME\"\n"
            }
            (true, false) => "# format: \"bytes\" gives the payload as an array of integers instead\n",
        };
        format!("# {messages}{place}\n{hint}")
    }

    fn declaration(&self, name: &str, topic: &NamedTopic) -> String {
        let mut text = format!("event {name}:\n");
        let mut field = |name: &str, ty: &str| {
            if is_name(name) {
                _ = writeln!(text, "    {name}: {ty}");
            } else {
                _ = writeln!(text, "    {}: {ty}", quoted(name));
            }
        };
        for name in topic.names() {
            field(name, "str");
        }
        if self.is_sparkplug() {
            for name in SPARKPLUG_FIELDS.split(", ") {
                field(name, "str");
            }
            field("timestamp", "timestamp");
        }
        if self.records.is_plain() || self.is_sparkplug() {
            field("value", "any");
            return text;
        }
        let fields: Vec<(&str, &SeenValues)> = self.fields().collect();
        let written = self.written_time().map(|(name, _)| name);
        let declared =
            |name: &str, seen: &SeenValues| if written == Some(name) { "timestamp" } else { seen.declared(name) };
        for (name, seen) in &fields {
            field(name, declared(name, seen));
        }
        if fields.is_empty() && topic.names().next().is_none() {
            // An event without fields has braces.
            return format!("event {name} {{ }}\n");
        }
        if self.records.shape.has_more {
            text += "    # and more fields, which can still be read\n";
        }
        text
    }

    /// Returns the fields to declare, excluding the type field and names that cannot be declared.
    fn fields(&self) -> impl Iterator<Item = (&str, &SeenValues)> {
        let is_type = |name: &str| self.named.is_some() && ["event_type", "type"].contains(&name);
        let is_declared = move |name: &str| !is_type(name) && !name.is_empty() && !name.ends_with(' ');
        self.records.shape.fields().filter(move |(name, _)| is_declared(name))
    }

    /// Returns the timestamp field that needs an explicit format or zone, with its `.from` parameters.
    fn written_time(&self) -> Option<(&str, String)> {
        let has_other = self.records.is_plain()
            || self.is_sparkplug()
            || self.fields().any(|(name, seen)| seen.declared(name) == "timestamp");
        self.fields()
            .find_map(|(name, seen)| Some((name, seen.time_parameters(name, self.has_topic)?)))
            .filter(|_| !has_other)
    }

    /// Returns the records' scalar values, including those in nested objects.
    fn items(&self, event: &str) -> Vec<ShownItem> {
        let item = |name: &str| ShownItem { name: name.into(), value: name.into(), is_measured: false };
        if self.is_sparkplug() {
            return SPARKPLUG_FIELDS.split(", ").chain(["value"]).map(item).collect();
        }
        if self.records.is_plain() {
            return vec![item("value")];
        }
        let mut items = Vec::new();
        for (name, seen) in self.fields() {
            let value = if is_name(name) { name.to_owned() } else { format!("{event}[{}]", quoted(name)) };
            let Some(inside) = seen.inside() else {
                items.push(ShownItem { name: word(name), value, is_measured: seen.is_measured(name) });
                continue;
            };
            let simple = inside.fields().filter(|(inner, seen)| seen.declared(inner) != "any");
            items.extend(simple.map(|(inner, seen)| {
                let member = if is_name(inner) { format!(".{inner}") } else { format!("[{}]", quoted(inner)) };
                let is_measured = seen.is_measured(inner);
                ShownItem { name: word(inner).to_lowercase(), value: format!("{value}{member}"), is_measured }
            }));
        }
        items.retain(|item| is_name(&item.name));
        items
    }

    fn emit_clause(&self, event: &str, topic: &NamedTopic) -> String {
        let mut names: Vec<String> = topic.names().map(String::from).collect();
        let mut shown = names.clone();
        for ShownItem { name, value, .. } in self.items(event) {
            if !names.contains(&name) {
                shown.push(if name == value { value } else { format!("{name}: {value}") });
                names.push(name);
            }
        }
        shown.truncate(SHOWN_FIELDS);
        if shown.is_empty() { "    .emit(came: true)\n".into() } else { format!("    .emit({})\n", shown.join(", ")) }
    }

    /// Generates a per-minute summary of the first numeric field, if there is one.
    fn summary_stream(&self, event: &str, topic: &NamedTopic, names: &mut Vec<String>) -> String {
        let Some(ShownItem { name, value, .. }) = self.items(event).into_iter().find(|item| item.is_measured) else {
            return String::new();
        };
        let keys: Vec<&str> = topic.names().collect();
        let stream = unique_name(format!("{event}Minutes"), names);
        let partition =
            if keys.is_empty() { String::new() } else { format!("    .partition_by({})\n", keys.join(", ")) };
        let keys: String = keys.iter().map(|key| format!("{key}, ")).collect();
        format!(
            "\nstream {stream} = {event}\n{partition}    .window(1m)\n    \
             .aggregate(records: count(), mean_{name}: avg({value}), most_{name}: max({value}))\n    \
             .emit({keys}records, mean_{name}, most_{name})\n"
        )
    }
}

/// Generates the connector declaration. Credentials are omitted unless the password is a variable reference.
fn connector(connector: &Connector) -> String {
    let is_named = |(name, value): &(Arc<str>, Value)| match value {
        Value::Str(text) => (name.ends_with("password") || &**name == "token") && is_variable(text),
        _ => false,
    };
    let shows_all = connector.params.iter().any(is_named);
    let included = connector.params.iter().filter(|(name, _)| shows_all || !SECRETS.contains(&&**name));
    let parameter = |(name, value): &(Arc<str>, Value)| match value {
        Value::Str(text) => format!("{name}: {}", quoted(text)),
        other => format!("{name}: {}", to_text(other)),
    };
    let parameters: Vec<String> = included.map(parameter).collect();
    format!("connector {} = {}({})\n", connector.name, connector.kind, parameters.join(", "))
}

/// Returns whether `text` is a valid VPL identifier.
pub fn is_name(text: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let begins = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    begins && text.chars().all(is_word) && !RESERVED.contains(&text)
}

/// Converts text to an identifier: `Temp. (°C)` becomes `temp_c`.
fn word(text: &str) -> String {
    if is_name(text) {
        return text.into();
    }
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}

/// Formats a VPL string literal.
fn quoted(text: &str) -> String {
    let letter = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        c if is_invisible(c) => format!("\\u{{{:X}}}", u32::from(c)),
        c => c.into(),
    };
    format!("\"{}\"", text.chars().map(letter).collect::<String>())
}

/// Converts `living room` to `LivingRoom`. Empty if no valid identifier remains.
fn capitalised(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let word = |word: &str| {
        let (first, rest) = word.split_at(1);
        // Convert all-caps words to title case too.
        let rest = if rest.chars().any(|c| c.is_ascii_lowercase()) { rest.into() } else { rest.to_lowercase() };
        first.to_uppercase() + &rest
    };
    let name: String = words.map(word).collect();
    name.trim_start_matches(|c: char| c.is_ascii_digit()).into()
}

/// Reserves and returns `name`, with a numeric suffix if it is already taken.
fn unique_name(name: String, taken: &mut Vec<String>) -> String {
    let numbered = (2..).map(|number| format!("{name}{number}"));
    let free = std::iter::once(name.clone()).chain(numbered).find(|name| !taken.contains(name)).unwrap_or(name);
    taken.push(free.clone());
    free
}

fn plural(name: &str) -> String {
    if name.ends_with('s') { format!("All{name}") } else { format!("{name}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(topic: Option<&str>, named: Option<&str>, records: &[&str]) -> FoundEvent {
        let mut seen = TopicRecords::new(topic.unwrap_or_default(), "#", Default::default());
        for record in records {
            seen.count += 1;
            match serde_json::from_str(record) {
                Ok(record) => seen.shape.observe(&record),
                Err(_) => seen.plain += 1,
            }
        }
        FoundEvent { named: named.map(String::from), records: seen, has_topic: topic.is_some() }
    }

    fn broker() -> Connector {
        let text = |text: &str| Value::Str(text.into());
        let params =
            vec![("host".into(), text("h")), ("username".into(), text("u")), ("password".into(), text("secret"))];
        Connector { name: "broker".into(), kind: "mqtt".into(), params }
    }

    #[test]
    fn password_is_shown_only_as_variable() {
        let mut named = broker();
        assert_eq!(super::connector(&named), "connector broker = mqtt(host: \"h\")\n");
        named.params[2].1 = Value::Str("${WORD}".into());
        let declared = super::connector(&named);
        assert!(declared.contains(r#"username: "u", password: "${WORD}""#), "{declared}");
    }

    #[test]
    fn device_topic_becomes_event() {
        let mut event =
            found(Some("tele/kitchen/SENSOR"), None, &[r#"{"at":"2026-01-01T08:00:00Z","AM2301":{"Temp":21.5}}"#]);
        event.records.levels[1] = None;
        let found = FoundEvents { connector: &broker(), events: vec![event] };
        assert_eq!(
            write(&found, true),
            r#"connector broker = mqtt(host: "h")

# 1 record at tele/kitchen/SENSOR
event Sensor:
    device: str
    at: timestamp
    AM2301: any

stream Sensors = Sensor
    .from(broker, topic: "tele/{device}/SENSOR")
    .emit(device, at, temp: AM2301.Temp)

stream SensorMinutes = Sensor
    .partition_by(device)
    .window(1m)
    .aggregate(records: count(), mean_temp: avg(AM2301.Temp), most_temp: max(AM2301.Temp))
    .emit(device, records, mean_temp, most_temp)
"#
        );
    }

    #[test]
    fn untrusted_text_is_escaped() {
        let topic = "a\nconnector evil = http()\u{1b}[2J/\"x";
        let events = vec![
            found(Some(topic), None, &[r#"{"a\"b\n":1,"in":2,"Mem.total":3.5}"#]),
            found(Some("a/{b}"), None, &["21.5"]),
        ];
        let text = write(&FoundEvents { connector: &broker(), events }, false);
        assert!(!text.contains("secret") && !text.contains('\u{1b}') && !text.contains("\nconnector evil"), "{text}");
        assert!(text.contains(r#"topic: "a\u{A}connector evil = http()\u{1B}[2J/\"x""#), "{text}");
        assert!(text.contains("    \"a\\\"b\\u{A}\": int\n    \"in\": int\n    \"Mem.total\": float\n"), "{text}");
        assert!(text.contains(r#"topic: "a/{device}", format: "text""#), "{text}");
    }
}
