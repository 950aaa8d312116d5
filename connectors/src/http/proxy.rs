//! Selects the proxy of a server, from a setting or from the environment.
//!
//! Invariant: the login is never displayed, and an invalid value never results in a direct connection.

use super::Url;
use crate::access::AddressLimit;
use crate::error::TransportError;
use crate::server_url::split_user;
use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderValue, PROXY_AUTHORIZATION};
use hyper_util::client::proxy::matcher::Matcher;
use std::net::Ipv6Addr;

/// An HTTP proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(super) url: Url,
    /// The addresses that its host may resolve to.
    pub(super) limit: AddressLimit,
    login: Option<HeaderValue>,
}

/// A proxy setting cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    #[error("{0}; expected a URL such as http://proxy:3128, or env to use HTTPS_PROXY, HTTP_PROXY and NO_PROXY")]
    Setting(&'static str),
    #[error("the variable {name} cannot be used: {why}")]
    Variable { name: &'static str, why: &'static str },
    #[error("the server's host is neither a DNS name nor an IP address")]
    Target,
}

impl Proxy {
    /// Returns the proxy for requests to `target`. `setting` is a URL, or `env`.
    pub fn select(setting: &str, target: &Url) -> Result<Option<Proxy>, ProxyError> {
        // The proxy must not read another host from the name than the access policy did.
        let (host, _) = target.address();
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name && host.parse::<Ipv6Addr>().is_err() {
            return Err(ProxyError::Target);
        }
        if setting == "env" {
            return Proxy::from_variables(target, |name| Some(std::env::var_os(name)?.to_string_lossy().into()));
        }
        // Redaction takes these for the end of a URL.
        if setting.contains(|c: char| c.is_whitespace() || "\"'`<>#".contains(c)) {
            return Err(ProxyError::Setting("it has characters that must be written as %XX"));
        }
        Proxy::parse(setting).map(Some).map_err(ProxyError::Setting)
    }

    /// hyper-util only matches `NO_PROXY` here, because it would ignore a malformed proxy.
    fn from_variables(target: &Url, read: impl Fn(&str) -> Option<String>) -> Result<Option<Proxy>, ProxyError> {
        let variable =
            |name: &str| [read(name), read(&name.to_lowercase())].into_iter().flatten().find(|text| !text.is_empty());
        let name = if target.is_secure() { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        let exempt = variable("NO_PROXY").unwrap_or_default();
        let matcher = Matcher::builder().all("proxy").no(&exempt).build_lossy();
        let uri = target.server().parse().map_err(|_| ProxyError::Target)?;
        // The matcher does not apply `*` to IP addresses.
        let is_proxied = exempt.trim() != "*" && matcher.intercept(&uri).is_some();
        let Some(text) = variable(name).filter(|_| is_proxied) else { return Ok(None) };
        let text = if text.contains("://") { text } else { format!("http://{text}") };
        Proxy::parse(&text).map(Some).map_err(|why| ProxyError::Variable { name, why })
    }

    fn parse(text: &str) -> Result<Proxy, &'static str> {
        let (scheme, rest) = text.split_once("://").ok_or("it is not a URL")?;
        let (login, rest) = split_user(rest).map_err(|_| "its user and password must be percent-encoded")?;
        let url = Url::parse(&format!("{scheme}://{rest}")).map_err(|error| error.why)?;
        if url.target() != "/" {
            return Err("it must not have a path");
        }
        let login = (login != [None, None]).then(|| basic_login(&login.map(Option::unwrap_or_default).join(":")));
        Ok(Proxy { url, limit: AddressLimit::default(), login })
    }

    pub(super) fn authorize(&self, headers: &mut HeaderMap) {
        headers.extend(self.login.clone().map(|login| (PROXY_AUTHORIZATION, login)));
    }

    pub(super) fn check_login(status: StatusCode) -> Result<(), TransportError> {
        if status != StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Ok(());
        }
        Err(TransportError::Rejected(format!("it answered {status}; check the user and password in the proxy's URL")))
    }

    pub(super) fn failure(&self, error: TransportError) -> TransportError {
        TransportError::Proxy { proxy: self.url.authority().into(), error: Box::new(error) }
    }
}

/// Encodes `user:password` as a header value that `Debug` does not show.
pub(crate) fn basic_login(login: &str) -> HeaderValue {
    let text = format!("Basic {}", data_encoding::BASE64.encode(login.as_bytes()));
    let mut value = HeaderValue::try_from(text).expect("Base64 is valid in a header");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(target: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let read = |name: &str| variables.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned());
        let proxy =
            Proxy::from_variables(&Url::parse(target).expect(target), read).map_err(|error| error.to_string())?;
        Ok(proxy.map_or("direct".into(), |proxy| proxy.url.server()))
    }

    #[test]
    fn variables_select_by_scheme_and_host() {
        let variables =
            [("HTTPS_PROXY", "http://u:p@a:1/"), ("http_proxy", "b:2"), ("NO_PROXY", ".plant.example, 10.0.0.0/8")];
        for (target, proxy) in [
            ("https://h", "http://a:1"),
            ("http://h", "http://b:2"),
            ("http://x.plant.example:81", "direct"),
            ("https://10.1.2.3", "direct"),
        ] {
            assert_eq!(selected(target, &variables).as_deref(), Ok(proxy), "{target}");
        }
        assert_eq!(selected("https://h", &[("HTTP_PROXY", "b:2")]).as_deref(), Ok("direct"));
        assert_eq!(selected("http://[::1]", &[("HTTP_PROXY", "b:2"), ("no_proxy", "*")]).as_deref(), Ok("direct"));
    }

    #[test]
    fn invalid_variable_is_an_error() {
        for (value, why) in [("socks5://u:hush@p:1", "scheme"), ("u:hush@p:99999", "port")] {
            let error = selected("https://h", &[("HTTPS_PROXY", value)]).expect_err(value);
            assert!(error.contains("HTTPS_PROXY") && error.contains(why) && !error.contains("hush"), "{error}");
        }
    }
}
