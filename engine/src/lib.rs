//! Complex event processing as a library: compile a VPL program, push events, and read the results.
//!
//! ```
//! use rarog_engine::{Options, Program, Timestamp};
//!
//! let text = "stream Load = Request.window(10s).aggregate(n: count()).emit(n)";
//! let program = Program::compile(text, &Options::default())?;
//! let mut session = program.session().start()?;
//! let out = session.push_json("Request", r#"{"ts": "2026-01-31T08:00:01Z"}"#)?;
//! assert_eq!(out.result_count(), 0);
//!
//! let bytes = session.snapshot()?;
//! let mut session = program.session().restore(&bytes).start()?;
//! let out = session.advance_to("2026-01-31T08:00:10Z".parse::<Timestamp>()?)?;
//! assert_eq!(out.results_of::<serde_json::Value>("Load")?[0]["n"], 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Session`] computes what `rarog run --input` computes for the same events. It opens no connector and never reads
//! the wall clock. The library does not print, exit or change process-wide settings.
//!
//! The documented API is stable, and later versions restore the snapshots of earlier ones. The Cargo features `avro`
//! and `protobuf` enable these payload formats.
#![warn(missing_docs)]

mod builder;
mod collector;
mod error;
mod imports;
mod input;
mod options;
mod output;
mod program;
mod session;
mod snapshot;
mod thread;
mod timestamp;

// The hidden modules serve the `rarog` binary and the Python package, and may change in any version.
#[cfg(feature = "files")]
#[doc(hidden)]
pub mod cases;
#[cfg(feature = "frames")]
#[doc(hidden)]
pub mod offline;
#[doc(hidden)]
pub mod sources;
#[cfg(feature = "why")]
#[doc(hidden)]
pub mod why;

pub use builder::SessionBuilder;
pub use error::{Error, ErrorKind};
pub use options::Options;
pub use output::{Alert, DeadLetter, Level, Message, Output, Record};
pub use program::{CompileError, Diagnostic, Program};
pub use session::{Session, Stats};
pub use timestamp::Timestamp;

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/guides/embedding.md")]
struct ManualExamples;
