//! The embedded style sheet, scripts and icon.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use std::sync::LazyLock;

/// Name, type and content.
const ASSETS: [(&str, &str, &str); 4] = [
    ("style.css", "text/css; charset=utf-8", include_str!("../assets/style.css")),
    ("live.js", "text/javascript; charset=utf-8", include_str!("../assets/live.js")),
    ("editor.js", "text/javascript; charset=utf-8", include_str!("../assets/editor.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// A hash of all assets, which lets browsers cache them indefinitely.
pub static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{:08x}", crc32fast::hash(ASSETS.map(|(.., content)| content).concat().as_bytes())));

/// Returns an asset's versioned URL.
pub fn url(name: &str) -> String {
    format!("/ui/assets/{name}?v={}", *VERSION)
}

pub async fn asset(Path(wanted): Path<String>) -> Response {
    match ASSETS.iter().find(|(name, ..)| *name == wanted) {
        Some((_, kind, content)) => {
            ([(CONTENT_TYPE, *kind), (CACHE_CONTROL, "max-age=31536000, immutable")], *content).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
