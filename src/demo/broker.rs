//! An MQTT 5 broker inside the process, on a free port of the loopback interface.
//!
//! ```text
//! publisher ──> serve ──> Subscriptions ──> queue of each subscriber (bounded) ──> deliver ──> subscriber
//! ```
//! It supports only what the demo needs: QoS 0 and 1, and wildcards. There are no retained messages or persistent
//! sessions. A slow subscriber blocks publishers, so a client must not both publish and subscribe.

use bytes::BytesMut;
use parking_lot::Mutex;
use rarog_connectors::mqtt::{MAX_PACKET_BYTES, topic};
use rumqttc::v5::mqttbytes::v5::{
    ConnAck, ConnectReturnCode, Packet, PingResp, PubAck, Publish, SubAck, SubscribeReasonCode, UnsubAck,
    UnsubAckReason,
};
use rumqttc::v5::mqttbytes::{Error as PacketError, QoS};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

/// Queue capacity per client. Publishers block when it is full.
const QUEUE: usize = 10_000;
/// Size of each socket read.
const READ_BYTES: usize = 64 * 1024;

/// The subscriptions of all clients.
#[derive(Default)]
struct Subscriptions(Mutex<Vec<Subscriber>>);

struct Subscriber {
    client: u64,
    filter: String,
    qos: QoS,
    queue: SyncSender<Packet>,
}

/// Starts a broker for the lifetime of the process and returns its port.
pub fn start() -> Result<u16, String> {
    let cannot = |error: io::Error| format!("cannot start the broker: {error}");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(cannot)?;
    let port = listener.local_addr().map_err(cannot)?.port();
    let body = move || {
        let subscriptions = Arc::<Subscriptions>::default();
        for (client, stream) in (0..).zip(listener.incoming()) {
            let subscriptions = subscriptions.clone();
            let serving = stream.and_then(|stream| {
                thread::Builder::new().name("broker".into()).spawn(move || serve(client, stream, &subscriptions))
            });
            if let Err(error) = serving {
                say_line!("rarog demo: the broker cannot serve a client: {error}");
            }
        }
    };
    thread::Builder::new().name("broker".into()).spawn(body).map_err(cannot)?;
    Ok(port)
}

/// Serves a client until it disconnects, and logs protocol errors.
fn serve(client: u64, stream: TcpStream, subscriptions: &Subscriptions) {
    if let Err(error) = handle_connection(client, stream, subscriptions) {
        say_line!("rarog demo: the broker closed a connection: {error}");
    }
    subscriptions.0.lock().retain(|subscription| subscription.client != client);
}

fn handle_connection(client: u64, stream: TcpStream, subscriptions: &Subscriptions) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut packets = Packets { stream: stream.try_clone()?, buffer: BytesMut::new() };
    let Some(Packet::Connect(connect, ..)) = packets.next()? else {
        return Err(io::Error::other("the first packet is not an MQTT 5 CONNECT"));
    };
    let most = connect.properties.and_then(|properties| properties.receive_maximum).unwrap_or(u16::MAX);
    let (queue, queued) = sync_channel(QUEUE);
    // Holds an item for each delivery that the client has not acknowledged.
    let (unacknowledged, acknowledged) = sync_channel(most.into());
    thread::Builder::new().name("broker".into()).spawn(move || {
        // The reader thread detects a disconnect.
        _ = deliver(stream, &queued, &unacknowledged);
    })?;
    let send = |packet| queue.send(packet).map_err(io::Error::other);
    send(Packet::ConnAck(ConnAck { session_present: false, code: ConnectReturnCode::Success, properties: None }))?;
    while let Some(packet) = packets.next()? {
        match packet {
            Packet::Publish(publish) => {
                let acknowledgement = (publish.qos == QoS::AtLeastOnce).then(|| PubAck::new(publish.pkid, None));
                subscriptions.publish(publish)?;
                acknowledgement.map_or(Ok(()), |acknowledgement| send(Packet::PubAck(acknowledgement)))?;
            }
            Packet::PubAck(_) => _ = acknowledged.try_recv(),
            Packet::Subscribe(subscribe) => {
                let granted = subscribe.filters.into_iter().map(|filter| {
                    let qos = if filter.qos == QoS::AtMostOnce { QoS::AtMostOnce } else { QoS::AtLeastOnce };
                    let mut subscriptions = subscriptions.0.lock();
                    subscriptions.retain(|other| other.client != client || other.filter != filter.path);
                    subscriptions.push(Subscriber { client, filter: filter.path, qos, queue: queue.clone() });
                    SubscribeReasonCode::Success(qos)
                });
                let return_codes = granted.collect();
                send(Packet::SubAck(SubAck { pkid: subscribe.pkid, return_codes, properties: None }))?;
            }
            Packet::Unsubscribe(unsubscribe) => {
                let reasons = vec![UnsubAckReason::Success; unsubscribe.filters.len()];
                subscriptions
                    .0
                    .lock()
                    .retain(|other| other.client != client || !unsubscribe.filters.contains(&other.filter));
                send(Packet::UnsubAck(UnsubAck { pkid: unsubscribe.pkid, reasons, properties: None }))?;
            }
            Packet::PingReq(_) => send(Packet::PingResp(PingResp))?,
            Packet::Disconnect(_) => break,
            other => return Err(io::Error::other(format!("unsupported packet {other:?}"))),
        }
    }
    Ok(())
}

