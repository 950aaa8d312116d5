//! Decides, before anything is sent, whether an edit may lose what it would lose.

use crate::args::LossArgs;
use crate::failure::Failure;
use rarog_model::settings::StateSetting;

/// The query with which a server carries out an edit although it loses something.
pub const ACCEPT_LOSS: &str = "keep_state=false";
const REFUSE_LOSS: &str = "keep_state=true";

#[derive(Default)]
pub struct Losses {
    all: Vec<String>,
    /// Those of pipelines with `state = "required"`.
    required: Vec<String>,
}

impl Losses {
    pub fn add(&mut self, pipeline: &str, losses: impl Iterator<Item = String>, state: StateSetting) {
        for loss in losses {
            let line = format!("{pipeline}: {loss}");
            if state == StateSetting::Required {
                self.required.push(line.clone());
            }
            self.all.push(line);
        }
    }

    /// Returns the query for the edit's requests, unless a loss is not accepted. The server checks again, because the
    /// pipeline may have changed since.
    pub fn decide(&self, args: LossArgs) -> Result<&'static str, Failure> {
        let refusal = |losses: &[String], hint: &str| {
            Failure::failed(format!(
                "nothing was changed, because this would be lost:\n  {}\n{hint}",
                losses.join("\n  ")
            ))
        };
        if !self.required.is_empty() {
            let hint = "the pipeline has state = \"required\"; first apply it with state = \"checkpointed\"";
            return Err(refusal(&self.required, hint));
        }
        if !args.policy().accepts(&self.all) {
            return Err(refusal(&self.all, "accept the loss with --no-keep-state"));
        }
        Ok(if args.no_keep_state || !self.all.is_empty() { ACCEPT_LOSS } else { REFUSE_LOSS })
    }
}
