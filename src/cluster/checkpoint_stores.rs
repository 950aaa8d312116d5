//! Opens the object stores of `--checkpoint-store` from their URLs.
//!
//! Credentials and endpoints come from each cloud's standard environment variables. Requests use the control plane's
//! HTTP client. Invariant: credentials never appear in errors, logs or store names.

use super::tls;
use crate::failure::Failure;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    ClientConfigKey, HttpClient as CloudClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{BackoffConfig, ClientOptions, ObjectStoreExt, ObjectStoreScheme, RetryConfig};
use rarog_control::agent::copies::{ObjectCopies, ObjectStores};
use rarog_control::http_client::HttpClient;
use rarog_control::model::ids::WorkerId;
use rarog_control::seams::{Entropy, ObjectStore, Pending};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// The store name that selects the workers' disks.
const WORKERS: &str = "workers";

/// Timeout for one request. It must allow transferring a 4 MiB segment.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Timeout for one call, including retries.
const CALL_LIMIT: Duration = Duration::from_secs(20);

/// Maximum retries per request. Callers retry as well.
const MAX_RETRIES: usize = 2;

/// The default of `--checkpoint-store-interval` for stores that charge for each request.
const CLOUD_INTERVAL: Duration = Duration::from_millis(500);

/// Opens the stores. New checkpoints go to the first, and the others may hold older ones.
pub fn open(urls: &[String], interval: Option<Duration>, entropy: &Arc<dyn Entropy>) -> Result<ObjectStores, Failure> {
    let mut stores = ObjectStores { min_interval: interval.unwrap_or_default(), ..ObjectStores::default() };
    if urls.is_empty() {
        return Ok(stores);
    }
    let connector = OwnConnector(HttpClient::new(tls::of_object_stores()?).with_connect_timeout(REQUEST_LIMIT));
    for (index, url) in urls.iter().enumerate().filter(|(_, url)| *url != WORKERS) {
        let invalid = |reason: String| Failure::usage(format!("--checkpoint-store: {reason}"));
        let address = StoreAddress::parse(url).map_err(invalid)?;
        let store = address.open(&connector).map_err(|failure| Failure {
            message: format!("--checkpoint-store: {}: {}", address.name, failure.message),
            ..failure
        })?;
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

    fn open(&self, connector: &OwnConnector) -> Result<OpenStore, Failure> {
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
                return Err(Failure::usage(
                    "the supported stores are a directory (file:), S3 or a compatible service (s3:), Google (gs:) and Azure (az:)",
                ));
            }
        };
        cloud.map_err(|error| Failure::usage(error.to_string()))
    }

    fn open_folder(&self) -> Result<OpenStore, Failure> {
        let folder = self.url.to_file_path().map_err(|()| Failure::usage("not a local directory"))?;
        // The disk may be mounted later, so use an exit code that lets the supervisor retry.
        let store = LocalFileSystem::new_with_prefix(&folder).map_err(|error| {
            Failure::failed(format!("{error}; create that directory on a disk that all workers share"))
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

    fn list(&self, folder: String) -> Pending<'_, io::Result<Vec<String>>> {
        Box::pin(async move {
            let path = self.path(&folder)?;
            let before = path.as_ref().len() - folder.len();
            let names = self.store.list(Some(&path)).map_ok(|object| object.location.as_ref()[before..].to_owned());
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

/// Routes the cloud clients' requests through the control plane's HTTP client.
#[derive(Clone)]
struct OwnConnector(HttpClient);

impl std::fmt::Debug for OwnConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OwnConnector")
    }
}

impl HttpConnector for OwnConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<CloudClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).unwrap_or_default();
        let allows_http = matches!(&*allows_http.to_ascii_lowercase(), "1" | "true" | "on" | "yes" | "y");
        Ok(CloudClient::new(OwnService { http: self.clone(), allows_http }))
    }
}

/// The HTTP transport of one cloud client.
#[derive(Debug)]
struct OwnService {
    http: OwnConnector,
    /// Whether plain HTTP is allowed.
    allows_http: bool,
}

