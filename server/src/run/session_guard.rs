//! Prevents different programs with the same name on one host from sharing a broker session.
//!
//! A broker identifies a run by its name, which is the program's file name unless `--name` is given. Two programs with
//! the same file name would steal each other's session and queued messages.
//!
//! Each run registers `SESSION/FILE-FILE/PID` for each session and each address of its broker (see [`HostRegistry`]). When
//! a broker closes a run's connection, the run looks there for a later run with its name (see `SuccessorCheck`).
//!
//! Invariant: a run that is rejected here has not opened any connection.

use super::host_registry::HostRegistry;
use super::pipelines::NamedPlan;
use rarog_api::server_error::ServerError;
use rarog_connectors::client_identity::{ClientIdentity, SuccessorCheck};
use rarog_connectors::connector::BrokerSession;
use rarog_lang::hash::hash128;
use rarog_lang::plan::Plan;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::wire;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{process, thread};

/// Timeout for resolving a broker's host name. On failure, the name itself is used.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Advertises a run's broker sessions to other processes until dropped.
pub struct SessionGuard {
    registry: HostRegistry,
    _entries: Vec<OwnedFd>,
    /// Session hashes by client id.
    sessions: BTreeMap<String, Vec<u64>>,
    /// The processes that already held sessions when this run started.
    earlier: BTreeSet<u32>,
}

impl SessionGuard {
    /// Returns a check that finds the PID of a later run holding a client id's session.
    pub fn successor(&self) -> SuccessorCheck {
        let registry = self.registry.clone();
        let sessions = self.sessions.clone();
        let earlier = self.earlier.clone();
        Arc::new(move |client_id| {
            let own = sessions.get(client_id)?;
            let is_later = |other: &HeldSession| other.pid != process::id() && !earlier.contains(&other.pid);
            let later =
                HeldSession::all(&registry).into_iter().find(|other| own.contains(&other.session) && is_later(other));
            later.map(|other| other.pid)
        })
    }
}

/// Identifies a program by both its given path and its canonical path.
///
/// A symlink retargeted to a new version counts as the same program, and so does one file reached through different
/// links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProgramFile {
    named: u64,
    real: u64,
}

/// A session that a run has registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeldSession {
    session: u64,
    file: ProgramFile,
    pid: u32,
}

impl ProgramFile {
    /// A program that is not a file, such as standard input, is identified by its content.
    fn of(program: &Path, pipeline: &NamedPlan) -> ProgramFile {
        let real = program.canonicalize().ok().filter(|path| path.is_file());
        let named = std::path::absolute(program).unwrap_or_else(|_| program.into());
        let Some(real) = real else {
            let content = hash(&format!("{:?}", pipeline.plan));
            return ProgramFile { named: content, real: content };
        };
        ProgramFile { named: hash(&named.to_string_lossy()), real: hash(&real.to_string_lossy()) }
    }

    fn is(self, other: ProgramFile) -> bool {
        self.named == other.named || self.real == other.real
    }
}

impl HeldSession {
    fn all(registry: &HostRegistry) -> Vec<HeldSession> {
        registry.names().iter().filter_map(|name| HeldSession::parse(name)).collect()
    }

    fn name(self) -> String {
        let HeldSession { session, file: ProgramFile { named, real }, pid } = self;
        format!("{session:016x}/{named:016x}-{real:016x}/{pid}")
    }

    fn parse(name: &str) -> Option<HeldSession> {
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let (session, rest) = name.split_once('/')?;
        let (file, pid) = rest.split_once('/')?;
        let (named, real) = file.split_once('-')?;
        let file = ProgramFile { named: hex(named)?, real: hex(real)? };
        Some(HeldSession { session: hex(session)?, file, pid: pid.parse().ok()? })
    }
}

fn hash(text: &str) -> u64 {
    hash128(text.as_bytes()).0
}

