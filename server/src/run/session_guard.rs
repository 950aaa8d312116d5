//! Prevents different programs with the same name on one host from sharing a broker session.
//!
//! A broker identifies a run by its name, which is the program's file name unless `--name` is given. Two programs with
//! the same file name would steal each other's session and queued messages.
//!
//! ```text
//!  rarog-run/SESSION/FILE-FILE/PID    an abstract socket for each session and each address of its broker
//!  rarog-run/gate                     a lock held while scanning for other runs, so only one of two concurrent starts wins
//! ```
//! When a broker closes a run's connection, the run checks these sockets for a later run with its name (see
//! `SuccessorCheck`).
//!
//! The sockets carry no data. Their names are visible to all users on the host, and the kernel removes them when their
//! process exits. Invariant: a run that is rejected here has not opened any connection.

use super::pipelines::NamedPlan;
use rarog_connectors::client_identity::{ClientIdentity, SuccessorCheck};
use rarog_connectors::connector::BrokerSession;
use rarog_control::server_error::ServerError;
use rarog_lang::hash::hash128;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::wiring::wire;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{process, thread};

const PREFIX: &str = "rarog-run/";
/// Timeout for resolving a broker's host name. On failure, the name itself is used.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Advertises a run's broker sessions to other processes until dropped.
#[derive(Default)]
pub struct SessionGuard {
    _sockets: Vec<UnixDatagram>,
    /// Session hashes by client id.
    sessions: BTreeMap<String, Vec<u64>>,
    /// The processes that already held sessions when this run started.
    earlier: BTreeSet<u32>,
}

impl SessionGuard {
    /// Returns a check that finds the PID of a later run holding a client id's session.
    pub fn successor(&self) -> SuccessorCheck {
        let sessions = self.sessions.clone();
        let earlier = self.earlier.clone();
        Arc::new(move |client_id| {
            let own = sessions.get(client_id)?;
            let is_later = |other: &HeldSession| other.pid != process::id() && !earlier.contains(&other.pid);
            let later = names::held().into_iter().find(|other| own.contains(&other.session) && is_later(other));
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

/// A session advertised by a run's socket.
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
    fn name(self) -> String {
        let HeldSession { session, file: ProgramFile { named, real }, pid } = self;
        format!("{PREFIX}{session:016x}/{named:016x}-{real:016x}/{pid}")
    }

    fn parse(name: &str) -> Option<HeldSession> {
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let (session, rest) = name.strip_prefix(PREFIX)?.split_once('/')?;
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
/// holds one of those sessions. Without abstract sockets, other runs cannot be detected.
pub fn hold(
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
        for BrokerSession { client_id, servers, .. } in sessions_of(pipeline, secrets) {
            for (host, port) in servers {
                let server = format!("{host}:{port}");
                let addresses = known.entry(server.clone()).or_insert_with(|| addresses(&host, port));
                let held = addresses.iter().map(|address| HeldSession {
                    session: hash(&format!("{client_id} {address}")),
                    file,
                    pid: process::id(),
                });
                let held = held.inspect(|held| of_clients.entry(client_id.clone()).or_default().push(held.session));
                sessions.extend(held.map(|held| (held, server.clone(), &pipeline.name)));
            }
        }
    }
    if sessions.is_empty() {
        return Ok(SessionGuard::default());
    }
    let _gate = names::gate();
    let others = names::held();
    for (own, server, name) in &sessions {
        let is_rival = |other: &&HeldSession| other.session == own.session && !other.file.is(own.file);
        if let Some(other) = others.iter().filter(|_| is_default).find(is_rival) {
            let hint = match pipelines {
                [_] => "give this one a different name with --name",
                _ => "rename this one, or run it separately with --name",
            };
            let message = format!(
                "process {} runs another program named {name}, and at {server} they would take each other's messages; {hint}",
                other.pid
            );
            return Err(ServerError::TakenOver(secrets.redact_text(&message)));
        }
    }
    let own: BTreeSet<String> = sessions.iter().map(|(own, ..)| own.name()).collect();
    Ok(SessionGuard {
        _sockets: own.iter().filter_map(|name| names::hold(name).ok()).collect(),
        sessions: of_clients,
        earlier: others.iter().map(|other| other.pid).collect(),
    })
}

/// Returns a program's broker sessions. Connector errors are reported later, when the connectors are opened.
fn sessions_of(pipeline: &NamedPlan, secrets: &Secrets) -> Vec<BrokerSession> {
    let Ok(wiring) = wire(&ClientIdentity::of_run(&pipeline.name), secrets, &pipeline.plan) else { return Vec::new() };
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

/// Abstract Unix sockets.
#[cfg(target_os = "linux")]
mod names {
    use super::{HeldSession, PREFIX, UnixDatagram};
    use std::fs;
    use std::io::{self, Read};
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
    use std::time::{Duration, Instant};

    /// Timeout for acquiring the gate.
    const GATE_TIMEOUT: Duration = Duration::from_secs(5);

    /// Binds a name for the lifetime of the socket.
    pub fn hold(name: &str) -> io::Result<UnixDatagram> {
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
    }

    /// Acquires the lock that serializes scans, giving up if its holder hangs.
    pub fn gate() -> Option<UnixListener> {
        let name = SocketAddr::from_abstract_name(format!("{PREFIX}gate")).ok()?;
        let deadline = Instant::now() + GATE_TIMEOUT;
        loop {
            match UnixListener::bind_addr(&name) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                bound => return bound.ok(),
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return None;
            }
            // The holder never responds, so the read returns when it releases the lock.
            if let Ok(mut holder) = UnixStream::connect_addr(&name) {
                holder.set_read_timeout(Some(left)).ok()?;
                _ = holder.read(&mut [0]);
            }
        }
    }

    /// Lists the sessions held by all runs on this host.
    pub fn held() -> Vec<HeldSession> {
        let sockets = fs::read("/proc/net/unix").unwrap_or_default();
        let sockets = String::from_utf8_lossy(&sockets);
        let names = sockets.lines().filter_map(|line| line.rsplit(' ').next()?.strip_prefix('@'));
        names.filter_map(HeldSession::parse).collect()
    }
}

#[cfg(not(target_os = "linux"))]
mod names {
    use super::{HeldSession, UnixDatagram};
    use std::io;

    pub fn hold(_name: &str) -> io::Result<UnixDatagram> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn gate() -> Option<()> {
        None
    }

    pub fn held() -> Vec<HeldSession> {
        Vec::new()
    }
}
