//! A minimal JSON-over-HTTP client with optional TLS and one connection per request.
//!
//! It is independent of rarog's own client, so the server is never tested against that. Calls block and always have a
//! timeout.

use crate::broker::tls_file;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// How long one call may take.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Connection timeout. A host that is down does not refuse connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Header lines, lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Response {
    /// Parses the body as JSON. Returns null if it is invalid.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or(Value::Null)
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(of, _)| of == name).map(|(_, value)| value.as_str())
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

/// A server's address and API key.
#[derive(Debug, Clone)]
pub struct Rest {
    /// Host name or IP address.
    pub host: String,
    pub port: u16,
    /// Sent as `x-api-key`.
    pub key: Option<String>,
    /// Whether to use TLS, trusting `ca.pem`.
    pub secure: bool,
}

impl Rest {
    /// Returns a client for a loopback server, without an API key.
    pub fn at(port: u16) -> Rest {
        Rest::on("127.0.0.1", port)
    }

    /// Returns a client without an API key.
    pub fn on(host: &str, port: u16) -> Rest {
        Rest { host: host.into(), port, key: None, secure: false }
    }

    pub fn get(&self, path: &str) -> io::Result<Response> {
        self.call("GET", path, None)
    }

    /// POST of a JSON value.
    pub fn post(&self, path: &str, body: &Value) -> io::Result<Response> {
        self.call("POST", path, Some(body))
    }

    /// PUT of a JSON value.
    pub fn put(&self, path: &str, body: &Value) -> io::Result<Response> {
        self.call("PUT", path, Some(body))
    }

    pub fn delete(&self, path: &str) -> io::Result<Response> {
        self.call("DELETE", path, None)
    }

    /// Sends a request with an optional JSON body.
    pub fn call(&self, method: &str, path: &str, body: Option<&Value>) -> io::Result<Response> {
        let body = body.map(|body| body.to_string().into_bytes());
        let mut headers = Vec::new();
        if body.is_some() {
            headers.push(("content-type", "application/json"));
        }
        self.raw(method, path, &headers, &body.unwrap_or_default(), TIMEOUT)
    }

    /// Sends a request with arbitrary headers and body.
    pub fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        timeout: Duration,
    ) -> io::Result<Response> {
        let address = (&*self.host, self.port).to_socket_addrs()?.next();
        let address = address.ok_or_else(|| io::Error::other(format!("{} has no address", self.host)))?;
        let mut stream = TcpStream::connect_timeout(&address, timeout.min(CONNECT_TIMEOUT))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        let key = self.key.iter().map(|key| ("x-api-key", &**key));
        let headers: Vec<(&str, &str)> = key.chain(headers.iter().copied()).collect();
        if self.secure {
            let mut stream = StreamOwned::new(tls_connection(&self.host), stream);
            return exchange(&mut stream, &address.to_string(), method, path, &headers, body);
        }
        exchange(&mut stream, &address.to_string(), method, path, &headers, body)
    }
}

#[expect(deprecated, reason = "rustls advises aws-lc, which takes minutes to compile")]
pub(crate) fn tls_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Creates a TLS client connection for `host`.
fn tls_connection(host: &str) -> ClientConnection {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(tls_file("ca.pem")).expect("it is there")).expect("it is an authority");
    let builder = ClientConfig::builder_with_provider(tls_provider());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has them");
    let config = builder.with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).expect("it is a name or an address");
    ClientConnection::new(Arc::new(config), name).expect("the configuration is whole")
}

/// Sends one request over `stream` and reads the response. Relies on the stream's timeouts.
pub fn exchange(
    stream: &mut (impl Read + Write),
    host: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> io::Result<Response> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n");
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    head += &format!("content-length: {}\r\n\r\n", body.len());
    stream.write_all(head.as_bytes())?;
    // A server may reject an oversized body and close without reading it, so a response takes precedence over a write
    // error.
    let sent = stream.write_all(body);
    let mut bytes = Vec::new();
    match read_response(stream, &mut bytes) {
        Ok(_) => {}
        Err(error) if bytes.is_empty() => return Err(sent.err().unwrap_or(error)),
        Err(_) => {}
    }
    parse(&bytes).ok_or_else(|| io::Error::other("the answer is no HTTP"))
}

/// Reads up to EOF or the declared `content-length`, because not every server honors `connection: close`.
fn read_response(stream: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut length = u64::MAX;
    loop {
        let begins = bytes.len();
        stream.read_until(b'\n', bytes)?;
        match String::from_utf8_lossy(&bytes[begins..]).trim().to_lowercase().split_once(':') {
            Some(("content-length", value)) => length = value.trim().parse().unwrap_or(length),
            _ if bytes.len() <= begins + 2 => return stream.take(length).read_to_end(bytes).map(drop),
            _ => {}
        }
    }
}

pub fn parse(bytes: &[u8]) -> Option<Response> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = std::str::from_utf8(&bytes[..end]).ok()?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let header = |line: &str| line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    let headers: Vec<(String, String)> = lines.filter_map(header).collect();
    let body = &bytes[end + 4..];
    let chunked = headers.iter().any(|(name, value)| name == "transfer-encoding" && value.contains("chunked"));
    let body = if chunked { unchunked(body)? } else { body.to_vec() };
    Some(Response { status, headers, body: String::from_utf8_lossy(&body).into_owned() })
}

fn unchunked(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let line = rest.windows(2).position(|window| window == b"\r\n")?;
        let size =
            usize::from_str_radix(std::str::from_utf8(&rest[..line]).ok()?.split(';').next()?.trim(), 16).ok()?;
        rest = &rest[line + 2..];
        if size == 0 {
            return Some(body);
        }
        body.extend(rest.get(..size)?);
        rest = rest.get(size + 2..)?;
    }
}
