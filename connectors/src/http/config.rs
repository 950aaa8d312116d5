//! HTTP sink configuration: target, concurrency, timeouts and retries.

use super::Url;
use super::proxy::Proxy;
use crate::access::{AddressLimit, Resource};
use crate::error::{ConfigError, TransportError};
use crate::outage::DENIAL_TIMEOUT;
use crate::output_ledger::{PENDING_LIMIT, PENDING_LIMIT_BYTES};
use crate::secret_file::SecretFile;
use crate::settings::ConnectorSettings;
use crate::tls::{TlsFiles, TlsSettingNames};
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderName, HeaderValue, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Request, Uri};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The URL, method and headers of requests.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpTarget {
    pub url: Url,
    /// `POST`, `PUT` or `PATCH`; `GET` for fetches.
    pub method: String,
    /// Additional headers, which override the default ones.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Sent as `Authorization: Bearer …`.
    pub token: Option<String>,
    pub token_file: SecretFile,
    /// The request timeout, including the time to connect.
    pub timeout: Duration,
    /// The addresses that the host may resolve to.
    pub limit: AddressLimit,
    pub proxy: Option<Proxy>,
    /// Whether the connection switches to another protocol, so that a proxy must tunnel it even without TLS.
    pub is_upgraded: bool,
    pub tls: TlsFiles,
    pub tls_names: TlsSettingNames,
}

impl HttpTarget {
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates a `POST` target without additional headers.
    pub fn new(url: Url) -> HttpTarget {
        HttpTarget {
            url,
            method: "POST".into(),
            headers: Vec::new(),
            token: None,
            token_file: SecretFile::default(),
            timeout: Self::DEFAULT_TIMEOUT,
            limit: AddressLimit::default(),
            proxy: None,
            is_upgraded: false,
            tls: TlsFiles::default(),
            tls_names: TlsSettingNames { ca: "SSL_CERT_FILE or ca_file", identity: "cert_file and key_file" },
        }
    }

    /// Returns the resources to check against the access policy.
    pub(crate) fn resources(&mut self) -> Vec<Resource<'_>> {
        let (host, port) = self.url.address();
        let server = Resource::Server { host, port, limit: &mut self.limit };
        let proxy = self.proxy.as_mut().map(|Proxy { url, limit, .. }| {
            let (host, port) = url.address();
            Resource::Server { host, port, limit }
        });
        [server].into_iter().chain(proxy).chain(self.tls.resources()).collect()
    }

    /// Reads the proxy and the certificates from the parameters whose names begin with `prefix`.
    pub(crate) fn set_transport(&mut self, settings: &ConnectorSettings, prefix: &str) -> Result<(), ConfigError> {
        if let Some(setting) = settings.text(&format!("{prefix}proxy"))? {
            let proxy = Proxy::select(&setting, &self.url);
            self.proxy = proxy.map_err(|error| settings.invalid(format_args!("{prefix}proxy: {error}")))?;
        }
        self.tls = TlsFiles::from_prefixed(settings, prefix)?;
        if self.tls.identity.is_some() && !self.url.is_secure() {
            return Err(self.needs_tls(settings, &format!("{prefix}cert_file")));
        }
        Ok(())
    }

    pub(super) fn needs_tls(&self, settings: &ConnectorSettings, parameter: &str) -> ConfigError {
        let scheme = if self.is_upgraded { "wss" } else { "https" };
        settings.invalid(format_args!("{parameter} needs a URL that begins with {scheme}://"))
    }

    pub(super) fn uses_tls(&self) -> bool {
        self.url.is_secure() || self.proxy.as_ref().is_some_and(|proxy| proxy.url.is_secure())
    }

    /// Completes a request for a path and query with the method and the common headers.
    pub(crate) fn request(&self, path: &str, request: Builder, body: Bytes) -> Result<Request<Bytes>, TransportError> {
        let uri = Uri::builder().scheme(self.url.scheme()).authority(self.url.authority()).path_and_query(path);
        let agent = concat!("rarog/", env!("CARGO_PKG_VERSION"));
        let mut request = request.method(&*self.method).uri(uri.build()?).header(USER_AGENT, agent);
        if let Some(token) = self.token_file.or(&self.token) {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        // The library omits the length of an empty body, which some servers answer with 411.
        if body.is_empty() && self.method != "GET" {
            request = request.header(CONTENT_LENGTH, 0);
        }
        let mut request = request.body(body)?;
        for (name, value) in &self.headers {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        Ok(request)
    }

    /// Sets the method, which must be `POST`, `PUT` or `PATCH`.
    pub fn set_method(&mut self, method: &str) -> Result<(), TargetError> {
        let method = method.to_ascii_uppercase();
        match Method::from_str(&method) {
            Ok(Method::POST | Method::PUT | Method::PATCH) => {
                self.method = method;
                Ok(())
            }
            _ => Err(TargetError::Method(method)),
        }
    }

    /// Adds a header. Rejects invalid headers and those that the connection sets.
    pub fn add_header(&mut self, name: &str, value: &str) -> Result<(), TargetError> {
        let name = HeaderName::from_str(name).map_err(|_| TargetError::HeaderName(name.to_owned()))?;
        let value = HeaderValue::from_str(value).map_err(|_| TargetError::HeaderValue(name.to_string()))?;
        if matches!(name.as_str(), "content-length" | "transfer-encoding" | "host" | "connection") {
            return Err(TargetError::ReservedHeader(name.to_string()));
        }
        self.headers.push((name, value));
        Ok(())
    }

    /// Sets the bearer token.
    pub fn set_token(&mut self, token: &str) -> Result<(), TargetError> {
        HeaderValue::from_str(token).map_err(|_| TargetError::Token)?;
        self.token = Some(token.to_owned());
        Ok(())
    }
}

impl fmt::Debug for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Redact the token and header values, which may be secrets.
        f.debug_struct("HttpTarget")
            .field("url", &self.url)
            .field("method", &self.method)
            .field("headers", &self.headers.iter().map(|(name, _)| name).collect::<Vec<_>>())
            .field("token", &self.token.as_ref().map(|_| "***"))
            .field("timeout", &self.timeout)
            .field("proxy", &self.proxy)
            .finish()
    }
}

