//! `--ui`: the web UI of a live run, and the subset of the worker REST API that it uses.

mod editor;
mod pipelines;
mod recent_letters;

pub use editor::edit;
pub use pipelines::WatchedPipeline;

use super::listener::{RunListener, RunServer};
use crate::failure::Failure;
use crate::trial::TrialProcess;
use pipelines::RunPipelines;
use rarog_control::api::auth::{ApiKeys, is_loopback};
use rarog_control::overview::Overview;
use rarog_control::seams::real::SystemClock;
use rarog_control::worker::inspection_routes;
use rarog_runtime::reporter::Reporter;
use rarog_ui::{ProgramDraft, UiSettings};
use std::sync::Arc;

/// The default port, which differs from those of coordinators and workers.
const PORT: &str = "9180";

/// The UI's bound port, before it starts serving.
pub struct UiListener {
    listener: RunListener,
    keys: ApiKeys,
    name: String,
}

impl UiListener {
    /// Binds `address`, or else the default port, falling back to any free port.
    pub fn listen(name: &str, address: Option<&str>, key: Option<&str>) -> Result<UiListener, Failure> {
        let keys = key.map_or(Ok(ApiKeys::none()), |key| ApiKeys::none().with_admin(key));
        let keys =
            keys.map_err(|error| Failure::usage(format!("--ui-key (in the environment RAROG_UI_KEY): {error}")))?;
        let listen = |address| RunListener::listen("--ui-address", address);
        let listener = address.map_or_else(|| listen(PORT).or_else(|_| listen("0")), listen)?;
        Ok(UiListener { listener, keys, name: name.into() })
    }

    /// Returns the message with the UI's URL.
    pub fn invitation(&self) -> String {
        format!("watch it in a browser: http://{}/", self.listener.address)
    }

    /// Starts serving the UI for these pipelines.
    pub fn start(self, pipelines: Vec<Arc<WatchedPipeline>>, reporter: &Reporter) -> Result<RunServer, Failure> {
        reporter.report(&self.invitation());
        self.serve(pipelines, TrialProcess::default(), None, reporter)
    }

    fn serve(
        self,
        pipelines: Vec<Arc<WatchedPipeline>>,
        trials: TrialProcess,
        draft: Option<ProgramDraft>,
        reporter: &Reporter,
    ) -> Result<RunServer, Failure> {
        let UiListener { listener, keys, name } = self;
        if keys.is_open() && !is_loopback(&listener.address) {
            reporter
                .report("warning: the web UI is reachable from other machines and exposes all events; set --ui-key");
        }
        let pipelines = Arc::new(RunPipelines { name, has_key: !keys.is_open(), pipelines });
        let overview = Overview::new(pipelines.clone(), Arc::new(SystemClock));
        let rest = inspection_routes(pipelines, overview.routes().and(trials.routes()), keys.clone());
        listener.spawn(overview.run());
        listener.serve(rarog_ui::beside(rest, UiSettings { keys, draft, ..UiSettings::default() }))
    }
}