/// Advertises the pipelines' broker sessions. If they use their default names, fails when a different program already
/// holds one of those sessions.
pub fn hold(
    registry: HostRegistry,
    programs: &[PathBuf],
    pipelines: &[NamedPlan],
    secrets: &Secrets,
    is_default: bool,
) -> Result<SessionGuard, ServerError> {
    let mut sessions = Vec::new();
    let mut known = BTreeMap::new();
    let mut of_clients = BTreeMap::<_, Vec<u64>>::new();
    for (program, pipeline) in programs.iter().zip(pipelines) {
        let file = ProgramFile::of(program, pipeline);
        for BrokerSession { client_id, servers, .. } in sessions_of(&pipeline.name, &pipeline.plan, secrets) {
            for (host, port) in servers {
                let server = format!("{host}:{port}");
                let addresses = known.entry(server.clone()).or_insert_with(|| addresses(&host, port));
                let held = addresses.iter().map(|address| HeldSession {
                    session: hash(&format!("{client_id} {address}")),
                    file,
                    pid: process::id(),
                });
                let held = held.inspect(|held| of_clients.entry(client_id.clone()).or_default().push(held.session));
                sessions.extend(held.map(|held| (held, server.clone(), client_id.clone(), pipeline)));
            }
        }
    }
    if sessions.is_empty() {
        return Ok(SessionGuard { registry, _entries: Vec::new(), sessions: of_clients, earlier: BTreeSet::new() });
    }
    // Of two concurrent starts, only one may find the sessions free.
    let _lock = registry.lock();
    let others = HeldSession::all(&registry);
    for (own, server, client_id, NamedPlan { name, plan, .. }) in &sessions {
        let is_rival = |other: &&HeldSession| other.session == own.session && !other.file.is(own.file);
        if is_default && let Some(other) = others.iter().find(is_rival) {
            let renamed = sessions_of(&format!("{name}-renamed"), plan, secrets);
            let (shared, hint) = if renamed.iter().any(|session| session.client_id == *client_id) {
                (format!("with the session {client_id}"), "give this one a different session in its connector")
            } else if pipelines.len() == 1 {
                (format!("named {name}"), "give this one a different name with --name")
            } else {
                (format!("named {name}"), "rename this one, or run it separately with --name")
            };
            let message = format!(
                "process {} runs another program {shared}, and at {server} they would take each other's messages; {hint}",
                other.pid
            );
            return Err(ServerError::TakenOver(secrets.redact_text(&message)));
        }
    }
    let own: BTreeSet<String> = sessions.iter().map(|(own, ..)| own.name()).collect();
    Ok(SessionGuard {
        _entries: own.iter().filter_map(|name| registry.register(name).ok()).collect(),
        registry,
        sessions: of_clients,
        earlier: others.iter().map(|other| other.pid).collect(),
    })
}

/// Returns a program's broker sessions. Connector errors are reported later, when the connectors are opened.
fn sessions_of(name: &str, plan: &Plan, secrets: &Secrets) -> Vec<BrokerSession> {
    let Ok(wiring) = wire(&ClientIdentity::of_run(name), secrets, plan) else { return Vec::new() };
    let sources = wiring.sources.iter().filter_map(|end| end.setup.session());
    let sinks = wiring.sinks.iter().flat_map(|end| end.setup.sessions());
    sources.chain(sinks).collect()
}

/// Resolves a server to the addresses that identify it. All loopback addresses are treated as one.
fn addresses(host: &str, port: u16) -> BTreeSet<String> {
    let (found, answer) = channel();
    let name = host.to_owned();
    // The thread exits when the resolver times out.
    let started = thread::Builder::new().name("look-up".into()).spawn(move || {
        let addresses = (&*name, port).to_socket_addrs().map(Iterator::collect::<Vec<_>>);
        // The caller may have timed out.
        _ = found.send(addresses.unwrap_or_default());
    });
    let found = started.ok().and_then(|_| answer.recv_timeout(RESOLVE_TIMEOUT).ok()).unwrap_or_default();
    if found.is_empty() {
        return BTreeSet::from([format!("{}:{port}", host.to_ascii_lowercase())]);
    }
    let of = |ip: IpAddr| if ip.to_canonical().is_loopback() { "here".into() } else { ip.to_string() };
    found.iter().map(|address| format!("{} {port}", of(address.ip()))).collect()
}
