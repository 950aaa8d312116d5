//! The HTTP transport of the object stores.
//!
//! Invariant: credentials never appear in errors.

use crate::outbound::OutboundClients;
use crate::tls;
use axum::http::Request;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    ClientConfigKey, HttpClient as CloudClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use rarog_api::http_client::ExternalHttp;
use rarog_api::seams::{Entropy, Pending};
use rarog_api::server_error::ServerError;
use rarog_connectors::tls::{TlsFiles, TlsIdentity, TlsSettingNames};
use rarog_copies::cloud::REQUEST_LIMIT;
use rarog_copies::{ObjectStores, cloud};
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Opens the stores. New checkpoints go to the first, and the others may hold older ones.
pub fn open(
    urls: &[String],
    interval: Option<Duration>,
    transport: &StoreTransport,
    entropy: &Arc<dyn Entropy>,
) -> Result<ObjectStores, ServerError> {
    let is_cloud = |url: &String| url.contains("://") && !url.starts_with("file:");
    if (transport.proxy.is_some() || transport.identity.is_some()) && !urls.iter().any(is_cloud) {
        return Err(ServerError::invalid(
            "--checkpoint-store-proxy and --checkpoint-store-cert need a --checkpoint-store with s3:, gs: or az:",
        ));
    }
    cloud::open(urls, interval, entropy, || transport.connector())
}

/// How requests reach the stores.
#[derive(Default)]
pub struct StoreTransport {
    /// A URL, or `env`.
    pub proxy: Option<String>,
    pub identity: Option<TlsIdentity>,
}

impl StoreTransport {
    fn connector(&self) -> Result<OwnConnector, ServerError> {
        let identity = "--checkpoint-store-cert and --checkpoint-store-key";
        let names = TlsSettingNames { ca: "AWS_CA_BUNDLE", identity };
        let files = TlsFiles { ca: tls::object_store_ca(), identity: self.identity.clone() };
        if files != TlsFiles::default() {
            files.client().map_err(|error| ServerError::invalid(format!("{error}; see {}, {identity}", names.ca)))?;
        }
        let clients = OutboundClients::new(self.proxy.clone(), files, names);
        let clients = clients.map_err(|error| ServerError::invalid(format!("--checkpoint-store-proxy: {error}")))?;
        Ok(OwnConnector(Arc::new(clients)))
    }
}

#[derive(Clone, Debug)]
struct OwnConnector(Arc<OutboundClients>);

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
        let (head, body) = request.into_parts();
        if head.uri.scheme_str() != Some("https") && !self.allows_http {
            let reason = "its address begins with http://, which has to be allowed: AWS_ALLOW_HTTP=true";
            return Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other(reason)));
        }
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let answer = self.http.0.send(request, REQUEST_LIMIT).await;
        // Omit the URL, which may contain credentials.
        let answer = answer.map_err(|error| {
            let kind = if error.may_have_been_sent() { HttpErrorKind::Timeout } else { HttpErrorKind::Connect };
            HttpError::new(kind, io::Error::other(error.reason().to_owned()))
        })?;
        let is_success = answer.status().is_success();
        Ok(answer.map(|body| HttpResponseBody::from(if is_success { body } else { error_summary(&body).into() })))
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
        let entropy: Arc<dyn Entropy> = Arc::new(rarog_api::seams::real::SystemEntropy);
        let interval = |url: &str, given| {
            open(&[url.into()], given, &StoreTransport::default(), &entropy).expect("it opens").min_interval
        };
        assert_eq!(interval("s3://bucket", None), Duration::from_millis(500));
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
        let entropy: Arc<dyn Entropy> = Arc::new(rarog_api::seams::real::SystemEntropy);
        let opened = |url: String| {
            open(&[url], None, &StoreTransport::default(), &entropy).map(drop).expect_err("there is no store")
        };
        let late = opened(format!("file://{}", missing.display()));
        assert!(matches!(&late, ServerError::Failed(message) if message.contains("create that directory")), "{late:?}");
        assert!(matches!(opened("memory:///".into()), ServerError::Invalid(message) if message.contains("supported")));
    }
}
