//! The certificates of a process towards the rest of its cluster: from files to what its sockets ask for.
//!
//! The files are read at the start, where one that does not serve is an error, and looked at again every now and then: renewed ones
//! need no restart. Invariant: what was read once is used until something better can be read, and as long as nothing has changed:
//! with it go the sessions that spare half of a handshake.

use crate::args::{ServerArgs, TlsArgs, TrustArgs};
use crate::failure::Failure;
use parking_lot::Mutex;
use rarog_connectors::tls::{TlsError, TlsFiles, TlsIdentity, TlsSettingNames, authorities, failure, provider};
use rarog_control::seams::tls::{Certificates, TlsNet};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// How long files are not looked at again.
const LOOK: Duration = Duration::from_secs(10);
/// How long the same trouble is not logged again.
const SAID: Duration = Duration::from_secs(60);
/// The only protocol that is spoken.
const HTTP: &[u8] = b"http/1.1";

/// The sockets of a coordinator.
pub fn of_coordinator(args: &TlsArgs) -> Result<Arc<TlsNet>, Failure> {
    let own = identity(&args.tls_cert, &args.tls_key);
    let names = TlsSettingNames { ca: "--tls-ca-cert", identity: "--tls-cert and --tls-key" };
    net(TlsFiles { ca: args.tls_ca_cert.clone(), identity: own.clone() }, own, &args.tls_client_ca_cert, names)
}

/// The sockets of a worker.
pub fn of_server(args: &ServerArgs) -> Result<Arc<TlsNet>, Failure> {
    let own = identity(&args.tls.tls_cert, &args.tls.tls_key);
    let shown = identity(&args.tls_client_cert, &args.tls_client_key).or_else(|| own.clone());
    let names = TlsSettingNames { ca: "--tls-ca-cert", identity: "--tls-client-cert and --tls-client-key" };
    net(TlsFiles { ca: args.tls.tls_ca_cert.clone(), identity: shown }, own, &args.tls.tls_client_ca_cert, names)
}

/// The sockets to object stores, which are no part of the cluster: with the authorities that their tools trust.
pub fn of_object_stores() -> Result<Arc<TlsNet>, Failure> {
    let names = TlsSettingNames { ca: "AWS_CA_BUNDLE", identity: "AWS_CA_BUNDLE" };
    let ca = std::env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty()).map(PathBuf::from);
    net(TlsFiles { ca, identity: None }, None, &None, names)
}

/// The sockets of a command that calls a cluster.
pub fn of_caller(trust: &TrustArgs) -> Result<Arc<TlsNet>, Failure> {
    let names = TlsSettingNames { ca: "--ca-cert (RAROG_CA_CERT)", identity: "--client-cert and --client-key" };
    let identity = identity(&trust.client_cert, &trust.client_key);
    net(TlsFiles { ca: trust.ca_cert.clone(), identity }, None, &None, names)
}

/// Options ask for both or neither.
fn identity(certificates: &Option<PathBuf>, key: &Option<PathBuf>) -> Option<TlsIdentity> {
    let (certificates, key) = certificates.clone().zip(key.clone())?;
    Some(TlsIdentity { certificates, key })
}

fn net(
    calls: TlsFiles,
    answers: Option<TlsIdentity>,
    callers: &Option<PathBuf>,
    names: TlsSettingNames,
) -> Result<Arc<TlsNet>, Failure> {
    let is_certified = calls != TlsFiles::default();
    let callers = callers.clone();
    let of = |identity: &TlsIdentity| [identity.certificates.clone(), identity.key.clone()];
    let of_calls = calls.ca.iter().cloned().chain(calls.identity.iter().flat_map(of)).collect();
    let files = CertificateFiles {
        client: FileBacked::new(of_calls, move || client(&calls)),
        server: answers.map(|identity| {
            let of_answers = of(&identity).into_iter().chain(callers.clone()).collect();
            FileBacked::new(of_answers, move || server(&identity, callers.as_deref()))
        }),
        names,
        said: Mutex::default(),
    };
    // Without files it is this machine that says whom to trust, and only if somebody is called over TLS.
    let usable = if is_certified { files.client().map(drop) } else { Ok(()) };
    usable
        .and_then(|()| files.server.as_ref().map_or(Ok(()), |server| server.get().map(drop)))
        .map_err(|error| Failure::usage(format!("{error}; see {} and {}", names.ca, names.identity)))?;
    Ok(Arc::new(TlsNet::new(Arc::new(files))))
}

