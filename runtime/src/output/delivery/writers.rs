//! Identifies the output nodes of a program across edits, for the ids of their outputs.

use rarog_plan::edit::ALERT;
use rarog_plan::hash::hash128;
use rarog_plan::identity::{Definition, result_definitions};
use rarog_plan::plan::{Node, NodeId, Op, Plan, TopicPart};
use rarog_plan::value::text::to_text;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutputWriter {
    /// Its event type, its topic, and the number of earlier outputs that have both.
    name: String,
    connector: String,
    definition: Definition,
    /// A hash of its first name.
    pub id: u64,
}

/// Returns the nodes that send outputs.
pub fn writing_nodes(plan: &Plan) -> impl Iterator<Item = (NodeId, &Node)> {
    (0..).zip(&plan.nodes).filter(|(_, node)| node.op.payload().is_some())
}

/// Returns the connector of a writing node, and the constant parts of its topic or path.
fn destination(plan: &Plan, node: &Node) -> (String, String) {
    let Op::Send { connector, params, topic, .. } = &node.op else { return (String::new(), ALERT.into()) };
    let constant =
        params.iter().filter(|(name, _)| matches!(&**name, "topic" | "path")).map(|(_, value)| to_text(value));
    let parts =
        topic.iter().filter_map(|part| if let TopicPart::Text(text) = part { Some(text.to_string()) } else { None });
    (plan.connectors[*connector as usize].name.to_string(), Vec::from_iter(constant.chain(parts)).concat())
}

impl OutputWriter {
    /// Returns one for each of the [`writing_nodes`].
    pub fn of(plan: &Plan) -> Vec<OutputWriter> {
        let definitions = result_definitions(plan);
        let mut counts: HashMap<String, u32> = HashMap::new();
        let writer = |(number, node): (NodeId, &Node)| {
            let (connector, topic) = destination(plan, node);
            let event = plan.event_of(number).unwrap_or(&plan.streams[node.stream as usize].name);
            let name = format!("{event} {topic}");
            let count = counts.entry(name.clone()).or_default();
            *count += 1;
            let name = format!("{name} {count}");
            OutputWriter { id: hash128(name.as_bytes()).0, name, connector, definition: definitions[number as usize] }
        };
        writing_nodes(plan).map(writer).collect()
    }

    /// Gives writers the ids of their predecessors: by all that they have in common, down to their name alone.
    pub fn inherit(writers: &mut [OutputWriter], before: &[OutputWriter]) {
        let mut left = Vec::from_iter(before);
        let mut ids = vec![None; writers.len()];
        let likenesses: [fn(&OutputWriter, &OutputWriter) -> bool; 5] = [
            |a, b| a.name == b.name && a.definition == b.definition && a.connector == b.connector,
            |a, b| a.definition == b.definition && a.connector == b.connector,
            |a, b| a.name == b.name && a.definition == b.definition,
            |a, b| a.definition == b.definition,
            |a, b| a.name == b.name,
        ];
        for is_alike in likenesses {
            for (writer, id) in writers.iter().zip(&mut ids).filter(|(_, id)| id.is_none()) {
                *id = left.iter().position(|old| is_alike(old, writer)).map(|place| left.remove(place).id);
            }
        }
        let mut taken = HashSet::<u64>::from_iter(ids.iter().flatten().copied());
        for (writer, inherited) in writers.iter_mut().zip(ids) {
            // A renamed writer may still have the id of this name.
            while inherited.is_none() && !taken.insert(writer.id) {
                writer.id = hash128(&writer.id.to_le_bytes()).0;
            }
            writer.id = inherited.unwrap_or(writer.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writers(streams: &[(&str, u32)]) -> Vec<OutputWriter> {
        let stream = |(name, limit): &(&str, u32)| format!("stream {name} = R .where(v > {limit}) .emit(v) .to(out)\n");
        let text = format!("connector out = console()\n{}", String::from_iter(streams.iter().map(stream)));
        OutputWriter::of(&rarog_lang::compile::compile(&text, &Default::default()).plan.expect("it compiles"))
    }

    #[test]
    fn another_sink_leaves_the_id_of_the_first_alone() {
        let writers = |sinks: &str| {
            let connectors = "connector a = mqtt(host: \"a\")\nconnector b = mqtt(host: \"b\")";
            let text = format!("{connectors}\nstream S = R .emit(v) {sinks} .to(a, topic: \"t\")");
            OutputWriter::of(&rarog_lang::compile::compile(&text, &Default::default()).plan.expect("it compiles"))
        };
        let before = writers("");
        assert_eq!(writers(".to(a, topic: \"u\")")[1].id, before[0].id, "it needs no checkpoint");
        let mut after = writers(".to(b, topic: \"t\")");
        OutputWriter::inherit(&mut after, &before);
        assert!(after[1].id == before[0].id && after[0].id != before[0].id);
    }

    #[test]
    fn ids_follow_edits_and_renames() {
        let before = writers(&[("A", 1), ("B", 2)]);
        let mut after = writers(&[("New", 7), ("A", 8), ("Renamed", 1), ("B", 9)]);
        OutputWriter::inherit(&mut after, &before);
        assert_eq!([after[2].id, after[3].id], [before[0].id, before[1].id]);
        assert_eq!(HashSet::<u64>::from_iter(after.iter().map(|writer| writer.id)).len(), 4);
    }
}
