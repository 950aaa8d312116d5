//! The settings that all partitioned sources share, and their setup.

use super::{LogServer, PartitionedSource};
use crate::access::Resource;
use crate::client_id::{ConnectionEnd, fingerprint_of_bytes};
use crate::client_identity::ClientIdentity;
use crate::connector::{
    BrokerSession, ConnectionError, OpenConnectorSource, PlannedSource, Route, SourceHooks, SourceSetup, SourceUnits,
};
use crate::error::{ConfigError, OpenError};
use crate::partitions::{PartitionId, PartitionPosition, PartitionShare};
use crate::period::Period;
use crate::registry::RegistryConfig;
use crate::schema::SchemaCompiler;
use crate::settings::{ConnectorSettings, FOR_TABLE, READS_HEADERS, READS_KEY, SettingValue, WHOLE_MESSAGES};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How many records before the end an observer starts, so that idle topics still show data.
const OBSERVED_TAIL: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartPosition {
    Earliest,
    Latest,
    Time(SystemTime),
}

impl StartPosition {
    fn of(settings: &ConnectorSettings) -> Result<StartPosition, ConfigError> {
        let time = |text: &str| text.parse::<jiff::Timestamp>().ok().filter(|time| time.as_second() >= 0);
        let start = match settings.get("start") {
            None if settings.flag(FOR_TABLE)? => Some(StartPosition::Earliest),
            None => Some(StartPosition::Latest),
            Some(SettingValue::Text(text)) => match &**text {
                "latest" => Some(StartPosition::Latest),
                "earliest" => Some(StartPosition::Earliest),
                text => time(text).map(|time| StartPosition::Time(UNIX_EPOCH + time.as_duration().unsigned_abs())),
            },
            Some(_) => None,
        };
        start.ok_or_else(|| {
            settings.invalid("start must be \"latest\", \"earliest\" or a timestamp such as \"2026-01-31T08:00:00Z\"")
        })
    }
}

/// A topic filter of a source.
#[derive(Debug, Clone)]
pub(crate) struct TopicFilter {
    pub text: String,
    pub start: StartPosition,
    /// Whether all its `.from` have a format that a schema registry does not provide.
    pub is_verbatim: bool,
    /// Whether positions from a checkpoint apply. They do not for a table that has to be loaded again.
    pub resumes: bool,
    has_own_start: bool,
    /// The time from which a history needs the records.
    pub needed_from: Option<SystemTime>,
}

impl TopicFilter {
    pub fn new(text: String, start: StartPosition) -> TopicFilter {
        TopicFilter { text, start, is_verbatim: true, resumes: true, has_own_start: false, needed_from: None }
    }

    /// Returns whether it starts before the end of a history, whatever its group has committed.
    pub(super) fn rewinds(&self) -> bool {
        self.needed_from.is_some() && !self.has_own_start
    }
}

#[derive(Debug)]
pub(crate) struct ReaderConfig {
    pub filters: Vec<TopicFilter>,
    pub group: String,
    /// The key under which a cluster records the filters of the group, and those that it has recorded.
    record: String,
    pub recorded_filters: Vec<String>,
    /// Whether an earlier run is known to have read them.
    pub is_record_confirmed: bool,
    /// Where they are recorded without a cluster.
    pub filter_folder: Option<PathBuf>,
    /// Whether offsets are committed to the group and resumed from it. Tables and observers have none.
    pub commits: bool,
    /// Whether committed offsets are disregarded at the start.
    pub forgets: AtomicBool,
    pub skips_gaps: bool,
    /// How many records before the end of each partition `latest` starts.
    pub tail: u64,
    pub reads_headers: bool,
    pub reads_key: bool,
    /// The index of this replica, and the number of replicas that divide the partitions.
    pub share: (u32, u32),
    worker: PartitionShare,
    /// The interval of partition discovery.
    pub discovery: Duration,
    pub stored: Vec<PartitionPosition>,
    /// Whether checkpoints hold the positions, so that committed offsets only serve other tools.
    pub has_checkpoints: bool,
    /// How old the stored positions were at the start.
    pub stored_age: Duration,
    #[cfg_attr(not(feature = "kafka"), expect(dead_code))]
    pub has_registry: bool,
    pub connect_timeout: Option<Duration>,
    /// Set if the source ends.
    pub period: Option<Period>,
}

