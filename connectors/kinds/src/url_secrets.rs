//! Redacts the URLs in a text.
//!
//! Invariant: every secret is redacted completely. Text without secrets is unchanged.

/// The replacement for a redacted value.
pub const HIDDEN: &str = "***";

/// Redacts the user and password of every URL in a text.
pub fn without_passwords(text: &str) -> String {
    each_url(text, |path| path.to_owned())
}

/// Redacts everything but the server of every URL, because webhook paths and query strings can be secrets.
pub fn without_url_secrets(text: &str) -> String {
    each_url(text, |path| {
        // Trailing punctuation is not part of the URL.
        let whole = path.trim_end_matches([':', '.', ',', ')']);
        if whole.is_empty() || whole == "/" { path.to_owned() } else { format!("/{HIDDEN}{}", &path[whole.len()..]) }
    })
}

/// Rewrites every URL in a text, redacting its credentials and mapping its path with `path`.
fn each_url(text: &str, path: impl Fn(&str) -> String) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("://") {
        let (before, after) = rest.split_at(at + 3);
        shown += before;
        let end = after.find(|c: char| c.is_whitespace() || "\"'`<>".contains(c)).unwrap_or(after.len());
        // In a list, the next URL starts after a comma.
        let next = after[..end].find("://").and_then(|next| after[..next].rfind(','));
        let url = &after[..next.unwrap_or(end)];
        let (host, of_path) = parts(url);
        shown += &host;
        shown += &if before.ends_with("file://") { of_path.to_owned() } else { path(of_path) };
        rest = &after[url.len()..];
    }
    shown + rest
}

/// Splits a URL without its scheme into the authority, with credentials redacted, and the rest.
fn parts(url: &str) -> (String, &str) {
    let (authority, path) = url.split_at(url.find(['/', '?', '#']).unwrap_or(url.len()));
    if let Some((_, host)) = authority.rsplit_once('@') {
        return (format!("{HIDDEN}@{host}"), path);
    }
    // A password may contain a character that ends the authority. In that case, the apparent port is not numeric.
    let port = authority.trim_end_matches(':').rsplit_once(':').map_or("", |(_, port)| port);
    let is_server = authority.contains(']') || port.chars().all(|c| c.is_ascii_digit());
    match path.rsplit_once('@') {
        Some((_, host)) if !is_server => (format!("{HIDDEN}@{host}"), ""),
        _ => (authority.to_owned(), path),
    }
}
