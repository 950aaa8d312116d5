//! Loads a process's TLS configuration from certificate files.
//!
//! Invalid files are an error at startup. They are then checked periodically, so renewed certificates need no restart.
//! Invariant: a loaded configuration is kept until the files change and are valid, because replacing it discards the
//! TLS session resumption cache.

use parking_lot::Mutex;
use rarog_api::seams::tls::{Certificates, TlsNet};
use rarog_api::server_error::ServerError;
use rarog_connectors::certificate_expiry::CertificateExpiry;
use rarog_connectors::tls::{TlsError, TlsFiles, TlsIdentity, TlsSettingNames, authorities, failure, provider};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Minimum interval between checks for changed files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between logs of the same error.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The only ALPN protocol.
const HTTP: &[u8] = b"http/1.1";

/// Builds the transport for object stores. They are outside the cluster, so it trusts the same CAs as the cloud's own
/// tools.
pub fn of_object_stores() -> Result<Arc<TlsNet>, ServerError> {
    let names = TlsSettingNames { ca: "AWS_CA_BUNDLE", identity: "AWS_CA_BUNDLE" };
    net(TlsFiles { ca: object_store_ca(), identity: None }, None, &None, names)
}

pub(crate) fn object_store_ca() -> Option<PathBuf> {
    std::env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Builds a transport that only connects.
pub fn of_client(files: TlsFiles) -> Result<Arc<TlsNet>, ServerError> {
    let names = TlsSettingNames { ca: "--ca-cert (RAROG_CA_CERT)", identity: "--client-cert and --client-key" };
    net(files, None, &None, names)
}

/// Builds a transport that serves TLS if it has an `inbound` identity. `names` are the settings that errors refer to.
pub fn net(
    outbound: TlsFiles,
    inbound: Option<TlsIdentity>,
    client_ca: &Option<PathBuf>,
    names: TlsSettingNames,
) -> Result<Arc<TlsNet>, ServerError> {
    let is_certified = outbound != TlsFiles::default();
    let client_ca = client_ca.clone();
    let of = |identity: &TlsIdentity| [identity.certificates.clone(), identity.key.clone()];
    let client_files = outbound.ca.iter().cloned().chain(outbound.identity.iter().flat_map(of)).collect();
    let chains =
        outbound.identity.iter().chain(&inbound).map(|identity| CertificateExpiry::of_chain(&identity.certificates));
    let expiries =
        chains.chain(outbound.ca.iter().chain(&client_ca).map(|path| CertificateExpiry::of_authorities(path)));
    let files = CertificateFiles {
        expiries: expiries.collect(),
        client: FileBacked::new(client_files, move || client(&outbound)),
        server: inbound.map(|identity| {
            let server_files = of(&identity).into_iter().chain(client_ca.clone()).collect();
            FileBacked::new(server_files, move || server(&identity, client_ca.as_deref()))
        }),
        names,
        last_logged: Mutex::default(),
    };
    // Without files, the system trust store is loaded lazily on the first TLS connection.
    let usable = if is_certified { files.client().map(drop) } else { Ok(()) };
    usable
        .and_then(|()| files.server.as_ref().map_or(Ok(()), |server| server.get().map(drop)))
        .map_err(|error| ServerError::invalid(format!("{error}; see {} and {}", names.ca, names.identity)))?;
    Ok(Arc::new(TlsNet::new(Arc::new(files))))
}

fn client(files: &TlsFiles) -> Result<ClientConfig, TlsError> {
    let mut config = files.client()?;
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

fn server(identity: &TlsIdentity, client_ca: Option<&Path>) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has suites for them");
    let builder = match client_ca {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities(path)?, provider()).build();
            builder.with_client_cert_verifier(verifier.expect("there is an authority, and no list of revocations"))
        }
    };
    let (certificates, key) = identity.read()?;
    let mut config = builder.with_single_cert(certificates, key).map_err(|error| identity.explain_rejection(&error))?;
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

/// This process's client and server configurations, cached from their files.
struct CertificateFiles {
    client: FileBacked<ClientConfig>,
    server: Option<FileBacked<ServerConfig>>,
    expiries: Vec<CertificateExpiry>,
    names: TlsSettingNames,
    /// The time and text of the last logged error.
    last_logged: Mutex<Option<(Instant, String)>>,
}

