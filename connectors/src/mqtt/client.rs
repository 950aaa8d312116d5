//! A connection to a broker: the socket, packet ids, the limit on publishes in flight, and pings.
//!
//! All requests that are queued go out in one write, and all packets of one read become events together. [`Connection::poll`] is not
//! cancel-safe, because dequeued requests would be lost. It must not be called again after an error.

use super::encoding::{PublishOptions, Qos};
use super::events::{Accepted, LinkEvent, SentPacket};
use super::loss::ConnectionLoss;
use super::options::ClientOptions;
use super::packets::{PING, PacketCodec, Request, SubscribeRequest};
use crate::message::Output;
use crate::websocket::BinaryFrames;
use bytes::{BufMut, BytesMut};
use rumqttc::{valid_filter, valid_topic};
use std::collections::{HashSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

/// The size of a read buffer. Received payloads are slices of it, and keep all of it alive.
const READ_BYTES: usize = 16 << 10;
/// Requests are batched into one write until it reaches this size.
const WRITE_BYTES: usize = 64 << 10;

trait BrokerStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> BrokerStream for S {}

/// Sends CONNECT to one address of the broker, and waits for CONNACK.
pub(super) async fn open(
    options: &ClientOptions,
    address: SocketAddr,
    queue: usize,
) -> Result<(Requests, Connection, Accepted), ConnectionLoss> {
    let dialed = dial(options, address).await;
    let stream = dialed.map_err(|error| PacketCodec::new(options.config.protocol).loss(Some(&error)))?;
    let (requests, mut connection) = Connection::new(stream, options, queue);
    connection.codec.connect(options, &mut connection.output)?;
    connection.write().await;
    let accepted = match connection.poll().await? {
        LinkEvent::Accepted(accepted) => accepted,
        other => return Err(ConnectionLoss::other(format!("expected CONNACK, got {other:?}"))),
    };
    let allowed = accepted.receive_maximum.unwrap_or(u16::MAX).into();
    connection.in_flight_limit = connection.in_flight_limit.min(allowed).max(1);
    // A keep-alive of 0 makes pings optional, but they still detect a dead broker.
    connection.keep_alive = accepted.keep_alive.filter(|time| !time.is_zero()).unwrap_or(connection.keep_alive);
    connection.schedule_ping();
    Ok((requests, connection, accepted))
}

async fn dial(options: &ClientOptions, address: SocketAddr) -> io::Result<Box<dyn BrokerStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let stream: Box<dyn BrokerStream> = match &options.tls {
        Some((connector, name)) => Box::new(connector.connect(name.clone(), stream).await?),
        None => Box::new(stream),
    };
    Ok(match options.address.websocket_url() {
        Some(url) => Box::new(Box::pin(BinaryFrames::open(stream, url, "mqtt")).await?),
        None => stream,
    })
}

/// Owns the socket, and makes progress only while it is polled.
pub(crate) struct Connection {
    stream: Box<dyn BrokerStream>,
    codec: PacketCodec,
    requests: mpsc::Receiver<Request>,
    input: BytesMut,
    output: BytesMut,
    events: VecDeque<LinkEvent>,
    /// Reported after the events.
    failure: Option<ConnectionLoss>,
    /// After a failed write, reading continues, to get the broker's last acknowledgements and its disconnect reason.
    can_write: bool,
    /// The packet ids of unacknowledged publishes.
    in_flight: HashSet<u16>,
    in_flight_limit: usize,
    last_packet_id: u16,
    keep_alive: Duration,
    ping_due: Pin<Box<Sleep>>,
    /// Whether nothing was read since the last ping. Its answer may be queued after many messages, so any input counts.
    awaits_pong: bool,
    /// Nothing is read before this time.
    paused_until: Option<Instant>,
}

