//! Marks every response that depends on a stale read, including errors such as 404.

use axum::http::HeaderValue;
use axum::response::Response;
use std::cell::Cell;
use std::time::Duration;

/// The response header with the age of a stale read in ms, set when no leader was reachable.
pub const STALE_HEADER: &str = "x-rarog-stale";

tokio::task_local! {
    static AGE: Cell<Option<Duration>>;
}

/// Records a stale read for the request that is being served, if any.
pub fn record(age: Duration) {
    _ = AGE.try_with(|oldest| oldest.set(oldest.get().max(Some(age))));
}

/// Returns whether the request that is being served has read a stale state.
pub fn is_stale() -> bool {
    AGE.try_with(|age| age.get().is_some()).unwrap_or(false)
}

/// Runs a handler, and adds the header if it has read a stale state.
pub async fn marked(handler: impl Future<Output = Response>) -> Response {
    let serve = async {
        let mut response = handler.await;
        if let Some(age) = AGE.with(Cell::get) {
            let millis = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            response.headers_mut().insert(STALE_HEADER, HeaderValue::from(millis));
        }
        response
    };
    AGE.scope(Cell::new(None), serve).await
}
