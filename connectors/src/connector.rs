//! The connector traits: a kind declares its parameters, and plans and opens its sources and sinks.
//!
//! ```text
//!                  .from, .from … ──> SourceSetup ── open ──> Source ──> messages or lines
//!  ConnectorKind ─┤
//!                  .to, .to …     ──> SinkSetup ──── open ──> Sink <──── outputs
//! ```
//! Planning performs no I/O, so it also serves to check programs. Uses of a connector that can share a connection share
//! a setup. To add a kind, implement [`ConnectorKind`] in a new folder and register it in [`crate::KINDS`].

use crate::access::{AccessPolicy, Resource};
use crate::client_identity::ClientIdentity;
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError, OpenError, SessionError};
use crate::file_input::FileSet;
use crate::message::{Message, Output, Receipt, ResumeState, SendOptions};
use crate::output_topic::TemplateKind;
use crate::partitions::{PartitionId, PartitionPosition, PartitionShare, Partitions};
use crate::period::Period;
use crate::poll::{PollSetup, PolledSource, Polling};
use crate::probe::Probe;
use crate::request::RequestSetup;
use crate::schema::SchemaCompiler;
use crate::settings::{ConnectorSettings, NamedSettings};
use crate::text::{LastRows, TextSource};
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub use crate::error::ConnectionError;
pub use crate::hooks::{
    ConnectionState, Incident, IncidentHook, LostMessages, NoticeHook, OutcomeHook, SinkHooks, SourceHooks, StateHook,
    SyncHook,
};
pub use crate::settings::Warnings;

/// A kind of connector, such as `mqtt` or `http`.
///
/// The methods that plan sources, sinks and requests validate parameters and perform no I/O.
pub trait ConnectorKind: Sync {
    /// Returns the kind's name, parameters and guarantees.
    fn declaration(&self) -> &'static KindDeclaration;

    /// Returns whether `rarog check` only warns about invalid parameters, because a release accepted any.
    fn is_checked_leniently(&self) -> bool {
        false
    }

    /// Returns the URL schemes that select this kind.
    fn url_schemes(&self) -> &'static [&'static str] {
        std::slice::from_ref(&self.declaration().name)
    }

    /// Converts a URL to connector parameters. `rest` is the text after `scheme:`.
    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        if rest.is_empty() {
            Ok(Vec::new())
        } else {
            Err(ConnectorUrlError::UnexpectedAddress { scheme: scheme.into() })
        }
    }

    /// Returns the parameters that hold the address. A URL replaces all of them.
    fn address_parameters(&self) -> &'static [&'static str] {
        &[]
    }

    /// Plans the sources for these `.from` uses. Uses that can share a connection get one source.
    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let refused = |settings: &ConnectorSettings| {
            settings.unsupported(format_args!("{} cannot be used as a source", self.declaration().name))
        };
        subscriptions.first().map_or(Ok(Vec::new()), |settings| Err(refused(settings)))
    }

    /// Plans the sinks for these `.to` uses. Uses that can share a connection get one sink.
    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let refused = |settings: &ConnectorSettings| {
            settings.unsupported(format_args!("this build cannot send to {}", self.declaration().name))
        };
        uses.first().map_or(Ok(Vec::new()), |settings| Err(refused(settings)))
    }

    /// Plans the client for an `.enrich`.
    fn requests(&self, settings: &ConnectorSettings) -> Result<Box<dyn RequestSetup>, ConfigError> {
        let name = self.declaration().name;
        Err(settings
            .unsupported(format_args!("{name} does not support key lookups; http, database, postgres and redis do")))
    }

    /// Plans a source that fetches a whole table periodically. Returns `None` if the `.from` is an ordinary source.
    fn polled(&self, _settings: &ConnectorSettings) -> Option<Result<Box<dyn PollSetup>, ConfigError>> {
        None
    }

    /// Plans the test of a connector.
    fn probe(&self, settings: &ConnectorSettings) -> Result<Box<dyn Probe>, ConfigError> {
        Err(settings.unsupported(format_args!("{} has no server to test", self.declaration().name)))
    }

    /// Removes a session that an earlier pipeline left at the server. Kinds without sessions do nothing.
    ///
    /// Returns `false` if the session was kept because its pipeline still uses the server under another address.
    fn remove_session(&self, _connector: &ConnectorSettings, _session: &LeftSession<'_>) -> Result<bool, SessionError> {
        Ok(true)
    }
}

