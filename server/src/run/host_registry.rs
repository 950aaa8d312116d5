//! Names that the runs on one host register and see, and that disappear with their process, however it ends.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// How long to wait for a holder of the lock that hangs.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// Where the names are kept. A name consists of ASCII letters, digits, `-` and `/`.
#[derive(Clone, Debug)]
pub enum HostRegistry {
    /// Abstract Unix sockets. Unlike files, they are seen by other users, by services with a private `/tmp`, and by
    /// containers in the host's network.
    #[cfg(target_os = "linux")]
    Sockets,
    /// Locked files in this directory.
    Files(PathBuf),
}

impl HostRegistry {
    /// Returns the sockets if the system lists them, and otherwise files below `folder`.
    pub fn of_host(folder: &Path) -> HostRegistry {
        #[cfg(target_os = "linux")]
        if Path::new(sockets::LIST).exists() {
            return HostRegistry::Sockets;
        }
        HostRegistry::Files(folder.join("rarog-runs"))
    }

    /// Registers a name until the descriptor is closed. The caller holds the [lock](HostRegistry::lock).
    pub(super) fn register(&self, name: &str) -> io::Result<OwnedFd> {
        match self {
            #[cfg(target_os = "linux")]
            HostRegistry::Sockets => sockets::bind(name),
            HostRegistry::Files(folder) => {
                remove_stale_files(folder);
                let file = File::create(folder.join(name.replace('/', "+")))?;
                // A process that lists the names holds a shared lock for an instant.
                retry_while_taken(|| Ok(file.try_lock()?))?;
                Ok(file.into())
            }
        }
    }

    /// Excludes other runs until the descriptor is closed. Gives up if its holder hangs.
    pub(super) fn lock(&self) -> io::Result<OwnedFd> {
        match self {
            #[cfg(target_os = "linux")]
            HostRegistry::Sockets => retry_while_taken(sockets::lock),
            HostRegistry::Files(folder) => {
                fs::create_dir_all(folder)?;
                let directory = File::open(folder)?;
                retry_while_taken(|| Ok(directory.try_lock()?))?;
                Ok(directory.into())
            }
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        match self {
            #[cfg(target_os = "linux")]
            HostRegistry::Sockets => sockets::names(),
            HostRegistry::Files(folder) => {
                let held = files_in(folder).filter(|path| is_locked(path));
                held.filter_map(|path| Some(path.file_name()?.to_str()?.replace('+', "/"))).collect()
            }
        }
    }
}

/// Neither kind of lock can be awaited with a timeout.
fn retry_while_taken<T>(mut acquire: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let is_taken = |error: &io::Error| matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock);
    loop {
        match acquire() {
            Err(error) if is_taken(&error) && Instant::now() < deadline => thread::sleep(LOCK_RETRY_INTERVAL),
            result => return result,
        }
    }
}

fn files_in(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn remove_stale_files(folder: &Path) {
    for path in files_in(folder).filter(|path| !is_locked(path)) {
        _ = fs::remove_file(path);
    }
}

/// The names are the same in all releases, so that runs of different versions see each other.
#[cfg(target_os = "linux")]
mod sockets {
    use std::os::fd::OwnedFd;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};
    use std::{fs, io};

    pub const LIST: &str = "/proc/net/unix";
    const PREFIX: &str = "rarog-run/";

    pub fn bind(name: &str) -> io::Result<OwnedFd> {
        Ok(UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("{PREFIX}{name}"))?)?.into())
    }

    pub fn lock() -> io::Result<OwnedFd> {
        Ok(UnixListener::bind_addr(&SocketAddr::from_abstract_name(format!("{PREFIX}gate"))?)?.into())
    }

    pub fn names() -> Vec<String> {
        let sockets = fs::read(LIST).unwrap_or_default();
        let name = |line: &str| Some(line.rsplit(' ').next()?.strip_prefix('@')?.strip_prefix(PREFIX)?.to_owned());
        String::from_utf8_lossy(&sockets).lines().filter_map(name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;
    use std::sync::Barrier;

    fn registries(scratch: &Scratch) -> [HostRegistry; 2] {
        [HostRegistry::of_host(&scratch.join("host")), HostRegistry::Files(scratch.join("files"))]
    }

    /// Registers `PREFIX/NUMBER` unless a name with this prefix exists.
    fn claim(registry: &HostRegistry, prefix: &str, number: usize) -> Option<OwnedFd> {
        let _lock = registry.lock().expect("no holder hangs");
        let is_free = !registry.names().iter().any(|name| name.starts_with(prefix));
        is_free.then(|| registry.register(&format!("{prefix}/{number}")).expect("the name is new"))
    }

    #[test]
    fn name_lasts_as_long_as_its_descriptor() {
        let scratch = Scratch::new("registry-names");
        let prefix = format!("lasts-{}", std::process::id());
        for registry in registries(&scratch) {
            let first = claim(&registry, &prefix, 1).expect("it is free");
            assert!(registry.names().contains(&format!("{prefix}/1")), "{registry:?}");
            assert!(claim(&registry, &prefix, 2).is_none(), "{registry:?}");
            drop(first);
            assert!(claim(&registry, &prefix, 3).is_some(), "{registry:?}");
        }
        assert_eq!(files_in(&scratch.join("files")).count(), 1, "stale files are removed");
    }

    #[test]
    fn one_of_concurrent_claims_wins() {
        let scratch = Scratch::new("registry-claims");
        let prefix = format!("claims-{}", std::process::id());
        for registry in &registries(&scratch) {
            let start = &Barrier::new(8);
            let prefix = &prefix;
            let entries: Vec<OwnedFd> = thread::scope(|scope| {
                let contend = |number| {
                    scope.spawn(move || {
                        start.wait();
                        claim(registry, prefix, number)
                    })
                };
                let threads: Vec<_> = (0..8).map(contend).collect();
                threads.into_iter().filter_map(|thread| thread.join().expect("it does not panic")).collect()
            });
            assert_eq!(entries.len(), 1, "{registry:?}");
        }
    }
}
