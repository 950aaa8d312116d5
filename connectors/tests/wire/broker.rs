//! A scripted MQTT 5 broker on a raw socket, and helpers for source and sink tests.

use bytes::Bytes;
use rarog_connectors::message::{Message, Outcome, Output, SendOptions};
use rarog_connectors::mqtt::{Address, MqttConfig, MqttSink, MqttSource, SinkConfig, SourceConfig};
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(10);

pub const CONNECT: u8 = 1;
pub const CONNACK: u8 = 2;
pub const PUBLISH: u8 = 3;
pub const PUBACK: u8 = 4;
pub const SUBSCRIBE: u8 = 8;
pub const SUBACK: u8 = 9;
pub const PINGREQ: u8 = 12;
pub const PINGRESP: u8 = 13;
pub const DISCONNECT: u8 = 14;

pub const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;
pub const NOT_AUTHORIZED: u8 = 0x87;
pub const SESSION_TAKEN_OVER: u8 = 0x8E;

/// A control packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    pub kind: u8,
    pub flags: u8,
    pub body: Vec<u8>,
}

impl Packet {
    /// Packet id of a PUBACK.
    pub fn acknowledged(&self) -> u16 {
        assert_eq!(self.kind, PUBACK, "{self:?}");
        u16::from_be_bytes([self.body[0], self.body[1]])
    }

    /// Packet id and payload of a QoS 1 PUBLISH, whose properties (shorter than 128 bytes) hold its id.
    pub fn published(&self) -> (u16, String) {
        assert_eq!((self.kind, self.flags & 0b0110), (PUBLISH, 0b0010), "{self:?}");
        let topic = usize::from(u16::from_be_bytes([self.body[0], self.body[1]]));
        let rest = &self.body[2 + topic..];
        let properties = usize::from(rest[2]);
        let payload = String::from_utf8(rest[3 + properties..].to_vec()).expect("test text");
        let id = [b"\x26\0\x08rarog-id\0".as_slice(), &[payload.len() as u8], payload.as_bytes()].concat();
        assert_eq!(&rest[3..3 + properties], id, "the user property rarog-id");
        (u16::from_be_bytes([rest[0], rest[1]]), payload)
    }
}

/// The broker's end of one connection.
pub struct Wire(pub TcpStream);

impl Wire {
    /// Accepts a connection and answers CONNECT, and SUBSCRIBE if it is a source's.
    pub fn accept(listener: &TcpListener, session_present: bool, receive_maximum: u16, source: bool) -> Wire {
        let (stream, _) = listener.accept().expect("the client connects");
        stream.set_nodelay(true).expect("it is a TCP socket");
        let mut wire = Wire(stream);
        assert_eq!(wire.read().kind, CONNECT);
        let [high, low] = receive_maximum.to_be_bytes();
        wire.write(2, 0, &[u8::from(session_present), 0, 3, 0x21, high, low]);
        if source {
            let subscribe = wire.read();
            assert_eq!(subscribe.kind, SUBSCRIBE);
            wire.write(9, 0, &[subscribe.body[0], subscribe.body[1], 0, 1]);
        }
        wire
    }

    pub fn read(&mut self) -> Packet {
        self.read_within(TIMEOUT).expect("a packet comes")
    }

    /// Reads the next packet. Returns `None` on timeout.
    pub fn read_within(&mut self, time: Duration) -> Option<Packet> {
        let mut byte = [0];
        self.0.set_read_timeout(Some(time)).expect("the time is not zero");
        match self.0.read_exact(&mut byte) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => return None,
            read => read.expect("the connection is open"),
        }
        let first = byte[0];
        self.0.set_read_timeout(Some(TIMEOUT)).expect("the time is not zero");
        let mut length = 0_usize;
        let mut shift = 0;
        loop {
            self.0.read_exact(&mut byte).expect("complete packet");
            length |= usize::from(byte[0] & 0x7F) << shift;
            shift += 7;
            if byte[0] & 0x80 == 0 {
                break;
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body).expect("complete packet");
        Some(Packet { kind: first >> 4, flags: first & 15, body })
    }

    /// Reads the next packet. Returns `None` if the client has disconnected.
    pub fn read_unless_closed(&mut self) -> Option<Packet> {
        self.0.set_read_timeout(None).expect("it is a TCP socket");
        self.0.peek(&mut [0]).is_ok_and(|count| count > 0).then(|| self.read())
    }

    pub fn write(&mut self, kind: u8, flags: u8, body: &[u8]) {
        assert!(body.len() < 128 * 128);
        let low = body.len() as u8 & 0x7F;
        let high = (body.len() >> 7) as u8;
        let length = if high == 0 { &[low][..] } else { &[low | 0x80, high] };
        self.0.write_all(&[&[kind << 4 | flags], length, body].concat()).expect("the client reads");
    }

    /// A QoS 1 PUBLISH on the topic `t`.
    pub fn publish(&mut self, packet_id: u16, dup: bool, payload: &str) {
        let body = [b"\0\x01t", packet_id.to_be_bytes().as_slice(), &[0], payload.as_bytes()].concat();
        self.write(PUBLISH, 0b0010 | u8::from(dup) << 3, &body);
    }

    pub fn acknowledge(&mut self, packet_id: u16, reason: u8) {
        let [high, low] = packet_id.to_be_bytes();
        self.write(PUBACK, 0, &[high, low, reason, 0]);
    }

    pub fn assert_quiet(&mut self) {
        let more = self.read_within(Duration::from_millis(100));
        assert_eq!(more, None);
    }
}

pub fn listen() -> (TcpListener, MqttConfig) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let port = listener.local_addr().expect("it is bound").port();
    (listener, MqttConfig::new(Address::new("127.0.0.1", port), "client"))
}

/// Adds a hook that sends notices to the returned receiver.
pub fn with_notices(config: MqttConfig) -> (MqttConfig, Receiver<String>) {
    let (sender, notices) = channel();
    let notice = move |text: &str| _ = sender.send(text.to_owned());
    (MqttConfig { notice: Some(Arc::new(notice)), ..config }, notices)
}

pub fn source(config: MqttConfig) -> MqttSource {
    MqttSource::start(SourceConfig::new(config, vec!["t".into()]), || {}, None).expect("the configuration is valid")
}

pub fn receive(source: &MqttSource, count: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    while messages.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} messages came", messages.len());
        messages.extend(source.receive(count, Duration::from_millis(50)).expect("the source runs"));
    }
    messages
}

pub fn sink(config: MqttConfig) -> (MqttSink, Receiver<Outcome>) {
    let (sender, outcomes) = channel();
    let report = move |list: &[Outcome]| {
        for outcome in list {
            _ = sender.send(outcome.clone());
        }
    };
    let sink = MqttSink::start(SinkConfig::new(config), report, None).expect("the configuration is valid");
    (sink, outcomes)
}

pub fn send(sink: &MqttSink, texts: &[&str]) {
    for (tag, text) in texts.iter().enumerate() {
        let payload = Bytes::copy_from_slice(text.as_bytes());
        let rarog_id = (*text).into();
        let output = Output {
            topic: "o".into(),
            payload,
            rarog_id,
            options: SendOptions::default(),
            tag: tag as u64,
            metadata: None,
        };
        sink.send(&output).expect("there is room");
    }
}

pub fn read_published(wire: &mut Wire, count: usize) -> Vec<(u16, String)> {
    (0..count).map(|_| wire.read().published()).collect()
}

pub fn published(list: &[(u16, &str)]) -> Vec<(u16, String)> {
    list.iter().map(|(id, text)| (*id, (*text).to_owned())).collect()
}

pub fn wait_for(what: &str, done: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
