//! Merges topics that differ only in a device name into one topic template.
//!
//! ```text
//! tele/kitchen/SENSOR {"Time", "AM2301"} ─┐
//! tele/bath/SENSOR    {"Time", "AM2301"} ─┴─► tele/{device}/SENSOR
//! tele/bath/LWT       online             ───► tele/bath/LWT
//! ```

use super::shape::RecordShape;
use rarog_plan::topic::TopicSyntax;
use std::collections::BTreeMap;

/// The records observed on one or more topics.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicRecords {
    /// The topic's levels, with `None` where they vary.
    pub levels: Vec<Option<String>>,
    pub syntax: TopicSyntax,
    /// The records' inferred schema.
    pub shape: RecordShape,
    /// The number of messages that were single values rather than objects.
    pub plain: u64,
    /// Whether any of those were binary.
    pub is_binary: bool,
    /// The number of binary messages that are well-formed protobuf.
    pub protobuf: u64,
    /// The codec that decoded the messages.
    pub format: Option<&'static str>,
    /// The total number of messages.
    pub count: u64,
    /// One of the topics.
    pub example: String,
    /// How many topics there were.
    pub topics: usize,
}

impl TopicRecords {
    /// Creates an empty entry for a topic. Levels matched by a `+` in `filter` are treated as varying.
    pub fn new(topic: &str, filter: &str, syntax: TopicSyntax) -> TopicRecords {
        let (separator, any, _) = syntax.marks();
        let mut of_filter = filter.split(separator);
        let level = |level: &str| (of_filter.next() != Some(any)).then(|| level.to_owned());
        let levels = topic.split(separator).map(level).collect();
        let shape = RecordShape::default();
        TopicRecords {
            levels,
            syntax,
            shape,
            plain: 0,
            is_binary: false,
            protobuf: 0,
            format: None,
            count: 0,
            example: topic.into(),
            topics: 1,
        }
    }

    /// Returns whether most messages are single values rather than objects.
    pub fn is_plain(&self) -> bool {
        self.plain * 2 > self.count
    }

    /// Merges another topic's statistics into these.
    fn join(&mut self, other: TopicRecords) {
        self.shape.join(&other.shape);
        self.plain += other.plain;
        self.is_binary |= other.is_binary;
        self.protobuf += other.protobuf;
        self.count += other.count;
        self.topics += other.topics;
    }

    fn covers(&self, other: &TopicRecords) -> bool {
        let mut levels = self.levels.iter().zip(&other.levels);
        self.levels.len() == other.levels.len() && levels.all(|(level, other)| level.is_none() || level == other)
    }

    fn is_like(&self, other: &TopicRecords) -> bool {
        self.is_plain() == other.is_plain() && self.format == other.format && self.shape.is_like(&other.shape)
    }
}

/// Merges topics that differ in one level and have similar records. Later levels are tried last, since they usually
/// name the message type.
pub fn merge_similar(topics: Vec<TopicRecords>) -> Vec<TopicRecords> {
    let mut same: BTreeMap<(Vec<Option<String>>, Option<&str>), TopicRecords> = BTreeMap::new();
    for topic in topics {
        match same.get_mut(&(topic.levels.clone(), topic.format)) {
            Some(existing) => existing.join(topic),
            None => _ = same.insert((topic.levels.clone(), topic.format), topic),
        }
    }
    let mut all: Vec<TopicRecords> = same.into_values().collect();
    // The name of a Kafka topic cannot become a field.
    let depth = all
        .iter()
        .filter(|topic| topic.syntax != TopicSyntax::Kafka)
        .map(|topic| topic.levels.len())
        .max()
        .unwrap_or(0);
    for level in 0..depth {
        let mut groups: BTreeMap<Vec<Option<String>>, Vec<TopicRecords>> = BTreeMap::new();
        for topic in all {
            let mut others = topic.levels.clone();
            if let Some(differs) = others.get_mut(level) {
                *differs = None;
            }
            let group = groups.entry(others.clone()).or_default();
            match group.iter_mut().find(|other| other.levels.len() > level && other.is_like(&topic)) {
                Some(like) => {
                    like.levels = others;
                    like.join(topic);
                }
                None => group.push(topic),
            }
        }
        all = groups.into_values().flatten().collect();
    }
    absorb_matching(all)
}

/// Merges into each template all topics that it matches, whatever their shape.
fn absorb_matching(mut all: Vec<TopicRecords>) -> Vec<TopicRecords> {
    let open = |topic: &TopicRecords| topic.levels.iter().filter(|level| level.is_none()).count();
    all.sort_by_key(|topic| std::cmp::Reverse(open(topic)));
    let mut kept: Vec<TopicRecords> = Vec::new();
    for topic in all {
        match kept.iter_mut().find(|wider| wider.covers(&topic)) {
            Some(wider) => wider.join(topic),
            None => kept.push(topic),
        }
    }
    kept.sort_by(|a, b| a.example.cmp(&b.example));
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the merged topics, with `+` for varying levels.
    fn topics(filter: &str, messages: &[(&str, &str)]) -> Vec<String> {
        let records = messages.iter().map(|(topic, payload)| {
            let mut records = TopicRecords::new(topic, filter, TopicSyntax::Mqtt);
            records.count = 1;
            match serde_json::from_str(payload) {
                Ok(record) => records.shape.observe(&record),
                Err(_) => records.plain = 1,
            }
            records
        });
        let text = |records: TopicRecords| {
            let levels: Vec<&str> = records.levels.iter().map(|level| level.as_deref().unwrap_or("+")).collect();
            levels.join("/")
        };
        merge_similar(records.collect()).into_iter().map(text).collect()
    }

    #[test]
    fn merges_device_levels_but_not_message_types() {
        let sensor = r#"{"Time":1,"AM2301":{}}"#;
        let state = r#"{"Uptime":1,"Vcc":2}"#;
        let messages = [
            ("tele/kitchen/SENSOR", sensor),
            ("tele/bath/SENSOR", sensor),
            ("tele/kitchen/STATE", state),
            ("tele/bath/STATE", state),
            ("tele/bath/LWT", "Online"),
        ];
        assert_eq!(topics("tele/#", &messages), ["tele/bath/LWT", "tele/+/SENSOR", "tele/+/STATE"]);
        let different =
            [("z/lamp", r#"{"state":"ON"}"#), ("z/door", r#"{"contact":true}"#), ("z/bridge/state", "online")];
        assert_eq!(topics("z/#", &different), ["z/bridge/state", "z/door", "z/lamp"]);
        assert_eq!(topics("z/+", &different[..2]), ["z/+"], "the user knows that they are devices");
        let mixed = [different[0], ("z/a", "{\"t\":1}"), ("z/b", "{\"t\":2}")];
        assert_eq!(topics("z/#", &mixed), ["z/+"], "a lamp comes by the same topic as the others");
        let rooms = [("a/1/x", "{\"v\":1}"), ("a/2/x", "{\"v\":1}"), ("a/1/y", "{\"v\":1}"), ("a/2/y", "{\"v\":1}")];
        assert_eq!(topics("#", &rooms), ["a/+/+"]);
    }
}
