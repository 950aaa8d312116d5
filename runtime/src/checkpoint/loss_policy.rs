//! What a run does if an edit of its program would lose what its checkpoint holds.

use super::error::CheckpointError;

#[derive(Clone, Copy, Debug, Default)]
pub enum LossPolicy {
    Refuse,
    /// Accepts the loss if the function answers this question with `true`.
    Ask(fn(&str) -> bool),
    /// The default is that of workers, whose coordinator has decided.
    #[default]
    Accept,
}

impl LossPolicy {
    /// Returns whether an edit may go ahead that loses these things.
    pub fn accepts(self, losses: &[String]) -> bool {
        match self {
            _ if losses.is_empty() => true,
            LossPolicy::Refuse => false,
            LossPolicy::Ask(ask) => ask(&format!("this would be lost:\n  {}\naccept the loss?", losses.join("\n  "))),
            LossPolicy::Accept => true,
        }
    }

    pub(crate) fn check(self, pipeline: &str, dropped: Vec<String>) -> Result<(), CheckpointError> {
        if self.accepts(&dropped) {
            Ok(())
        } else {
            Err(CheckpointError::WouldLoseState { pipeline: pipeline.into(), dropped })
        }
    }
}
