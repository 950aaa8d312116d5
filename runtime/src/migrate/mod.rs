//! Converts what earlier releases have stored.

pub mod replicas;
