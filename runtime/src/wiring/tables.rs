//! Plans the endpoints of tables and `.enrich`.

use super::relations::InputRelations;
use super::{EndpointName, PlannedConnection};
use crate::support::error::WiringError;
use crate::support::settings;
use rarog_connectors::connector::{PlannedSource, Route};
use rarog_connectors::poll::{PollSetup, Polling};
use rarog_connectors::request::RequestSetup;
use rarog_plan::identity::table_definition;
use rarog_plan::plan::{NodeId, Op, Plan, Subscription};
use std::sync::Arc;
use std::time::Duration;

/// A table that reads a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableRoute {
    pub name: Arc<str>,
    pub node: NodeId,
    /// The event type of its rows.
    pub event: Arc<str>,
    /// The index of its `.from`.
    pub subscription: u32,
    /// How long to wait for the initial rows; `None` if the source has no snapshot.
    pub load: Option<Duration>,
    /// A hash of the table's definition.
    pub definition: u64,
    /// Whether this is the table's only `.from`.
    pub is_only_source: bool,
    /// Whether rows expire.
    pub has_ttl: bool,
    /// Whether the source is a file without `refresh`. A run with only such sources ends by itself.
    pub is_plain_file: bool,
    pub is_polled: bool,
    /// Whether a lookup that misses waits for a fetch.
    pub is_refetched: bool,
}

/// The planned client of an `.enrich`.
#[derive(Debug)]
pub struct RequestEndpoint {
    pub name: EndpointName,
    pub node: NodeId,
    pub setup: Box<dyn RequestSetup>,
}

fn duration(ns: i64) -> Duration {
    Duration::from_nanos(ns.unsigned_abs())
}

/// Returns the setup of a `.from` that polls its table, or `None` for other sources.
pub fn poll_setup(plan: &Plan, of: &Subscription) -> Result<Option<Box<dyn PollSetup>>, WiringError> {
    let Some(table) = &of.table else { return Ok(None) };
    let (kind, settings) = settings::of_use(&plan.connectors[of.connector as usize], &of.params)?;
    let setup = kind.polled(&settings).transpose()?;
    let given = of.params.iter().map(|(name, _)| &**name).find(|name| matches!(*name, "query" | "table"));
    let unsupported = given.filter(|name| kind.declaration().parameter(name).is_none());
    match unsupported.or(table.refresh.filter(|_| setup.is_none()).map(|_| "refresh")) {
        Some(name) => Err(settings.invalid(format_args!("{name}: does not apply to this source; remove it")).into()),
        None => Ok(setup),
    }
}

/// Plans the source for subscription `number`, if it polls a table.
pub(super) fn polled(plan: &Plan, number: usize) -> Result<Option<PlannedConnection>, WiringError> {
    let of = &plan.subscriptions[number];
    let Some((setup, table)) = poll_setup(plan, of)?.zip(of.table.as_ref()) else { return Ok(None) };
    let (kind, settings) = settings::of_use(&plan.connectors[of.connector as usize], &[])?;
    let position_name = Some(format!("table {} from {}", table.table, settings.connector));
    let routes = vec![Route { filter: String::new(), position_name, subscriptions: vec![number] }];
    let setup = Box::new(Polling { setup, refresh: table.refresh.map(duration) });
    Ok(Some((kind.declaration().name, PlannedSource { connector: settings.connector, setup, routes })))
}

/// Returns the table that a `.from` feeds, if any. `has_snapshot` means that the broker may send a snapshot of its
/// rows.
pub(super) fn route(plan: &Plan, subscription: u32, has_snapshot: bool) -> Option<TableRoute> {
    let of = &plan.subscriptions[subscription as usize];
    let given = of.table.as_ref()?;
    let (node, name, table) = plan.tables().find(|(_, name, _)| **name == given.table)?;
    let polled = poll_setup(plan, of).ok().flatten();
    let is_only_source = plan.subscriptions_of_table(node).count() == 1;
    Some(TableRoute {
        definition: table_definition(plan, node, of),
        name: name.clone(),
        node,
        event: of.event.clone(),
        subscription,
        load: (has_snapshot || polled.is_some()).then(|| given.load.map_or(Duration::MAX, duration)),
        is_only_source,
        has_ttl: table.ttl.is_some(),
        is_polled: polled.is_some(),
        is_refetched: polled.is_some() && is_only_source && given.refresh.is_none(),
        is_plain_file: given.refresh.is_none() && polled.is_some_and(|setup| setup.file().is_some()),
    })
}

/// Returns the relations between the subscriptions of a plan that is not wired yet.
pub fn subscription_relations(plan: &Plan) -> InputRelations {
    let is_polled = |index: &u32| matches!(poll_setup(plan, &plan.subscriptions[*index as usize]), Ok(Some(_)));
    let polled: Vec<u32> = (0..plan.subscriptions.len() as u32).filter(is_polled).collect();
    InputRelations::new(plan, plan.subscriptions.len(), &polled)
}

/// Plans the client of a node, or returns `None` if it is not an `.enrich`.
pub fn request_endpoint(plan: &Plan, node: NodeId) -> Option<Result<RequestEndpoint, WiringError>> {
    let Op::Enrich(enrich) = &plan.nodes[node as usize].op else { return None };
    Some(settings::of_use(&plan.connectors[enrich.connector as usize], &[]).and_then(|(kind, settings)| {
        let name =
            EndpointName { connector: settings.connector.clone(), kind: kind.declaration().name, is_source: false };
        Ok(RequestEndpoint { name, node, setup: kind.requests(&settings)? })
    }))
}
