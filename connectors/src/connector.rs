//! What a kind of connector is: a declaration, and how its two ends are set up and opened.
//!
//! ```text
//!                  .from, .from … ──> SourceSetup ── open ──> Source ──> messages or lines
//!  ConnectorKind ─┤
//!                  .to, .to …     ──> SinkSetup ──── open ──> Sink <──── outputs
//! ```
//! Setting up opens nothing: that is how programs are checked. Uses of a connector that can share a connection are one setup.
//! A new kind is a folder with an implementation of [`ConnectorKind`], and a line in [`crate::KINDS`].

use crate::access::{AccessPolicy, Resource};
use crate::client_identity::ClientIdentity;
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError, OpenError, ReadError, SessionError};
use crate::failure_log::TroubleHook;
use crate::message::{Message, Outcome, Output, Receipt, ResumeState, SendOptions};
use crate::poll::{PollSetup, PolledSource};
use crate::request::RequestSetup;
use crate::settings::{ConnectorSettings, NamedSettings};
use crate::text::TextSource;
use std::fmt::{self, Debug};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A kind of connector.
pub trait ConnectorKind: Sync {
    /// What it says of itself.
    fn declaration(&self) -> &'static KindDeclaration;

    /// Has this build more of it than the declaration? Otherwise programs with such connectors run on files alone.
    fn can_be_opened(&self) -> bool {
        true
    }

    /// How URLs of this kind begin.
    fn url_schemes(&self) -> &'static [&'static str] {
        std::slice::from_ref(&self.declaration().name)
    }

    /// The parameters that a URL stands for, or what is wrong with it. `rest`: what follows the colon behind the scheme.
    fn parameters_of_url(&self, scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        if rest.is_empty() {
            Ok(Vec::new())
        } else {
            Err(ConnectorUrlError::UnexpectedAddress { scheme: scheme.into() })
        }
    }

    /// The parameters that say where it connects to: a URL stands for all of them.
    fn address_parameters(&self) -> &'static [&'static str] {
        &[]
    }

    /// What has to be opened for these `.from`; the error says what is wrong with one of them.
    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let refused = |settings: &ConnectorSettings| {
            settings.unsupported(format_args!("records cannot come in from {}", self.declaration().name))
        };
        subscriptions.first().map_or(Ok(Vec::new()), |settings| Err(refused(settings)))
    }

    /// What has to be opened for these `.to`; the error says what is wrong with one of them.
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

    /// What has to be opened for an `.enrich`.
    fn requests(&self, settings: &ConnectorSettings) -> Result<Box<dyn RequestSetup>, ConfigError> {
        let name = self.declaration().name;
        Err(settings
            .unsupported(format_args!("{name} cannot be asked for a key; http, database, postgres and redis can")))
    }

    /// What has to be opened for the `.from` of a table whose whole content is fetched; `None`: it is an ordinary source.
    fn polled(&self, _settings: &ConnectorSettings) -> Option<Result<Box<dyn PollSetup>, ConfigError>> {
        None
    }

    /// Removes a session that an earlier pipeline has left at the server of a connector; false: its pipeline is there still, by
    /// another name of the server, and keeps it. Kinds without sessions have nothing to remove.
    fn remove_session(&self, _connector: &ConnectorSettings, _session: &LeftSession<'_>) -> Result<bool, SessionError> {
        Ok(true)
    }
}

/// What the user should know, each thing once.
#[derive(Debug, Default)]
pub struct Warnings(Vec<String>);

impl Warnings {
    pub fn add(&mut self, text: String) {
        if !self.0.contains(&text) {
            self.0.push(text);
        }
    }

    /// All of them, in order.
    pub fn into_vec(self) -> Vec<String> {
        self.0
    }
}

/// A session whose pipeline is gone, or has moved to another server.
#[derive(Debug)]
pub struct LeftSession<'s> {
    pub client_id: &'s str,
    /// The topic filters under which its pipeline may still be at this very server, by another name of it; empty: it is gone.
    pub moved: &'s [String],
    /// How long the server keeps the session while nobody is connected.
    pub expiry: Duration,
    /// How long the server is tried.
    pub patience: Duration,
    /// What may be used for that.
    pub policy: &'s AccessPolicy,
}

/// A source that is to be opened.
#[derive(Debug)]
pub struct PlannedSource {
    /// The connector that it is of.
    pub connector: Arc<str>,
    pub setup: Box<dyn SourceSetup>,
    /// Its parts; at least one.
    pub routes: Vec<Route>,
}

/// A part of a source with its own clock: what one or several `.from` see alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Topic filter or path.
    pub filter: String,
    /// By what a later run finds its position again; `None`: by its number among the sources.
    pub position_name: Option<String>,
    /// The `.from` that see it, as numbers among those that were given.
    pub subscriptions: Vec<usize>,
}

/// How to open a source.
pub trait SourceSetup: Debug + Send {
    /// What it reads, for people: addresses, a path.
    fn describe(&self) -> String;

