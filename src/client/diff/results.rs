//! `rarog diff --since` and `--input`: what an edit would have done to the results of a pipeline.

use crate::args::{DiffArgs, FileInputArgs};
use crate::client::call::{ClusterClient, segment};
use crate::client::plans;
use crate::client::project::{DeployGroup, known_connectors};
use crate::comparison::{self, ComparedVersions, ComparisonContext};
use crate::failure::Failure;
use crate::terminal::Style;
use crate::{files, signals};
use axum::http::Method;
use indicatif::ProgressBar;
use rarog_api::CLUSTER_BASE;
use rarog_api::types::{
    ComparedPeriod, Comparison, ComparisonReport, ComparisonRequest, ComparisonState, ConnectorView, Moment,
};
use rarog_lang::plan::Plan;
use rarog_model::spec::ConnectorSpec;
use rarog_runtime::run::replay::FileInputs;
use rarog_runtime::support::reporter::on_one_line;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::stop::Stop;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

enum ComparedOn<'a> {
    Past(ComparedPeriod),
    Files(&'a FileInputArgs),
}

pub struct ResultComparer<'a> {
    on: ComparedOn<'a>,
    client: &'a ClusterClient,
    /// Requested by a signal.
    cancel: Arc<Stop>,
}

/// A pipeline that is new or changed.
pub struct EditedPipeline<'a> {
    pub project: &'a DeployGroup,
    pub name: &'a str,
    pub plan: &'a Plan,
    pub deployed: Option<&'a str>,
}

