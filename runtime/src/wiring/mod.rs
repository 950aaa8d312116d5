//! Plans the endpoints of a live run: the source for each subscription and the sink for each output.
//!
//! This module is pure. Each connector kind decides which of its uses share a connection. This module assigns the
//! indices by which the plan and checkpoints refer to them.

mod access;
pub mod ends;
pub(crate) mod file_share;
pub mod filled_in;
pub mod first_names;
pub mod past;
pub mod relations;
pub mod schemas;
pub mod tables;

use crate::support::error::{PipelineError, WiringError};
use crate::support::secrets::Secrets;
use crate::support::settings::{self, Constants};
use file_share::FileShare;
use filled_in::{resolve_secrets, warn_of_misspelt_variables};
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::{
    ConnectorKind, Destination, PlannedSink, PlannedSource, SinkSetup, SourceSetup, Warnings,
};
use rarog_connectors::http::webhook_with;
use rarog_connectors::message::SendOptions;
use rarog_connectors::output_topic::TemplateKind;
use rarog_connectors::settings::{
    CHANGES, ConnectorSettings, FIELDS, FOR_TABLE, FieldType, LOCAL_ZONE, NamedSettings, ORDERED_WITH, PATH_PER_OUTPUT,
    READS_HEADERS, READS_KEY, SettingValue, USED_FIELDS, WHOLE_MESSAGES,
};
use rarog_dataflow::clock::history::HistoryEnd;
use rarog_plan::edit::{ALERT, Endpoint};
use rarog_plan::plan::{Expr, MessageFormat, MessageProperty, Node, Op, Plan, RowShape, TopicPart};
use rarog_plan::value::Type;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tables::{RequestEndpoint, TableRoute};

/// The default idle timeout, after which a silent source no longer holds back watermarks.
pub const DEFAULT_IDLE: Duration = Duration::from_secs(10);

/// Identifies a source or sink of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointName {
    pub connector: Arc<str>,
    pub kind: &'static str,
    pub is_source: bool,
}

/// A planned source.
#[derive(Debug)]
pub struct SourceEndpoint {
    pub name: EndpointName,
    pub setup: Box<dyn SourceSetup>,
    /// Maps its records to the plan's sources; never empty.
    pub routes: Vec<SourceRoute>,
    /// The files to read, if several workers divide a glob.
    pub(crate) files: Option<FileShare>,
}

/// A part of a source endpoint with its own position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceRoute {
    /// Topic filter or path.
    pub filter: String,
    /// The index of the plan's source.
    pub source: u32,
    /// The plan's subscriptions that read the route.
    pub subscriptions: Vec<u32>,
    /// The name under which checkpoints store its position.
    pub position_name: String,
    /// The tables among those subscriptions.
    pub tables: Vec<TableRoute>,
    pub is_history: bool,
    /// The end of the history that it continues, before which none of its records is merged. Set by the intake.
    pub history_end: Option<i64>,
}

impl SourceRoute {
    /// Returns whether only tables read the route.
    pub fn is_for_tables(&self) -> bool {
        self.tables.len() == self.subscriptions.len()
    }
}

/// A planned sink.
#[derive(Debug)]
pub struct SinkEndpoint {
    pub name: EndpointName,
    pub setup: Box<dyn SinkSetup>,
    /// Names the operators that write to it, in a way that survives edits of its parameters.
    pub writers: Vec<String>,
}

/// Returns the stream of an output node, and the node's place among that stream's outputs.
fn writer_name(plan: &Plan, node: usize) -> String {
    let stream = plan.nodes[node].stream;
    let is_own = |of: &&Node| of.stream == stream;
    let is_output = |of: &&Node| of.op.payload().is_some();
    let before = plan.nodes[..node].iter().rev().take_while(is_own).filter(is_output).count();
    let rest = plan.nodes[node..].iter().take_while(is_own).filter(is_output).count();
    // The partial plans of a check have no streams.
    let name = plan.streams.get(stream as usize).map_or("", |stream| &stream.name);
    format!("{name} {}/{}", before + 1, before + rest)
}

/// The sink and destination of an output node.
#[derive(Debug, Clone)]
pub struct NodeOutput {
    /// Index of the sink.
    pub sink: usize,
    /// See [`SinkEndpoint::writers`].
    pub writer: String,
    pub connector: Arc<str>,
    pub destination: Destination,
    /// The options of an output whose body is null.
    pub null_options: SendOptions,
    /// The topic template; empty if the topic is fixed.
    pub topic: Vec<TopicPart>,
    pub template_kind: TemplateKind,
    pub sends_event_time: bool,
    /// With secrets resolved.
    pub headers: Vec<(Arc<str>, Expr)>,
}

