//! An in-memory object store for tests and simulations. It can simulate outages, latency and lost responses.
//!
//! Invariant: the [`ObjectStore`] contract holds even while faults are injected.

use crate::seams::{ObjectStore, Pending};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::sleep;

/// The injected fault mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreCondition {
    /// Requests succeed.
    #[default]
    Healthy,
    /// Requests fail as unreachable and have no effect.
    Unreachable,
    /// Requests take effect, but their responses are lost.
    DropsResponses,
}

#[derive(Default)]
pub struct MemoryObjects {
    objects: Mutex<BTreeMap<String, Bytes>>,
    fault: Mutex<(StoreCondition, Duration)>,
}

impl MemoryObjects {
    /// Sets the fault mode and the one-way latency.
    pub fn set_condition(&self, condition: StoreCondition, delay: Duration) {
        *self.fault.lock() = (condition, delay);
    }

    /// The names of all objects.
    pub fn names(&self) -> Vec<String> {
        self.objects.lock().keys().cloned().collect()
    }

    /// Modifies or removes an object directly, bypassing the store's interface.
    pub fn tamper(&self, name: &str, bytes: Option<Bytes>) {
        let mut objects = self.objects.lock();
        match bytes {
            Some(bytes) => _ = objects.insert(name.to_owned(), bytes),
            None => _ = objects.remove(name),
        }
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T + Send + 'a,
    ) -> Pending<'a, io::Result<T>> {
        Box::pin(async move {
            let (condition, delay) = *self.fault.lock();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if condition == StoreCondition::Unreachable {
                return Err(io::Error::new(io::ErrorKind::NotConnected, "it is away"));
            }
            let done = work(&mut self.objects.lock());
            if !delay.is_zero() {
                sleep(delay).await;
            }
            match condition {
                StoreCondition::DropsResponses => Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")),
                _ => Ok(done),
            }
        })
    }
}

impl ObjectStore for MemoryObjects {
    fn put(&self, name: String, bytes: Bytes) -> Pending<'_, io::Result<()>> {
        self.call(move |objects| _ = objects.insert(name, bytes))
    }

    fn get(&self, name: String) -> Pending<'_, io::Result<Option<Bytes>>> {
        self.call(move |objects| objects.get(&name).cloned())
    }

    fn list(&self, folder: String) -> Pending<'_, io::Result<Vec<(String, u64)>>> {
        let folder = format!("{folder}/");
        self.call(move |objects| {
            objects
                .iter()
                .filter(|(name, _)| name.starts_with(&folder))
                .map(|(name, bytes)| (name.clone(), bytes.len() as u64))
                .collect()
        })
    }

    fn remove(&self, names: Vec<String>) -> Pending<'_, io::Result<()>> {
        self.call(move |objects| {
            for name in &names {
                objects.remove(name);
            }
        })
    }
}