    /// All that it uses of the machine and the network when it is open.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Limits how long the first connection may take.
    fn set_connect_timeout(&mut self, _timeout: Option<Duration>) {}

    /// The session that it makes at a broker, if it makes one.
    fn session(&self) -> Option<BrokerSession> {
        None
    }

    /// Removes what the server holds for it from earlier.
    fn forget(&self, _timeout: Duration) -> Result<(), ConnectionError> {
        Ok(())
    }

    /// Tells it of messages that were taken in before and that may come again.
    fn resume(&mut self, _state: &ResumeState) {}

    /// Tells it of the topic of the marker behind which the pipeline begins. A session that is made anew has lost it.
    fn begin_behind(&mut self, _marker: &str) {}

    /// Tells it that the table of a route goes on with its rows: what a broker has retained may be older than these.
    fn skip_snapshot(&mut self, _filter: &str) {}

    /// Returns whether a message can match the filters of two routes.
    fn overlaps(&self, filter: &str, other: &str) -> bool {
        filter == other
    }

    /// Can a run that begins again read what came before?
    fn is_repeatable(&self) -> bool {
        true
    }

    /// Can replicas of a pipeline divide what it gives?
    fn is_divisible(&self) -> bool {
        false
    }

    /// Opens it; a text is read from this position on.
    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError>;
}

/// A session at a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerSession {
    pub client_id: String,
    /// What it subscribes to.
    pub filters: Vec<String>,
    /// Hosts and ports of the broker.
    pub servers: Vec<(String, u16)>,
}

/// Whom a source tells of things. None of them may wait for the source.
pub struct SourceHooks {
    /// Something has come in, or nothing will any more. Must not block.
    pub wake: Arc<dyn Fn() + Send + Sync>,
    /// The connection has another state.
    pub state: StateHook,
    /// It cannot be read further: why.
    pub failed: Box<dyn Fn(ReadError) + Send>,
    /// So many messages were lost so far for lack of room.
    pub lost: Box<dyn Fn(LostMessages) + Send + Sync>,
    /// A server does not do what it was asked to; said once each.
    pub notice: NoticeHook,
}

pub enum OpenConnectorSource {
    /// Messages that are acknowledged one by one.
    Messages(Arc<dyn MessageSource>),
    /// A text in which everything has a position.
    Text(TextSource),
    /// All rows of a table, again and again.
    Polled(Box<dyn PolledSource>),
}

/// A source of messages. Nothing here waits but [`MessageSource::close`].
pub trait MessageSource: Send + Sync {
    /// Takes up to `limit` messages that have come.
    fn receive(&self, limit: usize) -> Vec<Message>;

    /// The effects of these messages are safe.
    fn acknowledge(&self, receipts: &mut dyn Iterator<Item = Receipt>);

    /// Does somebody wait for acknowledgements before more comes?
    fn is_waited_for(&self) -> bool {
        false
    }

    /// The messages up to this one that may come again, as a later process recognises them.
    fn resume_state(&self, _until: Receipt) -> ResumeState {
        ResumeState::default()
    }

    /// Returns the warning for a table row that arrived on `topic` without a position, if the publisher can avoid that.
    fn best_effort_row_warning(&self, _topic: &str) -> Option<String> {
        None
    }

    /// Takes in no more.
    fn stop(&self);

    /// Ends it, with as much time for the last acknowledgements.
    fn close(&self, timeout: Duration);

    /// Does a message of this topic or path belong to a route?
    fn matches(&self, filter: &str, topic: &str) -> bool {
        filter == topic
    }

    /// The state of its connection.
    fn state(&self) -> ConnectionState {
        ConnectionState::Connected
    }

    /// Is it connected, and has the server confirmed all subscriptions?
    fn is_subscribed(&self) -> bool {
        true
    }

    /// Where it listens, if others connect to it.
    fn listens_on(&self) -> Option<String> {
        None
    }

    /// What it has counted so far.
    fn counts(&self) -> MessageCounts;
}

/// What a source of messages has counted since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MessageCounts {
    /// Messages taken in.
    pub received: u64,
    /// Messages that came again and were not taken in again.
    pub recognised: u64,
    /// Messages that found no room and were fetched again.
    pub passed_over: u64,
    /// Messages that found no room and are lost.
    pub lost: LostMessages,
    /// Acknowledgements that could not be sent so far.
    pub due: u64,
}

/// The messages that a source has dropped because its buffer was full. Displayed as the count followed by the noun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostMessages {
    pub count: u64,
    /// What the protocol calls messages that can be lost, in the plural.
    pub noun: &'static str,
}

impl Default for LostMessages {
    fn default() -> LostMessages {
        LostMessages { count: 0, noun: "messages" }
    }
}

impl fmt::Display for LostMessages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.count, self.noun)
    }
}

