//! The errors of parsing and enforcing an access policy.

use super::{FILES, HOSTS, LISTEN, NONE};
use crate::host_port::UrlHost;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

/// The access policy forbids a resource. The message does not reveal whether the resource exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError {
    #[error("the file {} is not allowed on this worker: it is outside the directories listed in {FILES}", .0.display())]
    File(PathBuf),
    #[error("the file {} is not allowed on this worker: programs cannot use its keys, its state directory or /proc", .0.display())]
    PrivateFile(PathBuf),
    #[error("connecting to {}:{port} is not allowed on this worker: it is not listed in {HOSTS}", UrlHost(host))]
    Server { host: String, port: u16 },
    /// The host name resolves only to addresses outside the allowed ranges.
    #[error("{host} resolves to {ip}, which is not allowed on this worker: neither is listed in {HOSTS}")]
    Address { host: String, ip: IpAddr },
    #[error("listening on port {0} is not allowed on this worker: it is not listed in {LISTEN}")]
    Port(u16),
}

/// An entry of an allow list is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    #[error("{FILES} {}: {error}; `{NONE}` alone allows nothing", path.display())]
    Folder { path: PathBuf, error: io::Error },
    #[error(
        "{HOSTS} `{0}`: expected a host such as broker.example, *.plant.example or 10.0.0.0/8, optionally with \
         :PORT; `{NONE}` alone allows nothing"
    )]
    Host(String),
    #[error("{LISTEN} `{0}`: expected a port, or a range such as 9000-9010; `{NONE}` alone allows nothing")]
    Ports(String),
}
