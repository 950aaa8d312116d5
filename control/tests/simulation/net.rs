//! The seams of a simulated host: turmoil's sockets and time, a disk that survives crashes, randomness from a seed.

use parking_lot::Mutex;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{BoxStream, Clock, Entropy, Listener, Net, Pending, Seams};
use rarog_testkit::Random;
use std::io;
use std::sync::Arc;
use turmoil::net::{TcpListener, TcpStream};

/// A host's seams. Its disk and RNG state survive crashes.
#[derive(Clone)]
pub struct Host {
    pub disk: Arc<MemoryDisk>,
    entropy: Arc<Seeded>,
}

impl Host {
    pub fn new(seed: u64) -> Host {
        Host { disk: Arc::default(), entropy: Arc::new(Seeded::new(seed)) }
    }

    pub fn seams(&self) -> Seams {
        let disk = self.disk.clone();
        let entropy = self.entropy.clone();
        Seams { net: Arc::new(SimulatedNet), disk, clock: Arc::new(SimulatedClock), entropy }
    }
}

struct SimulatedNet;

impl Net for SimulatedNet {
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await?) as BoxStream) })
    }

    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(Acceptor(TcpListener::bind(address).await?)) as Box<dyn Listener>) })
    }
}

struct Acceptor(TcpListener);

impl Listener for Acceptor {
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxStream, peer.to_string()))
        })
    }

    fn address(&self) -> io::Result<String> {
        Ok(self.0.local_addr()?.to_string())
    }
}

struct SimulatedClock;

impl Clock for SimulatedClock {
    fn now_ms(&self) -> u64 {
        turmoil::since_epoch().expect("hosts run in a simulation").as_millis() as u64
    }
}

pub struct Seeded(Mutex<Random>);

impl Seeded {
    pub fn new(seed: u64) -> Seeded {
        Seeded(Mutex::new(Random(seed)))
    }

    pub fn below(&self, limit: u64) -> u64 {
        self.next_u64() % limit
    }
}

impl Entropy for Seeded {
    fn next_u64(&self) -> u64 {
        self.0.lock().next_u64()
    }
}
