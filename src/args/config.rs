//! Arguments of `config`.

use clap::{Args, Subcommand};
use std::ffi::OsString;

const EXAMPLES: &str = "\
Examples:
  rarog config show                          the options set in configuration files
  rarog config show --origin coordinator     every option of a command, and where it is set
  rarog config show --origin ls --timeout 3s

Every option of every command can be set in a configuration file:
  [all]                                      applies to every command that has the option
  coordinator = \"http://10.0.0.1:9100\"
  [coordinator]                              applies only to rarog coordinator
  raft-peers = [\"http://10.0.0.1:9100\", \"http://10.0.0.2:9100\"]

Files, in order of precedence: rarog.toml in the current directory or its nearest ancestor, then
$XDG_CONFIG_HOME/rarog/config.toml (~/.config/rarog). With --config FILE or RAROG_CONFIG, only that file is read.
The command line overrides the environment, which overrides files.";

/// Arguments of `config`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ConfigArgs {
    #[command(subcommand)]
    pub action: ConfigAction,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ConfigAction {
    /// Show the effective option values, with secrets redacted
    Show {
        /// Print one JSON object with a "schema" field
        #[arg(long)]
        json: bool,
        /// Show where each value is set: the command line, an environment variable, or a line of a file
        #[arg(long)]
        origin: bool,
        /// Command whose options to show, followed by its arguments; by default all options set in files are shown
        #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
}
