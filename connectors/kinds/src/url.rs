//! Splits URLs, and parses `http` and `https` URLs into an address and a request target.
//!
//! [`Url`] supports no user information or fragment. Invariant: [`Url::target`] starts with `/` and is valid in a
//! request line.

use crate::host_port::{self, UrlHost};
use std::fmt;

/// The default ports of HTTP and HTTPS.
const PLAIN_PORT: u16 = 80;
const SECURE_PORT: u16 = 443;

/// The parts of a URL of any scheme, verbatim. [`host_port`] splits the authority further.
pub struct UrlParts<'t> {
    pub scheme: Option<&'t str>,
    pub authority: &'t str,
    /// The path and query.
    pub target: &'t str,
}

impl UrlParts<'_> {
    pub fn split(text: &str) -> UrlParts<'_> {
        let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        UrlParts { scheme, authority, target }
    }
}

/// An `http` or `https` URL whose host, path and query are kept verbatim.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Url {
    secure: bool,
    /// Name or IP address, IPv6 without brackets.
    host: String,
    port: u16,
    target: String,
}

impl Url {
    /// Parses `http[s]://host[:port][/path][?query]`.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let fail = |why: &'static str| Err(UrlError { text: text.to_owned(), why });
        let UrlParts { scheme: Some(scheme), authority, target } = UrlParts::split(text) else {
            return fail("it does not begin with http:// or https://");
        };
        let secure = scheme.eq_ignore_ascii_case("https");
        if !secure && !scheme.eq_ignore_ascii_case("http") {
            return fail("unknown scheme; use http:// or https://");
        }
        if authority.contains('@') {
            return fail("a user and password in the URL are not supported; use token or headers");
        }
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) || target.contains('#') {
            return fail("it has characters that must be written as %XX");
        }
        let (host, rest) = host_port::split(authority);
        if host.is_empty() {
            return fail("the host is missing");
        }
        let Ok(port) = host_port::port_text(rest).map_or(Ok(default_port(secure)), str::parse) else {
            return fail("the port is not a number from 1 to 65535");
        };
        let target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        Ok(Url { secure, host: host.to_owned(), port, target })
    }

    /// Appends a path, and its query after that of this URL.
    pub fn join(&self, path: &str) -> Result<Url, UrlError> {
        let (own, query) = self.target.split_at(self.target.find('?').unwrap_or(self.target.len()));
        let (added, added_query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        let mut target = match (added, added_query) {
            ("", Some(_)) => self.target.clone(),
            _ => format!("{}/{}{query}", own.trim_end_matches('/'), added.trim_start_matches('/')),
        };
        target.extend(added_query.into_iter().flat_map(|added| [if query.is_empty() { "?" } else { "&" }, added]));
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) || path.contains('#') {
            let why = "a path must not contain `#`, and spaces must be written as %20";
            return Err(UrlError { text: path.to_owned(), why });
        }
        Ok(Url { target, ..self.clone() })
    }

    /// Resolves a link in a response from this URL. Dot segments are left to the server.
    pub fn resolve(&self, link: &str) -> Result<Url, UrlError> {
        let link = link.split('#').next().unwrap_or_default();
        let path = self.target.split('?').next().unwrap_or_default();
        let base = match link.as_bytes() {
            [b'/', b'/', ..] => if self.secure { "https:" } else { "http:" }.to_owned(),
            [b'/', ..] => self.server(),
            [b'?', ..] => self.server() + path,
            _ if link.split(['/', '?']).next().is_some_and(|first| first.contains(':')) => String::new(),
            _ => self.server() + path.trim_end_matches(|character| character != '/'),
        };
        Url::parse(&(base + link))
    }

    /// Returns the value of the `Host` header.
    pub fn authority(&self) -> String {
        let host = UrlHost(&self.host);
        if self.port == default_port(self.secure) { host.to_string() } else { format!("{host}:{}", self.port) }
    }

    /// The URL without path and query, which may hold secrets.
    pub fn server(&self) -> String {
        format!("{}://{}", self.scheme(), self.authority())
    }

    pub fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    /// Returns the path and query.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Returns whether the scheme is `https`.
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    pub fn address(&self) -> (&str, u16) {
        (&self.host, self.port)
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.server(), self.target)
    }
}

/// Decodes `%XX` escapes.
pub fn percent_decode(value: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(value.len());
    let mut rest = value;
    while let Some((&first, tail)) = rest.split_first() {
        let digits = tail.get(..2).filter(|_| first == b'%').and_then(|digits| std::str::from_utf8(digits).ok());
        let escaped =
            digits.filter(|digits| !digits.starts_with('+')).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(escaped.unwrap_or(first));
        rest = if escaped.is_some() { &tail[2..] } else { tail };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn default_port(secure: bool) -> u16 {
    if secure { SECURE_PORT } else { PLAIN_PORT }
}

/// An invalid URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlError {
    text: String,
    pub why: &'static str,
}

impl fmt::Display for UrlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` cannot be used: {}", self.text, self.why)
    }
}

impl std::error::Error for UrlError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_joins_urls() {
        for (text, authority, target) in [
            ("http://h", "h", "/"),
            ("HTTP://h:80/a?b=c", "h", "/a?b=c"),
            ("http://10.0.0.1:8080?x", "10.0.0.1:8080", "/?x"),
            ("http://[::1]:81/a", "[::1]:81", "/a"),
            ("https://h:443/a", "h", "/a"),
            ("https://h:80", "h:80", "/"),
        ] {
            let url = Url::parse(text).expect(text);
            assert_eq!((url.authority().as_str(), url.target()), (authority, target), "{text}");
        }
        let join = |text: &str, path: &str| Url::parse(text).expect(text).join(path).expect(path).to_string();
        assert_eq!(join("http://h/a/", "/b"), "http://h/a/b");
        assert_eq!(join("https://h?k=v", "b/c"), "https://h/b/c?k=v");
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, why) in [
            ("h/a", "http://"),
            ("ftp://h", "scheme"),
            ("http://u:p@h", "token"),
            ("http://", "host"),
            ("http://h:x", "port"),
            ("http://h:70000/", "port"),
            ("http://h/a b", "%XX"),
        ] {
            let error = Url::parse(text).expect_err(text).to_string();
            assert!(error.contains(why), "{error}");
        }
        let url = Url::parse("http://h?c").expect("valid URL");
        assert!(url.join("a#b").is_err_and(|error| error.why.contains("must not contain `#`")));
        assert_eq!(url.join("a?b").expect("it has a query").target(), "/a?c&b");
    }
}
