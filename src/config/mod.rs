//! Configuration files. Options in `rarog.toml` and the user's file apply as if typed, unless a higher-precedence
//! source sets them.
//!
//! ```text
//!   command line  >  environment  >  rarog.toml here or above  >  ~/.config/rarog/config.toml  >  default
//!                                    (or the one file that --config names)
//! ```
//! A file has one table per command, and `[all]` for shared options. Invariant: an unknown name is an error with a line
//! number and is never ignored.

mod command_line;
mod file;
mod key_guard;
mod layers;
mod parse;
mod show;

pub use parse::parse;
pub use show::show;
