//! The `path:` of an HTTP source, whose segments can capture fields: `/ack/{device}`, `/files/{name...}`.
//!
//! Invariant: every text is a valid path. Braces that are not a capture are literal.

/// A part of a path between slashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathSegment<'p> {
    Literal(&'p str),
    /// `{name}`: any segment that is not empty.
    Field(&'p str),
    /// `{name...}` at the end: a segment that is not empty, and all that follow.
    Rest(&'p str),
}

/// Splits a path, whose leading slash is optional.
pub fn segments(path: &str) -> Vec<PathSegment<'_>> {
    let mut texts = path.strip_prefix('/').unwrap_or(path).split('/').peekable();
    let mut segments = Vec::new();
    while let Some(text) = texts.next() {
        let inside = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).unwrap_or_default();
        let rest = inside.strip_suffix("...").filter(|_| texts.peek().is_none());
        let name = rest.unwrap_or(inside);
        segments.push(match rest {
            _ if !is_field_name(name) || segments.contains(&PathSegment::Field(name)) => PathSegment::Literal(text),
            Some(_) => PathSegment::Rest(name),
            None => PathSegment::Field(name),
        });
    }
    segments
}

/// Returns whether a capture can have this name.
pub fn is_field_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.chars().all(|next| next.is_ascii_alphanumeric() || next == '_')
}

/// Returns whether a path captures any field.
pub fn has_fields(path: &str) -> bool {
    path.contains('{') && segments(path).iter().any(|segment| !matches!(segment, PathSegment::Literal(_)))
}

/// Returns whether a source at `path` receives the requests for `requested`. Both begin with a slash.
pub fn matches(path: &str, requested: &str) -> bool {
    let agrees_with =
        |requested: &str| agree(&segments(path), &requested.split('/').map(PathSegment::Literal).collect::<Vec<_>>());
    path == requested || path.contains('{') && requested.strip_prefix('/').is_some_and(agrees_with)
}

/// Returns whether a request can match both paths.
pub fn overlap(path: &str, other: &str) -> bool {
    agree(&segments(path), &segments(other))
}

fn agree(path: &[PathSegment<'_>], other: &[PathSegment<'_>]) -> bool {
    use PathSegment::{Literal, Rest};
    for pair in path.iter().zip(other) {
        match pair {
            (Literal(text), Literal(other)) if text == other => {}
            (Literal(_), Literal(_)) | (Literal(""), _) | (_, Literal("")) => return false,
            (Rest(_), _) | (_, Rest(_)) => return true,
            _ => {}
        }
    }
    path.len() == other.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn captures_match_segments_that_are_not_empty() {
        for (path, requested, expected) in [
            ("/ack/{device}", "/ack/a%2Fb", true),
            ("/ack/{device}", "/ack/", false),
            ("/ack/{device}", "/ack", false),
            ("/ack/{device}", "/ack/a/b", false),
            ("/{a}/x", "/{b...}", false),
            ("/{a}", "*", false),
            ("/f/{rest...}", "/f/a/b", true),
            ("/f/{rest...}", "/f/", false),
            ("/+/{a}", "/x/1", false),
        ] {
            assert_eq!(matches(path, requested), expected, "{path} {requested}");
        }
        assert!(overlap("/a/{x}", "/{y}/b") && overlap("/a/{x...}", "/a/b/c") && !overlap("/a/{x}", "/b/{x}"));
    }

    #[test]
    fn other_braces_are_literal() {
        for path in ["/a{b}", "/{}", "/{1st}", "/{a-b}", "/{a", "/{a...}/b", "/${NAME}"] {
            assert!(!has_fields(path) && matches(path, path), "{path}");
        }
        assert_eq!(segments("/{a}/{a}"), [PathSegment::Field("a"), PathSegment::Literal("{a}")]);
    }
}
