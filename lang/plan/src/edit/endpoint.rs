//! Describes what a program reads and writes, so that another version of it can find the same data.
//!
//! Checkpoints store endpoints as JSON. They contain no secrets: variables stay as written, and servers are hashed.

use crate::hash::hash128;
use crate::plan::{Connector, Op, Plan, Subscription, UntypedMessage};
use crate::value::Value;
use crate::value::text::to_text;
use rarog_connector_kinds::file::path_glob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

const ADDRESS_PARAMETERS: [&str; 4] = ["host", "url", "brokers", "servers"];

/// A `.from`, a `history:` or a `.to`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    pub role: EndpointRole,
    pub connector: String,
    /// The kind of the connector, or `jetstream`.
    pub kind: String,
    pub servers: BTreeSet<u32>,
    /// The topic filter, the path, the table, or a hash of the query.
    pub selection: String,
    /// The event type that it reads, or the stream that it writes.
    pub subject: String,
    /// A hash of the parameters that name its session or consumer group.
    pub session: u32,
    /// Where it begins without a position: `earliest`, `latest` or a time.
    pub start: String,
    /// Whether a message without a type gets one from its topic.
    pub types_by_topic: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointRole {
    #[default]
    Stream,
    Table,
    History,
    Output,
}

fn hash(text: &str) -> u32 {
    hash128(text.as_bytes()).0 as u32
}

/// Returns a hash of each address in a connector's parameters, without its login.
pub fn servers(parameter: impl Fn(&str) -> Option<String>) -> BTreeSet<u32> {
    let list = ADDRESS_PARAMETERS.into_iter().find_map(&parameter).unwrap_or_default();
    let list = list.rsplit('@').next().unwrap_or_default();
    let server = |address: &str| {
        let address = address.rsplit("://").next().unwrap_or_default().split(['/', '?']).next().unwrap_or_default();
        let address = address.trim_matches(['[', ']', '"', ' ']).to_lowercase().replace("localhost", "127.0.0.1");
        let address = match parameter("port") {
            Some(port) if !address.contains(':') => format!("{address}:{port}"),
            _ => address,
        };
        let default_ports = [":1883", ":4222", ":5432", ":9092"];
        hash(default_ports.iter().find_map(|port| address.strip_suffix(port)).unwrap_or(&address))
    };
    list.split(',').map(server).collect()
}

impl Endpoint {
    /// Returns the endpoints of a program, without duplicates.
    pub fn all(plan: &Plan) -> Vec<Endpoint> {
        let mut all = BTreeSet::from_iter(Endpoint::outputs(plan));
        for subscription in &plan.subscriptions {
            all.insert(Endpoint::of_subscription(plan, subscription));
            if let Some(history) = subscription.history {
                let connector = &plan.connectors[history as usize];
                all.insert(Endpoint::new(EndpointRole::History, connector, &[], &subscription.event));
            }
        }
        all.into_iter().collect()
    }

    pub fn outputs(plan: &Plan) -> Vec<Endpoint> {
        let alert = Connector { name: super::ALERT.into(), kind: super::ALERT.into(), params: Vec::new() };
        let mut outputs = BTreeSet::new();
        for node in &plan.nodes {
            let (connector, params) = match &node.op {
                Op::Send { connector, params, .. } => (&plan.connectors[*connector as usize], params),
                Op::Alert { webhook: Some(_), params, .. } => (&alert, params),
                _ => continue,
            };
            outputs.insert(Endpoint::new(
                EndpointRole::Output,
                connector,
                params,
                &plan.streams[node.stream as usize].name,
            ));
        }
        outputs.into_iter().collect()
    }

    pub fn of_subscription(plan: &Plan, subscription: &Subscription) -> Endpoint {
        let role = match subscription {
            Subscription { table: Some(_), .. } => EndpointRole::Table,
            Subscription { history_of: Some(_), .. } => EndpointRole::History,
            _ => EndpointRole::Stream,
        };
        let connector = &plan.connectors[subscription.connector as usize];
        let mut endpoint = Endpoint::new(role, connector, &subscription.params, &subscription.event);
        if let Some(topic) = &subscription.topic
            && endpoint.kind != "file"
        {
            endpoint.selection = topic.filter();
            endpoint.types_by_topic = subscription.untyped == UntypedMessage::LastPart;
        }
        endpoint
    }

    fn new(role: EndpointRole, connector: &Connector, of_use: &[(Arc<str>, Value)], subject: &str) -> Endpoint {
        let parameter = |wanted: &str| {
            let (_, value) = of_use.iter().chain(&connector.params).find(|(name, _)| **name == *wanted)?;
            Some(to_text(value).to_string())
        };
        let text = |name: &str| parameter(name).unwrap_or_default();
        let kind = match &*connector.kind {
            "nats" if text("jetstream") == "true" => "jetstream",
            "database" => "postgres",
            kind => kind,
        };
        let selection = match kind {
            "postgres" => match parameter("query") {
                Some(query) if role != EndpointRole::Output => format!("query {:08x}", hash(&query)),
                _ => text("table"),
            },
            _ if role == EndpointRole::Output => String::new(),
            "file" => path_glob(text("path").trim_start_matches("./")),
            _ => text("topic"),
        };
        let session = match kind {
            "mqtt" => parameter("session").unwrap_or_else(|| text("client_id")),
            _ => text("group_id"),
        };
        let start = if matches!(kind, "file" | "postgres") { "earliest" } else { "latest" };
        Endpoint {
            role,
            connector: connector.name.to_string(),
            kind: kind.into(),
            servers: servers(parameter),
            selection,
            subject: subject.into(),
            session: hash(&session),
            start: parameter("start").unwrap_or_else(|| start.into()),
            types_by_topic: false,
        }
    }

