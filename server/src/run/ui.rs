//! `--ui`: the web UI of a live run, and the REST API that it and the client commands use.

use super::api::RunApi;
use super::listener::{RunListener, RunServer};
use super::pipelines::LiveRun;
use crate::connector_kinds;
use rarog_api::auth::{ApiKeys, is_loopback};
use rarog_api::seams::real::SystemClock;
use rarog_api::server_error::ServerError;
use rarog_control::editor::{Editor, TrialRunner};
use rarog_control::overview::Overview;
use rarog_control::worker::{inspection_routes, run_routes};
use rarog_runtime::support::reporter::Reporter;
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
    pub fn listen(name: &str, address: Option<&str>, key: Option<&str>) -> Result<UiListener, ServerError> {
        let keys = key.map_or(Ok(ApiKeys::none()), |key| ApiKeys::none().with_admin(key));
        let keys =
            keys.map_err(|error| ServerError::invalid(format!("--ui-key (in the environment RAROG_UI_KEY): {error}")))?;
        let listen = |address| RunListener::listen("--ui-address", address);
        let listener = address.map_or_else(|| listen(PORT).or_else(|_| listen("0")), listen)?;
        Ok(UiListener { listener, keys, name: name.into() })
    }

    /// Returns the message with the UI's URL.
    pub fn invitation(&self) -> String {
        format!("watch it in a browser: http://{}/", self.listener.address)
    }

    /// Returns `host:port`.
    pub fn address(&self) -> &str {
        &self.listener.address
    }

    /// Starts serving. `draft` is the editor's initial program.
    pub fn serve(
        self,
        run: Arc<LiveRun>,
        trials: Arc<dyn TrialRunner>,
        draft: Option<ProgramDraft>,
        reporter: &Reporter,
    ) -> Result<RunServer, ServerError> {
        let UiListener { listener, keys, name } = self;
        if keys.is_open() && !is_loopback(&listener.address) {
            reporter
                .report("warning: the web UI is reachable from other machines and exposes all events; set --ui-key");
        }
        let programs = run.pipelines.iter().map(|of| {
            (of.supervised.key().group, of.program.flat_source.clone().unwrap_or_else(|| of.program.source.clone()))
        });
        let programs = programs.collect();
        let pipelines = Arc::new(RunApi { name, keys: keys.clone(), reporter: reporter.clone(), run });
        let overview = Overview::new(pipelines.clone(), Arc::new(SystemClock));
        let editor = Editor::routes(connector_kinds::rules(), Box::new(Vec::new), Some(trials));
        let others = run_routes(pipelines.clone()).and(overview.routes()).and(editor);
        let rest = inspection_routes(pipelines, others, keys.clone());
        listener.spawn(overview.run());
        listener.serve(rarog_ui::beside(rest, UiSettings { keys, draft, programs, ..UiSettings::default() }))
    }
}