/// A session whose pipeline was deleted or has moved to another server.
#[derive(Debug)]
pub struct LeftSession<'s> {
    pub client_id: &'s str,
    /// The topic filters of a pipeline that has moved, perhaps only to another address of this server. Empty if it was
    /// deleted.
    pub moved: &'s [String],
    /// How long the server keeps the session without a connection.
    pub expiry: Duration,
    /// How long to retry connecting.
    pub timeout: Duration,
    pub policy: &'s AccessPolicy,
}

/// A source that is planned but not yet open.
#[derive(Debug)]
pub struct PlannedSource {
    /// The name of the connector.
    pub connector: Arc<str>,
    pub setup: Box<dyn SourceSetup>,
    /// Never empty.
    pub routes: Vec<Route>,
}

/// A part of a source with its own event-time clock, read by one or more `.from`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The topic filter or path.
    pub filter: String,
    /// The name under which checkpoints store the route's position. `None`: it is named after its index among the
    /// sources.
    pub position_name: Option<String>,
    /// The indices of the `.from` uses that read the route, in the slice passed to [`ConnectorKind::sources`].
    pub subscriptions: Vec<usize>,
}

/// The configuration of a source, which can be adjusted before it is opened.
pub trait SourceSetup: Debug + Send {
    /// Returns the addresses or the path, for log messages.
    fn describe(&self) -> String;

    /// Returns the files, servers and ports that it will use, for the access policy.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Sets the timeout for the first connection.
    fn set_connect_timeout(&mut self, _timeout: Option<Duration>) {}

    /// Provides the formats of a schema registry.
    fn set_schema_compiler(&mut self, _compiler: SchemaCompiler) {}

    /// Returns the key of its positions in checkpoints, if it has partitions.
    fn partitions_name(&self) -> Option<&str> {
        None
    }

    /// Restores the positions of its partitions.
    fn resume_partitions(&mut self, _positions: &[PartitionPosition]) {}

    /// Makes the partitions of a route that have no stored position start at `time`, unless the route has a `start`.
    fn start_before(&mut self, _filter: &str, _time: SystemTime) {}

    /// Makes it read a period and then end, without changing anything at its server. Returns `false` if it keeps no past.
    fn read_period(&mut self, _period: Period) -> bool {
        false
    }

    /// Called if the pipeline has periodic checkpoints, with the time of the one that it resumes from.
    fn set_checkpointed(&mut self, _resumed: Option<SystemTime>) {}

    /// Returns the broker session that the source creates, if any.
    fn session(&self) -> Option<BrokerSession> {
        None
    }

    /// Returns the key and the filters under which a cluster records its consumer group.
    fn group(&self) -> Option<BrokerSession> {
        None
    }

    /// Returns the files that it reads.
    fn files(&self) -> Option<&FileSet> {
        None
    }

    /// Passes the rows before the position at which a query resumes.
    fn resume_after(&mut self, _rows: &LastRows) {}

    /// Returns whether the session is to be removed once it is [drained](MessageSource::is_drained), because others take
    /// over its topics.
    fn is_retiring(&self) -> bool {
        false
    }

    /// Returns whether a stored position is that of a route's filter in another session of the same connector.
    fn inherits(&self, _filter: &str, _position_name: &str) -> bool {
        false
    }

    /// Removes the session that an earlier run left at the server.
    fn forget(&self, _timeout: Duration) -> Result<(), ConnectionError> {
        Ok(())
    }

    /// Restores the state that [`MessageSource::resume_state`] returned for the checkpoint being resumed.
    fn resume(&mut self, _state: &ResumeState) {}

    /// Skips the initial snapshot of a route, because its table was restored from a checkpoint and may have newer rows.
    fn skip_snapshot(&mut self, _filter: &str) {}

    /// Returns whether a message can match the filters of two routes.
    fn overlaps(&self, filter: &str, other: &str) -> bool {
        filter == other
    }

    /// Asks for the records in event-time order. Returns `false` if the source has no end or is not a file.
    fn sort(&mut self) -> bool {
        false
    }

    /// Returns whether a restarted run can read the input again.
    fn is_repeatable(&self) -> bool {
        true
    }

    /// Returns whether the source has no end, and a restarted run continues it behind what it has acknowledged or read.
    /// State that was built from it then survives a restart only in a checkpoint.
    fn is_continued(&self) -> bool {
        false
    }

    /// Returns whether replicas can divide the input.
    fn is_divisible(&self) -> bool {
        false
    }

