//! TLS client configuration: trust roots, client certificates and error messages.
//!
//! CAs come from a file or from the system. System roots are loaded once per process, from the platform store or from
//! `SSL_CERT_FILE` and `SSL_CERT_DIR`. Files are reloaded for each configuration, so renewed certificates apply from
//! the next connection. Invariant: verification is skipped only where the alternative is plaintext.

use crate::access::{Resource, inline_pem};
use crate::error::{ConfigError, TransportError};
use crate::settings::ConnectorSettings;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub use crate::error::TlsError;

/// Returns the name of a file for messages.
pub(crate) fn shown(path: &Path) -> PathBuf {
    inline_pem(path).map_or_else(|| path.into(), |_| "the PEM text".into())
}

/// The PEM files of a TLS client configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct TlsFiles {
    /// The trusted authorities; `None` uses the system's.
    pub ca: Option<PathBuf>,
    /// The client certificate.
    pub identity: Option<TlsIdentity>,
}

/// A certificate chain and its private key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TlsIdentity {
    /// The leaf certificate, followed by the intermediates.
    pub certificates: PathBuf,
    /// The unencrypted private key.
    pub key: PathBuf,
}

impl TlsFiles {
    /// Reads the file paths from a connector's parameters.
    pub(crate) fn from_settings(settings: &ConnectorSettings) -> Result<TlsFiles, ConfigError> {
        TlsFiles::from_prefixed(settings, "")
    }

    pub(crate) fn from_prefixed(settings: &ConnectorSettings, prefix: &str) -> Result<TlsFiles, ConfigError> {
        let file = |name: &str| settings.text(&format!("{prefix}{name}")).map(|path| path.map(PathBuf::from));
        let identity = match (file("cert_file")?, file("key_file")?) {
            (Some(certificates), Some(key)) => Some(TlsIdentity { certificates, key }),
            (None, None) => None,
            _ => return Err(settings.invalid(format!("{prefix}cert_file and {prefix}key_file must be set together"))),
        };
        Ok(TlsFiles { ca: file("ca_file")?, identity })
    }

    /// Returns the files to check against the access policy.
    pub(crate) fn resources(&self) -> impl Iterator<Item = Resource<'_>> {
        let files = self.ca.iter().chain(self.identity.iter().map(|identity| &identity.key));
        let files = files.filter(|path| inline_pem(path).is_none()).map(|path| Resource::File(path));
        files.chain(self.identity.iter().map(|identity| Resource::Certificates(&identity.certificates)))
    }

    /// Builds a client configuration that verifies the server's certificate and host name.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        let roots = match &self.ca {
            Some(path) => authorities(path)?,
            None => system_roots()?,
        };
        self.client_trusting(roots)
    }

    /// Builds a client configuration that encrypts, but does not authenticate the server.
    pub(crate) fn unverified_client(&self) -> Result<ClientConfig, TlsError> {
        let mut client = self.client_trusting(Arc::new(RootCertStore::empty()))?;
        client.dangerous().set_certificate_verifier(Arc::new(AnyServer));
        Ok(client)
    }

    fn client_trusting(&self, roots: Arc<RootCertStore>) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().expect("the provider has suites for them");
        let builder = builder.with_root_certificates(roots);
        let Some(identity) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let (certificates, key) = identity.read()?;
        builder.with_client_auth_cert(certificates, key).map_err(|error| identity.explain_rejection(&error))
    }

    /// Like [`Self::client`], but also trusts a server whose own certificate is in the CA file. Without `checks_name`,
    /// it trusts every server that an authority in that file has signed.
    pub(crate) fn pinning_client(&self, checks_name: bool) -> Result<ClientConfig, TlsError> {
        let Some(ca) = &self.ca else { return self.client() };
        let pinned = certificates(ca)?;
        let mut client = self.client()?;
        let roots = authorities(ca)?;
        let certificates = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        let certificates = certificates.map_err(|error| TlsError::NoTrustedRoots(format!(" ({error})")))?;
        client.dangerous().set_certificate_verifier(Arc::new(ServerVerifier { checks_name, pinned, certificates }));
        Ok(client)
    }
}

#[derive(Debug)]
struct ServerVerifier {
    checks_name: bool,
    /// Certificates that need neither an issuer nor a name.
    pinned: Vec<CertificateDer<'static>>,
    certificates: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        use CertificateError::{ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYetContext};
        // The validity period is checked first, and the name last.
        let is_excused = |error: &CertificateError| match error {
            ExpiredContext { .. } | NotValidYetContext { .. } => false,
            NotValidForName | NotValidForNameContext { .. } if !self.checks_name => true,
            _ => self.pinned.contains(certificate),
        };
        match self.certificates.verify_server_cert(certificate, others, name, ocsp_response, now) {
            Err(rustls::Error::InvalidCertificate(error)) if is_excused(&error) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.certificates.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.certificates.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.certificates.supported_verify_schemes()
    }
}

