//! Proxies, client certificates, redirects and connection reuse.

use super::{RawHttpMessage, TIMEOUT, listen, output, read, serve, sink, status, tag, target};
use crate::reference_data::uses::{Client, Table, requests, wait_for};
use rarog_connectors::access::{AccessError, AccessPolicy};
use rarog_connectors::http::{HttpSinkConfig, HttpTarget, Proxy, Url};
use rarog_connectors::message::Outcome;
use rarog_connectors::tls::{TlsIdentity, authorities, provider};
use rarog_testkit::in_checkout;
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// The header for `me:hush@`.
const LOGIN: &str = "proxy-authorization:Basic bWU6aHVzaEA=";

fn file(name: &str) -> String {
    in_checkout(&format!("tests/kit/tls/{name}"))
}

fn identity(name: &str) -> TlsIdentity {
    TlsIdentity { certificates: file(&format!("{name}.pem")).into(), key: file(&format!("{name}.key")).into() }
}

/// Handles each connection on its own thread, and returns the port.
fn accept(handle: impl Fn(TcpStream) + Clone + Send + 'static) -> u16 {
    let (listener, port) = listen();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = handle.clone();
            thread::spawn(move || handle(stream));
        }
    });
    port
}

/// Answers each request with its head, as JSON.
fn echo(stream: impl Read + Write) {
    let mut stream = BufReader::new(stream);
    while let Some(RawHttpMessage { first, headers, .. }) = read(&mut stream) {
        let body = format!("{{\"first\":{first:?},\"headers\":{headers:?}}}");
        _ = write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }
}

fn server_config(requires_certificate: bool) -> Arc<ServerConfig> {
    let roots = authorities(file("ca.pem").as_ref()).expect("it is a CA");
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
    let verifier = if requires_certificate { verifier } else { verifier.allow_unauthenticated() };
    let (certificates, key) = identity("server").read().expect("they are valid");
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.expect("ring has them").with_client_cert_verifier(verifier.build().expect("there is a CA"));
    Arc::new(config.with_single_cert(certificates, key).expect("they match"))
}

fn tls_server(requires_certificate: bool) -> u16 {
    let config = server_config(requires_certificate);
    accept(move |stream| {
        echo(StreamOwned::new(ServerConnection::new(config.clone()).expect("it is valid"), &stream));
        // Closing with unread data would reset the connection.
        _ = io::copy(&mut &stream, &mut io::sink());
    })
}

/// A proxy that answers with `status`. All its tunnels lead to one local port, and it answers other requests itself.
struct TestProxy {
    port: u16,
    url: String,
    status: Arc<AtomicU16>,
    requests: Receiver<RawHttpMessage>,
}

impl TestProxy {
    fn to(server: u16) -> TestProxy {
        let (sender, requests) = channel();
        let status = Arc::new(AtomicU16::new(200));
        let current = status.clone();
        let port = accept(move |client| {
            let Some(request) = read(&mut BufReader::new(&client)) else { return };
            let status = if request.headers.contains(LOGIN) { current.load(SeqCst) } else { 407 };
            let is_tunnel = status == 200 && request.first.starts_with("CONNECT ");
            _ = sender.send(request);
            if !is_tunnel {
                _ = write!(&client, "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{{}}");
                return;
            }
            let server = TcpStream::connect(("127.0.0.1", server)).expect("it listens");
            _ = write!(&client, "HTTP/1.0 200 Connection established\r\n\r\n");
            thread::scope(|scope| {
                for (mut from, mut to) in [(&client, &server), (&server, &client)] {
                    scope.spawn(move || {
                        _ = io::copy(&mut from, &mut to);
                        _ = to.shutdown(Shutdown::Write);
                    });
                }
            });
        });
        TestProxy { port, url: format!("http://me:hush%40@127.0.0.1:{port}"), status, requests }
    }

    fn request_line(&self) -> String {
        self.requests.recv_timeout(TIMEOUT).expect("the proxy is used").first
    }
}

fn trusting(url: &str) -> HttpTarget {
    let mut target = HttpTarget::new(Url::parse(url).expect(url));
    target.tls.ca = Some(file("ca.pem").into());
    target
}

fn allowed_client(hosts: &[String], parameters: &[(&str, &str)]) -> Result<Client, AccessError> {
    let policy = AccessPolicy::new(&[], hosts, &[]).expect("they are hosts");
    let mut setup = requests("http", parameters).expect("they are valid");
    setup.resources().into_iter().try_for_each(|resource| policy.check(resource))?;
    Ok(Client(setup.open(TIMEOUT, rarog_connectors::request::OnOutage::Fail, Box::new(|_| {})).expect("it opens")))
}