impl ReaderConfig {
    pub fn new(settings: &ConnectorSettings, client: &ClientIdentity) -> Result<ReaderConfig, ConfigError> {
        let is_for_table = settings.flag(FOR_TABLE)?;
        let name = client.session_name(&settings.connector);
        let record = (client.client_id)("group-", name, ConnectionEnd::Source);
        let base = settings.text("group_id")?.unwrap_or_else(|| format!("rarog-{}-{name}", client.name));
        if base.is_empty() || base.contains(char::is_control) {
            return Err(settings.invalid("group_id must not be empty or contain control characters"));
        }
        let (replica, replicas) = if is_for_table { (0, 1) } else { client.replica };
        let group = if is_for_table { format!("{base}-tables") } else { base };
        Ok(ReaderConfig {
            filters: Vec::new(),
            group,
            recorded_filters: client.subscribed.get(&record).cloned().unwrap_or_default(),
            is_record_confirmed: !client.unconfirmed.contains(&record),
            record,
            filter_folder: client.filter_folder.clone(),
            commits: !is_for_table && !client.is_observer,
            forgets: AtomicBool::new(false),
            skips_gaps: settings.text("out_of_range")?.as_deref() == Some("earliest") || client.is_observer,
            tail: if client.is_observer { OBSERVED_TAIL } else { 0 },
            reads_headers: settings.flag(READS_HEADERS)?,
            reads_key: is_for_table || settings.flag(READS_KEY)?,
            share: (replica.into(), replicas.into()),
            worker: PartitionShare { worker: 0, workers: 1, pinned: Vec::new() },
            discovery: Duration::from_secs(10),
            stored: Vec::new(),
            has_checkpoints: false,
            stored_age: Duration::ZERO,
            has_registry: settings.get("registry").is_some(),
            connect_timeout: None,
            period: None,
        })
    }

    /// Returns the index of a filter.
    pub(super) fn rank(&self, filter: &str) -> Option<usize> {
        self.filters.iter().position(|own| own.text == filter)
    }

    pub(super) fn owns<S: LogServer>(&self, id: &PartitionId) -> bool {
        // Topics with few partitions start at different workers.
        let index = self.rank(&id.topic);
        let first = index.map_or_else(|| fingerprint_of_bytes(id.topic.as_bytes()) as u32, |index| index as u32);
        let pinned = self.worker.pinned.iter().find(|(filter, _)| S::overlaps(filter, &id.topic));
        let worker = pinned.map_or(first.wrapping_add(id.partition) % self.worker.workers, |(_, worker)| *worker);
        id.partition % self.share.1 == self.share.0 && worker == self.worker.worker
    }
}

#[derive(Debug)]
pub(crate) struct PartitionedSetup<S> {
    pub config: ReaderConfig,
    server: S,
    /// The key of its positions in checkpoints.
    name: String,
    registry: Option<RegistryConfig>,
}

/// Plans one source for the streams of each connector, and one for its tables. Each use comes with its index and
/// filter. `server` may adjust the configuration.
pub(crate) fn plan_sources<S: LogServer>(
    uses: Vec<(usize, &ConnectorSettings, String)>,
    client: &ClientIdentity,
    server: impl Fn(&ConnectorSettings, &mut ReaderConfig) -> Result<S, ConfigError>,
) -> Result<Vec<PlannedSource>, ConfigError> {
    let mut planned: Vec<(&ConnectorSettings, PartitionedSetup<S>, Vec<Route>)> = Vec::new();
    for (number, settings, text) in uses {
        let is_for_table = settings.flag(FOR_TABLE)?;
        let name = format!("{}{}", settings.connector, if is_for_table { " tables" } else { "" });
        let place = planned.iter().position(|(_, setup, _)| setup.name == name).unwrap_or(planned.len());
        if place == planned.len() {
            let mut config = ReaderConfig::new(settings, client)?;
            let server = server(settings, &mut config)?;
            let registry = RegistryConfig::of(settings)?;
            planned.push((settings, PartitionedSetup { config, server, name, registry }, Vec::new()));
        }
        let (_, setup, routes) = &mut planned[place];
        // The connector's `start` applies only to streams, not to tables.
        let own = ConnectorSettings { of_connector: Vec::new(), ..settings.clone() };
        let start = StartPosition::of(if is_for_table { &own } else { settings })?;
        let filters = &mut setup.config.filters;
        if let Some(other) = filters.iter().find(|other| other.start != start && S::overlaps(&other.text, &text)) {
            let reason = format!("{} is read with different values of start; use one, or two connectors", other.text);
            return Err(settings.invalid(reason));
        }
        let route = filters.iter().position(|other| other.text == text).unwrap_or(filters.len());
        if route == filters.len() {
            let position_name = Some(format!("{} {text}", setup.name));
            routes.push(Route { filter: text.clone(), position_name, subscriptions: Vec::new() });
            filters.push(TopicFilter { resumes: !is_for_table, ..TopicFilter::new(text, start) });
        }
        filters[route].has_own_start |= settings.get("start").is_some();
        filters[route].is_verbatim &= settings.flag(WHOLE_MESSAGES)?;
        routes[route].subscriptions.push(number);
    }
    let source = |(settings, setup, routes): (&ConnectorSettings, _, _)| PlannedSource {
        connector: settings.connector.clone(),
        setup: Box::new(setup),
        routes,
    };
    Ok(planned.into_iter().map(source).collect())
}

