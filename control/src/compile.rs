//! Compiles VPL against the cluster's connectors, and builds install orders for workers.
//!
//! ```text
//!   source + connectors ──> ProgramCompiler ──> CompiledProgram ──┬──> REST: diagnostics, graphs
//!                               (cache)                           └──> order(state, pipeline): what a placement runs
//! ```
//! Undeclared connector names are resolved against the cluster's connectors when the plan is built. No text is
//! prepended to the program, so lines and columns match the user's source. Invariant: no plan contains a secret of a
//! cluster connector; an order carries secrets separately.

use parking_lot::Mutex;
use rarog_api::injection::BodySplitter;
use rarog_api::line_marks::LineMarks;
use rarog_api::server::run_blocking;
use rarog_api::types::{DiagnosticSeverity, DiagnosticView};
use rarog_api::wire::{CheckpointSource, InstallOrder, Predecessor, ReplicaCheckpoint, ReplicaMerge};
use rarog_connector_kinds::websocket::WEBSOCKET;
use rarog_lang::check::registered_connector;
use rarog_lang::codec::CodecInfo;
use rarog_lang::compile::{CompileOptions, Compiled, compile};
use rarog_lang::connector_kind::KindDeclaration;
use rarog_lang::diagnostic::{Diagnostic, Severity};
use rarog_lang::hash::hash128;
use rarog_lang::plan::{self, Plan};
use rarog_lang::render::{Position, SourceText};
use rarog_model::ids::PipelineKey;
use rarog_model::placement::Occupancy;
use rarog_model::redaction::without_passwords;
use rarog_model::settings::Parallelism;
use rarog_model::spec::{ConnectorSpec, HIDDEN, SECRET_PARAMS, is_pem};
use rarog_model::state::{ClusterState, StoredConnector};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum total source size of the cached plans.
pub const CACHE_BYTES: usize = 16 << 20;

/// The maximum number of cached plans.
pub const CACHE_PROGRAMS: usize = 1024;

/// Why a pipeline of an earlier release cannot be started or changed yet.
pub const AWAITS_MERGE: &str =
    "its keyed replicas must be merged first, which needs all coordinators and one worker to be upgraded";

/// A program that compiles.
#[derive(Debug)]
pub struct CompiledProgram {
    pub plan: Arc<Plan>,
    /// Whether it keeps state between records. If not, any worker can resume it without a state transfer.
    pub stateful: bool,
    /// The connectors of the cluster that it uses, by name, as they were when it was compiled.
    pub connectors: BTreeMap<String, ConnectorSpec>,
    /// They include errors if only an earlier release would have deployed it.
    pub warnings: Vec<DiagnosticView>,
}

impl CompiledProgram {
    /// Returns the first error. The program then keeps running if it is deployed, but cannot be redeployed.
    pub fn refusal(&self) -> Option<&DiagnosticView> {
        self.warnings.iter().find(|problem| problem.is_error())
    }

    /// Returns why it cannot have several replicas. Workers refuse further sources, which released coordinators accept.
    pub fn single_replica_reason(&self) -> Option<String> {
        if self.stateful {
            return Some("replicas cannot have state or exactly-once outputs; use workers instead".into());
        }
        let mut sources = self.plan.subscriptions.iter().map(|of| &self.plan.connectors[of.connector as usize]);
        let reason = |feed: &plan::Connector| {
            format!(
                "connector {}: input from websocket cannot be divided among replicas; use workers instead",
                feed.name
            )
        };
        sources.find(|of| *of.kind == *WEBSOCKET.name).map(reason)
    }
}

/// Connector metadata and validation hooks for this process, which cannot open connectors itself.
#[derive(Clone, Copy, Debug)]
pub struct ConnectorRules {
    /// The known connector kinds. If empty, any kind with any parameters is accepted.
    pub kinds: &'static [&'static KindDeclaration],
    /// The payload formats that workers have, apart from the built-in ones.
    pub codecs: &'static [CodecInfo],
    /// Validates the endpoints of a plan without opening them.
    pub of_plan: fn(&Plan) -> Vec<Diagnostic>,
    /// Fails if a connector is usable neither as a source nor as a sink.
    pub of_connector: fn(&plan::Connector) -> Result<(), String>,
    /// Returns the index of the worker that holds the key of a record, given the key's field, the event type and the fields.
    pub key_owner: KeyOwnerRule,
    /// Explains which inputs several workers cannot read in parallel.
    pub ordered_inputs: fn(&Plan) -> Vec<String>,
    pub split_body: BodySplitter,
}

