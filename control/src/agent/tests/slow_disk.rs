//! Tests a worker with a slow disk.

use super::fake_coordinator::{Pipes, until};
use super::{A, start_on};
use crate::agent::test_order::order;
use parking_lot::Mutex;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{Disk, Seams};
use rarog_api::wire::{ToAgent, ToCoordinator};
use rarog_model::state::Phase;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};

/// A disk whose writes block until it is released.
struct HeldDisk {
    disk: MemoryDisk,
    /// Blocks until the sender is dropped. Nothing is ever sent.
    held: Mutex<Receiver<()>>,
    writes: AtomicUsize,
}

impl Disk for HeldDisk {
    fn location(&self) -> String {
        self.disk.location()
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.disk.read(name)
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk.append(name, bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.disk.sync(name)
    }

    fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        self.disk.truncate(name, length)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk.replace(name, bytes)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn replace_all(&self, files: Vec<(String, Option<Vec<u8>>)>) -> io::Result<()> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        assert!(matches!(self.held.lock().recv(), Err(std::sync::mpsc::RecvError)), "nothing is sent");
        self.disk.replace_all(files)
    }

    fn blocks(&self) -> bool {
        true
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_disk_batches_writes_and_does_not_block_pings() {
    const PIPELINES: usize = 200;
    let pipes = Pipes::new();
    let (hold, held) = channel();
    let coordinator = pipes.coordinator(A);
    let disk = Arc::new(HeldDisk { disk: MemoryDisk::new(), held: Mutex::new(held), writes: AtomicUsize::new(0) });
    let (agent, _) = start_on(Seams { disk: disk.clone(), ..pipes.seams() }, &[A]);
    until("it is there", || coordinator.sockets() > 0).await;
    for number in 0..PIPELINES {
        coordinator.broadcast(ToAgent::Install(Box::new(order(&format!("p{number}"), 1))));
    }
    let number = u64::MAX;
    coordinator.broadcast(ToAgent::Ping { number, is_brief: false });
    until("it answers", || {
        coordinator.has_received(|frame| matches!(frame, ToCoordinator::Pong { number: it, .. } if *it == number))
    })
    .await;
    until("it writes", || disk.writes.load(Ordering::Relaxed) > 0).await;
    assert!(
        agent.placed().iter().all(|placed| placed.phase != Phase::Running),
        "assignments are persisted before they show as running"
    );
    drop(hold);
    let runs = || agent.placed().iter().filter(|placed| placed.phase == Phase::Running).count();
    until("all run", || runs() == PIPELINES).await;
    let writes = disk.writes.load(Ordering::Relaxed);
    assert!(writes < 10, "{writes}");
}
