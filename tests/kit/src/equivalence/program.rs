//! The text of a case's program.

use super::features::{Feature, Property};
use super::{Case, Connector};

const SUMS: &str = ".aggregate(g: min(k), n: count(), s: sum(v), i: sum(id), f: sum(v * 0.1)) \
                    .emit(k: g ?? 0, v: s % 10, id: i, n, f: round(f, 4))";
const LASTS: &str = ".aggregate(g: first(k), n: count(), s: first(v), i: last(id), ids: collect(id)) \
                     .emit(k: g, v: s, id: i, n, ids)";

#[derive(Clone, Copy, Debug, PartialEq)]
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
        for (index, stage) in self.stages.iter().enumerate() {
            let input = self.stage_before(index).map_or(head.clone(), |before| format!("S{before}"));
            let text = (stage.feature.text.replace("$SUMS", SUMS).replace("$LASTS", LASTS))
                .replace("$S", &format!("S{index}"))
                .replace("$IN", &input)
                .replace("$HEAD", &head)
                .replace("$OTHER", &format!("In{}", stage.other))
                .replace("$D", &format!("{}s", stage.seconds))
                .replace(" $BY", if stage.is_keyed { " .partition_by(k)" } else { "" });
            lines.extend(text.lines().map(|line| line.trim().to_owned()));
        }
        let sink = |line: &str| if line.contains(".emit(") { environment.sink } else { "" };
        lines.iter().flat_map(|line| [line, sink(line), "\n"]).collect()
    }

    /// Returns the stage that another one reads, or `None` if it reads the head.
    pub fn stage_before(&self, index: usize) -> Option<usize> {
        self.stages[..index].iter().rposition(|stage| !stage.feature.is(Property::Branch))
    }

    /// Returns whether a topic feeds only a window of its own.
    pub(super) fn is_side_topic(&self, topic: usize) -> bool {
        !self.topics[topic].is_table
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
        let from = format!("E{index}.from(c{}, {place})", topic.connector);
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
        let watermark =
            if settings.is_empty() { String::new() } else { format!(" .watermark({})", settings.join(", ")) };
        lines.push(format!("stream In{index} = {from}{watermark}"));
        if environment.echoes_input {
            lines.push(format!("stream Seen{index} = In{index} .emit(id)"));
        }
        if self.is_side_topic(index) {
            lines.push(format!("stream Side{index} = In{index} .window(5s) .aggregate(id: sum(id)) .emit(id)"));
        }
        lines
    }
}
