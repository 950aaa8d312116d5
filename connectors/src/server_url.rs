//! Parses database URLs: `scheme://user:password@host:port/path?option=value`.
//!
//! Invariant: errors never quote the URL, because a malformed one may have its password anywhere.

use crate::error::{ConnectorUrlError, ServerUrlError};
use crate::settings::{NamedSettings, SettingValue};
use percent_encoding::percent_decode_str;
use url::{ParseError, Url};

/// The decoded components. Only the host is required; omitted strings are empty.
pub(crate) struct ServerUrl {
    pub(crate) scheme: String,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    /// Name or IP address, IPv6 without brackets.
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    /// The path without its leading slash.
    pub(crate) path: String,
    pub(crate) options: Vec<(String, String)>,
}

impl ServerUrl {
    pub(crate) fn parse(text: &str) -> Result<ServerUrl, ServerUrlError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let ([username, password], address) = split_user(rest)?;
        let url = parse_address(address)?;
        let host = host_of(&url).into();
        // Unlike in a form, a plus is no space.
        let option = |text: &str| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            decoded(value).map(|value| (name.to_owned(), value))
        };
        let options = url.query().unwrap_or_default().split('&').filter(|text| !text.is_empty());
        let options = options.map(option).collect::<Result<_, _>>()?;
        let path = decoded(url.path().strip_prefix('/').unwrap_or_default())?;
        Ok(ServerUrl { scheme: scheme.to_ascii_lowercase(), username, password, host, port: url.port(), path, options })
    }
}

/// Parses what follows the scheme and the user of a URL. No scheme has a default port, and `#` is a plain character.
pub(crate) fn parse_address(address: &str) -> Result<Url, ServerUrlError> {
    match Url::parse(&format!("server://{}", address.replace('#', "%23"))) {
        Ok(url) if url.host_str().is_none_or(|host| host.contains([',', '%'])) => Err(ServerUrlError::Host),
        Ok(url) if url.port() != Some(0) => Ok(url),
        Err(ParseError::InvalidPort) if address.split('/').next().is_some_and(|hosts| hosts.contains(',')) => {
            Err(ServerUrlError::Host)
        }
        Ok(_) | Err(ParseError::InvalidPort) => Err(ServerUrlError::Port),
        Err(_) => Err(ServerUrlError::Host),
    }
}

/// Returns the name or IP address, IPv6 without brackets.
pub(crate) fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Converts a URL to parameters. The password becomes a separate parameter, so that it is redacted like any other.
pub(crate) fn parameters_of_url(scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
    let ([username, password], rest) = split_user(rest.strip_prefix("//").unwrap_or(rest))?;
    let all = [("url", Some(format!("{scheme}://{rest}"))), ("username", username), ("password", password)];
    Ok(all.into_iter().filter_map(|(name, text)| Some((name.into(), SettingValue::Text(text?)))).collect())
}

/// Splits the user name and password from the rest of the URL.
pub(crate) fn split_user(text: &str) -> Result<([Option<String>; 2], &str), ServerUrlError> {
    let (user, rest) = text.rsplit_once('@').unwrap_or(("", text));
    if user.contains(['/', '?']) {
        return Err(ServerUrlError::UnescapedDelimiter);
    }
    let (name, password) = user.split_once(':').unwrap_or((user, ""));
    Ok(([decoded(name)?, decoded(password)?].map(|text| Some(text).filter(|text| !text.is_empty())), rest))
}

fn decoded(text: &str) -> Result<String, ServerUrlError> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| ServerUrlError::Encoding)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn parts_are_decoded() {
        let url = ServerUrl::parse("Postgres://a%20b:p@:%2F@[::1]:7/d%62?x=%26").expect("it is a URL");
        assert_eq!((url.username.as_deref(), url.password.as_deref()), (Some("a b"), Some("p@:/")));
        assert_eq!((&*url.scheme, &*url.host, url.port, &*url.path), ("postgres", "::1", Some(7), "db"));
        assert_eq!(url.options, [("x".into(), "&".into())]);
    }

    #[test]
    fn malformed_urls_are_rejected() {
        for (text, reason) in [
            ("", "of one host"),
            ("x:///db", "of one host"),
            ("x://h:0", "the port"),
            ("x://u:word", "the port"),
            ("x://u:1/2@h", "encode / as %2F"),
            ("x://a,b", "of one host"),
            ("x://%2Frun", "of one host"),
            ("x://u:%FF@h", "not UTF-8"),
        ] {
            assert_fails(ServerUrl::parse(text), reason);
        }
    }

    #[test]
    fn extracts_password_parameter() {
        let text = |name: &str, text: &str| (name.into(), SettingValue::Text(text.into()));
        let expected = vec![text("url", "redis://h/2"), text("password", "${WORD}")];
        assert_eq!(parameters_of_url("redis", "//:${WORD}@h/2"), Ok(expected));
    }
}
