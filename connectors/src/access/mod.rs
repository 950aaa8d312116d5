//! The access policy: which files, servers and ports untrusted programs may use.
//!
//! ```text
//!  --allow-files, --allow-hosts, --allow-listen ──> AccessPolicy ── check ──> Ok or AccessError
//!  a planned source or sink ───── resources() ───────────────────────^
//! ```
//! An omitted list allows everything but the worker's own files. Invariant: the policy checks resolved paths and addresses, unless a host name is
//! itself listed.

mod error;
mod folders;
mod hosts;

pub use error::{AccessError, PolicyError};
pub use hosts::AddressLimit;

use folders::resolved;
use hosts::AllowedHost;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The worker options, as named in error messages.
const FILES: &str = "--allow-files";
const HOSTS: &str = "--allow-hosts";
const LISTEN: &str = "--allow-listen";
/// As the only entry of a list, allows nothing.
const NONE: &str = "none";
/// On Linux, these are links into `/proc`.
const STANDARD_STREAMS: [&str; 3] = ["/dev/stdin", "/dev/stdout", "/dev/stderr"];

/// A resource that a source or sink uses.
#[derive(Debug)]
pub enum Resource<'r> {
    /// A file that is read or written.
    File(&'r Path),
    /// The certificates that a client presents: a file, or their text.
    Certificates(&'r Path),
    /// Files whose names are only known later.
    Files {
        /// The directory that contains them, at any depth.
        within: &'r Path,
        /// Set by [`AccessPolicy::check`] to the policy against which each must be checked.
        policy: &'r mut AccessPolicy,
    },
    /// A server to connect to.
    Server {
        /// The host name or IP address.
        host: &'r str,
        port: u16,
        /// Set by [`AccessPolicy::check`] to the addresses that the host may resolve to.
        limit: &'r mut AddressLimit,
    },
    /// Servers that a cluster names later. [`AccessPolicy::check`] sets the policy against which each must be checked.
    AdvertisedServers(&'r mut AccessPolicy),
    /// A port to listen on.
    Port(u16),
}

/// The files, servers and ports that programs may use. The default allows everything.
#[derive(Clone, Debug, Default)]
pub struct AccessPolicy {
    /// The allowed directories, canonicalized.
    folders: Option<Vec<PathBuf>>,
    /// Files and directories that are never allowed. They are resolved at each check, because a renewal may retarget a link.
    private: Vec<PathBuf>,
    hosts: Option<Vec<AllowedHost>>,
    ports: Option<Vec<RangeInclusive<u16>>>,
}

impl AccessPolicy {
    /// Parses the lists of `--allow-files`, `--allow-hosts` and `--allow-listen`.
    pub fn new(files: &[PathBuf], hosts: &[String], listen: &[String]) -> Result<AccessPolicy, PolicyError> {
        let folder = |folder: &PathBuf| {
            let found = folder.canonicalize().and_then(|found| found.read_dir().map(|_| found));
            found.map_err(|error| PolicyError::Folder { path: folder.clone(), error })
        };
        Ok(AccessPolicy {
            folders: list(files, folder)?,
            private: Vec::new(),
            hosts: list(hosts, |text| text.parse())?,
            ports: list(listen, |text| ports(text))?,
        })
    }

    /// Forbids these files and directories, and `/proc`, which has the environment and memory of the process.
    pub fn with_private(self, paths: impl IntoIterator<Item = PathBuf>) -> AccessPolicy {
        AccessPolicy { private: paths.into_iter().chain(["/proc".into()]).collect(), ..self }
    }

    fn check_file(&self, path: &Path) -> Result<(), AccessError> {
        if self.folders.is_none() && self.private.is_empty() {
            return Ok(());
        }
        let place = resolved(path);
        let is_allowed = |folders: &Vec<PathBuf>| {
            place.as_ref().is_ok_and(|place| folders.iter().any(|folder| place.starts_with(folder)))
        };
        if !self.folders.as_ref().is_none_or(is_allowed) {
            return Err(AccessError::File(path.to_owned()));
        }
        let place = place.as_deref().unwrap_or(path);
        let is_private =
            self.private.iter().any(|private| place.starts_with(resolved(private).as_ref().unwrap_or(private)));
        if is_private && !STANDARD_STREAMS.map(Path::new).contains(&path) {
            return Err(AccessError::PrivateFile(path.to_owned()));
        }
        Ok(())
    }

    /// Returns the unrestricted kinds of resources, each with the option that restricts it.
    pub fn unlimited(&self) -> Vec<(&'static str, &'static str)> {
        let all = [
            (self.folders.is_none(), ("files", FILES)),
            (self.hosts.is_none(), ("servers", HOSTS)),
            (self.ports.is_none(), ("ports", LISTEN)),
        ];
        all.into_iter().filter_map(|(is_unlimited, what)| is_unlimited.then_some(what)).collect()
    }

    /// Checks whether a server may be reached at one of its addresses.
    pub(crate) fn check_address(&self, host: &str, address: SocketAddr) -> Result<(), AccessError> {
        let mut limit = AddressLimit::default();
        self.check(Resource::Server { host, port: address.port(), limit: &mut limit })?;
        limit.filter(host, vec![address]).map(drop)
    }

    /// Checks whether a resource may be used.
    pub fn check(&self, resource: Resource<'_>) -> Result<(), AccessError> {
        match resource {
            Resource::Certificates(path) if inline_pem(path).is_some() => Ok(()),
            Resource::File(path) | Resource::Certificates(path) => self.check_file(path),
            Resource::Files { within, policy } => {
                *policy = self.clone();
                self.check(Resource::File(within))
            }
            Resource::Server { host, port, limit } => {
                let Some(hosts) = &self.hosts else { return Ok(()) };
                let refusal = || AccessError::Server { host: host.to_owned(), port };
                *limit = hosts::limit_of(hosts, host, port).ok_or_else(refusal)?;
                Ok(())
            }
            Resource::AdvertisedServers(policy) => {
                *policy = self.clone();
                Ok(())
            }
            Resource::Port(port) => {
                let is_among = |ports: &Vec<RangeInclusive<u16>>| ports.iter().any(|range| range.contains(&port));
                self.ports.as_ref().is_none_or(is_among).then_some(()).ok_or(AccessError::Port(port))
            }
        }
    }
}

/// Parses the entries of an option. Returns `None` if the option is absent.
fn list<G: AsRef<OsStr>, A>(
    given: &[G],
    read: impl Fn(&G) -> Result<A, PolicyError>,
) -> Result<Option<Vec<A>>, PolicyError> {
    match given {
        [] => Ok(None),
        [only] if only.as_ref() == NONE => Ok(Some(Vec::new())),
        all => all.iter().map(read).collect::<Result<_, _>>().map(Some),
    }
}

/// Parses `8080` or `9000-9010`.
fn ports(text: &str) -> Result<RangeInclusive<u16>, PolicyError> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(first..=last),
        _ => Err(PolicyError::Ports(text.to_owned())),
    }
}

