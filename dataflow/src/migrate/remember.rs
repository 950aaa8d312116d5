//! `.remember`. Version 1, that of one without trailing aggregates, has no place for a key's trail.

use super::StateMigration;
use crate::state::expiring_keys::SavedExpiringKey;
use rarog_plan::value::Value;

pub fn with_trails(common: &[u8]) -> StateMigration<'static> {
    StateMigration::new(common.to_vec(), |key: SavedExpiringKey<Vec<Value>>| Ok((key, None::<()>)))
}
