//! `rarog why`.

use crate::args::{ConnectorArgs, WhyArgs};
use crate::client::{explain_pipeline, with_run_fallback};
use crate::failure::{Failure, exit_code};
use crate::run::progress_bar::on_stderr;
use crate::terminal::{Document, Style, print};
use crate::{files, program};
use rarog_control::api::types::{Explanation, RecordOrigin, StoryStep, WhyQuery};
use rarog_engine::why::Question;
use rarog_engine::why::file::FileReplay;
use rarog_lang::plan::Plan;
use rarog_runtime::replay::FileInputs;
use rarog_runtime::reporter::on_one_line;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

const TRACE_BYTES: usize = 2 << 30;

pub fn main(args: &WhyArgs) -> ExitCode {
    let key = args.key.clone();
    let result = args.result.clone();
    let stream = args.stream.clone();
    let query = WhyQuery { key, result, stream, from: args.from.clone(), to: args.to.clone(), limit: Some(args.limit) };
    let path = Path::new(&args.subject);
    let input = &args.files;
    let explained = if input.input.is_empty() {
        of_pipeline(args, &query)
    } else if args.cluster.is_named() {
        Err(Failure::usage("--input replays a file here; remove it to ask a cluster"))
    } else if files::is_stdin(path) && input.input.iter().any(|input| files::is_stdin(input)) {
        Err(Failure::usage("only one input can be read from standard input; put the other into a file"))
    } else {
        match program::compile(path, &ConnectorArgs::default(), false) {
            Ok((plan, _)) => of_files(args, plan, &query),
            Err(code) => return code,
        }
    };
    exit_code("why", explained.map(|explanation| print(&explanation, args.json)))
}

fn of_pipeline(args: &WhyArgs, query: &WhyQuery) -> Result<Explanation, Failure> {
    let input = &args.files;
    if args.subject.ends_with(".vpl") {
        Err(Failure::usage("a program needs events: add --input FILE, or name a running pipeline"))
    } else if input.sort || input.time_zone.is_some() || input.end.is_some() || input.event.is_some() {
        Err(Failure::usage("--sort, --time-zone, --end and --event apply only to --input"))
    } else {
        with_run_fallback(|cluster| explain_pipeline(cluster, &args.subject, query), &args.cluster)
    }
}

fn of_files(args: &WhyArgs, mut plan: Plan, query: &WhyQuery) -> Result<Explanation, Failure> {
    let question = Question::about_file(query, &plan).map_err(Failure::usage)?;
    let program_folder = Some(Path::new(&args.subject).parent().unwrap_or(Path::new("")).into());
    let inputs = FileInputs { program_folder, ..args.files.inputs_of(&mut plan).map_err(Failure::usage)? };
    let files = FileReplay { inputs, trace_bytes: TRACE_BYTES, reporter: on_stderr() };
    let (replay, input) = files.open(plan, Some(question)).map_err(Failure::usage)?;
    let replay = Arc::new(replay);
    input.run(&replay).and_then(|()| replay.explain(false)).map_err(Failure::failed)
}

impl Document for Explanation {
    const SCHEMA: &'static str = "rarog.why/1";

    fn text(&self, style: Style) -> String {
        let mut lines: Vec<String> = self.origins.iter().flat_map(|origin| origin_lines(origin, style)).collect();
        for story in self.events.iter().filter(|_| self.origins.is_empty()) {
            lines.push(style.strong(&on_one_line(&story.event.to_string())));
            lines.extend(story.steps.iter().map(|step| step_line(step, style)));
            lines.extend(story.steps.is_empty().then(|| "    reaches no output".into()));
        }
        lines.extend((self.omitted > 0).then(|| format!("{} more are not shown; --limit shows more", self.omitted)));
        lines.extend(self.notes.iter().map(|note| format!("note: {}", on_one_line(note))));
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

fn origin_lines(origin: &RecordOrigin, style: Style) -> impl Iterator<Item = String> {
    let indent = "    ".repeat(origin.depth);
    let record = origin.record.as_ref().map_or("(its input is gone)".into(), ToString::to_string);
    let made_by = origin
        .made_by
        .as_ref()
        .map(|place| format!("{indent}  from {}", on_one_line(&format!("{place}: {}", place.text))));
    [format!("{indent}{}: {}", style.strong(&origin.role), on_one_line(&record))].into_iter().chain(made_by)
}

fn step_line(step: &StoryStep, style: Style) -> String {
    let place = step.operator.as_ref().map(|place| format!("{place}: ")).unwrap_or_default();
    let detail = on_one_line(&step.detail);
    format!(
        "    {}{}",
        on_one_line(&place),
        if step.outcome.stops() { style.bad(&detail) } else { detail.into_owned() }
    )
}