/// A sink that is to be opened.
#[derive(Debug)]
pub struct PlannedSink {
    /// The connector that it is of.
    pub connector: Arc<str>,
    pub setup: Box<dyn SinkSetup>,
    /// For each `.to` that uses it, as a number among those that were given, where in it its records go.
    pub destinations: Vec<(usize, Destination)>,
}

/// Where records go within a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// Topic, or URL.
    pub topic: Arc<str>,
    pub options: SendOptions,
}

impl Destination {
    /// Creates a destination without options.
    pub fn new(topic: Arc<str>) -> Destination {
        Destination { topic, options: SendOptions::default() }
    }
}

/// How to open a sink.
pub trait SinkSetup: Debug + Send {
    /// Where it sends to, for people: addresses, a path.
    fn describe(&self) -> String;

    /// All that it uses of the machine and the network when it is open.
    fn resources(&mut self) -> Vec<Resource<'_>>;

    /// Limits how long the first connection may take.
    fn set_connect_timeout(&mut self, _timeout: Option<Duration>) {}

    /// The sessions that it makes at a broker. By the first of them a later run finds its outputs again.
    fn sessions(&self) -> Vec<BrokerSession> {
        Vec::new()
    }

    /// Are its outputs to arrive once, whatever crashes? Then it is given only what a stored checkpoint has, with tags that are
    /// never used twice.
    fn delivers_once(&self) -> bool {
        false
    }

    /// Takes outputs of an earlier run, to be sent before all others; gives back those that it cannot take. `maybe_sent`: that run may have
    /// sent them.
    fn take_over(&mut self, outputs: Vec<Output>, _maybe_sent: bool) -> Vec<Output> {
        outputs
    }

    /// The file that it appends to, which a run that goes on from a checkpoint cuts back.
    fn file(&self) -> Option<&Path> {
        None
    }

    /// Opens it; does not wait for a server.
    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError>;
}

/// Told of outputs that are confirmed or have failed for good.
pub type OutcomeHook = Arc<dyn Fn(&[Outcome]) + Send + Sync>;

/// Whom a sink tells of things. None of them may wait for the sink.
pub struct SinkHooks {
    /// Outputs are confirmed, or have failed for good.
    pub outcomes: OutcomeHook,
    /// The connection has another state.
    pub state: StateHook,
    /// Requests fail, or pass again.
    pub trouble: TroubleHook,
    /// A server does not do what it was asked to; said once each.
    pub notice: NoticeHook,
}

/// An open sink.
///
/// Sending does not wait for a server: the list of unconfirmed outputs may go over its limit by what is under way, and
/// [`Sink::has_room`] says when the intake has to hold back.
pub trait Sink: Send + Sync {
    /// Takes outputs, in order. The error is one of the local disk; what becomes of the outputs is told by the hook.
    fn send(&self, outputs: &[Output]) -> io::Result<()>;

    /// Is there room for the outputs of another chunk?
    fn has_room(&self) -> bool {
        true
    }

    /// Waits until it is connected, if it has a connection that stands; false at the deadline, or if it has ended.
    fn wait_connected(&self, _timeout: Duration) -> bool {
        true
    }

    /// Waits until all outputs are confirmed or have failed; false at the deadline.
    fn flush(&self, _timeout: Duration) -> bool {
        true
    }

    /// Ends it; what is not confirmed by the deadline stays so.
    fn close(&self, _timeout: Duration) {}

    /// The state of its connection.
    fn state(&self) -> ConnectionState {
        ConnectionState::Connected
    }

    /// Outputs that were confirmed, if it counts them.
    fn confirmed(&self) -> u64 {
        0
    }

    /// No later run will be given the outputs with these tags: it need not be known any more that they have arrived.
    fn forget(&self, _tags: &[u64]) {}

    /// Of the outputs that were to arrive once, those that may have arrived again.
    fn maybe_repeated(&self) -> u64 {
        0
    }
}

/// Whether records can pass a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// It waits for its first connection.
    Connecting,
    /// They can.
    Connected,
    /// They cannot: why. It is tried again.
    Disconnected(String),
    /// It was closed as asked.
    Closed,
    /// They never will again.
    Failed(ConnectionError),
}

impl ConnectionState {
    /// Will it never be another one?
    pub fn is_final(&self) -> bool {
        matches!(self, ConnectionState::Closed | ConnectionState::Failed(_))
    }
}

/// Why a connection has ended for good; each has a message for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// Another client has taken its identity.
    #[error("{0}")]
    TakenOver(String),
    /// It belongs to a newer owner.
    #[error("{0}")]
    Superseded(String),
    /// The first connection took longer than allowed.
    #[error("{0}")]
    Unreachable(String),
    /// What it was given cannot work.
    #[error("{0}")]
    Unusable(String),
    #[error("{0}")]
    Failed(String),
}

/// Called once for each requested feature that a server does not provide. May block.
pub type NoticeHook = Arc<dyn Fn(&str) + Send + Sync>;

/// Told every new state of a connection, one after the other.
pub type StateHook = Box<dyn Fn(&ConnectionState) + Send + Sync>;