    /// Returns how the workers of one pipeline can share the source.
    fn units(&self) -> SourceUnits<'_> {
        SourceUnits::Fixed
    }

    /// Restricts a source with [partitions](SourceUnits::Partitions) to those of one worker among several.
    fn set_worker(&mut self, _share: PartitionShare) {}

    /// Returns whether the source reads a partition.
    fn owns(&self, _partition: &PartitionId) -> bool {
        true
    }

    /// Opens the source. A text source starts reading at `position`.
    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError>;
}

impl SourceSetup for Polling {
    fn describe(&self) -> String {
        self.setup.describe()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.setup.resources()
    }

    /// Each replica fetches the whole table.
    fn is_divisible(&self) -> bool {
        true
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.setup.open(self.refresh, hooks).map(OpenConnectorSource::Polled)
    }
}

/// The units into which a source divides. Each is read by one worker.
#[derive(Debug, Clone, Copy)]
pub enum SourceUnits<'s> {
    /// It needs the ports or files of the worker on which the pipeline is placed.
    Fixed,
    /// It is one unit, which any worker can read.
    Whole,
    Partitions,
    /// The files of a glob.
    Files(&'s FileSet),
}

/// A persistent session at a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerSession {
    pub client_id: String,
    /// The subscribed topic filters.
    pub filters: Vec<String>,
    /// Hosts and ports of the broker.
    pub servers: Vec<(String, u16)>,
}

pub enum OpenConnectorSource {
    /// Messages that are acknowledged individually.
    Messages(Arc<dyn MessageSource>),
    /// A text with byte or line positions.
    Text(TextSource),
    /// Files that are merged, followed or sorted.
    Files(Box<FileSet>, SourceHooks),
    /// The full contents of a table, fetched periodically.
    Polled(Box<dyn PolledSource>),
}

/// An open source of messages. Only [`MessageSource::close`] blocks.
pub trait MessageSource: Send + Sync {
    /// Takes up to `limit` buffered messages.
    fn receive(&self, limit: usize) -> Vec<Message>;

    /// Acknowledges messages whose effects are durable.
    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>);

    /// Returns whether the sender is waiting for acknowledgements before it sends more.
    fn is_waited_for(&self) -> bool {
        false
    }

    /// Returns whether the next messages waited at the server while the source was not connected. The source calls
    /// [`SourceHooks::wake`] when a backlog begins or ends.
    fn backlog(&self) -> Backlog {
        Backlog::Unknown
    }

    /// Returns whether the server had no session in which to queue messages for the current connection.
    fn has_missed_messages(&self) -> bool {
        false
    }

    /// Serializes the state with which a later run recognises redeliveries of the messages up to and including `until`.
    fn resume_state(&self, _until: Receipt) -> ResumeState {
        ResumeState::default()
    }

    /// Returns the warning for a table row that arrived on `topic` without a position, if the publisher can avoid that.
    fn best_effort_row_warning(&self, _topic: &str) -> Option<String> {
        None
    }

    /// Publishes a message to the sender's broker, at most once. Returns `false` if the protocol cannot.
    fn reply(&self, _topic: &str, _payload: Vec<u8>) -> bool {
        false
    }

    fn responder(&self) -> Option<&dyn Responder> {
        None
    }

    fn pings(&self) -> Option<&dyn Pings> {
        None
    }

    fn partitioned(&self) -> Option<&dyn Partitions> {
        None
    }

    /// Returns whether all [retiring](SourceSetup::is_retiring) sessions have been processed. Their successors deliver
    /// nothing more until the pipeline restarts without them.
    fn is_drained(&self) -> bool {
        false
    }

    /// Returns whether all messages of a route's [period](SourceSetup::read_period) have been taken.
    fn has_ended(&self, _filter: &str) -> bool {
        false
    }

    /// Stops accepting new messages.
    fn stop(&self);

    /// Closes the source, waiting up to `timeout` for pending acknowledgements to be sent.
    fn close(&self, timeout: Duration);

    /// Returns whether a topic or path matches a route's filter.
    fn matches(&self, filter: &str, topic: &str) -> bool {
        filter == topic
    }

    fn state(&self) -> ConnectionState {
        ConnectionState::Connected
    }

    /// Returns whether the source is connected and the server has confirmed all subscriptions.
    fn is_subscribed(&self) -> bool {
        true
    }

    /// Returns the listening address, if the source is a server.
    fn listens_on(&self) -> Option<String> {
        None
    }

    fn counts(&self) -> MessageCounts;
}

