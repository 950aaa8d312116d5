//! Parses database URLs: `scheme://user:password@host:port/path?option=value`.
//!
//! Invariant: errors never quote the URL, because a malformed one may have its password anywhere.

use crate::error::{ConnectorUrlError, ServerUrlError};
use crate::host_port;
use crate::settings::{NamedSettings, SettingValue};
use percent_encoding::percent_decode_str;
use rarog_connector_kinds::url::UrlParts;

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
        let UrlParts { scheme, authority, target } = UrlParts::split(text);
        if target.contains('@') {
            return Err(ServerUrlError::UnescapedDelimiter);
        }
        let ([username, password], address) = split_user(authority)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = path.strip_prefix('/').unwrap_or(path);
        let (host, rest) = host_port::split(address);
        let port = if address.starts_with('[') {
            rest.trim_start_matches(':')
        } else {
            rest.strip_prefix(':').unwrap_or(rest)
        };
        if host.is_empty() || address.contains([',', '%', ' ']) {
            return Err(ServerUrlError::Host);
        }
        let port = match port.parse() {
            _ if port.is_empty() => None,
            Ok(port @ 1..) => Some(port),
            _ => return Err(ServerUrlError::Port),
        };
        let option = |text: &str| {
            let (name, value) = text.split_once('=').unwrap_or((text, ""));
            decoded(value).map(|value| (name.to_owned(), value))
        };
        let options = query.split('&').filter(|text| !text.is_empty()).map(option).collect::<Result<_, _>>()?;
        let scheme = scheme.unwrap_or_default().to_ascii_lowercase();
        let host = host.to_owned();
        Ok(ServerUrl { scheme, username, password, host, port, path: decoded(path)?, options })
    }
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