/// Signatures would prove nothing without a trusted certificate, and checking them would refuse X.509 version 1.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

impl TlsIdentity {
    /// Reads the certificate chain and the key.
    pub fn read(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let certificates = certificates(&self.certificates)?;
        let key = match inline_pem(&self.key) {
            Some(text) => PrivateKeyDer::from_pem_slice(text.as_bytes()),
            None => PrivateKeyDer::from_pem_file(&self.key),
        };
        let key = key.map_err(|error| pem_error(&self.key, "private key without a password", error))?;
        Ok((certificates, key))
    }

    /// Explains why rustls rejected the certificate chain or the key.
    pub fn explain_rejection(&self, error: &rustls::Error) -> TlsError {
        let why = match error {
            rustls::Error::InconsistentKeys(_) => format!("{} is not its key", shown(&self.key).display()),
            other => other.to_string(),
        };
        TlsError::Unusable { path: shown(&self.certificates), why }
    }
}

/// Returns the crypto provider.
#[expect(deprecated, reason = "rustls advises aws-lc, for its post-quantum key exchange; it takes minutes to compile")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Reads the certificate authorities in a file.
pub fn authorities(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        let unusable = |error: rustls::Error| TlsError::Unusable { path: shown(path), why: error.to_string() };
        roots.add(certificate).map_err(unusable)?;
    }
    Ok(Arc::new(roots))
}

pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = match inline_pem(path) {
        Some(text) => CertificateDer::pem_slice_iter(text.as_bytes()).collect(),
        None => CertificateDer::pem_file_iter(path).and_then(Iterator::collect),
    };
    let certificates = read.map_err(|error| pem_error(path, "certificate", error))?;
    if certificates.is_empty() {
        return Err(TlsError::Lacks { path: shown(path), what: "certificate" });
    }
    Ok(certificates)
}

fn pem_error(path: &Path, what: &'static str, error: pem::Error) -> TlsError {
    let path = shown(path);
    match error {
        pem::Error::Io(error) => TlsError::Unreadable { path, why: error.to_string() },
        // The headers of a traditionally encrypted key are not base64.
        pem::Error::NoItemsFound | pem::Error::Base64Decode(_) => TlsError::Lacks { path, what },
        other => TlsError::Unusable { path, why: other.to_string() },
    }
}

/// Returns the system's root certificates.
fn system_roots() -> Result<Arc<RootCertStore>, TlsError> {
    static ROOTS: OnceLock<Result<Arc<RootCertStore>, TlsError>> = OnceLock::new();
    let load = || {
        let found = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        // Skip unparsable certificates; the others remain usable.
        let (usable, _) = roots.add_parsable_certificates(found.certs);
        if usable == 0 {
            let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
            return Err(TlsError::NoTrustedRoots(why));
        }
        Ok(Arc::new(roots))
    };
    ROOTS.get_or_init(load).clone()
}

/// The names of the TLS settings, for use in error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsSettingNames {
    /// The setting for the authorities.
    pub ca: &'static str,
    /// The settings for the client certificate and key.
    pub identity: &'static str,
}

impl TlsSettingNames {
    /// Wraps an I/O error, replacing a TLS failure with an explanation that names the relevant settings.
    pub(crate) fn explain(self, error: io::Error) -> TransportError {
        failure(&error, self).map_or(TransportError::Io(error), TransportError::Handshake)
    }
}

/// Performs the TLS handshake with `host`.
pub(crate) async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    client: TlsConnector,
    host: &str,
    stream: S,
    explain: impl FnOnce(io::Error) -> TransportError,
) -> Result<Box<TlsStream<S>>, TransportError> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| TransportError::Handshake(format!("host {host}: {error}")))?;
    Ok(Box::new(client.connect(name, stream).await.map_err(explain)?))
}

