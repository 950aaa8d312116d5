//! Sends a server's own requests to servers outside the cluster: object stores and the scaling webhook.

use axum::http::{Request, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_api::http_client::{BODY_LIMIT_BYTES, ExternalHttp, HttpError, SkipResponseBody};
use rarog_api::seams::Pending;
use rarog_connectors::http::{HttpClient, HttpTarget, Proxy, ProxyError, Url};
use rarog_connectors::tls::{TlsFiles, TlsSettingNames};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of connections to one server.
const CONNECTIONS: usize = 256;

/// An HTTP client for each server, all with the same proxy setting and certificates.
pub struct OutboundClients {
    proxy: Option<String>,
    tls: TlsFiles,
    tls_names: TlsSettingNames,
    clients: Mutex<HashMap<(Url, Duration), Arc<HttpClient>>>,
}

impl OutboundClients {
    /// `proxy` is a URL, or `env`.
    pub fn new(proxy: Option<String>, tls: TlsFiles, tls_names: TlsSettingNames) -> Result<Self, ProxyError> {
        if let Some(setting) = &proxy {
            // Report an invalid setting at startup, when no server is known yet.
            Proxy::select(setting, &Url::parse("https://server").expect("it is a URL"))?;
        }
        Ok(OutboundClients { proxy, tls, tls_names, clients: Mutex::default() })
    }

    fn client(&self, server: &str, timeout: Duration) -> Result<Arc<HttpClient>, String> {
        let url = Url::parse(server).map_err(|error| format!("the URL cannot be used: {}", error.why))?;
        let key = (url.clone(), timeout);
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let setting = self.proxy.as_ref().filter(|_| !is_metadata_service(url.address().0));
        let proxy =
            setting.map_or(Ok(None), |setting| Proxy::select(setting, &url)).map_err(|error| error.to_string())?;
        let target =
            HttpTarget { proxy, tls: self.tls.clone(), tls_names: self.tls_names, timeout, ..HttpTarget::new(url) };
        Ok(clients.entry(key).or_insert(Arc::new(HttpClient::new(target, CONNECTIONS))).clone())
    }
}

/// Through a proxy, such a service would return the credentials of the proxy's machine.
fn is_metadata_service(host: &str) -> bool {
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.segments().starts_with(&[0xfd00, 0xec2]),
        Err(_) => host == "metadata.google.internal",
    }
}

impl ExternalHttp for OutboundClients {
    fn send(&self, request: Request<Bytes>, timeout: Duration) -> Pending<'_, Result<Response<Bytes>, HttpError>> {
        let uri = request.uri();
        let url =
            format!("{}://{}", uri.scheme_str().unwrap_or_default(), uri.authority().map_or("", |of| of.as_str()));
        Box::pin(async move {
            let client =
                self.client(&url, timeout).map_err(|reason| HttpError::NotSent { url: url.clone(), reason })?;
            let response = if request.extensions().get::<SkipResponseBody>().is_some() {
                client.exchange_head(request).await
            } else {
                client.exchange(request, BODY_LIMIT_BYTES).await
            };
            response.map_err(|error| {
                let reason = error.to_string();
                if error.may_have_been_sent() {
                    HttpError::Unknown { url, reason }
                } else {
                    HttpError::NotSent { url, reason }
                }
            })
        })
    }
}

impl std::fmt::Debug for OutboundClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OutboundClients")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn skipped_body_need_not_end() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let names = TlsSettingNames { ca: "", identity: "" };
        let clients = OutboundClients::new(None, TlsFiles::default(), names).expect("it is valid");
        let server = tokio::spawn(async move {
            let mut stream = BufReader::new(listener.accept().await.expect("the client connects").0);
            stream.read_line(&mut String::new()).await.expect("the client writes");
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n").await.expect("the client reads");
            stream
        });
        let request = Request::post(&url).extension(SkipResponseBody).body(Bytes::new()).expect("it is valid");
        assert!(clients.send(request, Duration::from_secs(60)).await.expect("it answers").status().is_success());
        drop(server.await.expect("it ends"));
    }

    #[tokio::test]
    async fn requests_use_the_proxy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let names = TlsSettingNames { ca: "", identity: "" };
        let clients = OutboundClients::new(Some(url.clone()), TlsFiles::default(), names).expect("it is valid");
        let proxy = tokio::spawn(async move {
            let mut stream = BufReader::new(listener.accept().await.expect("the client connects").0);
            let mut line = String::new();
            stream.read_line(&mut line).await.expect("the client writes");
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nbody").await.expect("the client reads");
            line
        });
        let request = Request::get(&url).body(Bytes::new()).expect("it is valid");
        assert_eq!(clients.send(request, Duration::from_secs(60)).await.expect("it answers").body(), "body");
        assert_eq!(proxy.await.expect("it ends"), format!("GET {url} HTTP/1.1\r\n"));
    }
}