/// See [`ConnectorRules::key_owner`].
pub type KeyOwnerRule = fn(&Plan, &str, &str, &Map<String, Value>, Parallelism) -> u16;

impl Default for ConnectorRules {
    /// Accepts every connector and plan.
    fn default() -> ConnectorRules {
        ConnectorRules {
            kinds: &[],
            codecs: &[],
            of_plan: |_| Vec::new(),
            of_connector: |_| Ok(()),
            key_owner: |_, field, _, fields, parallelism| {
                let key = fields.get(field).unwrap_or(&Value::Null).to_string();
                (hash128(key.as_bytes()).0 % u64::from(parallelism.workers)) as u16
            },
            ordered_inputs: |_| Vec::new(),
            split_body: |_, body, _| Ok(vec![body]),
        }
    }
}

/// A compiler with a cache of recent programs.
#[derive(Debug, Default)]
pub struct ProgramCompiler {
    cache: Mutex<Cache>,
    pub rules: ConnectorRules,
}

#[derive(Debug, Default)]
struct Cache {
    programs: BTreeMap<Arc<str>, Arc<CompiledProgram>>,
    /// The oldest first.
    order: VecDeque<Arc<str>>,
    bytes: usize,
}

impl ProgramCompiler {
    /// Creates a compiler with an empty cache.
    pub fn new(rules: ConnectorRules) -> ProgramCompiler {
        ProgramCompiler { cache: Mutex::default(), rules }
    }

    /// Compiles a new program for deployment, which also validates its endpoints.
    pub fn admit(
        &self,
        source: &Arc<str>,
        connectors: &BTreeMap<String, StoredConnector>,
    ) -> Result<Arc<CompiledProgram>, Vec<DiagnosticView>> {
        let program = self.readmit(source, connectors)?;
        if program.refusal().is_some() { Err(program.warnings.clone()) } else { Ok(program) }
    }

    /// Like [`ProgramCompiler::admit`], for a program that is deployed already.
    pub fn readmit(
        &self,
        source: &Arc<str>,
        connectors: &BTreeMap<String, StoredConnector>,
    ) -> Result<Arc<CompiledProgram>, Vec<DiagnosticView>> {
        let program = self.compile(source, connectors)?;
        let unfit = run_blocking(|| (self.rules.of_plan)(&program.plan));
        if unfit.is_empty() {
            return Ok(program);
        }
        let text = SourceText::new(String::new(), source.to_string());
        Err([&program.warnings[..], &LineMarks::of(source).relocated(problems(&unfit, &[text]))].concat())
    }

    /// Returns all diagnostics of a program, and its plan even if it uses features that this build cannot run.
    pub fn inspect(
        &self,
        source: &str,
        connectors: &BTreeMap<String, StoredConnector>,
    ) -> (Option<Plan>, Vec<DiagnosticView>) {
        let (mut compiled, _) = self.front_end(source, connectors);
        compiled
            .diagnostics
            .extend(run_blocking(|| compiled.plan.iter().flat_map(self.rules.of_plan).collect::<Vec<_>>()));
        let problems = problems(&compiled.diagnostics, &compiled.sources);
        (compiled.plan.or(compiled.draft), problems)
    }

    /// Validates a connector for registration and reports all errors. It must be usable as a source or sink.
    pub fn check_connector(&self, spec: &ConnectorSpec) -> Result<(), String> {
        // Include the secrets, because they may refer to variables that workers cannot read.
        let connector = with_secrets(self.rules.kinds, spec);
        let connector = connector.map_err(|wrong| format!("connector {}: {}", spec.name, wrong.join("; ")))?;
        (self.rules.of_connector)(&connector)
    }

    /// Compiles a stored program, or returns all its diagnostics. A cached result is valid while its connectors are unchanged.
    pub fn compile(
        &self,
        source: &Arc<str>,
        connectors: &BTreeMap<String, StoredConnector>,
    ) -> Result<Arc<CompiledProgram>, Vec<DiagnosticView>> {
        if let Some(program) = self.cache.lock().get(source, connectors) {
            return Ok(program);
        }
        let (mut compiled, registered) = self.front_end(source, connectors);
        let marks = LineMarks::of(source);
        let problems = marks.relocated(problems(&compiled.diagnostics, &compiled.sources));
        let Some(mut plan) = compiled.take_stored_plan() else { return Err(problems) };
        marks.relocate_operators(&mut plan);
        let program = Arc::new(program(plan, &registered, connectors, problems));
        self.cache.lock().put(source.clone(), program.clone());
        Ok(program)
    }