impl Connection {
    fn new(stream: Box<dyn BrokerStream>, options: &ClientOptions, queue: usize) -> (Requests, Connection) {
        let (sender, requests) = mpsc::channel(queue);
        let connection = Connection {
            stream,
            codec: PacketCodec::new(options.config.protocol),
            requests,
            input: BytesMut::new(),
            output: BytesMut::new(),
            events: VecDeque::new(),
            failure: None,
            can_write: true,
            in_flight: HashSet::new(),
            in_flight_limit: options.terms.in_flight.into(),
            last_packet_id: 0,
            keep_alive: options.keep_alive(),
            ping_due: Box::pin(sleep(Duration::MAX)),
            awaits_pong: false,
            paused_until: None,
        };
        (Requests(sender), connection)
    }

    /// Returns the next event; not cancel-safe.
    pub(crate) async fn poll(&mut self) -> Result<LinkEvent, ConnectionLoss> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            if self.input.capacity() - self.input.len() < READ_BYTES / 8 {
                self.input.reserve(READ_BYTES);
            }
            let has_room = self.has_room();
            let paused_until = self.paused_until;
            let pause = async {
                if let Some(until) = paused_until {
                    sleep_until(until).await;
                }
            };
            tokio::select! {
                Some(request) = self.requests.recv(), if has_room => self.send_queued(request).await,
                () = pause, if self.paused_until.is_some() => self.paused_until = None,
                read = self.stream.read_buf(&mut self.input), if self.paused_until.is_none() => match read {
                    Ok(0) => return Err(self.codec.loss(None)),
                    Ok(_) => self.failure = self.parse().err(),
                    Err(error) => return Err(self.codec.loss(Some(&error))),
                },
                () = &mut self.ping_due => {
                    if self.awaits_pong {
                        return Err(ConnectionLoss::other("the broker has not answered a ping"));
                    }
                    self.ping().await;
                }
            }
        }
    }

    fn has_room(&self) -> bool {
        self.can_write && self.in_flight.len() < self.in_flight_limit
    }

    fn schedule_ping(&mut self) {
        self.ping_due.as_mut().reset(Instant::now() + self.keep_alive);
    }

    /// Turns all complete packets of the input into events.
    fn parse(&mut self) -> Result<(), ConnectionLoss> {
        self.awaits_pong = false;
        while let Some(event) = self.codec.parse(&mut self.input)? {
            if let LinkEvent::PubAck { packet_id, .. } = event
                && !self.in_flight.remove(&packet_id)
            {
                return Err(ConnectionLoss::other(format!("the broker answered the unknown packet {packet_id}")));
            }
            self.events.push_back(event);
        }
        Ok(())
    }

    /// Writes this request and those that are queued after it.
    async fn send_queued(&mut self, first: Request) {
        let mut next = Some(first);
        while let Some(request) = next {
            let is_last = matches!(request, Request::Disconnect);
            self.failure = self.serialize(request).err();
            let can_batch_more =
                !is_last && self.failure.is_none() && self.has_room() && self.output.len() < WRITE_BYTES;
            next = if can_batch_more { self.requests.try_recv().ok() } else { None };
        }
        if !self.write().await {
            self.events.clear();
        }
    }

    fn serialize(&mut self, request: Request) -> Result<(), ConnectionLoss> {
        let packet_id = match &request {
            Request::Publish(output, _) if PublishOptions::from(output.options).qos == Qos::AtLeastOnce => {
                let packet_id = self.free_packet_id();
                self.in_flight.insert(packet_id);
                packet_id
            }
            Request::Subscribe(..) | Request::Unsubscribe(_) => self.free_packet_id(),
            _ => 0,
        };
        self.codec.serialize(&request, packet_id, &mut self.output)?;
        let sent = match (request, self.events.back_mut()) {
            (Request::Acknowledge(_), Some(LinkEvent::Written(SentPacket::Acknowledgements(count)))) => {
                *count += 1;
                return Ok(());
            }
            (Request::Acknowledge(_), _) => SentPacket::Acknowledgements(1),
            (Request::Publish(..), _) => SentPacket::Publish(packet_id),
            (Request::Disconnect, _) => SentPacket::Disconnect,
            (Request::Subscribe(..) | Request::Unsubscribe(_) | Request::Ping, _) => return Ok(()),
        };
        self.events.push_back(LinkEvent::Written(sent));
        Ok(())
    }

    /// Returns an unused packet id. One exists, because requests are dequeued only below the in-flight limit.
    fn free_packet_id(&mut self) -> u16 {
        loop {
            self.last_packet_id = self.last_packet_id.checked_add(1).unwrap_or(1);
            if !self.in_flight.contains(&self.last_packet_id) {
                return self.last_packet_id;
            }
        }
    }

    /// Writes the output, and returns whether that has succeeded.
    async fn write(&mut self) -> bool {
        let written = self.flush().await;
        if let Err(error) = &written {
            self.can_write = false;
            let is_closed = matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset);
            if !is_closed {
                self.failure = Some(self.codec.loss(Some(error)));
            }
        }
        self.output.clear();
        if self.output.try_reclaim(4 * WRITE_BYTES) {
            self.output = BytesMut::new();
        }
        written.is_ok()
    }

    /// Fails if the broker reads nothing for as long as an unanswered ping would take to be noticed.
    async fn flush(&mut self) -> io::Result<()> {
        let limit = 2 * self.keep_alive;
        let stalled = |_| io::Error::new(io::ErrorKind::TimedOut, "the broker has stopped reading");
        while !self.output.is_empty() {
            if timeout(limit, self.stream.write_buf(&mut self.output)).await.map_err(stalled)?? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        timeout(limit, self.stream.flush()).await.map_err(stalled)?
    }

    /// Returns whether the next poll would wait for the network.
    pub(crate) fn is_drained(&self) -> bool {
        self.events.is_empty()
    }

    /// Lets input collect in the socket. Requests are still written.
    pub(crate) fn pause_reading(&mut self, duration: Duration) {
        self.paused_until = Some(Instant::now() + duration);
    }

    /// Returns the ping interval, which the broker may have overridden.
    pub(crate) fn keep_alive(&self) -> Duration {
        self.keep_alive
    }

    /// Writes a ping without reading, and makes that the next event.
    pub(crate) async fn ping(&mut self) {
        self.awaits_pong = true;
        self.schedule_ping();
        self.output.put_slice(&PING);
        if self.write().await {
            self.events.push_front(LinkEvent::Written(SentPacket::Ping));
        }
    }
}