/// A method, header or token cannot be used in requests. Header values and tokens are never quoted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TargetError {
    #[error("method {0} cannot send records; use POST, PUT or PATCH")]
    Method(String),
    #[error("`{0}` is not a valid header name")]
    HeaderName(String),
    #[error("header {0} has an invalid value")]
    HeaderValue(String),
    #[error("header {0} is set automatically; remove it")]
    ReservedHeader(String),
    #[error("the token contains characters that are invalid in a header")]
    Token,
}

/// How waiting outputs share a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    /// Only [batchable](crate::message::OutputMetadata::is_batchable) ones do, as lines.
    ByFormat,
    Lines,
    /// As a JSON array.
    Array,
    /// As a request of Prometheus remote write.
    RemoteWrite,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpSinkConfig {
    pub target: HttpTarget,
    pub batching: Batching,
    /// How long an output waits for others to join its batch.
    pub linger: Duration,
    pub is_gzipped: bool,
    /// The name of the member that gets the output id. In a CSV row, the id is the last column.
    pub id_field: Option<String>,
    /// Whether the topic of each output is a path to append to the URL.
    pub has_paths: bool,
    /// Whether an output waits until the previous one with its order key is confirmed or has failed.
    pub is_ordered: bool,
    /// The maximum number of concurrent requests.
    pub lanes: usize,
    /// The number of unconfirmed outputs at which [`super::HttpSink::has_room`] returns `false`.
    pub unconfirmed_limit: usize,
    pub unconfirmed_limit_bytes: usize,
    /// The maximum number of attempts for an output that gets a server error.
    pub attempts: u32,
    /// How long a request is repeated while the server denies it.
    pub denial_timeout: Duration,
}

impl HttpSinkConfig {
    /// Returns the defaults: ordered, 16 concurrent requests, 20,000 outputs or 64 MiB unconfirmed, and eight attempts over about
    /// 13 s.
    pub fn new(target: HttpTarget) -> HttpSinkConfig {
        HttpSinkConfig {
            target,
            batching: Batching::ByFormat,
            linger: Duration::ZERO,
            is_gzipped: false,
            id_field: None,
            has_paths: false,
            is_ordered: true,
            lanes: 16,
            unconfirmed_limit: PENDING_LIMIT,
            unconfirmed_limit_bytes: PENDING_LIMIT_BYTES,
            attempts: 8,
            denial_timeout: DENIAL_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn rejects_invalid_methods_headers_and_tokens() {
        let mut target = HttpTarget::new(Url::parse("http://h").expect("a URL"));
        assert!(target.set_method("put").is_ok() && target.method == "PUT");
        for (refused, reason) in [
            (target.set_method("GET"), "cannot send records"),
            (target.add_header("a b", "c"), "not a valid header name"),
            (target.add_header("a", "b\nc"), "has an invalid value"),
            (target.add_header("Host", "h"), "is set automatically"),
            (target.set_token("a\nb"), "the token contains"),
        ] {
            assert_fails(refused, reason);
        }
        assert!(target.add_header("x-key", "secret").is_ok() && target.set_token("secret").is_ok());
        assert!(!format!("{target:?}").contains("secret"));
    }
}
