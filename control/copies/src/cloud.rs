//! Opens the object stores of `--checkpoint-store` from their URLs.
//!
//! Credentials and endpoints come from each cloud's standard environment variables. The caller supplies the HTTP
//! transport. Invariant: credentials never appear in errors, logs or store names.

use crate::object_stores::ObjectStores;
use crate::objects::ObjectCopies;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::HttpConnector;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{BackoffConfig, ObjectStoreExt, ObjectStoreScheme, RetryConfig};
use rarog_api::seams::{Entropy, ObjectStore, Pending};
use rarog_api::server_error::ServerError;
use rarog_model::ids::WorkerId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// The store name that selects the workers' disks.
const WORKERS: &str = "workers";

/// Timeout for one request. It must allow transferring a 4 MiB segment.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Timeout for one call, including retries.
const CALL_LIMIT: Duration = Duration::from_secs(20);

/// Maximum retries per request. Callers retry as well.
const MAX_RETRIES: usize = 2;

/// The default of `--checkpoint-store-interval` for stores that charge for each request.
const CLOUD_INTERVAL: Duration = Duration::from_millis(500);

/// Opens the stores. New checkpoints go to the first, and the others may hold older ones.
pub fn open<C: HttpConnector + Clone>(
    urls: &[String],
    interval: Option<Duration>,
    entropy: &Arc<dyn Entropy>,
    connector: impl FnOnce() -> Result<C, ServerError>,
) -> Result<ObjectStores, ServerError> {
    let mut stores = ObjectStores { min_interval: interval.unwrap_or_default(), ..ObjectStores::default() };
    if urls.is_empty() {
        return Ok(stores);
    }
    let connector = connector()?;
    for (index, url) in urls.iter().enumerate().filter(|(_, url)| *url != WORKERS) {
        let invalid = |reason: String| ServerError::invalid(format!("--checkpoint-store: {reason}"));
        let address = StoreAddress::parse(url).map_err(invalid)?;
        let store = address
            .open(&connector)
            .map_err(|error| error.labelled(&format!("--checkpoint-store: {}: ", address.name)))?;
        let copies = ObjectCopies::new(WorkerId::new(&address.name), Arc::new(store), entropy.clone());
        if index == 0 && address.scheme != ObjectStoreScheme::Local {
            stores.min_interval = interval.unwrap_or(CLOUD_INTERVAL);
        }
        match index {
            0 => stores.target = Some(copies),
            _ => stores.former.push(copies),
        }
    }
    Ok(stores)
}

/// A parsed store URL.
struct StoreAddress {
    url: Url,
    scheme: ObjectStoreScheme,
    /// The prefix of all object names.
    prefix: ObjectPath,
    /// The URL for display.
    name: String,
}

impl StoreAddress {
    fn parse(text: &str) -> Result<StoreAddress, String> {
        let examples = "expected a URL such as file:///srv/checkpoints or s3://bucket/folder";
        let url = Url::parse(text).map_err(|error| format!("{examples} ({error})"))?;
        let has_key = url.password().is_some() || url.query().is_some();
        if has_key {
            // Store names are visible to all viewers of the cluster.
            return Err("credentials do not belong in the URL: set them in the environment, as for other tools".into());
        }
        let (scheme, prefix) = ObjectStoreScheme::parse(&url).map_err(|_| format!("{text}: {examples}"))?;
        Ok(StoreAddress { name: text.trim_end_matches('/').to_owned(), url, scheme, prefix })
    }

    fn open(&self, connector: &(impl HttpConnector + Clone)) -> Result<OpenStore, ServerError> {
        let url = self.url.as_str();
        let connector = connector.clone();
        let open =
            |store: Arc<dyn object_store::ObjectStore>| OpenStore { store, prefix: self.prefix.clone(), folder: None };
        let cloud = match &self.scheme {
            ObjectStoreScheme::Local => return self.open_folder(),
            ObjectStoreScheme::AmazonS3 => {
                let builder = AmazonS3Builder::from_env().with_url(url).with_http_connector(connector);
                builder.with_retry(retry_config()).build().map(|store| open(Arc::new(store)))
            }
            ObjectStoreScheme::GoogleCloudStorage => {
                let builder = GoogleCloudStorageBuilder::from_env().with_url(url).with_http_connector(connector);
                builder.with_retry(retry_config()).build().map(|store| open(Arc::new(store)))
            }
            ObjectStoreScheme::MicrosoftAzure => {
                let builder = MicrosoftAzureBuilder::from_env().with_url(url).with_http_connector(connector);
                builder.with_retry(retry_config()).build().map(|store| open(Arc::new(store)))
            }
            _ => {
                return Err(ServerError::invalid(
                    "the supported stores are a directory (file:), S3 or a compatible service (s3:), Google (gs:) and Azure (az:)",
                ));
            }
        };
        cloud.map_err(|error| ServerError::invalid(error.to_string()))
    }

