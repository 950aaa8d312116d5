//! The options that decide on an edit which would lose something.

use crate::terminal::confirm;
use clap::Args;
use rarog_runtime::checkpoint::LossPolicy;

#[derive(Clone, Copy, Debug, Default, Args)]
pub struct LossArgs {
    /// Refuse an edit that would lose state, input, outputs or alarms, or read input again [default; a terminal asks]
    #[arg(long)]
    pub keep_state: bool,
    /// Accept such a loss
    #[arg(long, conflicts_with = "keep_state")]
    pub no_keep_state: bool,
}

impl LossArgs {
    pub fn policy(self) -> LossPolicy {
        if self.keep_state {
            LossPolicy::Refuse
        } else if self.no_keep_state {
            LossPolicy::Accept
        } else {
            LossPolicy::Ask(|question| confirm(question) == Some(true))
        }
    }
}
