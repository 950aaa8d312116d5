//! Sends each output as one WebSocket message.
//!
//! Invariant: an output is written again only if the server cannot have received it.

use super::client::{FrameReader, FrameWriter, WebSocketClient, until_ended};
use crate::access::Resource;
use crate::connector::{Sink, SinkHooks, SinkSetup};
use crate::error::{OpenError, TransportError};
use crate::message::Output;
use crate::queued_sink::{OutputWriter, QueuedSink, SinkQueue};
use crate::reconnect::{Attempts, Interruption};
use std::time::Duration;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

/// The limits of the outputs that are confirmed together.
const BATCH_OUTPUTS: usize = 1024;
const BATCH_BYTES: usize = 16 * 1024;

impl SinkSetup for WebSocketClient {
    fn describe(&self) -> String {
        self.to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        self.target.resources()
    }

    fn set_connect_timeout(&mut self, timeout: Option<Duration>) {
        self.connect_timeout = timeout;
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        self.target.check_tls()?;
        let connect_timeout = self.connect_timeout;
        Ok(Box::new(QueuedSink::start(*self, &[], connect_timeout, hooks)?))
    }
}

impl OutputWriter for WebSocketClient {
    type Connection = (FrameReader, FrameWriter);

    const HAS_CLOSING_HANDSHAKE: bool = true;

    fn attempts(&self, _connect_timeout: Option<Duration>) -> Attempts {
        self.schedule()
    }

    async fn connect(&mut self) -> Result<Self::Connection, Interruption> {
        Ok(self.start_session().await?)
    }

    async fn write(&mut self, (mut reader, writer): Self::Connection, queue: &SinkQueue) -> Interruption {
        let mut batch = FrameBatch::default();
        let reading = reader.read(None, || queue.note_progress());
        let error = until_ended(reading, write_until_closed(writer, queue, &mut batch)).await;
        batch.settle(queue);
        error.into()
    }
}

/// The dequeued outputs, which outlive a write that is cancelled.
#[derive(Default)]
struct FrameBatch {
    outputs: Vec<Output>,
    written: usize,
}

impl FrameBatch {
    fn settle(&mut self, queue: &SinkQueue) {
        let FrameBatch { mut outputs, written } = std::mem::take(self);
        queue.put_back(outputs.split_off(written));
        queue.confirm(&outputs);
    }
}

async fn write_until_closed(
    mut writer: FrameWriter,
    queue: &SinkQueue,
    batch: &mut FrameBatch,
) -> Result<(), TransportError> {
    loop {
        tokio::select! {
            biased;
            () = writer.ping_due() => writer.ping().await?,
            message = writer.heartbeat_due() => writer.send_heartbeat(message).await?,
            outputs = queue.take(BATCH_OUTPUTS, BATCH_BYTES) => batch.outputs = outputs,
            () = queue.closing.notified() => return writer.close().await,
        }
        for output in &batch.outputs {
            // A send that is cancelled may still complete, because reading flushes the socket.
            batch.written += 1;
            writer.send(message(output)).await.inspect_err(|_| batch.written -= 1)?;
        }
        batch.settle(queue);
    }
}

fn message(output: &Output) -> Message {
    let text = if output.metadata().is_binary { None } else { Utf8Bytes::try_from(output.payload.clone()).ok() };
    text.map_or_else(|| Message::Binary(output.payload.clone()), Message::Text)
}