#[test]
fn plain_requests_use_the_absolute_form() {
    let port = accept(echo);
    let proxy = TestProxy::to(port);
    let url = format!("http://localhost:{port}/a");
    let parameters = [("url", &*url), ("proxy", &*proxy.url)];
    assert_eq!(Client::new("http", &parameters).look_up("k").as_deref(), Ok("{}"));
    assert_eq!(proxy.request_line(), format!("GET {url}?key=k HTTP/1.1"));
    Table::new("http", &parameters).wait_for_text("{}");
    assert_eq!(proxy.request_line(), format!("GET {url} HTTP/1.1"));
}

#[test]
fn tunnel_carries_the_certificate_but_not_the_proxy_login() {
    let port = tls_server(true);
    let proxy = TestProxy::to(port);
    let url = format!("https://localhost:{port}/a");
    let [ca, cert, key] = ["ca.pem", "client.pem", "client.key"].map(file);
    let parameters =
        [("url", &*url), ("proxy", &proxy.url), ("ca_file", &ca), ("cert_file", &cert), ("key_file", &key)];
    let head = Client::new("http", &parameters).look_up("k").expect("it answers");
    assert!(head.contains("GET /a?key=k ") && !head.contains("proxy-authorization"), "{head}");
    assert_eq!(proxy.request_line(), format!("CONNECT localhost:{port} HTTP/1.1"));
    Client::new("http", &parameters[..2]).assert_fails("k", "SSL_CERT_FILE");
}

#[test]
fn proxy_can_use_tls() {
    let url = format!("http://localhost:{}/", accept(echo));
    let proxy = format!("https://localhost:{}", tls_server(false));
    let client = Client::new("http", &[("url", &url), ("proxy", &proxy), ("ca_file", &file("ca.pem"))]);
    let head = client.look_up("k").expect("it answers");
    assert!(head.contains(&format!("GET {url}?key=k ")), "{head}");
}

#[test]
fn outputs_wait_while_the_proxy_refuses() {
    let port = tls_server(false);
    for (scheme, status, reason) in
        [("http", 407, "user and password"), ("https", 407, "user and password"), ("https", 403, "with 403 Forbidden")]
    {
        let proxy = TestProxy::to(port);
        proxy.status.store(status, SeqCst);
        let mut target = trusting(&format!("{scheme}://localhost:{port}"));
        target.proxy = Proxy::select(&proxy.url, &target.url).expect("it is valid");
        assert!(!["hush", "bWU6"].iter().any(|secret| format!("{target:?}").contains(secret)));
        let (sink, outcomes, reports) = sink(HttpSinkConfig { attempts: 1, ..HttpSinkConfig::new(target) });
        sink.enqueue(&[output(1)]);
        let report = reports.recv_timeout(TIMEOUT).expect("failure is reported");
        assert!(report.contains("proxy 127.0.0.1:") && report.contains(reason) && !report.contains("hush"), "{report}");
        proxy.status.store(200, SeqCst);
        assert_eq!(tag(&outcomes), 1);
    }
}

#[test]
fn outputs_wait_while_the_certificate_is_rejected() {
    let mut target = trusting(&format!("https://localhost:{}", tls_server(true)));
    let (anonymous, outcomes, reports) = sink(HttpSinkConfig { attempts: 3, ..HttpSinkConfig::new(target.clone()) });
    anonymous.enqueue(&[output(1)]);
    wait_for("the reason", || reports.try_iter().any(|report| report.contains("specify one with cert_file")));
    wait_for("retries", || anonymous.counters().repeated > 3);
    assert_eq!(outcomes.try_iter().count(), 0);
    target.tls.identity = Some(identity("client"));
    let (certified, outcomes, _) = sink(HttpSinkConfig::new(target));
    certified.enqueue(&[output(2)]);
    assert_eq!(tag(&outcomes), 2);
}

#[test]
fn allowed_hosts_apply_to_proxy_and_server() {
    let port = accept(echo);
    let proxy = TestProxy::to(port);
    let url = format!("http://localhost:{port}/");
    let client = |hosts: &[&str]| {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        allowed_client(&hosts, &[("url", &url), ("proxy", &proxy.url.replace("127.0.0.1", "localhost"))])
    };
    let [of_server, of_proxy] = [port, proxy.port].map(|port| format!("localhost:{port}"));
    for (listed, port) in [(&of_server, proxy.port), (&of_proxy, port)] {
        assert_eq!(client(&[listed]).err(), Some(AccessError::Server { host: "localhost".into(), port }));
        client(&[listed, "127.9.0.0/16"]).expect("the address decides").assert_fails("k", "--allow-hosts");
    }
    assert_eq!(proxy.requests.try_iter().count(), 0);

    // The proxy resolves a listed name. Of an unlisted name, it gets only the address that was checked.
    client(&[&of_server, &of_proxy]).expect("both are listed").look_up("k").expect("it answers");
    assert_eq!(proxy.request_line(), format!("GET {url}?key=k HTTP/1.1"));
    let head = client(&["127.0.0.1"]).expect("the address decides").look_up("k").expect("it answers");
    assert_eq!(proxy.request_line(), format!("CONNECT 127.0.0.1:{port} HTTP/1.1"));
    assert!(head.contains(&format!("host:{of_server}")) && !head.contains("proxy-authorization"), "{head}");
}

