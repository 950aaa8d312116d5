//! What all parts of a run need: its clock, errors, log, secrets, settings and signals.

pub mod clock;
pub mod error;
pub mod reporter;
pub mod secrets;
pub mod settings;
pub mod stop;
pub mod wakers;