/// The planned sources, sinks and `.enrich` clients of a program.
#[derive(Debug)]
pub struct Wiring {
    /// The plan, renumbered so that subscriptions that read the same records share a source.
    pub plan: Arc<Plan>,
    pub sources: Vec<SourceEndpoint>,
    pub sinks: Vec<SinkEndpoint>,
    /// Describes each subscription of the plan, without secrets.
    pub inputs: Vec<Endpoint>,
    /// The `.enrich` clients.
    pub requests: Vec<RequestEndpoint>,
    /// The polled tables that another worker reads and this one fetches when a lookup misses, by endpoint.
    pub remote_tables: BTreeMap<usize, Box<dyn SourceSetup>>,
    /// The output of each node, indexed by node.
    pub sending: Vec<Option<NodeOutput>>,
    /// The idle timeout of each source of the plan.
    pub idle: Vec<Duration>,
    pub warnings: Vec<String>,
    /// Set if several workers start after all histories and their overlaps have ended.
    pub ended_history: Option<Arc<Vec<HistoryEnd>>>,
}

impl Wiring {
    /// Returns whether only the primary knows which events a history has, so that it has to read all input.
    pub fn reads_history(&self) -> bool {
        self.plan.has_history() && self.ended_history.is_none()
    }
}

/// Plans the endpoints of a program without opening them. Secrets are redacted from errors and warnings.
pub fn wire(client: &ClientIdentity, secrets: &Secrets, plan: &Plan) -> Result<Wiring, PipelineError> {
    let plan = &plan.with_history_subscriptions();
    let mut warnings = Warnings::default();
    let redact = |error: WiringError| secrets.redact(error);
    let opened = resolve_secrets(secrets, plan).map_err(redact)?;
    warn_of_misspelt_variables(plan, &mut warnings);
    let planned = planned_sources(client, &opened, &mut warnings).map_err(redact)?;
    let mut sources = numbered(planned, &opened);
    let is_live = |of: &u32| plan.subscriptions[*of as usize].history_of.is_none();
    let is_shared = |route: &SourceRoute| route.is_history && route.subscriptions.iter().any(is_live);
    if let Some(end) = sources.iter().find(|end| end.routes.iter().any(is_shared)) {
        return Err(redact(WiringError::SharedHistory { connector: end.name.connector.clone() }));
    }
    let requests = (0..).take(opened.nodes.len()).filter_map(|node| tables::request_endpoint(&opened, node));
    let requests = requests.collect::<Result<_, _>>().map_err(redact)?;
    let (sinks, sending) = sinks(client, &opened, &mut warnings).map_err(redact)?;
    let mut idle: Vec<Option<i64>> = vec![None; sources.iter().flat_map(|end| &end.routes).count()];
    for route in sources.iter().flat_map(|end| &end.routes) {
        // Use the longest timeout, so that one subscription's shorter timeout cannot make another's records late.
        idle[route.source as usize] =
            route.subscriptions.iter().filter_map(|of| plan.subscriptions[*of as usize].idle).max();
    }
    let idle = idle.into_iter().map(|ns| ns.map_or(DEFAULT_IDLE, |ns| Duration::from_nanos(ns.unsigned_abs())));
    let idle = idle.collect();
    if !plan.needs_source_clocks() {
        join_routes(&mut sources);
    }
    // A subscription has several sources while its topics move between sessions.
    let mut sources_of = vec![Vec::new(); plan.subscriptions.len()];
    for route in sources.iter().flat_map(|end| &end.routes) {
        for subscription in &route.subscriptions {
            sources_of[*subscription as usize].push(route.source);
        }
    }
    let mut named = plan.clone();
    named.add_default_clocks();
    named.table_sources = sources
        .iter()
        .flat_map(|end| &end.routes)
        .filter(|route| route.is_for_tables())
        .map(|route| route.source)
        .collect();
    // Messages are routed by the resolved topics.
    let topics = opened.subscriptions.iter().map(|subscription| subscription.topic.clone());
    for (subscription, topic) in named.subscriptions.iter_mut().zip(topics) {
        subscription.topic = topic;
    }
    for input in &mut named.inputs {
        input.subscriptions = input.subscriptions.iter().flat_map(|of| &sources_of[*of as usize]).copied().collect();
        input.subscriptions.sort_unstable();
        input.subscriptions.dedup();
    }
    let warnings = warnings.into_vec().into_iter().map(|warning| secrets.redact_text(&warning)).collect();
    let inputs = plan.subscriptions.iter().map(|subscription| Endpoint::of_subscription(plan, subscription)).collect();
    Ok(Wiring {
        plan: Arc::new(named),
        inputs,
        sources,
        sinks,
        requests,
        remote_tables: BTreeMap::new(),
        sending,
        idle,
        warnings,
        ended_history: None,
    })
}

