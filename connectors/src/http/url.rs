//! The URL of an HTTP server or resource.
//!
//! Invariant: it has the scheme `http` or `https`, a host, and neither user information nor a fragment.

use crate::error::UrlError;
use std::fmt;
use url::{ParseError, Position};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Url(url::Url);

/// Redaction takes a space for the end of a URL, and a `#` would cut off the rest.
fn needs_encoding(text: &str) -> bool {
    !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

impl Url {
    /// Parses `http[s]://host[:port][/path][?query]`.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        Url::checked(text, url::Url::parse(text))
    }

    fn checked(text: &str, parsed: Result<url::Url, ParseError>) -> Result<Url, UrlError> {
        let why = match parsed {
            _ if needs_encoding(text) => "it has characters that must be written as %XX",
            Ok(url) if !url.has_authority() => "it does not begin with http:// or https://",
            Ok(url) if !matches!(url.scheme(), "http" | "https") => "unknown scheme; use http:// or https://",
            Ok(url) if url.authority().contains('@') => {
                "a user and password in the URL are not supported; use token or headers"
            }
            Ok(url) => return Ok(Url(url)),
            Err(ParseError::RelativeUrlWithoutBase) => "it does not begin with http:// or https://",
            Err(ParseError::EmptyHost) => "the host is missing",
            Err(ParseError::InvalidPort) => "the port is not a number from 1 to 65535",
            Err(_) => "the host is neither a DNS name nor an IP address",
        };
        Err(UrlError { text: text.into(), why })
    }

    /// Appends a path, and its query after that of this URL.
    pub fn join(&self, path: &str) -> Result<Url, UrlError> {
        if needs_encoding(path) {
            let why = "a path must not contain `#`, and spaces must be written as %20";
            return Err(UrlError { text: path.into(), why });
        }
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        let mut url = self.0.clone();
        if !path.is_empty() || query.is_none() {
            url.set_path(&format!("{}/{}", self.0.path().trim_end_matches('/'), path.trim_start_matches('/')));
        }
        if let Some(query) = query {
            url.set_query(Some(&self.0.query().map_or_else(|| query.into(), |own| format!("{own}&{query}"))));
        }
        Ok(Url(url))
    }

    /// Resolves a link in a response from this URL.
    pub fn resolve(&self, link: &str) -> Result<Url, UrlError> {
        let link = link.split('#').next().unwrap_or_default();
        Url::checked(link, self.0.join(link))
    }

    /// Returns the value of the `Host` header.
    pub fn authority(&self) -> &str {
        self.0.authority()
    }

    /// The URL without path and query, which may hold secrets.
    pub fn server(&self) -> String {
        self.0[..Position::BeforePath].into()
    }

    pub fn scheme(&self) -> &str {
        self.0.scheme()
    }

    /// Returns the path and query.
    pub fn target(&self) -> &str {
        &self.0[Position::BeforePath..]
    }

    pub fn is_secure(&self) -> bool {
        self.scheme() == "https"
    }

    /// Returns the host, IPv6 without brackets, and the port.
    pub fn address(&self) -> (&str, u16) {
        let host = self.0[Position::BeforeHost..Position::AfterHost].trim_matches(['[', ']']);
        (host, self.0.port_or_known_default().expect("HTTP has default ports"))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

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
            assert_eq!((url.authority(), url.target()), (authority, target), "{text}");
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