    /// Returns whether a server keeps its position under a name that derives from the connector's.
    pub fn has_session(&self) -> bool {
        self.role != EndpointRole::Output && matches!(&*self.kind, "mqtt" | "kafka" | "jetstream")
    }

    /// Returns whether input can wait for it.
    pub(super) fn has_position(&self) -> bool {
        self.role == EndpointRole::Stream && (self.has_session() || matches!(&*self.kind, "file" | "postgres"))
    }

    pub(super) fn shares_server(&self, other: &Endpoint) -> bool {
        self.kind == other.kind && !self.servers.is_disjoint(&other.servers)
    }

    /// Returns whether it selects all that `inner` does: even a name whose wildcards stand for text that no program has.
    pub(super) fn covers(&self, inner: &Endpoint) -> bool {
        let name = &inner.selection;
        let selection = match &*self.kind {
            _ if self.selection == *name => return true,
            "mqtt" => name.replace('#', "+/+").replace('+', "\0"),
            "nats" | "jetstream" => name.replace('>', "*.*").replace('*', "\0"),
            "file" if std::path::Path::new(&self.selection).starts_with(name) => return false,
            _ => name.replace(['*', '?'], "\0"),
        };
        self.overlaps(&Endpoint { selection, ..inner.clone() })
    }

    /// Returns whether both can select the same record.
    pub fn overlaps(&self, other: &Endpoint) -> bool {
        let one = &self.selection;
        let two = &other.selection;
        match &*self.kind {
            _ if self.kind != other.kind => false,
            _ if one == two => true,
            "mqtt" => levels_overlap(one, two, '/', "+", "#"),
            "nats" | "jetstream" => levels_overlap(one, two, '.', "*", ">"),
            "kafka" => globs_overlap(one, two),
            "file" => {
                let contains = |folder: &str, path: &str| std::path::Path::new(path).starts_with(folder);
                globs_overlap(one, two) || contains(one, two) || contains(two, one)
            }
            _ => false,
        }
    }
}

fn levels_overlap(one: &str, two: &str, separator: char, any: &str, rest: &str) -> bool {
    let mut ones = one.split(separator);
    let mut twos = two.split(separator);
    loop {
        match (ones.next(), twos.next()) {
            (None, None) => return true,
            (Some(level), None) | (None, Some(level)) => return level == "#",
            (Some(one), Some(two)) if one == rest || two == rest => return true,
            (Some(one), Some(two)) if one == two || one == any || two == any => {}
            _ => return false,
        }
    }
}

/// Two patterns with wildcards are compared by their literal ends.
fn globs_overlap(one: &str, two: &str) -> bool {
    let parts = |glob: &str| -> Vec<String> {
        let literals = glob.replace("**/", "*");
        literals.split(['*', '?', '[']).map(|part| part.rsplit(']').next().unwrap_or_default().to_owned()).collect()
    };
    match (&parts(one)[..], &parts(two)[..]) {
        ([name], [first, inner @ .., last]) | ([first, inner @ .., last], [name]) => {
            let rest = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
            rest.and_then(|rest| inner.iter().try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
        }
        ([first, .., last], [other_first, .., other_last]) => {
            (first.starts_with(other_first) || other_first.starts_with(first))
                && (last.ends_with(other_last) || other_last.ends_with(last))
        }
        _ => false,
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.selection.is_empty() {
            write!(f, "{} of ", self.selection)?;
        }
        write!(f, "connector {}", self.connector)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections_overlap() {
        let cases = [
            ("mqtt", "a/b", "a/+", true),
            ("mqtt", "a", "a/#", true),
            ("mqtt", "a/b", "+/c", false),
            ("jetstream", "a.b.c", "a.>", true),
            ("jetstream", "a", "a.>", false),
            ("kafka", "in", "in*", true),
            ("kafka", "in-a*", "in-b*", false),
            ("file", "in.jsonl", "in*.jsonl", true),
            ("file", "l/a.log", "l/**/[ab].log", true),
            ("file", "l/a.log", "l/*-x-*.log", false),
            ("file", "a.csv", "b.csv", false),
        ];
        for (kind, one, two, expected) in cases {
            let [one, two] =
                [one, two].map(|text| Endpoint { kind: kind.into(), selection: text.into(), ..Endpoint::default() });
            assert_eq!([one.overlaps(&two), two.overlaps(&one)], [expected; 2], "{one}, {two}");
        }
    }

    #[test]
    fn spellings_of_an_address_are_one_server() {
        let of = |given: &[(&str, &str)]| servers(|name| Some(given.iter().find(|(key, _)| *key == name)?.1.into()));
        assert_eq!(of(&[("host", "localhost")]), of(&[("url", "mqtt://user:secret@127.0.0.1:1883")]));
        assert!(of(&[("host", "b"), ("port", "1")]).is_subset(&of(&[("brokers", r#"["a:1", "b:1"]"#)])));
        assert_ne!(of(&[("host", "b"), ("port", "1")]), of(&[("host", "b"), ("port", "2")]));
    }
}
