//! Commands that describe rarog itself: `completions`, `man`, `openapi` and `reference`.

use crate::args::{self, CompletionsArgs, ManArgs, OpenapiArgs};
use crate::failure::{Failure, exit_code};
use crate::{files, stdout};
use clap::Command;
use clap_mangen::Man;
use rarog_control::{coordinator, worker};
use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

/// `rarog completions`
pub fn completions(args: &CompletionsArgs) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut args::command(), "rarog", &mut script);
    stdout::print(&String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}

/// `rarog openapi`
pub fn openapi(args: &OpenapiArgs) -> ExitCode {
    let document = if args.worker { worker::openapi() } else { coordinator::openapi() };
    stdout::print(&format!("{document:#}\n"));
    ExitCode::SUCCESS
}

/// `rarog reference`
pub fn reference() -> ExitCode {
    stdout::print(include_str!("../docs/reference/language.md"));
    ExitCode::SUCCESS
}

/// `rarog man`
pub fn man(args: &ManArgs) -> ExitCode {
    let mut command = args::command();
    // Building assigns display names such as `rarog-run`.
    command.build();
    let written = match &args.dir {
        Some(folder) => write_all(&command, folder),
        None => page(command).map(|text| stdout::print(&String::from_utf8_lossy(&text))),
    };
    exit_code("man", written)
}

fn page(command: Command) -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    let written: io::Result<()> = Man::new(command).render(&mut text);
    written.map_err(|error| Failure::failed(error.to_string()))?;
    Ok(text)
}

/// Writes the man pages of a command and all its subcommands.
fn write_all(command: &Command, folder: &Path) -> Result<(), Failure> {
    let name = command.get_display_name().unwrap_or_else(|| command.get_name()).to_owned();
    // The page's title must match the name passed to `man`.
    let text = page(command.clone().name(&name))?;
    let parent = name.strip_suffix(command.get_name()).unwrap_or_default();
    for name in [command.get_name()].into_iter().chain(command.get_all_aliases()) {
        let path = folder.join(format!("{parent}{name}.1"));
        fs::write(&path, &text).map_err(|error| Failure::usage(files::cannot_write(&path, &error)))?;
    }
    let below = command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
    below.into_iter().try_for_each(|command| write_all(command, folder))
}
