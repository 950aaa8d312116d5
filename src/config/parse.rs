//! Parses the command line, completed by the configuration files.

use super::command_line::complete;
use super::key_guard;
use crate::args::{Cli, command};
use crate::exit;
use crate::files::CONFIG_FILES;
use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches};
use rarog_lang::check::suggestion::nearest;

/// Parses the command line and merges in the configuration files. Exits the process on a usage error or after printing
/// help.
pub fn parse() -> Cli {
    let completed = complete(std::env::args_os().collect(), key_guard::check).unwrap_or_else(|why| {
        say_line!("rarog: {why}");
        std::process::exit(exit::USAGE.into())
    });
    CONFIG_FILES.get_or_init(|| completed.files.clone());
    let parsed = command().try_get_matches_from(&completed.words);
    let cli = parsed.and_then(|matches| Cli::from_arg_matches(&matches));
    cli.unwrap_or_else(|mut error| {
        let typed = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
        if let Some(suggestion) = typed.and_then(|typed| suggest_subcommand(&typed)) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![suggestion]));
        }
        let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
        let option = option.split([' ', '=', '[']).next().and_then(|option| option.strip_prefix("--"));
        if let Some((option, place)) = option.and_then(|option| completed.added.get_key_value(option)) {
            let tip = format!("--{option} comes from {place}").into();
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
        }
        error.exit()
    })
}

/// Returns the subcommand closest to a mistyped one. Unlike clap's own suggestions, this handles transposed letters.
fn suggest_subcommand(typed: &str) -> Option<String> {
    let command = Cli::command();
    nearest(typed, command.get_subcommands().map(clap::Command::get_name)).map(String::from)
}