impl Subscriptions {
    /// Sends a message to all matching subscribers, blocking on slow ones.
    fn publish(&self, message: Publish) -> io::Result<()> {
        let name = std::str::from_utf8(&message.topic).map_err(io::Error::other)?;
        let wanted: Vec<_> = {
            let subscriptions = self.0.lock();
            let wanted = subscriptions.iter().filter(|subscription| topic::matches(&subscription.filter, name));
            wanted.map(|subscription| (subscription.qos, subscription.queue.clone())).collect()
        };
        for (granted, queue) in wanted {
            let qos = if granted == QoS::AtMostOnce { granted } else { message.qos };
            // The subscriber may have disconnected in the meantime.
            _ = queue.send(Packet::Publish(Publish { qos, dup: false, retain: false, ..message.clone() }));
        }
        Ok(())
    }
}

/// Writes a client's queued packets, respecting its Receive Maximum.
fn deliver(mut stream: TcpStream, queued: &Receiver<Packet>, unacknowledged: &SyncSender<()>) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    let mut number = 0;
    while let Ok(first) = queued.recv() {
        for mut packet in std::iter::once(first).chain(queued.try_iter()) {
            if let Packet::Publish(publish) = &mut packet
                && publish.qos != QoS::AtMostOnce
            {
                if unacknowledged.try_send(()).is_err() {
                    stream.write_all(&buffer.split())?;
                    unacknowledged.send(()).map_err(io::Error::other)?;
                }
                number = number % u16::MAX + 1;
                publish.pkid = number;
            }
            packet.write(&mut buffer, None).map_err(|error| io::Error::other(format!("{error:?}")))?;
            if buffer.len() >= READ_BYTES {
                stream.write_all(&buffer.split())?;
            }
        }
        stream.write_all(&buffer.split())?;
    }
    Ok(())
}

/// Reads packets from a client.
struct Packets {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Packets {
    /// Returns the next packet, or `None` if the client has disconnected.
    fn next(&mut self) -> io::Result<Option<Packet>> {
        loop {
            match Packet::read(&mut self.buffer, Some(MAX_PACKET_BYTES)) {
                Ok(packet) => return Ok(Some(packet)),
                Err(PacketError::InsufficientBytes(_)) => {}
                // A DISCONNECT without a reason code consists only of its header.
                Err(PacketError::PayloadRequired) => return Ok(None),
                Err(error) => return Err(io::Error::other(format!("invalid MQTT 5 packet: {error:?}"))),
            }
            let filled = self.buffer.len();
            self.buffer.resize(filled + READ_BYTES, 0);
            let read = self.stream.read(&mut self.buffer[filled..]);
            self.buffer.truncate(filled + *read.as_ref().unwrap_or(&0));
            match read {
                Ok(0) => return Ok(None),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }
}
