//! Server options from environment variables. `RAROG_<OPTION>` takes precedence over `VARPULIS_<OPTION>`.
//!
//! A variable can also include the subcommand, as in `RAROG_COORDINATOR_RATE_LIMIT`, to disambiguate an option that
//! several subcommands have. The command line takes precedence over all variables.

use clap::{Arg, Command};

/// Subcommands whose options can be set in the environment, and their names in variables.
const SUBCOMMANDS: [(&str, &[&str]); 2] = [("coordinator", &["COORDINATOR"]), ("worker", &["WORKER", "SERVER"])];

/// Attaches an environment variable to each server option.
pub fn with_env_vars(mut command: Command) -> Command {
    for (name, prefixes) in SUBCOMMANDS {
        command = command.mut_subcommand(name, |subcommand| subcommand.mut_args(|arg| with_variable(prefixes, arg)));
    }
    command
}

fn with_variable(prefixes: &[&str], arg: Arg) -> Arg {
    let Some(long) = arg.get_long() else { return arg };
    if matches!(long, "help" | "version") {
        return arg;
    }
    let option = long.replace('-', "_").to_uppercase();
    let mut names = Vec::new();
    for product in ["RAROG", "VARPULIS"] {
        names.extend(prefixes.iter().map(|prefix| format!("{product}_{prefix}_{option}")));
        names.push(format!("{product}_{option}"));
    }
    names.retain(|name| !is_service_link(name));
    let set = names.iter().find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    // An empty key must not be treated as unset, whichever variable provides it.
    let empty = || names.iter().find(|name| is_secret(&arg) && std::env::var_os(name).is_some());
    let plain = || names.iter().find(|name| **name == format!("RAROG_{option}"));
    match set.or_else(empty).or_else(plain) {
        Some(name) => arg.env(name).hide_env(true),
        None => arg,
    }
}

/// Kubernetes sets `RAROG_WORKER_PORT` to the address of a service named `rarog-worker`.
fn is_service_link(variable: &str) -> bool {
    variable.ends_with("_PORT") && std::env::var(variable).is_ok_and(|value| value.starts_with("tcp://"))
}

/// Variables that select the cluster. The client reads them itself, because one of them overrides the others.
const CLIENT_VARIABLES: [(&str, &str); 3] =
    [("coordinator", "RAROG_COORDINATOR"), ("context", "RAROG_CONTEXT"), ("api-key", "RAROG_API_KEY")];

/// Returns the name of the environment variable for this option of a client command, if the variable is set.
pub fn variable_of(command: &Command, arg: &Arg) -> Option<String> {
    let is_client = command.get_arguments().any(|arg| arg.get_long() == Some("context"));
    let (_, variable) = CLIENT_VARIABLES.iter().find(|(option, _)| is_client && arg.get_long() == Some(option))?;
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(|_| variable.to_string())
}

/// Returns whether the option's value must be redacted.
pub fn is_secret(arg: &Arg) -> bool {
    arg.is_hide_env_values_set()
}
