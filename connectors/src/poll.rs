//! Polled sources, which periodically fetch the full contents of a table.
//!
//! ```text
//!  ConnectorKind ── polled ──> PollSetup ── open ──> PolledSource ── take ──> PolledText
//! ```
//! Invariant: a text is always a complete response, and only the latest one is kept.

pub(crate) mod repeat;

use crate::access::Resource;
use crate::error::OpenError;
use crate::hooks::{ConnectionState, SourceHooks};
use crate::text::LineFormat;
use bytes::Bytes;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The maximum size of a fetched table.
pub const TEXT_LIMIT_BYTES: usize = 1024 * 1024 * 1024;

/// The configuration of a polled source.
pub trait PollSetup: Debug + Send {
    /// Returns the server or path, without secrets, for log messages.
    fn describe(&self) -> String;

    /// Returns the files and servers that it will use, for the access policy.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Returns the path and declared format, if the source is a file.
    fn file(&self) -> Option<(&Path, Option<LineFormat>)> {
        None
    }

    /// Opens the source without waiting for a server. `refresh` is the interval between fetches: by default a minute,
    /// or a second for a file.
    fn open(self: Box<Self>, refresh: Option<Duration>, hooks: SourceHooks)
    -> Result<Box<dyn PolledSource>, OpenError>;
}

/// An open polled source. Dropping it closes it.
pub trait PolledSource: Send + Sync {
    /// Takes the latest text, if one has arrived since the last call.
    fn take(&self) -> Option<PolledText>;

    /// Returns `Connected` if the last fetch succeeded.
    fn state(&self) -> ConnectionState;

    /// Calls `reply` with the text of a fetch that begins after this call, and that [`PolledSource::take`] gets too. Such
    /// fetches are shared, and a second apart.
    fn fetch(&self, after_failure: AfterFailure, reply: FetchReply);

    /// Stops the regular fetches.
    fn close(&self);
}

/// What a request gets if the last fetch has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// That error, at once.
    Fail,
    TryAgain,
}

/// Must not block.
pub type FetchReply = Box<dyn FnOnce(Result<PolledText, Arc<str>>) + Send>;

/// All rows of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolledText {
    /// An empty text is treated as a failed fetch, not as an empty table.
    pub bytes: Bytes,
    /// The declared format.
    pub format: Option<LineFormat>,
}

impl PolledText {
    /// Returns an empty table.
    pub(crate) fn no_rows() -> PolledText {
        PolledText { bytes: Bytes::from_static(b"[]"), format: Some(LineFormat::Jsonl) }
    }
}

/// Adapts a [`PollSetup`] to [`SourceSetup`](crate::connector::SourceSetup).
#[derive(Debug)]
pub struct Polling {
    pub setup: Box<dyn PollSetup>,
    /// See [`PollSetup::open`].
    pub refresh: Option<Duration>,
}