/// A planned source, whose routes name subscriptions of the plan.
type PlannedConnection = (&'static str, PlannedSource);

/// Plans the sources of each connector kind, and returns them in order of first use.
fn planned_sources(
    client: &ClientIdentity,
    plan: &Plan,
    warnings: &mut Warnings,
) -> Result<Vec<PlannedConnection>, WiringError> {
    let uses = plan.subscriptions.iter().map(|subscription| (subscription.connector, &subscription.params[..]));
    let reads = |predicate: fn(&MessageProperty) -> bool| {
        plan.inputs.iter().flat_map(|input| &input.properties).any(|(_, of)| predicate(of))
    };
    let relations = client.splits_input.then(|| tables::subscription_relations(plan));
    let mut planned = Vec::new();
    for (kind, uses) in by_kind(plan, uses)? {
        let mut numbers = Vec::new();
        let mut settings = Vec::new();
        for (number, mut of_use) in uses {
            if let Some(polled) = tables::polled(plan, number)? {
                planned.push(polled);
                continue;
            }
            if plan.subscriptions[number].table.is_some() {
                of_use.of_use.push((FOR_TABLE.into(), SettingValue::Flag(true)));
            }
            if plan.subscriptions[number].form.format != MessageFormat::Json {
                of_use.of_use.push((WHOLE_MESSAGES.into(), SettingValue::Flag(true)));
            }
            of_use
                .of_use
                .push((READS_HEADERS.into(), SettingValue::Flag(reads(|of| matches!(of, MessageProperty::Header(_))))));
            of_use.of_use.push((READS_KEY.into(), SettingValue::Flag(reads(|of| *of == MessageProperty::Key))));
            if kind.declaration().name == "http" {
                of_use.of_use.push((USED_FIELDS.into(), used_fields(plan, number)));
            }
            let group = relations.as_ref().and_then(|relations| relations.group_of(number as u32));
            of_use.of_use.extend(group.map(|group| (ORDERED_WITH.into(), SettingValue::Integer(group as i64))));
            numbers.push(number);
            settings.push(of_use);
        }
        for mut source in kind.sources(&settings, client, warnings)? {
            source.setup.set_schema_compiler(schemas::compile);
            let subscriptions = source.routes.iter_mut().flat_map(|route| &mut route.subscriptions);
            for number in subscriptions {
                *number = numbers[*number];
            }
            planned.push((kind.declaration().name, source));
        }
    }
    planned.sort_by_key(|(_, source)| source.routes.iter().flat_map(|route| &route.subscriptions).min().copied());
    Ok(planned)
}

/// Returns the fields that the program declares or reads in the events that a `.from` may deliver.
fn used_fields(plan: &Plan, subscription: usize) -> SettingValue {
    let from = &plan.subscriptions[subscription];
    let mut names = Vec::new();
    for input in plan.inputs.iter().filter(|input| input.event == from.event || !input.subscribed_only) {
        let declared = input.declared.iter().flatten().map(|(name, _)| name);
        let read = plan.layouts[input.layout as usize].columns.iter().map(|column| &column.name);
        let fields = declared.chain(read).chain(&from.form.each);
        names.extend(fields.map(|field| SettingValue::Text(format!("{}.{field}", input.event))));
    }
    SettingValue::List(names)
}

/// A connector's index in the plan, and the parameters of one use.
type ConnectorUse<'p> = (u32, &'p Constants);

/// The uses of one connector kind, with their global indices.
type UsesOfKind = (&'static dyn ConnectorKind, Vec<(usize, ConnectorSettings)>);

/// Groups connector uses by kind.
fn by_kind<'p>(plan: &Plan, uses: impl Iterator<Item = ConnectorUse<'p>>) -> Result<Vec<UsesOfKind>, WiringError> {
    let mut kinds: BTreeMap<usize, UsesOfKind> = BTreeMap::new();
    let mut places: Vec<&str> = Vec::new();
    for (number, (connector, params)) in uses.enumerate() {
        let connector = &plan.connectors[connector as usize];
        let (kind, settings) = settings::of_use(connector, params)?;
        let name = kind.declaration().name;
        let place = places.iter().position(|known| *known == name).unwrap_or_else(|| {
            places.push(name);
            places.len() - 1
        });
        kinds.entry(place).or_insert_with(|| (kind, Vec::new())).1.push((number, settings));
    }
    Ok(kinds.into_values().collect())
}

