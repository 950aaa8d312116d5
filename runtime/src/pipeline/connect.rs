//! Opens the sources of a live pipeline, after its sinks.

use super::{CLOSE_TIMEOUT, LivePipeline, POLL_INTERVAL};
use crate::checkpoint::SourcePosition;
use crate::output::sink::OpenSink;
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::watch::ConnectionWatch;
use crate::source::{OpenSource, TextStart};
use crate::support::error::PipelineError;
use crate::wiring::SourceEndpoint;
use rarog_connectors::connector::{ConnectionState, SourceHooks, StateHook};
use rarog_connectors::error::OpenError;
use std::sync::Arc;
use std::thread::{self};
use std::time::Duration;
use std::time::Instant;

/// How long sources wait for a sink whose server does not answer.
const FIRST_ATTEMPT: Duration = Duration::from_secs(3);

impl LivePipeline {
    /// Opens the sources on a thread that waits for the sinks.
    pub(super) fn connect(
        self: &Arc<Self>,
        sources: Vec<SourceEndpoint>,
        places: Vec<SourcePosition>,
        watch: ConnectionWatch,
        options: PipelineOptions,
    ) -> Result<(), PipelineError> {
        // Mark the sources as connecting while the sinks connect, so that their clocks do not advance past queued
        // messages.
        let pending_sources: Vec<u32> = sources.iter().flat_map(|end| &end.routes).map(|route| route.source).collect();
        self.intake.connected(&pending_sources, &ConnectionState::Connecting);
        let this = self.clone();
        let connect = move || {
            // No connection may change its state, which would announce the start.
            if this.is_paused
                && let Some(notice) = &options.notice
            {
                notice();
            }
            if this.is_paused || !this.wait_for_sinks(&options) {
                return;
            }
            if options.forget && !this.forget(&sources, &options) {
                return;
            }
            match this.open_sources(sources, &places, &watch, &options) {
                Ok(None) => {}
                Ok(Some(sources)) => {
                    // Connect before reading starts, so that no acknowledgement is dropped.
                    this.progress.connect(sources.iter().map(OpenSource::messages).collect());
                    this.intake.attach(sources);
                    if let Some(notice) = &options.notice {
                        notice();
                    }
                    this.close_retired_sinks();
                }
                Err(error) => this.trouble.fail(error),
            }
        };
        let started = thread::Builder::new().name("connect".into()).spawn(connect);
        let started = started.map_err(OpenError::Spawn)?;
        *self.connecting.lock() = Some(started);
        Ok(())
    }

    /// Waits until the sinks have tried to connect, which fences a previous run. Returns `false` if the run is stopped
    /// before, or a sink has ended.
    fn wait_for_sinks(&self, options: &PipelineOptions) -> bool {
        let began = Instant::now();
        // A first run that will give up on a sink must not consume input.
        let needs_all = options.connect_timeout.is_some() && !self.is_resumed;
        self.sinks.iter().all(|OpenSink { sink, .. }| {
            loop {
                if self.stop.is_requested() {
                    return false;
                }
                if sink.wait_connected(POLL_INTERVAL) {
                    return true;
                }
                let state = sink.state();
                if state.is_final() {
                    return false;
                }
                let is_down = matches!(state, ConnectionState::Disconnected(_)) || began.elapsed() > FIRST_ATTEMPT;
                if is_down && !needs_all {
                    return true;
                }
            }
        })
    }

    /// Closes each retired sink once it has delivered its outputs.
    fn close_retired_sinks(&self) {
        for OpenSink { sink, .. } in self.sinks.iter().filter(|open| open.is_retired) {
            while !(sink.wait_connected(POLL_INTERVAL) && sink.flush(POLL_INTERVAL)) {
                if self.stop.is_requested() || sink.state().is_final() {
                    return;
                }
            }
            sink.close(CLOSE_TIMEOUT);
        }
    }

