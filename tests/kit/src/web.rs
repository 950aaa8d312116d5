//! HTTP peers on plain sockets: a mock server with scripted responses, and a client that posts.
//!
//! Invariant: a request is recorded before it is answered.

use crate::broker::tls_file;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// A request or response.
#[derive(Debug, Clone)]
pub struct HttpMessage {
    /// `POST /path HTTP/1.1` or `HTTP/1.1 200 OK`.
    pub start_line: String,
    /// `name:value` per line, names in lower case.
    pub headers: String,
    pub body: String,
}

impl HttpMessage {
    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }
}

/// Reads a message from a connection. Returns `None` at EOF.
pub fn read(stream: &mut impl BufRead) -> Option<HttpMessage> {
    let mut first = String::new();
    let mut headers = String::new();
    if stream.read_line(&mut first).ok()? == 0 {
        return None;
    }
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).ok()?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.push_str(&format!("{}:{}\n", name.to_ascii_lowercase(), value.trim()));
    }
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length:"));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap_or(0))];
    stream.read_exact(&mut body).ok()?;
    Some(HttpMessage { start_line: first.trim().into(), headers, body: String::from_utf8_lossy(&body).into_owned() })
}

/// Maps a zero-based request number to its response.
type Responder = Box<dyn Fn(usize) -> &'static str + Send + Sync>;

struct Shared {
    answer: Responder,
    requests: Mutex<Vec<HttpMessage>>,
    arrived: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Vec<HttpMessage>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A mock server that runs until the test ends.
pub struct Web {
    shared: Arc<Shared>,
    /// Its port on 127.0.0.1.
    pub port: u16,
}

impl Web {
    /// Listens on `port`, or on a free one if it is 0. A response is a status, optionally followed by an empty line and
    /// a body.
    pub fn start(port: u16, answer: impl Fn(usize) -> &'static str + Send + Sync + 'static) -> Web {
        Self::over(port, answer, |stream| Some(Box::new(stream)))
    }

    /// Like `start`, over TLS with the certificate `server.pem`, signed by `ca.pem`.
    pub fn start_secure(port: u16, answer: impl Fn(usize) -> &'static str + Send + Sync + 'static) -> Web {
        let config = tls();
        Self::over(port, answer, move |stream| {
            let connection = ServerConnection::new(config.clone()).ok()?;
            Some(Box::new(StreamOwned::new(connection, stream)))
        })
    }

    fn over(
        port: u16,
        answer: impl Fn(usize) -> &'static str + Send + Sync + 'static,
        begin: impl Fn(TcpStream) -> Option<Box<dyn Stream>> + Send + 'static,
    ) -> Web {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let requests = Mutex::default();
        let arrived = Condvar::new();
        let shared = Arc::new(Shared { answer: Box::new(answer), requests, arrived });
        let of_thread = shared.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(stream) = begin(stream) else { continue };
                let shared = of_thread.clone();
                thread::spawn(move || serve_connection(&shared, stream));
            }
        });
        Web { shared, port }
    }

    /// The requests so far, in order.
    pub fn requests(&self) -> Vec<HttpMessage> {
        self.shared.lock().clone()
    }

    /// Waits until `done` holds for the received requests. Panics on timeout.
    pub fn wait_until(&self, timeout: Duration, done: impl Fn(&[HttpMessage]) -> bool) {
        let deadline = Instant::now() + timeout;
        let mut requests = self.shared.lock();
        while !done(&requests) {
            let left = deadline.saturating_duration_since(Instant::now());
            assert!(!left.is_zero(), "{} requests, the last {:?}", requests.len(), requests.last());
            requests = self.shared.arrived.wait_timeout(requests, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// A connection, with TLS or without.
trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

fn tls() -> Arc<ServerConfig> {
    let chain = CertificateDer::pem_file_iter(tls_file("server.pem")).expect("it is there");
    let chain = chain.collect::<Result<Vec<_>, _>>().expect("it is a certificate");
    let key = PrivateKeyDer::from_pem_file(tls_file("server.key")).expect("it is a key");
    let builder = ServerConfig::builder_with_provider(crate::rest::tls_provider());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has them").with_no_client_auth();
    Arc::new(builder.with_single_cert(chain, key).expect("they belong together"))
}

fn serve_connection(shared: &Shared, stream: Box<dyn Stream>) {
    let mut stream = BufReader::new(stream);
    while let Some(request) = read(&mut stream) {
        let number = {
            let mut requests = shared.lock();
            requests.push(request);
            requests.len() - 1
        };
        shared.arrived.notify_all();
        let answer = (shared.answer)(number);
        let (status, body) = answer.split_once("\n\n").unwrap_or((answer, ""));
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        if stream.get_mut().write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// Posts a body to 127.0.0.1 and returns the connection, from which the response can be read.
pub fn post(port: u16, path: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
    let head = format!("POST {path} HTTP/1.1\r\nhost: h\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all((head + body).as_bytes()).expect("it reads");
    BufReader::new(stream)
}
