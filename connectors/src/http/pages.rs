//! Paginated responses (RFC 8288): finds the next page, and joins the pages into one text.
//!
//! Invariant: a link is followed only on the server of the first page, because requests carry its credentials.

use super::Url;
use crate::error::TransportError;
use hyper::header::{HeaderMap, LINK};

/// Returns the URL of the page after `current`, if the response names one.
pub(super) fn next_page(current: &Url, headers: &HeaderMap) -> Result<Option<Url>, TransportError> {
    let mut links = headers.get_all(LINK).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let Some(link) = links.find_map(|links| next_link(&links).map(str::to_owned)) else { return Ok(None) };
    let next = current.resolve(&link).map_err(|error| {
        TransportError::Rejected(format!("the link to the next page cannot be used: {}", error.why))
    })?;
    if !next.server().eq_ignore_ascii_case(&current.server()) {
        let server = next.server();
        return Err(TransportError::Rejected(format!("the next page is on another server; use {server} in the url")));
    }
    Ok(Some(next))
}

/// Finds the target with the relation `next` in the value of a `Link` header.
fn next_link(links: &str) -> Option<&str> {
    links.split('<').skip(1).find_map(|link| {
        let (target, parameters) = link.split_once('>')?;
        let mut parameters = parameters.split([';', ',']).filter_map(|parameter| parameter.split_once('='));
        let (_, relations) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("rel"))?;
        relations.split(['"', ' ']).any(|relation| relation.eq_ignore_ascii_case("next")).then_some(target)
    })
}

/// Appends a page. JSON arrays are merged into one, and a repeated CSV header is dropped.
pub(super) fn append_page(text: &mut Vec<u8>, page: &[u8]) {
    let page = page.strip_prefix("\u{feff}".as_bytes()).unwrap_or(page);
    match (array_items(text).map(<[u8]>::is_empty), array_items(page)) {
        (Some(_), Some([])) => {}
        (Some(is_first), Some(items)) => {
            text.truncate(text.trim_ascii_end().len() - 1);
            text.extend((!is_first).then_some(b','));
            text.extend_from_slice(items);
            text.push(b']');
        }
        _ => {
            let header = first_line(page);
            let is_repeated = !header.starts_with(b"{") && header.trim_ascii() == first_line(text).trim_ascii();
            if text.last().is_some_and(|last| *last != b'\n') {
                text.push(b'\n');
            }
            text.extend_from_slice(&page[if is_repeated { header.len() } else { 0 }..]);
        }
    }
}

fn array_items(text: &[u8]) -> Option<&[u8]> {
    Some(text.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]")?.trim_ascii())
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_relative_next_links() {
        let current = Url::parse("http://h/api/rows?page=1").expect("it is a URL");
        let next = |links: &'static str| {
            let headers = HeaderMap::from_iter([(LINK, links.parse().expect("it is a header"))]);
            next_page(&current, &headers)
                .map(|next| next.map(|url| url.to_string()))
                .map_err(|reason| reason.to_string())
        };
        for (links, url) in [
            (r#"<http://h/a?p=0>; rel="prev", <http://h:80/a?p=2,3>; rel="next""#, "http://h/a?p=2,3"),
            ("<?page=2>; REL=next", "http://h/api/rows?page=2"),
            (r#"<more#top>; title="a, b"; rel="last next""#, "http://h/api/more"),
            ("</rows/2>;rel=next", "http://h/rows/2"),
            ("<//h/2>;rel=next", "http://h/2"),
        ] {
            assert_eq!(next(links), Ok(Some(url.into())), "{links}");
        }
        assert_eq!(next(r#"</a>; rel="next-archive", </b>; title=next"#), Ok(None));
        assert!(next("<https://h/2>; rel=next").is_err_and(|reason| reason.contains("another server")));
    }

    #[test]
    fn pages_are_joined_into_one_text() {
        for (pages, joined) in [
            (&["[1]\n", " [2, 3]", "[ ]"][..], "[1,2, 3]"),
            (&["[]", "[1]"], "[1]"),
            (&["\u{feff}id\r\n1", "\u{feff}id\r\n2\r\n", "3", "id"], "id\r\n1\n2\r\n3\n"),
            (&["{\n}", "{\n}"], "{\n}\n{\n}"),
        ] {
            let mut text = Vec::new();
            for page in pages {
                append_page(&mut text, page.as_bytes());
            }
            assert_eq!(String::from_utf8_lossy(&text), joined);
        }
    }
}
