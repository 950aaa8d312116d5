//! Pipelines that were deployed on this worker directly, outside of any cluster.
//!
//! Each is stored in its own file in the worker's directory and restarts with the worker. No other worker can own them,
//! so their ownership check always succeeds.
//!
//! Invariant: every running pipeline is persisted, and a rejected one is neither running nor persisted.

use super::standalone_checkpoints::LocalCheckpoints;
use super::standalone_files;
use crate::agent::executor::{Assignment, Executor, Refused, StopMode};
use crate::compile::{CompiledProgram, ConnectorRules, ProgramCompiler};
use parking_lot::Mutex;
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::seams::{Clock, Disk, Entropy, Pending};
use rarog_api::types::{DiagnosticView, Problem};
use rarog_api::wire::{InstallOrder, OwnershipVerdict};
use rarog_copies::CopyStore;
use rarog_lang::plan::Plan;
use rarog_model::ids::{EpochNumber, PipelineKey, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

pub struct Standalone {
    executor: Arc<dyn Executor>,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    pub(super) compiler: ProgramCompiler,
    limit: u32,
    copies: CopyStore,
    pipelines: Mutex<BTreeMap<Uuid, StandalonePipeline>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandalonePipeline {
    /// Not necessarily unique.
    pub name: Arc<str>,
    /// VPL.
    pub source: Arc<str>,
    /// When it was deployed, Unix time.
    pub since_ms: u64,
    /// Incremented on every reload.
    pub epoch: EpochNumber,
}

/// An error deploying a standalone pipeline.
#[derive(Debug, thiserror::Error)]
pub enum DeployError {
    /// The program does not compile.
    #[error("the program does not compile")]
    Problems(Vec<DiagnosticView>),
    /// The worker's pipeline limit is reached.
    #[error(
        "this worker has reached its limit of {0} pipelines; delete one, or start it with a higher --max-pipelines"
    )]
    Full(u32),
    /// There is no such pipeline.
    #[error("there is no pipeline {0} that was deployed here directly")]
    Unknown(Uuid),
    /// The executor refused to start the pipeline.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The pipeline cannot be persisted.
    #[error("cannot persist the pipeline: {0}")]
    Disk(#[from] io::Error),
}

/// An ownership check that always succeeds.
struct AlwaysOwner;

impl OwnershipCheck for AlwaysOwner {
    fn owner(&self, _: &PipelineKey, _: EpochNumber) -> Pending<'static, OwnershipVerdict> {
        Box::pin(std::future::ready(OwnershipVerdict::Owner))
    }
}

impl Standalone {
    /// Restarts the persisted pipelines from their checkpoints in `copies`. A pipeline that fails to start is logged
    /// and stays on disk.
    pub fn open(
        executor: Arc<dyn Executor>,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        limit: u32,
        copies: CopyStore,
        rules: ConnectorRules,
    ) -> io::Result<Standalone> {
        let pipelines = standalone_files::load(&*disk)?;
        let standalone = Standalone {
            executor,
            disk,
            clock,
            entropy,
            compiler: ProgramCompiler::new(rules),
            limit,
            copies,
            pipelines: Mutex::default(),
        };
        for (id, deployed) in &pipelines {
            if let Err(error) = standalone.start(*id, deployed) {
                tracing::error!(pipeline = %deployed.name, %error, "cannot restart a previously deployed pipeline");
            }
        }
        let is_gone = |key: &PipelineKey| !pipelines.contains_key(&key.group);
        let gone: Vec<PipelineKey> = standalone.copies.pipelines().into_iter().filter(is_gone).collect();
        standalone.copies.forget_now(&gone)?;
        *standalone.pipelines.lock() = pipelines;
        Ok(standalone)
    }

