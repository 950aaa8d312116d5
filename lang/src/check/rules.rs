//! The rules that have changed since 0.5.0. Its checkpoints identify their state by the plans that it made, so the checker
//! can still make those: see [`Plan::earlier`](crate::plan::Plan::earlier).

use super::expression::Expressions;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rules {
    #[default]
    Current,
    V5,
    /// Also leaves out what a user adds to repair a program: `to_int` around a quotient, `gaps:` and `empty:`.
    V5Unrepaired,
}

/// Which plans of 0.5.0 differ from the current one.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangedRules {
    pub any: bool,
    pub repairs: bool,
}

impl Expressions<'_> {
    /// Call where the rules differ. Returns whether those of 0.5.0 apply.
    pub(super) fn has_v5_rules(&mut self) -> bool {
        self.changed_rules.any = true;
        self.rules != Rules::Current
    }

    /// Call for what may be a repair. Returns whether to leave it out.
    pub(super) fn omits_repair(&mut self) -> bool {
        self.changed_rules = ChangedRules { any: true, repairs: true };
        self.rules == Rules::V5Unrepaired
    }
}