    /// Builds the install order for a pipeline's current placement.
    pub fn order(&self, state: &ClusterState, key: &PipelineKey) -> Result<InstallOrder, String> {
        let group = state.groups.get(&key.group).ok_or_else(|| format!("there is no group {}", key.group))?;
        let unknown = || format!("there is no pipeline {key}");
        let pipeline = group.pipelines.get(key).ok_or_else(unknown)?;
        let spec = group.spec.pipelines.iter().find(|spec| spec.name == key.name).ok_or_else(unknown)?;
        let placement = pipeline.placement.as_ref().ok_or_else(|| format!("{key} has no placement"))?;
        if state.awaits_merge(key) {
            return Err(AWAITS_MERGE.into());
        }
        let program = self.compile(&spec.source, &state.connectors).map_err(|problems| {
            let first = problems.iter().find(|problem| problem.is_error());
            let reason = first.map_or_else(String::new, |e| format!(": {} in line {}: {}", e.code, e.line, e.message));
            format!("{key} no longer compiles{reason}")
        })?;
        let settings = spec.settings;
        Ok(InstallOrder {
            pipeline: key.clone(),
            epoch: placement.epoch,
            id: pipeline.id,
            incarnation: key.incarnation,
            replicas: pipeline.replicas,
            partition_key: if pipeline.replicas == 1 { spec.partition_key.clone() } else { None },
            group_name: group.spec.name.clone(),
            revision: pipeline.revision,
            source: spec.source.clone(),
            plan: program.plan.clone(),
            connectors: program.connectors.clone(),
            clients: pipeline.clients.clone(),
            last_run: last_run(state, key),
            checkpoint: checkpoint(state, key),
            merge: merge(state, key),
            is_in_memory: settings.is_in_memory(),
            checkpoint_interval: settings.checkpoint_interval,
            max_state: settings.max_state,
            parallelism: settings.parallelism,
            is_paused: settings.is_paused,
            secondaries: if pipeline.secondaries.is_some() {
                Occupancy::of(state).rank_secondaries(key)
            } else {
                Vec::new()
            },
        })
    }

    fn front_end(
        &self,
        source: &str,
        connectors: &BTreeMap<String, StoredConnector>,
    ) -> (Compiled, Vec<plan::Connector>) {
        // Connectors were validated when stored. One from an older build that this build rejects is treated as missing.
        let registered = connectors.values().filter_map(|connector| registered(self.rules.kinds, &connector.spec).ok());
        let registered: Vec<_> = registered.collect();
        let options = CompileOptions {
            name: "<pipeline>".into(),
            imports: None,
            cluster_connectors: &registered,
            connector_kinds: self.rules.kinds,
            codecs: self.rules.codecs,
            files: None,
            ..CompileOptions::default()
        };
        let compiled = run_blocking(|| compile(source, &options));
        (compiled, registered)
    }
}

impl Cache {
    fn get(&self, source: &Arc<str>, connectors: &BTreeMap<String, StoredConnector>) -> Option<Arc<CompiledProgram>> {
        let program = self.programs.get(source)?;
        let same = |(name, used): (&String, &ConnectorSpec)| connectors.get(name).is_some_and(|now| now.spec == *used);
        program.connectors.iter().all(same).then(|| program.clone())
    }

    fn put(&mut self, source: Arc<str>, program: Arc<CompiledProgram>) {
        if self.programs.insert(source.clone(), program).is_none() {
            self.bytes += source.len();
            self.order.push_back(source);
        }
        while self.bytes > CACHE_BYTES || self.order.len() > CACHE_PROGRAMS {
            let Some(oldest) = self.order.pop_front() else { break };
            self.bytes -= oldest.len();
            self.programs.remove(&oldest);
        }
    }
}

/// Converts a connector to its typed plan form without secrets, or returns all its errors.
pub fn registered(kinds: &[&KindDeclaration], spec: &ConnectorSpec) -> Result<plan::Connector, Vec<String>> {
    let mut spec = spec.clone();
    for value in spec.params.values_mut().filter(|value| is_pem(value)) {
        *value = HIDDEN.into();
    }
    let mut connector = with_secrets(kinds, &spec)?;
    connector.params.retain(|(name, _)| !SECRET_PARAMS.contains(&&**name));
    Ok(connector)
}

fn with_secrets(kinds: &[&KindDeclaration], spec: &ConnectorSpec) -> Result<plan::Connector, Vec<String>> {
    let params = spec.params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    registered_connector(kinds, &spec.name, &spec.connector_type, params)
}