    /// Deploys a program under a name.
    pub fn deploy(&self, name: &str, source: &str) -> Result<Uuid, DeployError> {
        if self.pipelines.lock().len() >= self.limit as usize {
            return Err(DeployError::Full(self.limit));
        }
        let bits = [self.entropy.next_u64(), self.entropy.next_u64()];
        let id = Uuid::from_u64_pair(bits[0], bits[1]);
        let deployed =
            StandalonePipeline { name: name.into(), source: source.into(), since_ms: self.clock.now_ms(), epoch: 1 };
        let program = self.admitted(&deployed.source)?;
        self.replace(&mut self.pipelines.lock(), id, deployed, &program)?;
        Ok(id)
    }

    /// Replaces a pipeline's program. The one that it runs already is never refused.
    pub fn reload(&self, id: Uuid, source: &str) -> Result<(), DeployError> {
        let source: Arc<str> = source.into();
        let is_unchanged = self.pipelines.lock().get(&id).is_some_and(|known| known.source == source);
        let program = if is_unchanged { self.compiled(&source) } else { self.admitted(&source) }?;
        let mut pipelines = self.pipelines.lock();
        let known = pipelines.get(&id).cloned().ok_or(DeployError::Unknown(id))?;
        let deployed = StandalonePipeline { source, epoch: known.epoch + 1, ..known };
        self.replace(&mut pipelines, id, deployed, &program)
    }

    /// Persists and starts a pipeline, replacing any with the same id. If either step fails, neither takes effect. Runs
    /// under the lock, so that concurrent changes apply in the same order on disk and in the executor.
    fn replace(
        &self,
        pipelines: &mut BTreeMap<Uuid, StandalonePipeline>,
        id: Uuid,
        deployed: StandalonePipeline,
        program: &CompiledProgram,
    ) -> Result<(), DeployError> {
        let before = pipelines.get(&id);
        let order = self.prepare(id, &deployed, program)?;
        let stored = standalone_files::put(&*self.disk, id, Some(&deployed)).map_err(DeployError::from);
        let runs = stored.and_then(|()| self.run(order));
        if let Err(error) = runs {
            if let Err(error) = standalone_files::put(&*self.disk, id, before) {
                tracing::error!(pipeline = %deployed.name, %error, "cannot undo a rejected deployment on disk: it may run after a restart");
            }
            return Err(error);
        }
        pipelines.insert(id, deployed);
        Ok(())
    }

    /// Stops and deletes a pipeline.
    pub fn delete(&self, id: Uuid) -> Result<(), DeployError> {
        let known = self.get(id).ok_or(DeployError::Unknown(id))?;
        let mut pipelines = self.pipelines.lock();
        standalone_files::put(&*self.disk, id, None)?;
        pipelines.remove(&id);
        drop(pipelines);
        let key = key(id, &known);
        let ended = self.executor.stop(&key, known.epoch, StopMode::Graceful);
        // Any checkpoint that it stores after this is stale.
        self.copies.forget_now(&[key])?;
        match ended {
            // `Unknown` means that it had already stopped.
            Ok(()) | Err(Refused::Unknown(_)) => Ok(()),
            Err(refused) => Err(refused.into()),
        }
    }

    pub fn get(&self, id: Uuid) -> Option<StandalonePipeline> {
        self.pipelines.lock().get(&id).cloned()
    }

    pub fn all(&self) -> BTreeMap<Uuid, StandalonePipeline> {
        self.pipelines.lock().clone()
    }

    pub fn plan(&self, deployed: &StandalonePipeline) -> Result<Arc<Plan>, DeployError> {
        self.compiled(&deployed.source).map(|program| program.plan.clone())
    }

    /// The maximum number of standalone pipelines.
    pub fn limit(&self) -> u32 {
        self.limit
    }

    fn compiled(&self, source: &Arc<str>) -> Result<Arc<CompiledProgram>, DeployError> {
        self.compiler.compile(source, &BTreeMap::new()).map_err(DeployError::Problems)
    }

    /// Compiles a program that is not deployed yet.
    fn admitted(&self, source: &Arc<str>) -> Result<Arc<CompiledProgram>, DeployError> {
        let program = self.compiled(source)?;
        if program.refusal().is_some() { Err(DeployError::Problems(program.warnings.clone())) } else { Ok(program) }
    }

