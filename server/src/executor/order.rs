//! Derives a pipeline's plan, connectors and broker sessions from its install order.
//!
//! Invariant: client ids come from [`rarog_model::names`], so every owner uses the same
//! ones.

use super::ExecutorSettings;
use crate::connector_kinds;
use rarog_api::wire::InstallOrder;
use rarog_connectors::client_id::ConnectionEnd;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::BrokerSession;
use rarog_connectors::permit::Permit;
use rarog_control::agent::executor::Refused;
use rarog_lang::check::registered_connector;
use rarog_lang::edit::{Endpoint, servers};
use rarog_lang::plan::{Connector, Plan};
use rarog_lang::value::text::to_text;
use rarog_lang::variables::escaped;
use rarog_model::ids::PipelineKey;
use rarog_model::names;
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::ClientSession;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::first_names::SessionNames;
use rarog_runtime::wiring::{EndpointName, Wiring, wire};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long brokers keep the sessions of a pipeline that is not running.
pub const SESSION_EXPIRY: Duration = Duration::from_hours(7 * 24);

const KEYED_REPLICA: &str = "this worker runs no keyed replicas; upgrade all coordinators, which then merge them into one \
    pipeline";

/// A sentinel filter that marks a recorded session as not yet confirmed by the broker.
const UNCONFIRMED: &str = "";
/// The prefix of a filter that is only recorded, and ends with the first name of a renamed connector.
const FIRST_NAME: &str = "rarog/marker/connector/";

/// Returns the order's plan with the unredacted cluster connectors filled in.
pub fn plan(order: &InstallOrder) -> Result<Plan, String> {
    let mut plan = Plan { group: Some(order.pipeline.group.to_string().into()), ..(*order.plan).clone() };
    for connector in &mut plan.connectors {
        if let Some(spec) = order.connectors.get(&*connector.name) {
            *connector = self::connector(spec)?;
        }
    }
    Ok(plan)
}

/// Converts a cluster connector to its plan representation.
pub fn connector(spec: &ConnectorSpec) -> Result<Connector, String> {
    let params = spec.params.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    let read = registered_connector(connector_kinds::all(), &spec.name, &spec.connector_type, params);
    read.map_err(|errors| format!("connector {}: {}", spec.name, errors.join("; ")))
}

/// The worker that opens the connections of a pipeline.
pub struct ConnectingMember {
    pub permit: Arc<dyn Permit>,
    /// Its index among the workers of the pipeline.
    pub member: usize,
}

/// Resolves a program's sources and sinks and applies this worker's access policy. Every order goes through here.
pub fn wiring(
    order: &InstallOrder,
    plan: &Plan,
    settings: &ExecutorSettings,
    secrets: &Secrets,
    connecting: Option<ConnectingMember>,
) -> Result<Wiring, Refused> {
    let folder = filter_folder(order, settings);
    let first_names = session_names(order, plan, folder).first_names;
    let client = ClientIdentity {
        filter_folder: folder.map(Path::to_owned),
        first_names,
        ..client_identity(order, secrets, connecting)
    };
    let mut wiring = wire(&client, secrets, plan).map_err(|error| Refused::Cannot(error.to_string()))?;
    wiring.restrict(&settings.policy).map_err(|error| Refused::NotAllowed(secrets.redact_text(&error.to_string())))?;
    Ok(wiring)
}

fn filter_folder<'s>(order: &InstallOrder, settings: &'s ExecutorSettings) -> Option<&'s Path> {
    if order.is_standalone() { settings.filter_folder.as_deref() } else { None }
}

/// Finds the connectors that were renamed since the cluster, or else `folder`, has recorded the sessions.
fn session_names(order: &InstallOrder, plan: &Plan, folder: Option<&Path>) -> SessionNames {
    let mut known = SessionNames::read(folder, &order.id.to_string());
    for (id, ClientSession { connector, filters }) in &order.clients {
        if id.ends_with(&names::client_id(order.id, order.incarnation, &connector.name, names::PipelineEnd::Echo, None))
        {
            continue;
        }
        for filter in filters {
            if let Some(first) = filter.strip_prefix(FIRST_NAME) {
                known.first_names.insert(connector.name.clone(), first.into());
                continue;
            }
            // Replicas add this prefix to the filters of the program.
            let of_replicas = filter.strip_prefix("$share/rarog-").and_then(|rest| rest.split_once('/'));
            known.sources.push(Endpoint {
                connector: connector.name.clone(),
                kind: connector.connector_type.replace("nats", "jetstream"),
                servers: servers(|name| connector.params.get(name).cloned()),
                selection: of_replicas.map_or(&**filter, |(_, own)| own).into(),
                ..Endpoint::default()
            });
        }
    }
    known.edited(plan)
}

