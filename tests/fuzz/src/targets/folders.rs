//! Server state directories. An input is one file: its name on the first line, then its content.

use crate::cluster::{COORDINATOR, FrozenClock, MemoryNet, SequentialEntropy, coordinator, request, simulate, status};
use crate::{MemoryLimit, Target, file};
use rarog_api::seams::Disk;
use rarog_api::seams::memory::MemoryDisk;
use rarog_control::agent::assignment_store::AssignmentStore;
use rarog_control::agent::fake_executor::FakeExecutor;
use rarog_control::worker::standalone::Standalone;
use rarog_copies::CopyStore;
use std::sync::Arc;

const COORDINATOR_FILES: [&str; 3] = ["raft.log", "raft.meta", "raft.snapshot"];

const WORDS: &[&str] = &[
    "RFRM",
    "RAROGLG2",
    "RAROGSN2",
    "RAROGLG3",
    "RAROGSN3",
    "\n",
    "{",
    "}",
    "\"",
    "null",
    "\"crc\":",
    "\"version\":3",
    "\"kept\":\"",
    "\"node\":",
    "\"format\":",
];

/// A coordinator's directory. The other files come from the stored fixtures.
pub static COORDINATOR_FOLDER: Target = Target {
    name: "coordinator-folder",
    seeds: || COORDINATOR_FILES.iter().map(|name| named(name, &stored(name))).collect(),
    words: WORDS,
    memory: MemoryLimit { base: 64 << 20, per_byte: 64 },
    run: |input| {
        let disk = MemoryDisk::new();
        for name in &COORDINATOR_FILES {
            put(&disk, name, &stored(name));
        }
        put_input(&disk, input);
        simulate(async {
            let net = MemoryNet::default();
            // Failing to start with an error is acceptable.
            if let Ok(_coordinator) = coordinator(&net, disk).await {
                assert_eq!(status(&request(&net, COORDINATOR, b"GET /health/live", b"").await), Some(200));
            }
        });
    },
};

/// The folder of a worker.
pub static WORKER_FOLDER: Target = Target {
    name: "worker-folder",
    seeds: || {
        let disk = Arc::new(MemoryDisk::new());
        let agent_json = file("tests/stored/cluster/worker/agent.json");
        put(&disk, "agent.json", &agent_json);
        // Loading migrates the legacy file to the current layout.
        AssignmentStore::new(disk.clone()).load().expect("it can be read");
        let files = disk.list().expect("it is in memory").into_iter();
        let mut seeds: Vec<Vec<u8>> = files.map(|name| named(&name, &read(&disk, &name))).collect();
        seeds.push(named("agent.json", &agent_json));
        seeds.push(named("standalone.json", &file("tests/stored/alone/standalone.json")));
        seeds.push(named("epochs.log", b"\n5f0d2a4e 1 00000000-0000-0000-0000-000000000001/p@1#0"));
        seeds
    },
    words: WORDS,
    memory: MemoryLimit { base: 64 << 20, per_byte: 4096 },
    run: |input| {
        let disk = Arc::new(MemoryDisk::new());
        put_input(&disk, input);
        let first = AssignmentStore::new(disk.clone()).load().expect("what is damaged is set aside");
        let second = AssignmentStore::new(disk.clone()).load().expect("it can still be read");
        assert_eq!(first.orders.len(), second.orders.len(), "a second start finds what the first one has found");
        simulate(async {
            let rules = rarog::connector_kinds::rules();
            let open = Standalone::open(
                Arc::new(FakeExecutor::default()),
                disk,
                Arc::new(FrozenClock),
                Arc::new(SequentialEntropy::default()),
                4,
                CopyStore::in_memory(),
                rules,
            );
            _ = open.expect("what is damaged is set aside").all();
        });
    },
};

fn stored(name: &str) -> Vec<u8> {
    file(&format!("tests/stored/cluster/coordinator/{name}"))
}

fn named(name: &str, content: &[u8]) -> Vec<u8> {
    [name.as_bytes(), b"\n", content].concat()
}

fn read(disk: &MemoryDisk, name: &str) -> Vec<u8> {
    disk.read(name).expect("it is in memory").unwrap_or_default()
}

fn put(disk: &MemoryDisk, name: &str, content: &[u8]) {
    disk.replace(name, content).expect("it is in memory");
}

fn put_input(disk: &MemoryDisk, input: &[u8]) {
    let end = input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len());
    put(disk, &String::from_utf8_lossy(&input[..end]), input.get(end + 1..).unwrap_or_default());
}
