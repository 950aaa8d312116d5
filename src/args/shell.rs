//! Arguments of `completions`, `man` and `openapi`.

use clap::Args;
use std::path::PathBuf;

/// Arguments of `completions`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog completions bash > ~/.local/share/bash-completion/completions/rarog\n  rarog completions zsh > ~/.zfunc/_rarog\n  rarog completions fish > ~/.config/fish/completions/rarog.fish"
)]
pub struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum, value_name = "SHELL")]
    pub shell: clap_complete::Shell,
}

/// Arguments of `man`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  rarog man --dir ~/.local/share/man/man1 && man rarog-run")]
pub struct ManArgs {
    /// Write one page per command to this directory; by default the page of `rarog` is printed
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Arguments of `openapi`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog openapi > coordinator.json\n  rarog openapi --worker | jq '.paths | keys'\n  curl http://127.0.0.1:9100/openapi.json        fetch it from a running server"
)]
pub struct OpenapiArgs {
    /// Describe the API of a worker instead of a coordinator
    #[arg(long)]
    pub worker: bool,
}
