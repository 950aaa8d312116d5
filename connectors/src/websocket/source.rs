//! Turns each message of a WebSocket server into a message of the pipeline, and reconnects for ever.

use super::client::{FrameWriter, WebSocketClient, until_ended};
use crate::access::Resource;
use crate::connector::{
    Backlog, ConnectionState, MessageCounts, MessageSource, OpenConnectorSource, Pings, SourceHooks, SourceSetup,
};
use crate::error::{OpenError, TransportError};
use crate::inbox::PayloadInbox;
use crate::io_threads::ConnectionTask;
use crate::link_pings::LinkPings;
use crate::message::{Message, Receipt};
use crate::reconnect::{CONNECT_LIMIT, StateCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// How long to wait for the server to answer the closing handshake.
const CLOSE_WAIT: Duration = Duration::from_secs(1);
/// Public servers ban clients that send more than a few frames a second.
const MIN_PING_INTERVAL: Duration = Duration::from_millis(500);

struct WebSocketSource {
    shared: Arc<SharedFeed>,
    task: ConnectionTask,
    answers_pings: bool,
}

struct SharedFeed {
    inbox: PayloadInbox,
    state: StateCell,
    closing: Notify,
    pings: LinkPings,
    pongs: AtomicU64,
}

impl SourceSetup for WebSocketClient {
    fn is_continued(&self) -> bool {
        true
    }

    fn describe(&self) -> String {
        self.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.target.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn open(self: Box<Self>, _position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        self.target.check_tls()?;
        let shared = Arc::new(SharedFeed {
            inbox: PayloadInbox::new(self.to_string().into(), hooks.wake.clone()),
            state: StateCell::new(hooks.state),
            closing: Notify::new(),
            pings: LinkPings::new(MIN_PING_INTERVAL, hooks.wake),
            pongs: AtomicU64::new(0),
        });
        let answers_pings = self.keep_alive.is_some() && self.heartbeat.is_none();
        let task = ConnectionTask::spawn(|_| follow(*self, shared.clone())).map_err(OpenError::Spawn)?;
        Ok(OpenConnectorSource::Messages(Arc::new(WebSocketSource { shared, task, answers_pings })))
    }
}

async fn follow(client: WebSocketClient, shared: Arc<SharedFeed>) {
    let mut attempts = client.schedule();
    loop {
        let interruption = match attempts.within(CONNECT_LIMIT, async { Ok(client.start_session().await?) }).await {
            Ok((mut reader, writer)) => {
                attempts.connected();
                shared.state.set(ConnectionState::Connected);
                let reading = reader.read(Some(&shared.inbox), || _ = shared.pongs.fetch_add(1, Ordering::Relaxed));
                until_ended(reading, ping_until_closed(writer, &shared)).await.into()
            }
            Err(interruption) => interruption,
        };
        if shared.state.get().is_final() || !shared.state.retry(&mut attempts, interruption).await {
            return;
        }
    }
}

async fn ping_until_closed(mut writer: FrameWriter, shared: &SharedFeed) -> Result<(), TransportError> {
    let received = || shared.inbox.counts().received;
    let traffic = || received() + shared.pongs.load(Ordering::Relaxed);
    loop {
        tokio::select! {
            () = writer.ping_due() => writer.ping().await?,
            message = writer.heartbeat_due() => writer.send_heartbeat(message).await?,
            () = shared.pings.due() => shared.pings.exchange(writer.ping(), traffic, received).await?,
            () = shared.closing.notified() => return writer.close().await,
        }
    }
}

impl MessageSource for WebSocketSource {
    fn receive(&self, limit: usize) -> Vec<Message> {
        let messages = self.shared.inbox.receive(limit);
        self.shared.pings.note_taken(messages.len());
        messages
    }

    fn acknowledge(&self, _receipts: &mut dyn Iterator<Item = Receipt>) {}

    fn backlog(&self) -> Backlog {
        self.shared.pings.backlog()
    }

    fn pings(&self) -> Option<&dyn Pings> {
        if self.answers_pings { Some(&self.shared.pings) } else { None }
    }

    fn has_missed_messages(&self) -> bool {
        true
    }

    fn stop(&self) {
        self.shared.inbox.close();
    }

    fn close(&self, timeout: Duration) {
        self.stop();
        let is_connected = self.state() == ConnectionState::Connected;
        self.shared.state.set(ConnectionState::Closed);
        if is_connected {
            self.shared.closing.notify_one();
            self.task.wait(timeout.min(CLOSE_WAIT));
        }
        self.task.abort();
    }

    fn state(&self) -> ConnectionState {
        self.shared.state.get()
    }

    fn counts(&self) -> MessageCounts {
        self.shared.inbox.counts()
    }
}