/// A source that tells senders what has become of their messages.
pub trait Responder {
    /// Notes that a message was not processed. Must precede its acknowledgement.
    fn refuse(&self, receipt: Receipt, reason: &'static str, error: &str);

    /// Returns whether the senders of all messages up to this one have their responses.
    fn has_answered(&self, receipt: Receipt) -> bool;
}

/// A source that tells a quiet server from a stalled link by asking it.
pub trait Pings {
    /// Sends a ping. The source calls [`SourceHooks::wake`] when it is answered.
    fn ping(&self);

    /// Returns whether the last ping has its answer, and [`MessageSource::receive`] has returned all messages before that.
    fn is_answered(&self) -> bool;

    /// Begins a [backlog](MessageSource::backlog), because the link has stalled. It lasts until after the next answer.
    fn begin_backlog(&self);
}

/// The state of the messages that a server has queued for a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backlog {
    /// No server queues messages, although senders may retry them.
    Unknown,
    /// The source is not connected, or [`MessageSource::receive`] has not yet returned all queued messages.
    Unread,
    Read,
}

/// The counters of a message source since it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MessageCounts {
    /// Messages accepted.
    pub received: u64,
    /// Redelivered messages that were dropped as duplicates.
    pub recognised: u64,
    /// Messages left at the broker and fetched again because the buffer was full.
    pub passed_over: u64,
    pub lost: LostMessages,
    /// Acknowledgements that are not yet sent.
    pub due: u64,
    /// How often the server no longer had the session, and with it the messages that waited there.
    pub sessions_lost: u64,
    /// The size of the messages that have not been taken yet.
    pub buffered_bytes: usize,
}

/// A sink that is planned but not yet open.
#[derive(Debug)]
pub struct PlannedSink {
    /// The name of the connector.
    pub connector: Arc<str>,
    pub setup: Box<dyn SinkSetup>,
    /// The destination of each `.to` use, with its index in the slice passed to [`ConnectorKind::sinks`].
    pub destinations: Vec<(usize, Destination)>,
}

/// The target of a `.to` within a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The topic or URL.
    pub topic: Arc<str>,
    pub options: SendOptions,
}

impl Destination {
    /// Creates a destination without options.
    pub fn new(topic: Arc<str>) -> Destination {
        Destination { topic, options: SendOptions::default() }
    }
}

/// The configuration of a sink, which can be adjusted before it is opened.
pub trait SinkSetup: Debug + Send {
    /// Returns the addresses or the path, for log messages.
    fn describe(&self) -> String;

    /// Returns the files, servers and ports that it will use, for the access policy.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Sets the timeout for the first connection.
    fn set_connect_timeout(&mut self, _timeout: Option<Duration>) {}

    /// Provides the formats of a schema registry.
    fn set_schema_compiler(&mut self, _compiler: SchemaCompiler) {}

    /// Returns the broker sessions that the sink creates.
    fn sessions(&self) -> Vec<BrokerSession> {
        Vec::new()
    }

    /// Returns the name under which checkpoints store its pending outputs. It can change in [`SinkSetup::take_over`].
    fn sender_id(&self) -> String {
        self.sessions().into_iter().next().map(|session| session.client_id).unwrap_or_default()
    }

    /// Called if the pipeline has periodic checkpoints, so that it can deliver exactly once.
    fn set_checkpointed(&mut self) {}

    /// Returns whether delivery is exactly once. Such a sink receives only outputs that are in a stored checkpoint, and
    /// their tags are never reused.
    fn delivers_once(&self) -> bool {
        false
    }

    /// Returns whether its outputs are messages with ids, which several workers can send side by side.
    fn sends_messages(&self) -> bool {
        false
    }

    /// Returns the sink of a secondary worker, which records its progress at the server under a name of its own. `None` if
    /// workers cannot deliver exactly once side by side.
    fn for_worker(&self, _worker: u32) -> Option<Box<dyn SinkSetup>> {
        None
    }

    /// Queues the pending outputs of an earlier run before all others, and returns those that the sink cannot accept.
    /// `sender` is the [`SinkSetup::sender_id`] of that run, or empty if it has not sent them.
    fn take_over(&mut self, outputs: Vec<Output>, _sender: &str) -> Vec<Output> {
        outputs
    }

