//! The outside world: sockets, disks, object stores, clocks, randomness. All that the control plane uses of them goes through here.
//!
//! A process has the real ones; a simulation puts in its own, and the very same code runs in it. Monotonic time is
//! `tokio::time`, which a simulation controls as well. Invariant: beside the implementations of these traits nothing in the crate opens a
//! socket or a file, asks for the time of day, or draws a random number.

mod dial;
mod folder_disk;
pub mod memory;
pub mod memory_objects;
pub mod private;
pub mod real;
pub mod tls;

use bytes::Bytes;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// A future without a name.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Bytes both ways.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// A connection.
pub type BoxStream = Box<dyn ByteStream>;

/// Takes connections.
pub trait Listener: Send {
    /// The next connection, and where it comes from.
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>>;
    /// Where it listens: `host:port`.
    fn address(&self) -> io::Result<String>;
}

/// Sockets.
pub trait Net: Send + Sync {
    /// Connects to `host:port`; no delay, keep-alive on.
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>>;
    /// The same over TLS, with whoever can prove to be that host.
    fn connect_secure<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move { Err(io::Error::other(format!("{address} requires TLS, which is not available here"))) })
    }
    /// Listens on `host:port`; port 0: any.
    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>>;
    /// What URLs of our own listeners begin with: `http` or `https`.
    fn scheme(&self) -> &'static str {
        "http"
    }
}

/// The time of day.
pub trait Clock: Send + Sync {
    /// Unix time, ms.
    fn now_ms(&self) -> u64;
}

/// Randomness.
pub trait Entropy: Send + Sync {
    /// 64 random bits.
    fn next_u64(&self) -> u64;
}

/// Files of one folder. All calls block and are durable when they return, except where it says otherwise.
pub trait Disk: Send + Sync {
    /// Where it is, for messages.
    fn place(&self) -> String;
    /// The whole content; `None`: there is no such file.
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// Adds bytes at the end of a file, which is made if it is missing. Durable after [`Disk::sync`].
    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Makes what was appended durable.
    fn sync(&self, name: &str) -> io::Result<()>;
    /// Cuts a file to this length.
    fn truncate(&self, name: &str, length: u64) -> io::Result<()>;
    /// Puts a file in place of another one, at once and as a whole.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Removes a file; one that is missing is no error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Does that with several files, and removes those without content. After a power cut each of them is as it was or as it was to be.
    fn replace_all(&self, files: Vec<(String, Option<Vec<u8>>)>) -> io::Result<()> {
        files.iter().try_for_each(|(name, content)| match content {
            Some(bytes) => self.replace(name, bytes),
            None => self.remove(name),
        })
    }
    /// Tests whether files can be written; returns the reason if not.
    fn problem(&self) -> Option<String> {
        None
    }
    /// Do calls wait for a device? Then they are for threads that nobody else needs meanwhile.
    fn blocks(&self) -> bool;
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
}

/// Objects that several processes share: a folder, or a bucket in a cloud. Names are paths such as `a/b/c`, of letters, digits, `-`, `_`
/// and `.`. An object is there as a whole or not at all, and durable when a call has put it. Whoever lists objects sees all that were put
/// before. Every call ends by itself after a while; one that fails may have done its work all the same.
pub trait ObjectStore: Send + Sync {
    /// Puts an object in place of any other of that name.
    fn put(&self, name: String, bytes: Bytes) -> Pending<'_, io::Result<()>>;
    /// An object; `None`: there is none of that name.
    fn get(&self, name: String) -> Pending<'_, io::Result<Option<Bytes>>>;
    /// The names of all objects in a folder and the folders in it.
    fn list(&self, folder: String) -> Pending<'_, io::Result<Vec<String>>>;
    /// Removes objects; those that are missing are no error.
    fn remove(&self, names: Vec<String>) -> Pending<'_, io::Result<()>>;
}

/// What a process has to itself or needs to reach others.
#[derive(Clone)]
pub struct Seams {
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// The folder of this process's state.
    pub disk: Arc<dyn Disk>,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
}