impl OwnService {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let invalid = |reason: &str| HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason.to_owned()));
        let (head, body) = request.into_parts();
        let scheme = head.uri.scheme_str().unwrap_or_default();
        let server = head.uri.authority();
        if scheme != "https" && !self.allows_http {
            return Err(invalid("its address begins with http://, which has to be allowed: AWS_ALLOW_HTTP=true"));
        }
        let base = format!("{scheme}://{}", server.ok_or_else(|| invalid("its address has no host"))?);
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let texts = head.headers.iter().map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let headers =
            texts.collect::<Option<Vec<(&str, &str)>>>().ok_or_else(|| invalid("a header is not valid text"))?;
        let body = body.collect().await?.to_bytes();
        let answer = self.http.0.request(&base, head.method, path, &headers, body, REQUEST_LIMIT).await;
        // Omit the URL, which may contain credentials.
        let answer = answer.map_err(|error| {
            let kind = if error.may_have_been_sent() { HttpErrorKind::Timeout } else { HttpErrorKind::Connect };
            HttpError::new(kind, io::Error::other(error.reason().to_owned()))
        })?;
        let body = if answer.status.is_success() { answer.body } else { error_summary(&answer.body).into() };
        let mut response = HttpResponse::new(HttpResponseBody::from(body));
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        Ok(response)
    }
}

/// Extracts the code and message from an error response. The rest is dropped because it may echo credentials, such as
/// an expired token.
fn error_summary(body: &[u8]) -> String {
    // Token endpoints respond with JSON whose `error` is a fixed code.
    if let Ok(Value::Object(answer)) = serde_json::from_slice(body) {
        return answer.get("error").and_then(Value::as_str).unwrap_or_default().to_owned();
    }
    let text = String::from_utf8_lossy(body);
    let part = |name: &str| {
        let (_, part) = text.split_once(&format!("<{name}>"))?;
        part.split_once(&format!("</{name}>")).map(|(part, _)| part.to_owned())
    };
    ["Code", "Message"].into_iter().filter_map(part).collect::<Vec<String>>().join(": ")
}

impl HttpService for OwnService {
    // The signature that `async_trait` would generate.
    fn call<'a, 'b>(&'a self, request: HttpRequest) -> Pending<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.send(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;

    #[test]
    fn only_cloud_stores_have_a_default_interval() {
        let entropy: Arc<dyn Entropy> = Arc::new(rarog_control::seams::real::SystemEntropy);
        let interval = |url: &str, given| open(&[url.into()], given, &entropy).expect("it opens").min_interval;
        assert_eq!(interval("s3://bucket", None), CLOUD_INTERVAL);
        assert_eq!(interval("s3://bucket", Some(REQUEST_LIMIT)), REQUEST_LIMIT);
        assert_eq!(interval("file:///", None), Duration::ZERO);
    }

    #[test]
    fn error_summary_omits_credentials() {
        let answer = b"<?xml version=\"1.0\"?>\n<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message>\
                       <Token-0>c2VjcmV0</Token-0><HostId>h</HostId></Error>";
        assert_eq!(error_summary(answer), "ExpiredToken: The provided token has expired.");
        assert_eq!(error_summary(b"{\"assertion\": \"c2VjcmV0\"}"), "");
        assert_eq!(
            error_summary(b"{\"error\": \"invalid_grant\", \"error_description\": \"c2VjcmV0\"}"),
            "invalid_grant"
        );
        assert_eq!(error_summary(b"<Message>cut"), "");
    }

    #[test]
    fn missing_directory_and_bad_url_have_distinct_exit_codes() {
        let scratch = Scratch::new("no-checkpoints");
        let missing = scratch.join("no-checkpoints");
        let opened = |url: String| {
            let connector = OwnConnector(HttpClient::new(tls::of_object_stores().expect("there are authorities")));
            StoreAddress::parse(&url).expect("it is a URL").open(&connector).map(drop).expect_err("there is no store")
        };
        let late = opened(format!("file://{}", missing.display()));
        assert_eq!(late.code, crate::exit::FAILED);
        assert!(late.message.contains("create that directory"), "{}", late.message);
        assert_eq!(opened("memory:///".into()).code, crate::exit::USAGE);
    }
}