fn client(files: &TlsFiles) -> Result<ClientConfig, TlsError> {
    let mut config = files.client()?;
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

fn server(identity: &TlsIdentity, callers: Option<&Path>) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().expect("the provider has suites for them");
    let builder = match callers {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities(path)?, provider()).build();
            builder.with_client_cert_verifier(verifier.expect("there is an authority, and no list of revocations"))
        }
    };
    let (certificates, key) = identity.read()?;
    let mut config = builder.with_single_cert(certificates, key).map_err(|error| identity.misfit(&error))?;
    config.alpn_protocols = vec![HTTP.to_vec()];
    Ok(config)
}

/// The files of this process, and what was last made of them.
struct CertificateFiles {
    client: FileBacked<ClientConfig>,
    server: Option<FileBacked<ServerConfig>>,
    names: TlsSettingNames,
    /// What was logged last, and when.
    said: Mutex<Option<(Instant, String)>>,
}

impl Certificates for CertificateFiles {
    fn client(&self) -> io::Result<Arc<ClientConfig>> {
        self.client.get()
    }

    fn server(&self) -> io::Result<Arc<ServerConfig>> {
        self.server.as_ref().ok_or_else(|| io::Error::other("there is no certificate to present"))?.get()
    }

    fn are_shown(&self) -> bool {
        self.server.is_some()
    }

    fn explain(&self, with: &str, error: io::Error) -> io::Error {
        let Some(text) = failure(&error, self.names) else { return error };
        let mut said = self.said.lock();
        if said.as_ref().is_none_or(|(when, before)| *before != text || when.elapsed() > SAID) {
            // Some callers take it for silence of the other side, which does not end by itself here.
            tracing::warn!(with, "{text}");
            *said = Some((Instant::now(), text.clone()));
        }
        io::Error::new(error.kind(), text)
    }
}

/// When a file was changed, and how long it is.
type FileStamp = Option<(SystemTime, u64)>;

/// What is made of files, and made again when they have changed.
struct FileBacked<T> {
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    last: Mutex<Option<LoadedFiles<T>>>,
}

struct LoadedFiles<T> {
    looked: Instant,
    stamps: Vec<FileStamp>,
    kept: Arc<T>,
}

impl<T> FileBacked<T> {
    fn new(files: Vec<PathBuf>, make: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static) -> FileBacked<T> {
        FileBacked { files, make: Box::new(make), last: Mutex::default() }
    }

    fn get(&self) -> io::Result<Arc<T>> {
        let mut last = self.last.lock();
        if let Some(made) = &*last
            && made.looked.elapsed() < LOOK
        {
            return Ok(made.kept.clone());
        }
        let looked = Instant::now();
        let stamps = self.files.iter().map(|file| stamp(file)).collect();
        let kept = match last.take() {
            Some(made) if made.stamps == stamps => made.kept,
            before => match ((self.make)(), before) {
                (Ok(new), _) => Arc::new(new),
                (Err(error), Some(made)) => {
                    tracing::warn!(%error, "cannot use the changed certificates: keeping the previous ones");
                    made.kept
                }
                (Err(error), None) => return Err(io::Error::other(error.to_string())),
            },
        };
        *last = Some(LoadedFiles { looked, stamps, kept: kept.clone() });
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

    #[test]
    fn what_is_made_of_files_stays_until_better_ones_come() {
        let file = std::env::temp_dir().join(format!("rarog-kept-{}", std::process::id()));
        let of_make = file.clone();
        let make = move || {
            let text = std::fs::read_to_string(&of_make).unwrap_or_default();
            let lacks = TlsError::Lacks { path: of_make.clone(), what: "text" };
            if text.is_empty() { Err(lacks) } else { Ok(text) }
        };
        let kept = FileBacked::new(vec![file.clone()], make);
        let get = || {
            // As if enough time had passed.
            if let Some(made) = &mut *kept.last.lock() {
                made.looked -= LOOK;
            }
            kept.get()
        };
        assert!(get().is_err());
        std::fs::write(&file, "one").expect("it can be written");
        let one = get().expect("it is there");
        assert!(Arc::ptr_eq(&one, &get().expect("it is there")), "nothing has changed");
        std::fs::write(&file, "").expect("it can be written");
        assert_eq!(*get().expect("the one from before"), "one");
        std::fs::write(&file, "others").expect("it can be written");
        assert_eq!(*get().expect("it is there"), "others");
        std::fs::remove_file(&file).expect("it was there");
    }
}