fn program(
    plan: Plan,
    registered: &[plan::Connector],
    connectors: &BTreeMap<String, StoredConnector>,
    warnings: Vec<DiagnosticView>,
) -> CompiledProgram {
    let of_cluster = plan.connectors.iter().filter(|used| registered.contains(used));
    let specs = of_cluster.filter_map(|used| connectors.get(&*used.name)).map(|connector| connector.spec.clone());
    let connectors = specs.map(|spec| (spec.name.clone(), spec)).collect();
    let stateful = plan.needs_checkpoints();
    CompiledProgram { plan: Arc::new(plan), stateful, connectors, warnings }
}

pub fn problems(diagnostics: &[Diagnostic], sources: &[SourceText]) -> Vec<DiagnosticView> {
    let start = Position { line: 1, column: 1 };
    let problem = |diagnostic: &Diagnostic| {
        let source = sources.get(usize::from(diagnostic.span.file));
        let place = source.map_or(start, |source| source.position(diagnostic.span.start));
        DiagnosticView {
            pipeline: None,
            severity: if diagnostic.severity == Severity::Error {
                DiagnosticSeverity::Error
            } else {
                DiagnosticSeverity::Warning
            },
            line: place.line,
            column: place.column,
            code: diagnostic.code.into(),
            message: without_passwords(&diagnostic.message),
            hint: diagnostic.help.clone(),
        }
    };
    diagnostics.iter().map(problem).collect()
}

/// Returns the placement whose state the current one inherits.
fn last_run(state: &ClusterState, key: &PipelineKey) -> Option<Predecessor> {
    let pipeline = state.pipeline(key)?;
    let run = pipeline.last_run.as_ref()?;
    let keeper = state.state_keeper(key);
    let keeps_state = keeper.is_some_and(|keeper| pipeline.placement.as_ref().is_none_or(|it| it.worker != *keeper));
    let acknowledges_late = !state.settings_of(key.group, &key.name).is_in_memory();
    Some(Predecessor { epoch: run.epoch, worker: run.worker.clone(), keeps_state, acknowledges_late })
}

/// Returns the replicas whose states the current placement has to merge.
fn merge(state: &ClusterState, key: &PipelineKey) -> Option<ReplicaMerge> {
    let merge = state.pending_merge(key)?;
    let others = merge.others.iter().map(|(pipeline, (epoch, committed))| ReplicaCheckpoint {
        pipeline: pipeline.clone(),
        // The next epoch fences a replica that still runs.
        epoch: epoch + 1,
        checkpoint: CheckpointSource { id: committed.id, copies: committed.copies.clone() },
    });
    let partition_key = merge.partition_key.clone();
    Some(ReplicaMerge { replicas: merge.replicas, partition_key, epoch: merge.epoch, others: others.collect() })
}