    /// Returns whether [`SinkSetup::take_over`] would accept an output.
    fn can_take_over(&self, _output: &Output) -> bool {
        false
    }

    /// Returns who can tell which outputs an earlier [sender](SinkSetup::sender_id) has delivered.
    fn earlier_sender(&self, _sender: &str) -> EarlierSender {
        EarlierSender::Unknown
    }

    /// Returns the file that the sink appends to. Resuming from a checkpoint truncates it to its length at that
    /// checkpoint.
    fn file(&self) -> Option<&Path> {
        None
    }

    /// Returns the options for an output whose body is null, given those of its destination.
    fn null_options(&self, options: SendOptions) -> SendOptions {
        options
    }

    /// Returns whether an output to a destination with these options carries the event time of its record.
    fn sends_event_time(&self, _options: SendOptions) -> bool {
        false
    }

    /// Returns the rules for field values in the destinations of its outputs.
    fn template_kind(&self) -> TemplateKind {
        TemplateKind::Topic
    }

    /// Called if the pipeline has checkpoints. A sink that writes to many files then truncates them itself.
    fn recover(&mut self, _recovery: &FileRecovery) {}

    /// Opens the sink without waiting for a server.
    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError>;
}

/// Who can skip the outputs of a backup that were delivered after it was taken.
pub enum EarlierSender {
    Unknown,
    /// This sink, until it has written anything else.
    Own,
    /// A sink under the earlier name.
    Separate(Box<dyn SinkSetup>),
}

/// An open sink.
///
/// Sending never waits for a server, so the queue of unconfirmed outputs may exceed its limit by the chunks in flight.
/// The caller applies backpressure through [`Sink::has_room`].
pub trait Sink: Send + Sync {
    /// Queues outputs in order. Only local I/O errors are returned; delivery results go to [`SinkHooks::outcomes`].
    fn send(&self, outputs: &[Output]) -> io::Result<()>;

    /// Returns whether the sink can accept the outputs of another chunk.
    fn has_room(&self) -> bool {
        true
    }

    /// Waits until a sink with a persistent connection is connected. Returns `false` on timeout or if the sink has
    /// ended.
    fn wait_connected(&self, _timeout: Duration) -> bool {
        true
    }

    /// Waits until all outputs are confirmed or have failed. Returns `false` on timeout.
    fn flush(&self, _timeout: Duration) -> bool {
        true
    }

    /// Closes the sink. Outputs that are not confirmed within the timeout remain unconfirmed.
    fn close(&self, _timeout: Duration) {}

    fn state(&self) -> ConnectionState {
        ConnectionState::Connected
    }

    /// Returns whether pending outputs wait for others to join their batch, rather than for the server.
    fn is_lingering(&self) -> bool {
        false
    }

    /// Provides a check for whether a broker sends no more input until outputs are confirmed, which ends a linger.
    fn set_input_check(&self, _is_input_held: Box<dyn Fn() -> bool + Send + Sync>) {}

    /// Returns the number of outputs that the server has refused because it has had them before.
    fn refused_repeats(&self) -> u64 {
        0
    }

    /// Returns the number of confirmed outputs, or 0 if the sink does not count them.
    fn confirmed(&self) -> u64 {
        0
    }

    /// Announces a checkpoint after `chunk`, all of whose outputs have been sent. It is stored only after the returned
    /// hook has succeeded.
    fn barrier(&self, _chunk: u64) -> Option<SyncHook> {
        None
    }

    /// Announces that the checkpoint after `chunk` is stored.
    fn checkpoint_stored(&self, _chunk: u64) {}

    /// Releases the deduplication state for these tags, which no later run will send again.
    fn forget(&self, _tags: &[u64]) {}

    /// Announces that the input has ended and no further checkpoint follows, so [`Sink::forget`] must not be waited for.
    fn end_checkpoints(&self) {}

    /// Returns the number of exactly-once outputs that may have been duplicated.
    fn maybe_repeated(&self) -> u64 {
        0
    }
}

/// Recovery settings for the file sinks of a checkpointed pipeline.
#[derive(Clone, Debug)]
pub struct FileRecovery {
    /// The directory of the journal. With `None` it is kept beside the outputs.
    pub folder: Option<PathBuf>,
    /// Identifies the pipeline across restarts.
    pub pipeline: String,
    /// The first chunk after the checkpoint, or 0 without one.
    pub next_chunk: u64,
    /// Whether the run starts over, and leaves the outputs of earlier runs alone.
    pub starts_fresh: bool,
}
