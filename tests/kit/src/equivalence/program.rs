//! The text of a case's program.

use super::features::{Feature, Property};
use super::fleet::{HOUR, MINUTE};
use super::{Case, Connector};
use serde::{Deserialize, Serialize};

const SUMS: &str = ".aggregate(g: min(k), n: count(), s: sum(v), i: sum(id), f: sum(v * 0.1)) \
                    .emit(k: g ?? 0, v: s % 10, id: i, n, f: round(f, 4))";
const LASTS: &str = ".aggregate(g: first(k), n: count(), s: first(v), i: last(id), ids: collect(id)) \
                     .emit(k: g, v: s, id: i, n, ids)";
/// These pass on the key itself, so that their readers inherit its clock.
const KEYED_SUMS: &str = ".aggregate(n: count(), s: sum(v), i: max(id), t: sum(id)) .emit(k, v: s % 10, id: i, n, t)";
const KEYED_LASTS: &str =
    ".aggregate(n: count(), s: first(v), i: last(id), ids: collect(id)) .emit(k, v: s, id: i, n, ids)";
const ORDERS: &str =
    r#".select(k, duration: 5s, command: if v < 6 then "shelve" else if v < 9 then "acknowledge" else "unshelve")"#;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stage {
    pub feature: &'static Feature,
    pub is_keyed: bool,
    pub seconds: i64,
    /// The topic of `$OTHER`.
    pub other: usize,
}

/// The environment-specific parts of a program.
pub struct Environment<'e> {
    /// Returns the declaration of a connector, such as `mqtt(host: "…")`, given its index.
    pub connector: &'e dyn Fn(usize) -> String,
    /// Returns the name of a topic, or the glob of its files.
    pub topic: &'e dyn Fn(usize) -> String,
    /// Text appended to each `.emit`.
    pub sink: &'e str,
    /// Whether a stream `Seen<topic>` emits the id of each event.
    pub echoes_input: bool,
}

impl Case {
    /// Stage `i` is the stream `S<i>`.
    pub fn program(&self, environment: &Environment<'_>) -> String {
        let mut lines = Vec::new();
        for index in 0..self.connectors.len() {
            lines.push(format!("connector c{index} = {}", (environment.connector)(index)));
        }
        for topic in 0..self.topics.len() {
            lines.extend(self.source(topic, environment));
        }
        let mut head = self.head.iter().map(|topic| format!("In{topic}")).collect::<Vec<_>>().join(", ");
        if self.head.len() > 1 {
            lines.push(format!("stream Head = merge({head})"));
            head = "Head".into();
        }
        let (sums, lasts) = if self.fleet.is_some() || self.is_partitioned || self.is_jittered {
            (KEYED_SUMS, KEYED_LASTS)
        } else {
            (SUMS, LASTS)
        };
        for (index, stage) in self.stages.iter().enumerate() {
            let input = self.stage_before(index).map_or(head.clone(), |before| format!("S{before}"));
            let text = (stage.feature.text.replace("$SUMS", sums).replace("$LASTS", lasts))
                .replace("$S", &format!("S{index}"))
                .replace("$IN", &input)
                .replace("$HEAD", &head)
                .replace("$OTHER", &format!("In{}", stage.other))
                .replace("$D", &format!("{}s", stage.seconds))
                .replace(" $BY", if stage.is_keyed { " .partition_by(k)" } else { "" });
            lines.extend(text.lines().map(|line| self.in_ticks(line.trim())));
        }
        let sink = |line: &str| if line.contains(".emit(") { environment.sink } else { "" };
        lines.iter().flat_map(|line| [line, sink(line), "\n"]).collect()
    }

    /// Replaces the seconds of each duration with as many ticks.
    fn in_ticks(&self, line: &str) -> String {
        let suffix = match self.tick() {
            HOUR => 'h',
            MINUTE => 'm',
            _ => 's',
        };
        let mut text = String::new();
        for character in line.chars() {
            let is_suffix = character == 's' && text.ends_with(|last: char| last.is_ascii_digit());
            text.push(if is_suffix { suffix } else { character });
        }
        text
    }

    /// Returns the topics whose records reach a stage, apart from commands.
    pub fn topics_of_stage(&self, index: usize) -> Vec<usize> {
        let stage = self.stages[index];
        let mut topics = match self.stage_before(index) {
            Some(before) if !stage.feature.is(Property::Branch) => self.topics_of_stage(before),
            _ => self.head.clone(),
        };
        if stage.feature.reads_other() {
            topics.push(stage.other);
        }
        topics
    }

    /// Returns the stage that another one reads, or `None` if it reads the head.
    pub fn stage_before(&self, index: usize) -> Option<usize> {
        self.stages[..index].iter().rposition(|stage| !stage.feature.is(Property::Branch))
    }

    /// Returns whether a topic feeds only a window of its own.
    pub(super) fn is_side_topic(&self, topic: usize) -> bool {
        self.fleet.is_none()
            && !self.topics[topic].is_table
            && !self.head.contains(&topic)
            && !self.stages.iter().any(|stage| stage.feature.reads_other() && stage.other == topic)
    }

    fn source(&self, index: usize, environment: &Environment<'_>) -> Vec<String> {
        let topic = self.topics[index];
        let name = (environment.topic)(index);
        let place = match self.connectors[topic.connector] {
            Connector::Files => format!("path: {name:?}"),
            Connector::Kafka | Connector::JetStream if !topic.is_table => {
                format!("topic: {name:?}, start: \"earliest\"")
            }
            _ => format!("topic: {name:?}"),
        };
        let partitioning = if self.is_partitioned { ", partitioned_by: k" } else { "" };
        let from = format!("E{index}.from(c{}, {place}{partitioning})", topic.connector);
        let mut lines = vec![format!("event E{index} {{ k: int, v: int, id: int }}")];
        if topic.is_table {
            // Without its own tolerance, a table would make records late while the streams are idle.
            let watermark = match self.out_of_order {
                0 => String::new(),
                delay => format!(" .watermark(out_of_order: {delay}ms)"),
            };
            lines.push(format!("table Rows = {from} .key(k){}{watermark}", self.table_options));
            return lines;
        }
        let mut settings = Vec::new();
        settings.extend((self.out_of_order > 0).then(|| format!("out_of_order: {}ms", self.out_of_order)));
        settings.extend(self.idle.map(|idle| format!("idle: {idle}ms")));
        if self.has_key_clocks() {
            settings.push("per: k".into());
        }
        if self.command_topic() == Some(index) {
            lines.push(format!("stream In{index} = {from}"));
            lines.push(self.in_ticks(&format!("stream Orders = In{index} {ORDERS}")));
        } else if settings.is_empty() {
            lines.push(format!("stream In{index} = {from}"));
        } else {
            lines.push(format!("stream In{index} = {from} .watermark({})", settings.join(", ")));
        }
        if environment.echoes_input {
            lines.push(format!("stream Seen{index} = In{index} .emit(id)"));
        }
        if self.is_side_topic(index) {
            lines.push(format!("stream Side{index} = In{index} .window(5s) .aggregate(id: sum(id)) .emit(id)"));
        }
        lines
    }
}