impl<S: LogServer> SourceSetup for PartitionedSetup<S> {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.server.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        let of_registry = self.registry.iter_mut().flat_map(RegistryConfig::resources);
        self.server.resources().into_iter().chain(of_registry).collect()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.config.connect_timeout = timeout;
    }

    fn set_schema_compiler(&mut self, compiler: SchemaCompiler) {
        if let Some(registry) = &mut self.registry {
            registry.compiler = compiler;
        }
    }

    fn forget(&self, _timeout: Duration) -> Result<(), ConnectionError> {
        self.config.forgets.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn group(&self) -> Option<BrokerSession> {
        let filters = self.config.filters.iter().map(|filter| filter.text.clone()).collect();
        self.config.commits.then(|| BrokerSession {
            client_id: self.config.record.clone(),
            filters,
            servers: Vec::new(),
        })
    }

    fn partitions_name(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn resume_partitions(&mut self, positions: &[PartitionPosition]) {
        self.config.stored = positions.to_vec();
    }

    fn read_period(&mut self, period: Period) -> bool {
        // A table needs its earlier rows too.
        for filter in self.config.filters.iter_mut().filter(|filter| filter.resumes) {
            filter.start = StartPosition::Time(period.since);
            filter.has_own_start = false;
        }
        self.config.period = Some(period);
        self.config.commits = false;
        self.config.skips_gaps = true;
        true
    }

    fn start_before(&mut self, filter: &str, time: SystemTime) {
        let time = self.config.period.as_ref().map_or(time, |period| time.max(period.since));
        for of in self.config.filters.iter_mut().filter(|of| of.text == filter) {
            let time = *of.needed_from.insert(of.needed_from.map_or(time, |known| known.min(time)));
            if of.rewinds() {
                of.start = if time > UNIX_EPOCH { StartPosition::Time(time) } else { StartPosition::Earliest };
            }
        }
    }

    fn set_checkpointed(&mut self, resumed: Option<SystemTime>) {
        self.config.has_checkpoints = true;
        self.config.stored_age = resumed.and_then(|time| time.elapsed().ok()).unwrap_or_default();
    }

    fn skip_snapshot(&mut self, filter: &str) {
        for of in &mut self.config.filters {
            of.resumes |= of.text == filter;
        }
    }

    fn overlaps(&self, filter: &str, other: &str) -> bool {
        S::overlaps(filter, other)
    }

    fn is_divisible(&self) -> bool {
        true
    }

    fn units(&self) -> SourceUnits<'_> {
        // One worker decides when a table is loaded.
        if self.config.commits { SourceUnits::Partitions } else { SourceUnits::Whole }
    }

    fn set_worker(&mut self, share: PartitionShare) {
        self.config.worker = share;
    }

    fn owns(&self, partition: &PartitionId) -> bool {
        self.config.owns::<S>(partition)
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let PartitionedSetup { config, server, name, registry } = *self;
        server.check_files()?;
        Ok(OpenConnectorSource::Messages(Arc::new(PartitionedSource::start(name, server, config, registry, hooks)?)))
    }
}
