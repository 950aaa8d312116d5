//! Polled sources: the whole content of a table, fetched again and again.
//!
//! ```text
//!  ConnectorKind ── polled ──> PollSetup ── open ──> PolledSource ── take ──> PolledText
//! ```
//! Invariant: a text is one complete answer, never a part of one; only the newest one waits to be taken.

pub(crate) mod repeat;

use crate::access::Resource;
use crate::connector::{ConnectionState, OpenConnectorSource, SourceHooks, SourceSetup};
use crate::error::OpenError;
use crate::text::LineFormat;
use bytes::Bytes;
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

/// The largest text.
pub const TEXT_LIMIT_BYTES: usize = 1024 * 1024 * 1024;

/// How to open a polled source.
pub trait PollSetup: Debug + Send {
    /// What it reads, for people; without secrets.
    fn describe(&self) -> String;

    /// All that it uses of the machine and the network when it is open.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// The file that it reads, and what that is said to be.
    fn file(&self) -> Option<(&Path, Option<LineFormat>)> {
        None
    }

    /// Opens it; does not wait for a server. `refresh` is the pause between two fetches: by default a minute, for a file a second.
    fn open(self: Box<Self>, refresh: Option<Duration>, hooks: SourceHooks)
    -> Result<Box<dyn PolledSource>, OpenError>;
}

/// An open polled source. Dropping it closes it.
pub trait PolledSource: Send + Sync {
    /// The newest text, if one has come since the last call.
    fn take(&self) -> Option<PolledText>;

    /// Whether the last fetch has passed.
    fn state(&self) -> ConnectionState;

    /// Fetches no more.
    fn close(&self);
}

/// All rows of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolledText {
    /// The text. An empty one is taken for an accident.
    pub bytes: Bytes,
    /// What it is said to be.
    pub format: Option<LineFormat>,
}

impl PolledText {
    /// Says that there are no rows.
    pub(crate) fn no_rows() -> PolledText {
        PolledText { bytes: Bytes::from_static(b"[]"), format: Some(LineFormat::Jsonl) }
    }
}

/// A polled source among the others of a pipeline.
#[derive(Debug)]
pub struct Polling {
    /// What is fetched.
    pub setup: Box<dyn PollSetup>,
    /// See [`PollSetup::open`].
    pub refresh: Option<Duration>,
}

impl SourceSetup for Polling {
    fn describe(&self) -> String {
        self.setup.describe()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.setup.resources()
    }

    /// Each replica fetches all of it.
    fn is_divisible(&self) -> bool {
        true
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.setup.open(self.refresh, hooks).map(OpenConnectorSource::Polled)
    }
}
