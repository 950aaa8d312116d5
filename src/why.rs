//! `rarog why`.

use crate::args::{ConnectorArgs, WhyArgs};
use crate::client::{explain_pipeline, with_run_fallback};
use crate::failure::{Failure, exit_code};
use crate::run::progress_bar::on_stderr;
use crate::terminal::{Document, Style, print};
use crate::{files, program};
use rarog_api::types::{Explanation, WhyQuery};
use rarog_engine::why::Question;
use rarog_engine::why::file::{FileReplay, TRACE_BYTES};
use rarog_engine::why::text::{TextStyle, render};
use rarog_lang::plan::Plan;
use rarog_runtime::run::replay::FileInputs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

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
    } else if files::is_stdin(path) && input.paths().any(files::is_stdin) {
        Err(Failure::usage("only one input can be read from standard input; put the other into a file"))
    } else {
        let compiled = program::environment(&ConnectorArgs::default(), &args.constants).and_then(|environment| {
            let compiled = program::compile(path, &environment, false)?;
            program::check_constants(&args.constants, &compiled.constants).map(|()| compiled.plan)
        });
        match compiled {
            Ok(plan) => of_files(args, plan, &query),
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
    } else if !args.constants.assignments.is_empty() {
        Err(Failure::usage("--set applies only to a program with --input"))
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
        render(self, &TextStyle { strong: &|text| style.strong(text), bad: &|text| style.bad(text) })
    }
}
