//! A relay before a broker that may go away: it takes leave of its client in order, which a broker that is killed does not.
//!
//! The C client frees a message twice when the write of it fails (eclipse-paho/paho.mqtt.c#1622). So the client is told by the end of the
//! stream that the broker is gone, and what it writes until it has seen that is taken and thrown away.
//!
//! Invariant: a write of the client never fails before the client has seen the end of the stream.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// A listener of its own for one client of a broker.
pub struct Relay {
    address: SocketAddr,
    closing: Arc<AtomicBool>,
    link: Arc<Link>,
}

/// What lies between the clients and the broker.
#[derive(Default)]
struct Link {
    is_cut: AtomicBool,
    clients: Mutex<Vec<TcpStream>>,
}

impl Relay {
    /// Listens for the client of this broker, `tcp://host:port`.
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
                let mut known = of_clients.clients.lock().expect("nobody panics with it");
                known.push(client.try_clone().expect("the socket is open"));
                drop(known);
                let broker = broker.clone();
                thread::spawn(move || relay(client, &broker));
            }
        });
        Relay { address, closing, link }
    }

    /// Ends all connections, and every new one until it is mended.
    pub fn cut(&self) {
        self.link.is_cut.store(true, Ordering::SeqCst);
        for client in self.link.clients.lock().expect("nobody panics with it").drain(..) {
            // It may be gone by itself.
            drop(client.shutdown(Shutdown::Both));
        }
    }

    /// Lets clients reach the broker again.
    pub fn mend(&self) {
        self.link.is_cut.store(false, Ordering::SeqCst);
    }

    /// The port where the clients are to connect.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Where the client is to connect.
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

fn relay(client: TcpStream, broker: &str) {
    let both = || Some((client.try_clone().ok()?, TcpStream::connect(broker).ok()?));
    let Some((from_client, to_broker)) = both() else { return part(client) };
    let Ok(from_broker) = to_broker.try_clone() else { return part(client) };
    for stream in [&from_client, &to_broker] {
        stream.set_nodelay(true).expect("the socket is open");
    }
    let up = thread::spawn(move || {
        copy(from_client, &to_broker);
        // Nothing more comes from the client.
        drop(to_broker.shutdown(Shutdown::Write));
    });
    copy(from_broker, &client);
    part(client);
    up.join().expect("copying does not panic");
}

/// Tells the client that this is the end, and takes what it writes until it is gone.
fn part(mut client: TcpStream) {
    drop(client.shutdown(Shutdown::Write));
    let mut buffer = [0; 4096];
    while client.read(&mut buffer).is_ok_and(|read| read > 0) {}
}

/// Copies until the source ends; what cannot be written is thrown away.
fn copy(mut from: TcpStream, mut to: &TcpStream) {
    let mut buffer = vec![0; 64 << 10];
    let mut is_open = true;
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        is_open = is_open && to.write_all(&buffer[..read]).is_ok();
    }
}