impl<'a> ResultComparer<'a> {
    /// Returns `None` if no input is given.
    pub fn of(args: &'a DiffArgs, client: &'a ClusterClient) -> Result<Option<ResultComparer<'a>>, Failure> {
        let input = &args.input;
        let period = args.period.period(input.time_zone.as_ref()).map_err(Failure::usage)?;
        if input.input.is_empty() && (input.sort || input.event.is_some() || period.is_none() && input.end.is_some()) {
            return Err(Failure::usage("--sort and --event need --input, and --end needs --input or --since"));
        }
        if input.paths().any(files::is_stdin) {
            return Err(Failure::usage("two programs cannot share standard input; put the events into a file"));
        }
        let text = |time: SystemTime| Moment(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64);
        let on = match period {
            Some(period) => ComparedOn::Past(ComparedPeriod {
                since: text(period.since).to_string(),
                until: period.until.map(|until| text(until).to_string()),
                end: input.end.unwrap_or_default(),
            }),
            None if input.input.is_empty() => return Ok(None),
            None => ComparedOn::Files(input),
        };
        let cancel = Arc::new(Stop::default());
        let signalled = cancel.clone();
        signals::on_first(move || signalled.request()).map_err(Failure::failed)?;
        Ok(Some(ResultComparer { on, client, cancel }))
    }

    pub fn is_cancelled(&self) -> bool {
        self.cancel.is_requested()
    }

    /// Shows its progress on a terminal.
    pub fn compare(
        &self,
        pipeline: &EditedPipeline,
        of_cluster: &[ConnectorView],
    ) -> Result<ComparisonReport, Failure> {
        let bar = ProgressBar::new_spinner();
        let show = |text: &str| {
            bar.set_message(format!("comparing {}/{}: {text}", pipeline.project.group.name, pipeline.name))
        };
        let report = match &self.on {
            ComparedOn::Past(period) => self.on_past(pipeline, period, &show),
            ComparedOn::Files(input) => self.on_files(pipeline, input, of_cluster, &show),
        };
        bar.finish_and_clear();
        report
    }

    fn on_past(
        &self,
        EditedPipeline { project, name, .. }: &EditedPipeline,
        period: &ComparedPeriod,
        show: &dyn Fn(&str),
    ) -> Result<ComparisonReport, Failure> {
        let edited = project.group.pipelines.iter().find(|pipeline| *pipeline.name == **name);
        let view = |ConnectorSpec { name, connector_type, params, description }| ConnectorView {
            name,
            connector_type,
            params,
            description,
        };
        let request = ComparisonRequest {
            source: edited.map(|pipeline| pipeline.source.to_string()).unwrap_or_default(),
            connectors: project.connectors.iter().cloned().map(view).collect(),
            period: period.clone(),
        };
        let path = format!("{CLUSTER_BASE}/pipelines/{}/{}/comparisons", segment(&project.group.name), segment(name));
        let Comparison { id, worker_id, .. } = self.client.change(Method::POST, &path, Some(&json!(request)))?;
        let worker = worker_id.unwrap_or_default();
        let path = format!("{CLUSTER_BASE}/workers/{}/comparisons/{id}", segment(&worker));
        loop {
            thread::sleep(POLL_INTERVAL);
            let method = if self.is_cancelled() { Method::DELETE } else { Method::GET };
            let lost =
                |failure: Failure| Failure::failed(format!("no answer from worker {worker}: {}", failure.message));
            let Comparison { state, progress, report, error, .. } =
                self.client.ensure(method, &path, None).map_err(lost)?;
            match state {
                ComparisonState::Queued => show(&format!("waiting for another comparison on {worker}")),
                ComparisonState::Running => show(&progress.to_string()),
                _ => return report.ok_or_else(|| Failure::usage(error.unwrap_or_else(|| "it was cancelled".into()))),
            }
        }
    }

    fn on_files(
        &self,
        EditedPipeline { project, name, plan, deployed }: &EditedPipeline,
        input: &FileInputArgs,
        of_cluster: &[ConnectorView],
        show: &dyn Fn(&str),
    ) -> Result<ComparisonReport, Failure> {
        let known = known_connectors(of_cluster, &[])?;
        let unknown = || Failure::usage("this version of rarog cannot compile the deployed program");
        let before = deployed.map(|source| plans::plan(source, &known).ok_or_else(unknown)).transpose()?;
        input.check_names(&Vec::from_iter(before.iter().chain([*plan]))).map_err(Failure::usage)?;
        let program_folder = project.file_of(name).and_then(Path::parent).map(Path::to_path_buf);
        let version = |mut plan: Plan| {
            input.apply_to(&mut plan)?;
            let mut inputs = input.file_inputs()?;
            inputs.tables.retain(|(given, _)| plan.tables().any(|(_, name, _)| **name == **given));
            Ok::<_, String>((plan, FileInputs { program_folder: program_folder.clone(), ..inputs }))
        };
        let before = before.map(version).transpose().map_err(Failure::usage)?;
        let versions = ComparedVersions { before, now: version(Plan::clone(plan)).map_err(Failure::usage)? };
        // A failure requests this stop too, and must not cancel the other pipelines.
        let stop = Arc::new(Stop::default());
        let cancelled = stop.clone();
        self.cancel.on_request(move || cancelled.request());
        let on_progress = &|progress| show(&format!("{progress}"));
        let context = ComparisonContext { secrets: Secrets::of_run(), stop, on_progress };
        comparison::on_files(versions, context).map_err(Failure::usage)
    }
}

pub fn format(report: &ComparisonReport, style: Style) -> String {
    let mut text = format!("    results of {}:\n", report.input());
    let widest = report.streams.iter().map(|stream| on_one_line(&stream.stream).chars().count()).max().unwrap_or(0);
    for stream in &report.streams {
        let name = on_one_line(&stream.stream);
        let padding = " ".repeat(widest - name.chars().count());
        text += &format!("      {}{padding}  {}\n", style.strong(&name), on_one_line(&stream.summary()));
        for example in &stream.examples {
            let labels =
                if example.before.is_some() && example.now.is_some() { ["was ", "now "] } else { ["gone", "new "] };
            text.extend(
                example.before.iter().map(|line| format!("        {} {}\n", style.bad(labels[0]), on_one_line(line))),
            );
            text.extend(
                example.now.iter().map(|line| format!("        {} {}\n", style.good(labels[1]), on_one_line(line))),
            );
        }
    }
    text.extend(report.notes.iter().map(|note| format!("      {} {}\n", style.warning("note:"), on_one_line(note))));
    text
}