    /// Returns a warning if only an earlier release would have deployed the program.
    pub fn refusal(&self, deployed: &StandalonePipeline) -> Option<Problem> {
        Some(Problem::refused_program(&deployed.name, self.compiled(&deployed.source).ok()?.refusal()?))
    }

    /// Starts a persisted pipeline.
    fn start(&self, id: Uuid, deployed: &StandalonePipeline) -> Result<(), DeployError> {
        let program = self.compiled(&deployed.source)?;
        self.run(self.prepare(id, deployed, &program)?)
    }

    /// Builds the install order and validates it by asking the executor for its broker sessions.
    fn prepare(
        &self,
        id: Uuid,
        deployed: &StandalonePipeline,
        program: &CompiledProgram,
    ) -> Result<Arc<InstallOrder>, DeployError> {
        let order = Arc::new(order(id, deployed, program));
        self.executor.clients(&order)?;
        Ok(order)
    }

    fn run(&self, order: Arc<InstallOrder>) -> Result<(), DeployError> {
        // This fences the previous epoch, which can no longer acknowledge input.
        let state = self.copies.newest_now(&order.pipeline, order.epoch)?;
        let checkpoints = Arc::new(LocalCheckpoints(self.copies.clone()));
        let ownership = Arc::new(AlwaysOwner);
        let checkpoints = Some(checkpoints as Arc<_>);
        self.executor.install(Assignment { order, state, prepared: None, ownership, checkpoints })?;
        Ok(())
    }
}

/// Returns a standalone pipeline's executor key, which uses its id as the group id.
pub fn key(id: Uuid, deployed: &StandalonePipeline) -> PipelineKey {
    PipelineKey::new(id, &deployed.name, 0)
}

fn order(id: Uuid, deployed: &StandalonePipeline, program: &CompiledProgram) -> InstallOrder {
    let order = InstallOrder::new(key(id, deployed), deployed.epoch, id, program.plan.clone());
    InstallOrder {
        group_name: deployed.name.to_string(),
        revision: deployed.epoch,
        source: deployed.source.clone(),
        ..order
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::fake_executor::FakeExecutor;
    use rarog_api::seams::memory::MemoryDisk;
    use rarog_api::seams::real::{SystemClock, SystemEntropy};

    fn sources(standalone: &Standalone) -> Vec<String> {
        standalone.all().into_values().map(|it| it.source.to_string()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn deploy_has_no_effect_if_disk_write_fails() {
        let disk = Arc::new(MemoryDisk::new());
        let open = || {
            let executor = Arc::new(FakeExecutor::default());
            Standalone::open(
                executor,
                disk.clone(),
                Arc::new(SystemClock),
                Arc::new(SystemEntropy),
                2,
                CopyStore::in_memory(),
                ConnectorRules::default(),
            )
            .expect("the folder can be read")
        };
        let program = |name: &str| format!("event E:\n    v: int\nstream {name} = E");
        let standalone = open();
        disk.fail_at(disk.writes());
        let refused = standalone.deploy("p", &program("S"));
        assert!(matches!(refused, Err(DeployError::Disk(_))), "{refused:?}");
        assert!(standalone.all().is_empty() && standalone.executor.metrics().pipelines.is_empty());
        disk.crash(0);
        let id = standalone.deploy("p", &program("S")).expect("there is room again");
        let epoch = standalone.get(id).expect("it is there").epoch;
        disk.fail_at(disk.writes());
        let refused = standalone.reload(id, &program("T"));
        assert!(matches!(refused, Err(DeployError::Disk(_))), "{refused:?}");
        assert_eq!((sources(&standalone), standalone.get(id).map(|it| it.epoch)), (vec![program("S")], Some(epoch)));
        disk.crash(0);
        assert_eq!(sources(&open()), [program("S")], "after a restart");
    }
}