/// Records the connectors of a standalone pipeline.
pub fn record_names(order: &InstallOrder, settings: &ExecutorSettings) {
    let folder = filter_folder(order, settings);
    if let Err(warning) = session_names(order, &order.plan, folder).write(folder, &order.id.to_string()) {
        tracing::warn!(pipeline = %order.pipeline, "{warning}");
    }
}

/// Builds the pipeline's identity at brokers.
fn client_identity(order: &InstallOrder, secrets: &Secrets, connecting: Option<ConnectingMember>) -> ClientIdentity {
    let id = order.id;
    let incarnation = order.incarnation;
    let (permit, member) = connecting.map_or((None, 0), |of| (Some(of.permit), of.member));
    let client_id = move |prefix: &str, connector: &str, end: ConnectionEnd| {
        // These sessions end with their connections, so the cluster does not record them.
        let of_secondary = (end == ConnectionEnd::Sink && member > 0).then(|| format!("{connector} {member}"));
        let connector = of_secondary.as_deref().unwrap_or(connector);
        let end = match end {
            ConnectionEnd::Source => names::PipelineEnd::Source,
            ConnectionEnd::Sink => names::PipelineEnd::Sink,
            ConnectionEnd::OnceSink => names::PipelineEnd::OnceSink,
            ConnectionEnd::Echo => names::PipelineEnd::Echo,
        };
        names::client_id(id, incarnation, connector, end, Some(prefix).filter(|prefix| !prefix.is_empty()))
    };
    let subscribed = order.clients.iter().map(|(client, of)| (client.clone(), filters(secrets, &of.filters)));
    let unconfirmed = order
        .clients
        .iter()
        .filter(|(_, of)| order.last_run.is_none() || of.filters.iter().any(|filter| filter == UNCONFIRMED));
    ClientIdentity {
        name: format!("{}-{}", order.group_name, order.pipeline.name),
        replica: (order.pipeline.replica, order.replicas),
        client_id: Box::new(client_id),
        first_names: BTreeMap::new(),
        session_expiry: SESSION_EXPIRY,
        permit,
        successor: None,
        subscribed: subscribed.filter(|(_, filters)| !filters.is_empty()).collect(),
        unconfirmed: unconfirmed.map(|(client, _)| client.clone()).collect(),
        filter_folder: None,
        share_group: share_group(order),
        is_observer: false,
        splits_input: order.parallelism.is_distributed(),
    }
}

/// Returns the name of the shared subscription through which the broker divides the messages among replicas.
fn share_group(order: &InstallOrder) -> Option<String> {
    let PipelineKey { group, name, incarnation, .. } = &order.pipeline;
    // A share name cannot contain topic separators or wildcards.
    (order.replicas > 1).then(|| format!("rarog-{group}-{name}-{incarnation}").replace(['/', '+', '#'], "-"))
}

/// Expands a session's recorded topic filters. Filters whose variables no longer exist are skipped and stay at the
/// broker.
pub fn filters(secrets: &Secrets, written: &[String]) -> Vec<String> {
    written
        .iter()
        .filter(|filter| *filter != UNCONFIRMED && !filter.starts_with(FIRST_NAME))
        .filter_map(|filter| secrets.text("mqtt", "topic", filter).ok())
        .collect()
}

/// Sessions by client id. They contain no secrets, because the cluster stores them.
pub type Clients = BTreeMap<String, ClientSession>;