#[test]
fn invalid_and_ineffective_settings_are_rejected() {
    for (parameters, reason) in [
        (&[("proxy", "me:hush@p:1")][..], "not a URL"),
        (&[("proxy", "socks5://me:hush@p")], "scheme"),
        (&[("proxy", "http://me:hush@p:65536")], "the port is not"),
        (&[("proxy", "http://me:hush/@p")], "percent-encoded"),
        (&[("proxy", "http://me:a hush@p")], "%XX"),
        (&[("proxy", "http://p/hush")], "path"),
        (&[("proxy", "http://p"), ("url", "http://a#.example")], "%XX"),
        (&[("proxy", "http://p"), ("url", "http://a!.example")], "DNS name"),
        (&[("ca_file", "a")], "ca_file needs"),
        (&[("cert_file", "a")], "together"),
        (&[("cert_file", "a"), ("key_file", "b")], "cert_file needs"),
    ] {
        let error = requests("http", &[parameters, &[("url", "http://h")]].concat()).expect_err(reason).to_string();
        assert!(error.contains(reason) && !error.contains("hush"), "{error}");
    }
}

#[test]
fn redirects_are_not_followed() {
    let (listener, port) = listen();
    let requests = serve(listener, |_, _| status("307 Moved\r\nlocation: /other"));
    let (sink, outcomes, _) = sink(HttpSinkConfig::new(target(port)));
    sink.enqueue(&[output(1)]);
    let Ok(Outcome::Failed(failure)) = outcomes.recv_timeout(TIMEOUT) else { panic!("it fails") };
    assert_eq!((&*failure.reason, requests.try_iter().count()), ("the server answered 307: no", 1));
}

#[test]
fn status_confirms_although_the_body_never_ends() {
    for framing in ["", "transfer-encoding: chunked\r\n", "content-length: 9\r\n"] {
        let (closed, closes) = channel();
        let port = accept(move |stream| {
            if read(&mut BufReader::new(&stream)).is_some() {
                _ = write!(&stream, "HTTP/1.1 200 OK\r\n{framing}\r\n");
                _ = io::copy(&mut &stream, &mut io::sink());
                _ = closed.send(());
            }
        });
        let target = HttpTarget { timeout: TIMEOUT * 10, ..target(port) };
        let (sink, outcomes, _) = sink(HttpSinkConfig { attempts: 1, ..HttpSinkConfig::new(target) });
        sink.enqueue(&(0..40).map(output).collect::<Vec<_>>());
        for expected in 0..40 {
            assert_eq!(tag(&outcomes), expected);
            closes.recv_timeout(TIMEOUT).expect("the client closes the connection");
        }
    }
}

#[test]
fn responses_with_bodies_keep_their_connection() {
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    let port = accept(move |stream| {
        counted.fetch_add(1, SeqCst);
        echo(stream);
    });
    let (sink, outcomes, _) = sink(HttpSinkConfig { lanes: 1, ..HttpSinkConfig::new(target(port)) });
    sink.enqueue(&(0..20).map(output).collect::<Vec<_>>());
    assert!((0..20).all(|expected| tag(&outcomes) == expected));
    assert_eq!(connections.load(SeqCst), 1);
}

#[test]
fn close_without_alert_suggests_a_certificate() {
    for completes_handshake in [false, true] {
        let port = accept(move |stream| {
            if completes_handshake {
                let connection = ServerConnection::new(server_config(false)).expect("it is valid");
                _ = read(&mut BufReader::new(StreamOwned::new(connection, &stream)));
            }
            _ = stream.shutdown(Shutdown::Write);
            _ = io::copy(&mut &stream, &mut io::sink());
        });
        let url = format!("https://localhost:{port}");
        Client::new("http", &[("url", &url), ("ca_file", &file("ca.pem"))]).assert_fails("k", "check cert_file");
    }
}

#[test]
fn status_confirms_despite_unusual_headers() {
    for headers in ["a: b\r\n".repeat(120), "a: b\r\n c\r\n".into(), "a : b\r\n".into(), "no colon\r\n".into()] {
        let port = accept(move |stream| {
            if read(&mut BufReader::new(&stream)).is_some() {
                _ = write!(&stream, "HTTP/1.1 200 OK\r\n{headers}content-length: 0\r\n\r\n");
            }
        });
        let (sink, outcomes, _) = sink(HttpSinkConfig { attempts: 1, ..HttpSinkConfig::new(target(port)) });
        sink.enqueue(&[output(1)]);
        assert_eq!(tag(&outcomes), 1);
    }
}
