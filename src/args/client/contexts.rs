//! Arguments of `context`.

use clap::{Args, Subcommand};

/// Arguments of `context`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog context set plant --coordinator http://10.0.0.1:9100,http://10.0.0.2:9100\n  rarog context set plant --api-key -      read the key from standard input\n  rarog context use plant\n  rarog ls --context test                   use another context for one command\n\nContexts are stored in $XDG_CONFIG_HOME/rarog/contexts.json (~/.config/rarog), or at the path in RAROG_CONTEXTS."
)]
pub struct ContextArgs {
    /// Without a subcommand, the contexts are listed
    #[command(subcommand)]
    pub action: Option<ContextAction>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ContextAction {
    /// List the contexts; the current one is marked with an asterisk
    Ls {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Set the current context
    Use {
        /// Name of the context
        name: String,
    },
    /// Create a context or update the given settings; the first context becomes the current one
    Set {
        /// Name of the context
        name: String,
        /// Coordinator URLs of the cluster
        #[arg(long, value_name = "URL", value_delimiter = ',')]
        coordinator: Vec<String>,
        /// API key; `-` reads it from standard input, an empty value removes it
        #[arg(long, value_name = "KEY", hide_env_values = true)]
        api_key: Option<String>,
    },
    /// Remove a context
    Rm {
        /// Name of the context
        name: String,
    },
}
