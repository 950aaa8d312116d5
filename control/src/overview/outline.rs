//! Summarizes a program: its description, sources, sinks, connectors and tables. Secrets are redacted.

use super::connectors::address;
use rarog_lang::plan::{Connector, Op, Plan};
use rarog_lang::value::Value;
use rarog_lang::value::text::to_text;
use rarog_model::redaction;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum length in characters of the description and of each endpoint.
const TEXT_CHARS: usize = 240;

/// The maximum number of sources or sinks listed. The rest are only counted.
const MAX_ENDPOINTS: usize = 6;

#[derive(Debug, Default)]
pub(super) struct ProgramOutline {
    /// The text, without secrets.
    pub source: String,
    pub about: String,
    pub reads: Vec<String>,
    pub writes: Vec<String>,
    pub is_stateful: bool,
    pub connectors: Vec<ConnectorOutline>,
    pub tables: Vec<TableOutline>,
}

/// A connector that a program uses.
#[derive(Debug)]
pub(super) struct ConnectorOutline {
    pub name: String,
    pub kind: String,
    pub address: String,
    pub topics: Vec<String>,
    /// Whether it is used only by `.enrich`.
    pub is_on_request: bool,
}

/// A table or view of a program.
#[derive(Debug)]
pub(super) struct TableOutline {
    pub name: String,
    pub is_view: bool,
    pub key: Vec<String>,
}

impl ProgramOutline {
    /// Builds the outline of a program. `plan` is `None` if the program no longer compiles.
    pub fn of(source: &str, plan: Option<&Plan>) -> ProgramOutline {
        let source = redaction::program(source);
        let about = about(&source);
        let Some(plan) = plan else { return ProgramOutline { source, about, ..ProgramOutline::default() } };
        let tables = plan.tables().map(|(_, name, table)| TableOutline {
            name: name.to_string(),
            is_view: table.is_view,
            key: table.key.iter().map(|field| field.name.to_string()).collect(),
        });
        ProgramOutline {
            source,
            about,
            reads: abbreviate(plan.subscriptions.iter().map(|of| endpoint(plan, of.connector, &of.params))),
            writes: abbreviate(plan.nodes.iter().filter_map(|node| match &node.op {
                Op::Send { connector, params, .. } => Some(endpoint(plan, *connector, params)),
                Op::Alert { webhook: Some(url), .. } => Some(redaction::without_url_secrets(url)),
                _ => None,
            })),
            is_stateful: plan.remembers_records(),
            connectors: connectors(plan),
            tables: tables.collect(),
        }
    }
}

/// Returns the first paragraph of the program's leading comment.
fn about(source: &str) -> String {
    let lines = source.trim_start_matches('\u{feff}').trim_start().lines().map(str::trim);
    let comments = lines.map_while(|line| line.strip_prefix('#').or_else(|| line.strip_prefix("//")));
    let texts = comments.map(|comment| comment.trim_start_matches(['#', '/', '=', '-', ' ']).trim());
    let paragraph = texts.skip_while(|text| text.is_empty()).take_while(|text| !text.is_empty());
    shortened(paragraph.collect::<Vec<_>>().join(" "))
}

fn shortened(text: String) -> String {
    text.char_indices().nth(TEXT_CHARS).map(|(end, _)| format!("{}…", &text[..end])).unwrap_or(text)
}

/// Returns the topic from `params`, falling back to the connector's own parameters.
fn topic(connector: &Connector, params: &[(Arc<str>, Value)]) -> Option<String> {
    params
        .iter()
        .chain(&connector.params)
        .find(|(name, _)| &**name == "topic")
        .map(|(_, topic)| shortened(to_text(topic)))
}

/// Describes a source or sink, such as `mqtt sensors/#`. Uses the connector name if there is no topic.
fn endpoint(plan: &Plan, connector: u32, params: &[(Arc<str>, Value)]) -> String {
    let Some(connector) = plan.connectors.get(connector as usize) else { return String::new() };
    format!("{} {}", connector.kind, topic(connector, params).unwrap_or_else(|| connector.name.to_string()))
}

/// Returns the first few distinct endpoints and a count of the rest.
fn abbreviate(endpoints: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut endpoints: Vec<String> = endpoints.filter(|end| seen.insert(end.clone())).collect();
    if endpoints.len() > MAX_ENDPOINTS {
        endpoints.truncate(MAX_ENDPOINTS - 1);
        endpoints.push(format!("and {} more", seen.len() - endpoints.len()));
    }
    endpoints
}

fn connectors(plan: &Plan) -> Vec<ConnectorOutline> {
    // The parameters of each `.from` and `.to`, by connector.
    let mut uses: BTreeMap<u32, Vec<&[_]>> = BTreeMap::new();
    for of in &plan.subscriptions {
        uses.entry(of.connector).or_default().push(&of.params);
        if let Some(history) = of.history {
            uses.entry(history).or_default().push(&[]);
        }
    }
    for node in &plan.nodes {
        match &node.op {
            Op::Send { connector, params, .. } => uses.entry(*connector).or_default().push(params),
            Op::Enrich(enrich) => _ = uses.entry(enrich.connector).or_default(),
            _ => {}
        }
    }
    let outline = |(index, uses): (&u32, &Vec<&[_]>)| {
        let connector = plan.connectors.get(*index as usize)?;
        let param =
            |wanted: &str| connector.params.iter().find(|(name, _)| **name == *wanted).map(|(_, of)| to_text(of));
        Some(ConnectorOutline {
            name: connector.name.to_string(),
            kind: connector.kind.to_string(),
            address: address(param),
            topics: uses.iter().filter_map(|params| topic(connector, params)).collect(),
            is_on_request: uses.is_empty(),
        })
    };
    uses.iter().filter_map(outline).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_comes_from_leading_comment() {
        for (source, expected) in [
            ("# Hot\n# sensors.\n#\n# More\nstream A = B", "Hot sensors."),
            ("\u{feff}\r\n// ====\r\n// Hot\r\n// ====\r\n", "Hot"),
            ("# One\n\n# Two\n", "One"),
            ("stream A = B # no\n# no", ""),
        ] {
            assert_eq!(about(source), expected, "{source:?}");
        }
        assert_eq!(about(&format!("# {}", "ä".repeat(999))).chars().count(), TEXT_CHARS + 1);
    }

    #[test]
    fn long_endpoint_lists_are_abbreviated() {
        assert_eq!(abbreviate(["a", "b", "a"].map(String::from).into_iter()), ["a", "b"]);
        assert_eq!(abbreviate((0..9).map(|end| end.to_string())), ["0", "1", "2", "3", "4", "and 4 more"]);
    }
}