/// The connection is closed, or the request is invalid.
#[derive(Debug)]
pub(crate) struct ConnectionClosed;

/// Queues requests for a [`Connection`], and waits while the queue is full.
#[derive(Clone)]
pub(crate) struct Requests(mpsc::Sender<Request>);

impl Requests {
    /// Subscribes to all filters in one request. If retained messages are requested, MQTT 5 sends them only for a new
    /// subscription, whereas 3.1.1 sends them on every resubscription.
    pub(super) async fn subscribe(&self, request: SubscribeRequest) -> Result<(), ConnectionClosed> {
        if request.filters.is_empty() || !request.filters.iter().all(|(filter, _)| valid_filter(filter)) {
            return Err(ConnectionClosed);
        }
        self.send(Request::Subscribe(request)).await
    }

    pub(crate) async fn unsubscribe(&self, filter: &str) -> Result<(), ConnectionClosed> {
        self.send(Request::Unsubscribe(filter.to_owned())).await
    }

    /// Acknowledges messages of QoS 1.
    pub(crate) async fn acknowledge(&self, packet_ids: impl Iterator<Item = u16>) -> Result<(), ConnectionClosed> {
        for packet_id in packet_ids {
            self.send(Request::Acknowledge(packet_id)).await?;
        }
        Ok(())
    }