/// Numbers the routes in order of first use.
fn numbered(planned: Vec<PlannedConnection>, plan: &Plan) -> Vec<SourceEndpoint> {
    let first = |subscriptions: &[usize]| subscriptions.iter().min().copied();
    let mut order: Vec<Option<usize>> =
        planned.iter().flat_map(|(_, source)| &source.routes).map(|route| first(&route.subscriptions)).collect();
    order.sort_unstable();
    let mut ties = vec![0; order.len()];
    let mut end = |(kind, PlannedSource { connector, setup, routes }): PlannedConnection| {
        let has_snapshot = setup.session().is_some() || setup.partitions_name().is_some();
        let route = |route: rarog_connectors::connector::Route| {
            let place = order.partition_point(|other| *other < first(&route.subscriptions));
            let source = place as u32 + ties[place];
            ties[place] += 1;
            let is_history = route.subscriptions.iter().any(|number| plan.subscriptions[*number].history_of.is_some());
            let position_name = match route.position_name {
                _ if is_history => format!("history {connector}"),
                name => name.unwrap_or_else(|| format!("{kind} {source}")),
            };
            let subscriptions: Vec<u32> = route.subscriptions.iter().map(|number| *number as u32).collect();
            let tables = subscriptions.iter().filter_map(|number| tables::route(plan, *number, has_snapshot)).collect();
            SourceRoute {
                filter: route.filter,
                source,
                subscriptions,
                position_name,
                tables,
                is_history,
                history_end: None,
            }
        };
        let routes = routes.into_iter().map(route).collect();
        let name = EndpointName { connector, kind, is_source: true };
        SourceEndpoint { name, setup, routes, files: None }
    };
    planned.into_iter().map(&mut end).collect()
}

/// Merges all routes of an endpoint into one source, for plans that need no per-route clocks. A chunk can then span
/// several topics.
fn join_routes(sources: &mut [SourceEndpoint]) {
    for end in sources {
        let Some(first) = end.routes.first().map(|route| route.source) else { continue };
        for route in &mut end.routes {
            route.source = first;
        }
    }
}

/// A sink, and the nodes that send to it.
type SharedSink = (SinkEndpoint, Vec<(usize, Destination)>);

/// Plans the sinks, and the destination of each output node.
fn sinks(
    client: &ClientIdentity,
    plan: &Plan,
    warnings: &mut Warnings,
) -> Result<(Vec<SinkEndpoint>, Vec<Option<NodeOutput>>), WiringError> {
    let senders: Vec<usize> = (0..plan.nodes.len()).filter(|node| sends(plan, *node).is_some()).collect();
    let mut planned: Vec<SharedSink> = Vec::new();
    for (kind, uses) in by_kind(plan, senders.iter().filter_map(|node| sends(plan, *node)))? {
        let (numbers, mut settings): (Vec<usize>, Vec<ConnectorSettings>) = uses.into_iter().unzip();
        for (number, settings) in numbers.iter().zip(&mut settings) {
            let has_template = !topic_parts(plan, senders[*number]).is_empty();
            settings.of_use.extend(has_template.then(|| (PATH_PER_OUTPUT.into(), SettingValue::Flag(true))));
            let row = plan.nodes[senders[*number]].op.payload().and_then(|payload| payload.row.as_ref());
            settings.of_use.extend(row.into_iter().flat_map(row_settings));
            let zone = plan.time_zone().filter(|_| row.is_some());
            settings.of_use.extend(zone.map(|zone| (LOCAL_ZONE.into(), SettingValue::Text(zone.to_string()))));
        }
        for PlannedSink { connector, mut setup, destinations } in kind.sinks(&settings, client, warnings)? {
            setup.set_schema_compiler(schemas::compile);
            let name = EndpointName { connector, kind: kind.declaration().name, is_source: false };
            let node = |(number, destination): (usize, Destination)| (senders[numbers[number]], destination);
            planned.push((
                SinkEndpoint { name, setup, writers: Vec::new() },
                destinations.into_iter().map(node).collect(),
            ));
        }
    }
    planned.extend(alerts(plan)?);
    planned.sort_by_key(|(_, nodes)| nodes.iter().map(|(node, _)| *node).min());
    let mut sending = vec![None; plan.nodes.len()];
    let mut sinks = Vec::with_capacity(planned.len());
    for (mut end, nodes) in planned {
        for (node, destination) in nodes {
            end.writers.push(writer_name(plan, node));
            sending[node] = Some(NodeOutput {
                sink: sinks.len(),
                writer: writer_name(plan, node),
                connector: end.name.connector.clone(),
                null_options: end.setup.null_options(destination.options),
                sends_event_time: end.setup.sends_event_time(destination.options),
                destination,
                topic: topic_parts(plan, node),
                template_kind: end.setup.template_kind(),
                headers: plan.nodes[node].op.payload().map(|payload| payload.headers.clone()).unwrap_or_default(),
            });
        }
        sinks.push(end);
    }
    Ok((sinks, sending))
}