/// Returns the checkpoint that the current placement resumes from.
fn checkpoint(state: &ClusterState, key: &PipelineKey) -> Option<CheckpointSource> {
    let committed = state.checkpoints.get(key)?;
    Some(CheckpointSource { id: committed.id, copies: committed.copies.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_model::ids::{Uuid, WorkerId};
    use rarog_model::spec::{GroupSpec, PipelineSpec};
    use rarog_model::state::{Phase, PipelineGroup, PipelineState, Placement};

    /// A program as deployment scripts generate it.
    const PROGRAM: &str = "event SensorReading:\n    sensor_id: str\n    temperature: float\n\
        stream Input = SensorReading\n    .from(mqtt_1, topic: \"e2e/input/1\")\n\
        stream HighTemp = Input\n    .where(temperature > 50.0)\n\
        stream Output = HighTemp\n    .to(mqtt_1, topic: \"e2e/output\")\n";

    fn connectors(specs: &[(&str, &[(&str, &str)])]) -> BTreeMap<String, StoredConnector> {
        let connector = |(name, params): &(&str, &[(&str, &str)])| {
            let params = params.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            let spec = ConnectorSpec { name: (*name).into(), connector_type: "mqtt".into(), params, description: None };
            ((*name).to_string(), StoredConnector { spec, revision: 1 })
        };
        specs.iter().map(connector).collect()
    }

    fn broker() -> BTreeMap<String, StoredConnector> {
        let params: &[_] = &[("host", "broker"), ("port", "1883"), ("password", "hush-hush")];
        connectors(&[("mqtt_1", params), ("other", &[("host", "h")])])
    }

    fn state(source: &str) -> (ClusterState, PipelineKey) {
        let id = Uuid::from_u128(7);
        let key = PipelineKey { incarnation: 2, ..PipelineKey::new(id, "p", 0) };
        let spec = PipelineSpec::new("p", source);
        let placement = Placement {
            worker: WorkerId::new("w"),
            instance: Uuid::from_u128(1),
            epoch: 3,
            phase: Phase::Deploying,
            since_ms: 0,
            from: None,
            migration: None,
            note: None,
        };
        let pipeline = PipelineState {
            id: Uuid::from_u128(8),
            replicas: 1,
            revision: 1,
            epoch: 3,
            placement: Some(placement),
            last_run: None,
            ..PipelineState::default()
        };
        let group = PipelineGroup {
            spec: GroupSpec { name: "g".into(), pipelines: vec![spec], routes: vec![] },
            number: 0,
            created_ms: 0,
            revision: 1,
            incarnation: 2,
            facts: BTreeMap::new(),
            pipelines: [(key.clone(), pipeline)].into(),
            resource: None,
        };
        let state =
            ClusterState { groups: [(id, Arc::new(group))].into(), connectors: broker(), ..ClusterState::default() };
        (state, key)
    }

    #[test]
    fn resolves_cluster_connectors() {
        let program = ProgramCompiler::default().compile(&PROGRAM.into(), &broker()).expect("it compiles");
        assert!(!program.stateful);
        assert_eq!(program.connectors.keys().collect::<Vec<_>>(), ["mqtt_1"]);
        assert_eq!(program.connectors["mqtt_1"].params["password"], "hush-hush");
        assert!(!format!("{:?}", program.plan).contains("hush-hush"));
    }

    #[test]
    fn diagnostics_use_source_positions() {
        let text = PROGRAM.replace("temperature > 50.0", "temprature > 50.0").replace(".to(mqtt_1", ".to(mqtt_9");
        let problems = ProgramCompiler::default().compile(&text.into(), &broker()).expect_err("the program is invalid");
        let places: Vec<_> = problems.iter().map(|problem| (problem.line, problem.column, &*problem.code)).collect();
        assert_eq!(places, [(7, 12, "E0206"), (9, 9, "E0204")]);
        assert!(problems.iter().all(|problem| problem.hint.is_some()), "{problems:?}");
    }

    #[test]
    fn connector_change_invalidates_cache() {
        let compiler = ProgramCompiler::default();
        let source: Arc<str> = PROGRAM.into();
        let mut known = broker();
        let first = compiler.compile(&source, &known).expect("it compiles");
        known.remove("other");
        assert!(Arc::ptr_eq(&first, &compiler.compile(&source, &known).expect("it compiles")));
        let spec = &mut known.get_mut("mqtt_1").expect("the entry exists").spec;
        spec.params.insert("host".into(), "elsewhere".into());
        let second = compiler.compile(&source, &known).expect("it compiles");
        assert_eq!(second.connectors["mqtt_1"].params["host"], "elsewhere");
        known.remove("mqtt_1");
        assert_eq!(compiler.compile(&source, &known).expect_err("the connector is gone")[0].code, "E0204");
    }

    #[test]
    fn cache_is_bounded() {
        let compiler = ProgramCompiler::default();
        for at in 0..CACHE_PROGRAMS + 3 {
            compiler.compile(&format!("let a = {at}\n").into(), &BTreeMap::new()).expect("it compiles");
        }
        let cache = compiler.cache.lock();
        assert_eq!((cache.programs.len(), cache.order.len()), (CACHE_PROGRAMS, CACHE_PROGRAMS));
        assert_eq!(cache.bytes, cache.programs.keys().map(|source| source.len()).sum::<usize>());
    }

    #[test]
    fn order_describes_placement() {
        let (mut state, key) = state(PROGRAM);
        let compiler = ProgramCompiler::default();
        let order = compiler.order(&state, &key).expect("there is a placement");
        assert_eq!((order.epoch, order.incarnation, order.group_name.as_str()), (3, 2, "g"));
        assert!(order.last_run.is_none() && order.connectors.contains_key("mqtt_1"));
        state.connectors.clear();
        let gone = compiler.order(&state, &key).expect_err("its connector is gone");
        assert!(gone.contains("E0204 in line 5: unknown connector mqtt_1"), "{gone}");
        let group = Arc::make_mut(state.groups.get_mut(&key.group).expect("the entry exists"));
        group.pipelines.get_mut(&key).expect("the entry exists").placement = None;
        assert!(compiler.order(&state, &key).expect_err("it is not placed").ends_with("has no placement"));
    }
}
