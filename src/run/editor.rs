//! `run --ui --input`: the editor of the web UI, with a program and input files.

use super::progress_bar::on_stderr;
use crate::args::RunArgs;
use crate::failure::Failure;
use crate::trial::TrialProcess;
use crate::{client, files, program, signals};
use rarog_api::auth::is_loopback;
use rarog_lang::eval::interpreter::EVAL_STEPS;
use rarog_runtime::support::stop::Stop;
use rarog_server::run::UiListener;
use rarog_ui::ProgramDraft;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

/// Serves the editor until the process is stopped.
pub fn edit(args: &RunArgs, programs: &[PathBuf]) -> Result<(), Failure> {
    let [program] = programs else { return Err(Failure::usage("--ui with --input edits one program; name only one")) };
    check_options(args)?;
    let input: Vec<String> = args.files.input.iter().map(|file| file.display().to_string()).collect();
    let source = client::flat_source(program)?;
    let listener = UiListener::listen("rarog run", args.ui_address.as_deref(), args.ui_key.as_deref())?;
    let file = if args.ui_key.is_none() && !is_loopback(listener.address()) {
        Err("other machines can open this page without `--ui-key`")
    } else {
        editable_file(program, &source)
    };
    let draft = ProgramDraft { name: program::display_name(program), source, input: input.join(", "), file };
    let reporter = on_stderr();
    let stop = Arc::<Stop>::default();
    let (stopping, stopped) = mpsc::channel();
    stop.on_request(move || _ = stopping.send(()));
    signals::stop_on_signal(&stop, &reporter)?;
    reporter.report(&format!("edit it in a browser: http://{}/ui/editor (Ctrl-C stops)", listener.address()));
    let _server =
        listener.serve(Arc::default(), Arc::new(TrialProcess { files: args.files.clone() }), Some(draft), &reporter)?;
    stopped.recv().map_err(|error| Failure::failed(error.to_string()))
}

/// Returns the file behind any links, unless saving `source` would replace its imports with their text.
fn editable_file(program: &Path, source: &str) -> Result<PathBuf, &'static str> {
    let path = program.canonicalize().ok().filter(|path| !files::is_stdin(program) && path.is_file());
    let path = path.ok_or("it is not a regular file")?;
    let text = fs::read_to_string(&path).map_err(|_| "it is not UTF-8")?;
    if text.lines().eq(source.lines()) { Ok(path) } else { Err("this copy has its imports, schemas or models inlined") }
}

/// Rejects options that trials would ignore, and input that cannot be reread.
fn check_options(args: &RunArgs) -> Result<(), Failure> {
    let options = [
        ("--output", args.output.is_some()),
        ("--dead-letters", args.dead_letters.is_some()),
        ("--threads", args.threads > 1),
        ("--connector", !args.connectors.urls.is_empty()),
        ("--set", !args.constants.assignments.is_empty()),
        ("--checkpoint-dir", args.checkpoint_dir.is_some()),
        ("--forget", args.forget),
        ("--eval-steps", args.limits.eval_steps.is_some_and(|steps| steps != EVAL_STEPS)),
        ("--max-memory", args.max_memory.is_some()),
        ("--state-memory", args.limits.state_memory.is_some()),
        ("--max-keys", args.limits.max_keys.is_some()),
        ("--message-bytes", args.limits.message_bytes.is_some()),
    ];
    if let Some((option, _)) = options.iter().find(|(_, is_given)| *is_given) {
        return Err(Failure::usage(format!(
            "{option} has no effect in the editor that --ui opens with --input; remove one of them"
        )));
    }
    for file in args.files.paths().chain(args.files.tables.iter().map(|(_, file)| &**file)) {
        if files::is_stdin(file) || file.exists() && !file.is_file() {
            return Err(Failure::usage(format!(
                "the editor reads {} again after each change, so it must be a regular file",
                file.display()
            )));
        }
        File::open(file).map_err(|error| Failure::usage(files::cannot_read(file, &error)))?;
    }
    Ok(())
}