    /// Removes the sources' server-side sessions. Returns `false` on a stop or timeout.
    fn forget(&self, sources: &[SourceEndpoint], options: &PipelineOptions) -> bool {
        let mut left = options.connect_timeout;
        sources.iter().all(|end| {
            loop {
                let Err(error) = end.setup.forget(CLOSE_TIMEOUT) else { return true };
                left = left.map(|left| left.saturating_sub(CLOSE_TIMEOUT));
                if left == Some(Duration::ZERO) {
                    self.trouble.fail(PipelineError::Unreachable(error.to_string()));
                }
                if self.stop.is_requested() {
                    return false;
                }
            }
        })
    }

    /// Returns `None` if the run was stopped meanwhile.
    fn open_sources(
        &self,
        mut sources: Vec<SourceEndpoint>,
        places: &[SourcePosition],
        watch: &ConnectionWatch,
        options: &PipelineOptions,
    ) -> Result<Option<Vec<OpenSource>>, PipelineError> {
        let Some(mut histories) = self.open_histories(&mut sources, places, watch, options)? else {
            return Ok(None);
        };
        let open = |(inlet, mut end): (usize, SourceEndpoint)| {
            end.setup.set_connect_timeout(options.connect_timeout);
            let what = end.setup.describe();
            let sources: Vec<u32> = end.routes.iter().map(|route| route.source).collect();
            let (start, hooks) = self.source_callbacks(&end, places, watch);
            let source = match histories.remove(&inlet) {
                Some(history) => history,
                None => OpenSource::open(end, start, hooks, self.intake.decoder())?,
            };
            // Files and listeners report no connection state, so mark them as connected.
            if source.polled().is_none()
                && source.query_state().is_none()
                && source.messages().is_none_or(|source| source.listens_on().is_some())
            {
                self.intake.connected(&sources, &ConnectionState::Connected);
            }
            if let Some(address) = source.messages().and_then(|source| source.listens_on()) {
                watch.log(&format!("{what} (in): listening on {address}"));
            }
            Ok(source)
        };
        sources.into_iter().enumerate().map(open).collect::<Result<_, PipelineError>>().map(Some)
    }

    pub(super) fn source_callbacks(
        &self,
        end: &SourceEndpoint,
        places: &[SourcePosition],
        watch: &ConnectionWatch,
    ) -> (TextStart, SourceHooks) {
        let place = end.routes.first().and_then(|route| places.get(route.source as usize));
        let what = end.setup.describe();
        let wakers = self.trouble.wakers.clone();
        let trouble = self.trouble.clone();
        let of_text = trouble.clone();
        let start = TextStart {
            position: place.cloned().unwrap_or_default(),
            stored_at: self.checkpointed_at,
            plan: self.plan.clone(),
            log: watch.log_hook().into(),
            // Report from another thread: the reader holds the intake lock, which stopping the pipeline needs.
            failed: Arc::new(move |error| {
                let of_text = of_text.clone();
                thread::spawn(move || of_text.fail(error.into()));
            }),
        };
        let sources: Vec<u32> = end.routes.iter().map(|route| route.source).collect();
        let hooks = SourceHooks {
            wake: Arc::new(move || wakers.wake()),
            state: self.with_clock_updates(sources, watch.state_hook(format!("{what} (in)"))),
            failed: Box::new(move |error| trouble.fail(PipelineError::Unusable(error.to_string()))),
            lost: watch.losses(format!("{what} (in)")),
            incident: watch.incident_hook(format!("{what} (in)")),
            notice: watch.notice_hook(format!("{what} (in)")),
        };
        (start, hooks)
    }

    /// Wraps a state hook so that it also updates these sources' clocks.
    fn with_clock_updates(&self, sources: Vec<u32>, hook: StateHook) -> StateHook {
        let intake = Arc::downgrade(&self.intake);
        Box::new(move |state| {
            if let Some(intake) = intake.upgrade() {
                intake.connected(&sources, state);
            }
            hook(state);
        })
    }
}
