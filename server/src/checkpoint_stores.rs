//! The HTTP transport of the object stores.
//!
//! Invariant: credentials never appear in errors.

use crate::tls;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    ClientConfigKey, HttpClient as CloudClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use rarog_control::agent::copies::ObjectStores;
use rarog_control::http_client::HttpClient;
use rarog_control::object_stores::{self, REQUEST_LIMIT};
use rarog_control::seams::{Entropy, Pending};
use rarog_control::server_error::ServerError;
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Opens the stores. New checkpoints go to the first, and the others may hold older ones.
pub fn open(
    urls: &[String],
    interval: Option<Duration>,
    entropy: &Arc<dyn Entropy>,
) -> Result<ObjectStores, ServerError> {
    let connector = || Ok(OwnConnector(HttpClient::new(tls::of_object_stores()?).with_connect_timeout(REQUEST_LIMIT)));
    object_stores::open(urls, interval, entropy, connector)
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
        let entropy: Arc<dyn Entropy> = Arc::new(rarog_control::seams::real::SystemEntropy);
        let opened = |url: String| open(&[url], None, &entropy).map(drop).expect_err("there is no store");
        let late = opened(format!("file://{}", missing.display()));
        assert!(matches!(&late, ServerError::Failed(message) if message.contains("create that directory")), "{late:?}");
        assert!(matches!(opened("memory:///".into()), ServerError::Invalid(message) if message.contains("supported")));
    }
}
