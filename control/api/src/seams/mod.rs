//! Traits through which the control plane accesses sockets, disks, object stores, clocks and randomness.
//!
//! Production uses the real implementations, and simulations run the same code with their own. Monotonic time comes
//! from `tokio::time`, which simulations also control. Invariant: only implementations of these traits open sockets or
//! files, read the wall clock or generate random numbers.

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
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// A boxed future.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// A connection.
pub type BoxStream = Box<dyn ByteStream>;

/// Accepts connections.
pub trait Listener: Send {
    /// Returns the next connection and its peer address.
    fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>>;
    /// Returns the local address as `host:port`.
    fn address(&self) -> io::Result<String>;
}

/// Sockets.
pub trait Net: Send + Sync {
    /// Connects to `host:port`, with `TCP_NODELAY` and keep-alive enabled.
    fn connect<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>>;
    /// Connects over TLS and verifies the host's certificate.
    fn connect_secure<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<BoxStream>> {
        Box::pin(async move { Err(io::Error::other(format!("{address} requires TLS, which is not available here"))) })
    }
    /// Listens on `host:port`. Port 0 selects a free port.
    fn listen<'a>(&'a self, address: &'a str) -> Pending<'a, io::Result<Box<dyn Listener>>>;
    /// The URL scheme of this process's listeners: `http` or `https`.
    fn scheme(&self) -> &'static str {
        "http"
    }
    /// The time until the first of this process's certificates expires; negative after that.
    fn certificate_seconds_left(&self) -> Option<i64> {
        None
    }
}

/// The wall clock.
pub trait Clock: Send + Sync {
    /// Unix time, ms.
    fn now_ms(&self) -> u64;
}

/// Randomness.
pub trait Entropy: Send + Sync {
    /// 64 random bits.
    fn next_u64(&self) -> u64;
}

/// The files of one directory. All calls block, and are durable on return unless documented otherwise.
pub trait Disk: Send + Sync {
    /// The directory's location, for error messages.
    fn location(&self) -> String;
    /// Reads a whole file, or returns `None` if it does not exist.
    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>>;
    /// Reads a range of a file. Returns `None` if the file or the range does not exist.
    fn read_range(&self, name: &str, range: Range<u32>) -> io::Result<Option<Vec<u8>>> {
        Ok(self.read(name)?.and_then(|bytes| Some(bytes.get(range.start as usize..range.end as usize)?.to_vec())))
    }
    /// Appends to a file, creating it if it is missing. Durable after [`Disk::sync`].
    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Makes appended data durable.
    fn sync(&self, name: &str) -> io::Result<()>;
    /// Truncates a file to `length` bytes.
    fn truncate(&self, name: &str, length: u64) -> io::Result<()>;
    /// Atomically replaces a file.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Removes a file. A missing file is not an error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Replaces several files and removes those whose content is `None`. After a power failure, each file has either
    /// its old or its new state.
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
    /// Returns whether calls block on a device and should therefore run on a blocking thread.
    fn blocks(&self) -> bool;
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
}

/// Storage shared between processes: a directory or a cloud bucket. Names are paths such as `a/b/c`, made of letters,
/// digits, `-`, `_` and `.`. Puts are atomic and durable on return, and listings include all completed puts. Every call
/// eventually completes or times out. A failed call may still have taken effect.
pub trait ObjectStore: Send + Sync {
    /// Creates or overwrites an object.
    fn put(&self, name: String, bytes: Bytes) -> Pending<'_, io::Result<()>>;
    /// Reads an object, or returns `None` if it does not exist.
    fn get(&self, name: String) -> Pending<'_, io::Result<Option<Bytes>>>;
    /// Reads a range of an object, or returns `None` if it does not exist.
    fn get_range(&self, name: String, range: Range<u32>) -> Pending<'_, io::Result<Option<Bytes>>> {
        let object = self.get(name);
        let part = move |bytes: Bytes| {
            let within = |at: u32| bytes.len().min(at as usize);
            bytes.slice(within(range.start)..within(range.end))
        };
        Box::pin(async move { Ok(object.await?.map(part)) })
    }
    /// Lists the names and sizes of the objects under `folder` recursively.
    fn list(&self, folder: String) -> Pending<'_, io::Result<Vec<(String, u64)>>>;
    /// Removes objects, ignoring missing ones.
    fn remove(&self, names: Vec<String>) -> Pending<'_, io::Result<()>>;
}

/// The I/O dependencies of a process.
#[derive(Clone)]
pub struct Seams {
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// This process's state directory.
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
}