    fn open_folder(&self) -> Result<OpenStore, ServerError> {
        let folder = self.url.to_file_path().map_err(|()| ServerError::invalid("not a local directory"))?;
        // The disk may be mounted later, so use an exit code that lets the supervisor retry.
        let store = LocalFileSystem::new_with_prefix(&folder).map_err(|error| {
            ServerError::failed(format!("{error}; create that directory on a disk that all workers share"))
        })?;
        let store = store.with_fsync(true).with_automatic_cleanup(true);
        Ok(OpenStore { store: Arc::new(store), prefix: ObjectPath::default(), folder: Some(folder) })
    }
}

fn retry_config() -> RetryConfig {
    let backoff =
        BackoffConfig { init_backoff: Duration::from_millis(50), max_backoff: Duration::from_millis(500), base: 2.0 };
    RetryConfig { backoff, max_retries: MAX_RETRIES, retry_timeout: REQUEST_LIMIT }
}

struct OpenStore {
    store: Arc<dyn object_store::ObjectStore>,
    prefix: ObjectPath,
    /// The directory, for a file system store.
    folder: Option<PathBuf>,
}

impl OpenStore {
    fn path(&self, name: &str) -> io::Result<ObjectPath> {
        let path = match self.prefix.as_ref() {
            "" => ObjectPath::parse(name),
            prefix => ObjectPath::parse(format!("{prefix}/{name}")),
        };
        path.map_err(io::Error::other)
    }

    /// Runs a store operation with a timeout.
    async fn call<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        if let Some(folder) = self.folder.clone() {
            // A missing directory would be recreated, possibly on another disk.
            let is_there = tokio::task::spawn_blocking(move || is_folder(&folder));
            is_there.await.map_err(io::Error::other)??;
        }
        let done = timeout(CALL_LIMIT, work).await;
        done.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))?.map_err(io::Error::from)
    }
}

fn is_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::NotFound, format!("the directory {} is missing", folder.display())))
    }
}

/// Maps `NotFound` to `None`.
fn found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl ObjectStore for OpenStore {
    fn put(&self, name: String, bytes: Bytes) -> Pending<'_, io::Result<()>> {
        Box::pin(async move {
            let path = self.path(&name)?;
            self.call(self.store.put(&path, bytes.into())).await.map(drop)
        })
    }

    fn get(&self, name: String) -> Pending<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            let path = self.path(&name)?;
            let read = async {
                let Some(object) = found(self.store.get(&path).await)? else { return Ok(None) };
                object.bytes().await.map(Some)
            };
            self.call(read).await
        })
    }

    fn get_range(&self, name: String, range: std::ops::Range<u32>) -> Pending<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            let path = self.path(&name)?;
            self.call(async { found(self.store.get_range(&path, range.start.into()..range.end.into()).await) }).await
        })
    }

    fn list(&self, folder: String) -> Pending<'_, io::Result<Vec<(String, u64)>>> {
        Box::pin(async move {
            let path = self.path(&folder)?;
            let before = path.as_ref().len() - folder.len();
            let names = self
                .store
                .list(Some(&path))
                .map_ok(|object| (object.location.as_ref()[before..].to_owned(), object.size));
            self.call(names.try_collect()).await
        })
    }

    fn remove(&self, names: Vec<String>) -> Pending<'_, io::Result<()>> {
        Box::pin(async move {
            let paths = names.iter().map(|name| self.path(name)).collect::<io::Result<Vec<ObjectPath>>>()?;
            let removed = self.store.delete_stream(stream::iter(paths.into_iter().map(Ok)).boxed());
            let all = removed.map(found).try_for_each(|_| async { Ok(()) });
            self.call(all).await
        })
    }
}