/// Explains a TLS failure and suggests a remedy. Returns `None` for other errors.
pub fn failure(error: &(dyn Error + 'static), names: TlsSettingNames) -> Option<String> {
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    let error = cause(error)?;
    let TlsSettingNames { ca, identity } = names;
    let text = match error {
        InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("its certificate is not signed by a trusted CA; specify the CA with {ca}")
        }
        // rustls passes these on without a type of their own.
        InvalidCertificate(CertificateError::Other(other)) => match &*format!("{:?}", other.0) {
            "CaUsedAsEndEntity" => {
                "its certificate is self-signed or that of a CA; issue a server certificate from it".into()
            }
            "UnsupportedCertVersion" => "its certificate is X.509 version 1; issue one with a subjectAltName".into(),
            _ => error.to_string(),
        },
        InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) if presented.is_empty() => {
            "its certificate has no subjectAltName, and a common name does not count; issue one with the host name"
                .into()
        }
        InvalidCertificate(_) => error.to_string(),
        AlertReceived(AlertDescription::CertificateRequired) => {
            format!("it requires a client certificate; specify one with {identity}")
        }
        AlertReceived(AlertDescription::UnknownCA) => {
            format!("it does not trust the issuer of the client certificate ({identity})")
        }
        AlertReceived(_) => format!("it rejected the handshake: {error}"),
        InvalidMessage(_) => format!("it does not speak TLS at this port ({error})"),
        _ => error.to_string(),
    };
    Some(format!("TLS: {text}"))
}

/// Finds the rustls error in an error chain, including inside an `io::Error`.
fn cause<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Scratch;

    #[test]
    fn errors_name_invalid_files() {
        let scratch = Scratch::new("tls");
        let file = |name, content| PathBuf::from(scratch.file(name, content));
        let text = file("text", "no certificate");
        let broken = file("broken", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
        let encrypted =
            "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END EC PRIVATE KEY-----\n";
        let encrypted = Some(TlsIdentity { certificates: broken.clone(), key: file("encrypted", encrypted) });
        let identity = |certificates: &Path| Some(TlsIdentity { certificates: certificates.into(), key: text.clone() });
        for (files, part) in [
            (TlsFiles { ca: Some("/nowhere/ca.pem".into()), identity: None }, "cannot read /nowhere/ca.pem"),
            (TlsFiles { ca: Some(text.clone()), identity: None }, "has no certificate in PEM form"),
            (TlsFiles { ca: Some(broken.clone()), identity: None }, "broken cannot be used"),
            (TlsFiles { ca: None, identity: identity(&text) }, "has no certificate in PEM form"),
            (TlsFiles { ca: None, identity: identity(&broken) }, "has no private key without a password in PEM form"),
            (TlsFiles { ca: None, identity: encrypted }, "has no private key without a password in PEM form"),
        ] {
            let error = files.client().expect_err(part).to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    /// Performs an in-memory handshake in which the client connects by IP address and the server's certificate is for
    /// `localhost`.
    fn trusts(client: ClientConfig) -> Result<(), rustls::Error> {
        let of_tests = |name: &str| rarog_testkit::checkout().join("tests/kit/tls").join(name);
        let identity = TlsIdentity { certificates: of_tests("server.pem"), key: of_tests("server.key") };
        let (certificates, key) = identity.read().expect("the tests have certificates");
        let server = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let server = server.with_no_client_auth().with_single_cert(certificates, key)?;
        let mut server = rustls::ServerConnection::new(Arc::new(server))?;
        let address = ServerName::from(std::net::IpAddr::from([127, 0, 0, 2]));
        let mut client = rustls::ClientConnection::new(Arc::new(client), address)?;
        while client.is_handshaking() {
            let mut wire = Vec::new();
            client.write_tls(&mut wire).expect("memory can be written");
            server.read_tls(&mut wire.as_slice()).expect("memory can be read");
            server.process_new_packets()?;
            wire.clear();
            server.write_tls(&mut wire).expect("memory can be written");
            client.read_tls(&mut wire.as_slice()).expect("memory can be read");
            client.process_new_packets()?;
        }
        Ok(())
    }

    #[test]
    fn hostname_is_verified_unless_disabled() {
        let ca = rarog_testkit::checkout().join("tests/kit/tls/ca.pem");
        let files = TlsFiles { ca: Some(ca), identity: None };
        let pinning = |checks_name| files.pinning_client(checks_name).expect("there is an authority");
        assert_eq!(trusts(pinning(false)), Ok(()));
        for client in [pinning(true), files.client().expect("there is an authority")] {
            assert!(matches!(trusts(client), Err(rustls::Error::InvalidCertificate(_))));
        }
    }

    #[test]
    fn unwraps_tls_error_from_io_error() {
        let names = TlsSettingNames { ca: "ca_file", identity: "cert_file" };
        let tls = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let wrapped = io::Error::new(io::ErrorKind::InvalidData, io::Error::other(tls));
        assert!(failure(&wrapped, names).is_some_and(|text| text.contains("with ca_file")));
        assert_eq!(failure(&io::Error::other("refused"), names), None);
    }
}