const PEM_START: &str = "-----BEGIN ";

/// Returns the text if a file parameter holds PEM text instead of a path, as it does when it comes from a secret.
pub(crate) fn inline_pem(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| text.contains(PEM_START))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn omitted_lists_allow_all_and_are_reported() {
        let policy = AccessPolicy::default();
        assert_eq!(policy.unlimited(), [("files", FILES), ("servers", HOSTS), ("ports", LISTEN)]);
        let mut limit = AddressLimit::default();
        for resource in [
            Resource::File(Path::new("/etc/passwd")),
            Resource::Server { host: "h", port: 1, limit: &mut limit },
            Resource::Port(80),
        ] {
            assert_eq!(policy.check(resource), Ok(()));
        }
        assert_eq!(limit, AddressLimit::default());
        let policy = AccessPolicy::new(&[], &texts(&["h"]), &[]).expect("it can be read");
        assert_eq!(policy.unlimited(), [("files", FILES), ("ports", LISTEN)]);
    }

    #[test]
    fn none_allows_nothing() {
        let none = texts(&[NONE]);
        let policy = AccessPolicy::new(&[NONE.into()], &none, &none).expect("it can be read");
        assert!(policy.unlimited().is_empty());
        let limit = &mut AddressLimit::default();
        for (resource, option) in [
            (Resource::File(Path::new("a")), FILES),
            (Resource::Server { host: "::1", port: 1, limit }, HOSTS),
            (Resource::Port(80), LISTEN),
        ] {
            let refusal = policy.check(resource).expect_err("nothing is allowed").to_string();
            assert!(refusal.contains(option), "{refusal}");
        }
    }

    #[test]
    fn ports_are_listed_with_ranges() {
        let policy = AccessPolicy::new(&[], &[], &texts(&["80", "9000-9010"])).expect("they can be read");
        let allowed = [79, 80, 8999, 9000, 9010, 9011].map(|port| policy.check(Resource::Port(port)).is_ok());
        assert_eq!(allowed, [false, true, false, true, true, false]);
    }

    #[test]
    fn parse_errors_name_the_option() {
        for (files, hosts, listen, option) in [
            (&["/no/such/folder"][..], &[][..], &[][..], FILES),
            (&[""], &[], &[], FILES),
            (&["/dev/null"], &[], &[], FILES),
            (&[], &["mqtt://h"], &[], HOSTS),
            (&[], &[""], &[], HOSTS),
            (&[], &[], &[""], LISTEN),
            (&[], &[], &["0"], LISTEN),
            (&[], &[], &["9-8"], LISTEN),
            (&[], &[], &["80", NONE], LISTEN),
        ] {
            let files: Vec<PathBuf> = files.iter().map(PathBuf::from).collect();
            let error = AccessPolicy::new(&files, &texts(hosts), &texts(listen)).expect_err(option).to_string();
            assert!(error.starts_with(&format!("{option} ")), "{error}");
        }
    }
}
