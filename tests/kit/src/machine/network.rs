//! The network between [machines](super::Machine): a proxy at 127.0.0.2 for each port of 127.0.0.1.
//!
//! A partition holds data back and closes nothing, as lost packets do with TCP. Processes on no machine are not affected.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};

const PROXY: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Says whether data from one machine to another is held back.
type Rule = Arc<dyn Fn(u8, u8) -> bool + Send + Sync>;

#[derive(Default)]
struct Rules {
    active: Mutex<Vec<Rule>>,
    changed: Condvar,
}

impl Rules {
    fn wait_until_open(&self, from: u8, to: u8) {
        let active = self.active.lock().expect("not poisoned");
        drop(self.changed.wait_while(active, |rules| rules.iter().any(|rule| rule(from, to))));
    }
}

#[derive(Default)]
pub struct Network {
    rules: Arc<Rules>,
    proxies: BTreeMap<u16, (Arc<AtomicBool>, JoinHandle<()>)>,
}

/// It heals when it is dropped.
pub struct Partition {
    rules: Arc<Rules>,
    rule: Rule,
}

impl Drop for Partition {
    fn drop(&mut self) {
        self.rules.active.lock().expect("not poisoned").retain(|rule| !Arc::ptr_eq(rule, &self.rule));
        self.rules.changed.notify_all();
    }
}

impl Network {
    /// Makes a port reachable. It belongs to a machine, or to 0 for a server outside of all.
    pub fn open(&mut self, port: u16, machine: u8) {
        if self.proxies.contains_key(&port) {
            return;
        }
        let listener = TcpListener::bind((PROXY, port)).expect("the port is reserved");
        let closing = Arc::new(AtomicBool::new(false));
        let is_closing = closing.clone();
        let rules = self.rules.clone();
        let accepting = thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !is_closing.load(Ordering::SeqCst)).flatten() {
                let rules = rules.clone();
                thread::spawn(move || serve(client, port, machine, &rules));
            }
        });
        self.proxies.insert(port, (closing, accepting));
    }

    /// Refuses new connections to a port, as a machine does whose process has ended.
    pub fn close(&mut self, port: u16) {
        let Some((closing, accepting)) = self.proxies.remove(&port) else { return };
        closing.store(true, Ordering::SeqCst);
        drop(TcpStream::connect((PROXY, port)));
        accepting.join().expect("accepting does not panic");
    }

    /// Holds back the data from a machine to another, wherever `is_cut` says so.
    pub fn partition(&self, is_cut: impl Fn(u8, u8) -> bool + Send + Sync + 'static) -> Partition {
        let rule: Rule = Arc::new(is_cut);
        self.rules.active.lock().expect("not poisoned").push(rule.clone());
        Partition { rules: self.rules.clone(), rule }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        while let Some(&port) = self.proxies.keys().next() {
            self.close(port);
        }
    }
}

fn serve(client: TcpStream, port: u16, server_machine: u8, rules: &Rules) {
    let Ok(IpAddr::V4(source)) = client.peer_addr().map(|address| address.ip()) else { return };
    let client_machine = source.octets()[3];
    rules.wait_until_open(client_machine, server_machine);
    let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else {
        return rules.wait_until_open(server_machine, client_machine);
    };
    thread::scope(|scope| {
        scope.spawn(|| forward(&client, &server, || rules.wait_until_open(client_machine, server_machine)));
        forward(&server, &client, || rules.wait_until_open(server_machine, client_machine));
    });
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, wait_until_open: impl Fn()) {
    drop(to.set_nodelay(true));
    let mut buffer = vec![0; 32 << 10];
    loop {
        let length = from.read(&mut buffer).unwrap_or(0);
        wait_until_open();
        if length == 0 {
            return drop(to.shutdown(Shutdown::Write));
        }
        if to.write_all(&buffer[..length]).is_err() {
            return;
        }
    }
}
