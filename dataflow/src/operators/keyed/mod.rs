//! Keeps the keys of an operator within the memory budget, by moving some of them to the disk (ADR 46).

pub(super) mod cold_keys;
pub(super) mod contract;
pub(super) mod key_cache;
pub(crate) mod spilling;