/// Returns the sessions to record before a pipeline connects.
pub fn clients(order: &InstallOrder, settings: &ExecutorSettings) -> Result<Clients, Refused> {
    if order.is_for_keyed_replica() {
        return Err(Refused::Cannot(KEYED_REPLICA.into()));
    }
    let plan = plan(order).map_err(Refused::Cannot)?;
    let secrets = settings.secrets();
    let wiring = wiring(order, &plan, settings, &secrets, None)?;
    Ok(possible_clients(order, &wiring, &secrets))
}

/// Returns the sessions to record once the pipeline has subscribed and drained its retiring sessions, if they differ.
pub fn confirmed_clients(order: &InstallOrder, wiring: &Wiring, secrets: &Secrets) -> Option<Clients> {
    let mut clients = wanted_clients(order, wiring, secrets);
    for session in wiring.sources.iter().filter(|end| end.setup.is_retiring()).filter_map(|end| end.setup.session()) {
        clients.remove(&session.client_id);
    }
    (!order.is_paused && clients != possible_clients(order, wiring, secrets)).then_some(clients)
}

/// Returns the sessions and filters that brokers may have while the pipeline starts: the recorded and the wanted ones.
fn possible_clients(order: &InstallOrder, wiring: &Wiring, secrets: &Secrets) -> Clients {
    let mut clients = order.clients.clone();
    // Sessions without filters end with their connections.
    clients.retain(|_, client| !client.filters.is_empty());
    let sources = wiring.client_ids();
    for (id, mut wanted) in wanted_clients(order, wiring, secrets) {
        let is_source = sources.contains(&id);
        if order.is_paused
            && wiring.sources.iter().any(|end| end.setup.group().is_some_and(|group| group.client_id == id))
        {
            continue;
        }
        if is_source && order.is_paused {
            clients.entry(id).or_insert(ClientSession { filters: vec![UNCONFIRMED.into()], ..wanted });
            continue;
        }
        match clients.remove(&id) {
            Some(ClientSession { mut filters, .. }) => {
                let kept: BTreeSet<&String> = wanted.filters.iter().collect();
                filters.retain(|filter| !kept.contains(filter) && !filter.starts_with(FIRST_NAME));
                wanted.filters.extend(filters);
            }
            None if is_source && order.last_run.is_some() => wanted.filters.push(UNCONFIRMED.into()),
            None => {}
        }
        clients.insert(id, wanted);
    }
    clients
}

fn wanted_clients(order: &InstallOrder, wiring: &Wiring, secrets: &Secrets) -> Clients {
    let connector = |name: &str| match order.connectors.get(name) {
        Some(spec) => Some(spec.clone()),
        None => order.plan.connectors.iter().find(|connector| *connector.name == *name).map(spec),
    };
    let first_names = plan(order).map(|plan| session_names(order, &plan, None).first_names).unwrap_or_default();
    let sources =
        wiring.sources.iter().map(|end| (&end.name, Vec::from_iter(end.setup.session().or_else(|| end.setup.group()))));
    let sinks = wiring.sinks.iter().map(|end| (&end.name, end.setup.sessions()));
    let client = |(name, session): (&EndpointName, BrokerSession)| {
        let BrokerSession { client_id, filters, .. } = session;
        let mut filters: Vec<_> = filters.iter().map(|filter| secrets.redact_text(&escaped(filter))).collect();
        let mut connector = connector(&name.connector)?;
        if name.is_source {
            filters.extend(first_names.get(&connector.name).map(|first| format!("{FIRST_NAME}{first}")));
        }
        if name.is_source && name.kind != "mqtt" {
            // A consumer group expires by itself, so no login is needed to remove it.
            connector.params.retain(|name, _| names::ADDRESS_PARAMS.contains(&name.as_str()));
        }
        Some((client_id, ClientSession { connector, filters }))
    };
    let sessions = sources.chain(sinks).flat_map(|(name, sessions)| sessions.into_iter().map(move |of| (name, of)));
    sessions.filter_map(client).collect()
}

/// Converts a connector declared in a program to a cluster connector spec.
fn spec(connector: &Connector) -> ConnectorSpec {
    let params = connector.params.iter().map(|(name, value)| (name.to_string(), to_text(value).to_string()));
    ConnectorSpec {
        name: connector.name.to_string(),
        connector_type: connector.kind.to_string(),
        params: params.collect(),
        description: None,
    }
}