/// Converts a type. `budget` bounds the result, because declared types can share their parts.
fn field_type(ty: &Type, budget: &mut usize) -> FieldType {
    *budget = budget.saturating_sub(1);
    match ty {
        Type::Bool => FieldType::Bool,
        Type::Int => FieldType::Int,
        Type::Float => FieldType::Float,
        Type::Str => FieldType::Text,
        Type::Time => FieldType::Timestamp,
        Type::Duration => FieldType::Duration,
        Type::Array(items) => FieldType::Array(Box::new(field_type(items, budget))),
        Type::Map(_, values) => FieldType::Map(Box::new(field_type(values, budget))),
        Type::Record(_, fields) if *budget > 0 => {
            FieldType::Struct(fields.iter().map(|(name, ty)| (name.to_string(), field_type(ty, budget))).collect())
        }
        Type::Any | Type::Null | Type::Record(..) => FieldType::Other,
    }
}

fn row_settings(row: &RowShape) -> NamedSettings {
    let mut budget = 10_000;
    let field = |(name, ty): &(Arc<str>, Type)| (name.to_string(), field_type(ty, &mut budget));
    let key = SettingValue::List(row.key.iter().map(|name| SettingValue::Text(name.to_string())).collect());
    let mut settings = vec![
        (FIELDS.into(), SettingValue::Fields(row.fields.iter().map(field).collect())),
        (CHANGES.into(), SettingValue::Flag(row.is_changes)),
    ];
    settings.extend((!row.key.is_empty()).then(|| ("key".into(), key)));
    settings
}

/// Returns the connector and parameters of a `.to` node.
fn sends(plan: &Plan, node: usize) -> Option<ConnectorUse<'_>> {
    match &plan.nodes[node].op {
        Op::Send { connector, params, .. } => Some((*connector, params)),
        _ => None,
    }
}

/// Returns the topic template of a `.to` node, which is empty if the topic is fixed.
fn topic_parts(plan: &Plan, node: usize) -> Vec<TopicPart> {
    match &plan.nodes[node].op {
        Op::Send { topic, .. } => topic.clone(),
        _ => Vec::new(),
    }
}

/// The sinks of alerts, one for each URL with its proxy and certificates.
fn alerts(plan: &Plan) -> Result<Vec<SharedSink>, WiringError> {
    let mut webhooks: Vec<(&Arc<str>, &Constants, Vec<usize>)> = Vec::new();
    for (node, of_plan) in plan.nodes.iter().enumerate() {
        let Op::Alert { webhook: Some(url), params, .. } = &of_plan.op else { continue };
        match webhooks.iter_mut().find(|(other, of_other, _)| *other == url && *of_other == params) {
            Some((.., nodes)) => nodes.push(node),
            None => webhooks.push((url, params, vec![node])),
        }
    }
    webhooks.sort_by_key(|(url, ..)| *url);
    let sink = |(url, params, nodes): (&Arc<str>, &Constants, Vec<usize>)| {
        let name = EndpointName { connector: ALERT.into(), kind: "http", is_source: false };
        let destination = Destination::new(url.clone());
        let nodes = nodes.into_iter().map(|node| (node, destination.clone())).collect();
        Ok((SinkEndpoint { name, setup: webhook_with(url, settings::named(params))?, writers: Vec::new() }, nodes))
    };
    webhooks.into_iter().map(sink).collect()
}

impl Wiring {
    /// Returns the name under which checkpoints store each source's position.
    pub fn position_names(&self) -> Vec<String> {
        let mut names = vec![String::new(); self.idle.len()];
        for route in self.sources.iter().flat_map(|end| &end.routes) {
            names[route.source as usize].clone_from(&route.position_name);
        }
        names
    }

    /// Returns the client id of each source endpoint; empty if it has no broker session.
    pub fn client_ids(&self) -> Vec<String> {
        let client_id = |end: &SourceEndpoint| end.setup.session().map(|session| session.client_id).unwrap_or_default();
        self.sources.iter().map(client_id).collect()
    }
}

#[cfg(test)]
mod tests;