impl Certificates for CertificateFiles {
    fn client(&self) -> io::Result<Arc<ClientConfig>> {
        self.client.get()
    }

    fn server(&self) -> io::Result<Arc<ServerConfig>> {
        self.server.as_ref().ok_or_else(|| io::Error::other("there is no certificate to present"))?.get()
    }

    fn serves_tls(&self) -> bool {
        self.server.is_some()
    }

    fn seconds_left(&self) -> Option<i64> {
        self.expiries.iter().filter_map(CertificateExpiry::seconds_left).min()
    }

    fn explain(&self, with: &str, error: io::Error) -> io::Error {
        let Some(text) = failure(&error, self.names) else { return error };
        let mut last_logged = self.last_logged.lock();
        if last_logged.as_ref().is_none_or(|(when, before)| *before != text || when.elapsed() > LOG_INTERVAL) {
            // Log it here, because some callers would treat this permanent error as a transient outage.
            tracing::warn!(with, "{text}");
            *last_logged = Some((Instant::now(), text.clone()));
        }
        io::Error::new(error.kind(), text)
    }
}

/// A file's modification time and size.
type FileStamp = Option<(SystemTime, u64)>;

/// A value built from files and rebuilt when they change.
struct FileBacked<T> {
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    last: Mutex<Option<LoadedFiles<T>>>,
}

struct LoadedFiles<T> {
    checked_at: Instant,
    stamps: Vec<FileStamp>,
    kept: Arc<T>,
}

impl<T> FileBacked<T> {
    fn new(files: Vec<PathBuf>, make: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static) -> FileBacked<T> {
        FileBacked { files, make: Box::new(make), last: Mutex::default() }
    }

    fn get(&self) -> io::Result<Arc<T>> {
        let mut last = self.last.lock();
        if let Some(loaded) = &*last
            && loaded.checked_at.elapsed() < RELOAD_INTERVAL
        {
            return Ok(loaded.kept.clone());
        }
        let checked_at = Instant::now();
        let stamps = self.files.iter().map(|file| stamp(file)).collect();
        let kept = match last.take() {
            Some(loaded) if loaded.stamps == stamps => loaded.kept,
            before => match ((self.make)(), before) {
                (Ok(new), _) => Arc::new(new),
                (Err(error), Some(loaded)) => {
                    tracing::warn!(%error, "cannot use the changed certificates: keeping the previous ones");
                    loaded.kept
                }
                (Err(error), None) => return Err(io::Error::other(error.to_string())),
            },
        };
        *last = Some(LoadedFiles { checked_at, stamps, kept: kept.clone() });
        Ok(kept)
    }
}

fn stamp(file: &Path) -> FileStamp {
    let found = std::fs::metadata(file).ok()?;
    Some((found.modified().ok()?, found.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::{Scratch, assert_fails};

    #[test]
    fn reloads_only_valid_changed_files() {
        let scratch = Scratch::new("kept");
        let file = scratch.join("kept");
        let of_make = file.clone();
        let make = move || {
            let text = std::fs::read_to_string(&of_make).unwrap_or_default();
            let lacks = TlsError::Lacks { path: of_make.clone(), what: "text" };
            if text.is_empty() { Err(lacks) } else { Ok(text) }
        };
        let kept = FileBacked::new(vec![file.clone()], make);
        let get = || {
            // Simulate expiry of the reload interval.
            if let Some(loaded) = &mut *kept.last.lock() {
                loaded.checked_at -= RELOAD_INTERVAL;
            }
            kept.get()
        };
        assert_fails(get(), "has no text");
        std::fs::write(&file, "one").expect("it can be written");
        let one = get().expect("it is there");
        assert!(Arc::ptr_eq(&one, &get().expect("it is there")), "nothing has changed");
        std::fs::write(&file, "").expect("it can be written");
        assert_eq!(*get().expect("the one from before"), "one");
        std::fs::write(&file, "others").expect("it can be written");
        assert_eq!(*get().expect("it is there"), "others");
    }
}