    /// Publishes an output. `mark` identifies its echo.
    pub(crate) async fn publish(&self, output: Output, mark: Option<String>) -> Result<(), ConnectionClosed> {
        if !valid_topic(&output.topic) {
            return Err(ConnectionClosed);
        }
        self.send(Request::Publish(output, mark)).await
    }

    pub(crate) async fn ping(&self) -> Result<(), ConnectionClosed> {
        self.send(Request::Ping).await
    }

    /// Queues a DISCONNECT.
    pub(crate) async fn disconnect(&self) -> Result<(), ConnectionClosed> {
        self.send(Request::Disconnect).await
    }

    async fn send(&self, request: Request) -> Result<(), ConnectionClosed> {
        // `send` alone would use up the task's budget, which it shares with the connection that is to drain the queue.
        match self.0.try_send(request) {
            Ok(()) => Ok(()),
            Err(refused) => self.0.send(refused.into_inner()).await.map_err(|_| ConnectionClosed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::SendOptions;
    use crate::mqtt::config::{Address, MqttConfig};
    use crate::mqtt::link::SessionTerms;
    use tokio::io::{DuplexStream, duplex};
    use tokio::net::TcpListener;

    fn options(address: Address) -> ClientOptions {
        let terms = SessionTerms { clean_start: true, expiry: Duration::ZERO, receive_maximum: 10, in_flight: 10 };
        ClientOptions::new(&MqttConfig::new(address.clone(), "client"), &address, terms).unwrap()
    }

    /// Returns a connection with three queued publishes, and the broker's end, which buffers `buffer` bytes.
    async fn publishing(buffer: usize) -> (Connection, DuplexStream) {
        let (own, broker) = duplex(buffer);
        let (requests, connection) = Connection::new(Box::new(own), &options(Address::new("localhost", 1883)), 3);
        let topic = "t".into();
        let payload = "payload".into();
        let options = SendOptions::default();
        let output = Output { topic, payload, rarog_id: "id".into(), options, tag: 0, metadata: None };
        for _ in 0..3 {
            requests.publish(output.clone(), None).await.unwrap();
        }
        (connection, broker)
    }

    #[tokio::test]
    async fn queued_requests_are_written_together() {
        let (mut connection, mut broker) = publishing(1000).await;
        connection.poll().await.unwrap();
        let mut written = Vec::with_capacity(1000);
        broker.read_buf(&mut written).await.unwrap();
        assert_eq!(written.windows(7).filter(|bytes| bytes == b"payload").count(), 3);
    }

    #[tokio::test]
    async fn packet_ids_wrap_around_and_skip_those_in_flight() {
        let (mut connection, _broker) = publishing(1000).await;
        (connection.last_packet_id, connection.in_flight) = (u16::MAX - 1, [1, 3].into());
        for expected in [u16::MAX, 2, 4] {
            let event = connection.poll().await.unwrap();
            assert!(matches!(event, LinkEvent::Written(SentPacket::Publish(id)) if id == expected), "{event:?}");
        }
    }

    #[tokio::test]
    async fn broker_that_stops_reading_is_disconnected() {
        let (mut connection, _broker) = publishing(8).await;
        connection.keep_alive = Duration::from_millis(10);
        let loss = connection.poll().await.unwrap_err();
        assert!(loss.reason.contains("stopped reading"), "{}", loss.reason);
    }

    #[tokio::test]
    async fn tls_sends_the_host_name() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let options = options(Address { secure: true, ..Address::new("broker.example", address.port()) });
        let read_hello = async {
            let mut hello = Vec::with_capacity(4096);
            listener.accept().await.unwrap().0.read_buf(&mut hello).await.unwrap();
            hello
        };
        let (_, hello) = tokio::join!(dial(&options, address), read_hello);
        assert!(hello.windows(14).any(|bytes| bytes == b"broker.example"));
    }
}
