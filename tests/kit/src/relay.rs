//! A TCP proxy that closes the client's connection gracefully, even if the broker is killed.
//!
//! The C client double-frees a message when writing it fails (eclipse-paho/paho.mqtt.c#1622). The relay therefore
//! signals a lost broker with EOF, and discards the client's writes until the client disconnects.
//!
//! Invariant: the client's writes never fail before it has seen EOF.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::thread;

/// A dedicated proxy for one client of a broker.
pub struct Relay {
    address: SocketAddr,
    closing: Arc<AtomicBool>,
    link: Arc<Link>,
}

/// Connection state shared with the accept loop.
#[derive(Default)]
struct Link {
    is_cut: AtomicBool,
    clients: Mutex<Vec<TcpStream>>,
    /// Held for writing while nothing passes.
    passage: RwLock<()>,
}

impl Relay {
    /// Starts a relay to the broker at `tcp://host:port`.
    pub fn to(uri: &str) -> Relay {
        Relay::on_port(0, uri)
    }

    /// Like [`Relay::to`], on a given port.
    pub fn on_port(port: u16, uri: &str) -> Relay {
        let broker: Arc<str> = uri.rsplit('/').next().unwrap_or(uri).into();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("loopback has free ports");
        let address = listener.local_addr().expect("it is bound");
        let closing = Arc::new(AtomicBool::new(false));
        let is_closing = closing.clone();
        let link = Arc::<Link>::default();
        let of_clients = link.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if is_closing.load(Ordering::SeqCst) {
                    return;
                }
                if of_clients.is_cut.load(Ordering::SeqCst) {
                    continue;
                }
                let mut known = of_clients.clients.lock().expect("not poisoned");
                known.push(client.try_clone().expect("the socket is open"));
                drop(known);
                let broker = broker.clone();
                let link = of_clients.clone();
                thread::spawn(move || relay(client, &broker, link));
            }
        });
        Relay { address, closing, link }
    }

    /// Closes all connections, and rejects new ones until `heal` is called.
    pub fn cut(&self) {
        self.link.is_cut.store(true, Ordering::SeqCst);
        for client in self.link.clients.lock().expect("not poisoned").drain(..) {
            // The client may already have disconnected.
            drop(client.shutdown(Shutdown::Both));
        }
    }

    /// Lets clients reach the broker again.
    pub fn heal(&self) {
        self.link.is_cut.store(false, Ordering::SeqCst);
    }

    /// Keeps the connections open, but passes nothing on until the result is dropped.
    pub fn stall(&self) -> impl Sized {
        self.link.passage.write().expect("not poisoned")
    }

    /// Returns the relay's port.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Returns the relay's URL.
    pub fn uri(&self) -> String {
        format!("tcp://{}", self.address)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::SeqCst);
        // Wakes the listener.
        drop(TcpStream::connect(self.address));
    }
}

fn relay(client: TcpStream, broker: &str, link: Arc<Link>) {
    let both = || Some((client.try_clone().ok()?, TcpStream::connect(broker).ok()?));
    let Some((from_client, to_broker)) = both() else { return close_gracefully(client) };
    let Ok(from_broker) = to_broker.try_clone() else { return close_gracefully(client) };
    for stream in [&from_client, &to_broker] {
        stream.set_nodelay(true).expect("the socket is open");
    }
    let up_link = link.clone();
    let up = thread::spawn(move || {
        copy(from_client, &to_broker, &up_link);
        // Forward the client's EOF.
        drop(to_broker.shutdown(Shutdown::Write));
    });
    copy(from_broker, &client, &link);
    close_gracefully(client);
    up.join().expect("copying does not panic");
}

/// Sends EOF to the client and discards its writes until it disconnects.
fn close_gracefully(mut client: TcpStream) {
    drop(client.shutdown(Shutdown::Write));
    let mut buffer = [0; 4096];
    while client.read(&mut buffer).is_ok_and(|read| read > 0) {}
}

/// Copies until EOF, discarding the data after a write error.
fn copy(mut from: TcpStream, mut to: &TcpStream, link: &Link) {
    let mut buffer = vec![0; 64 << 10];
    let mut is_open = true;
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        drop(link.passage.read());
        is_open = is_open && to.write_all(&buffer[..read]).is_ok();
    }
}
