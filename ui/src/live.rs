//! Regions of a page that are kept up to date.
//!
//! A page's URL first serves its HTML, with the initial content of each region. The script then requests server-sent
//! events from the same URL and receives each region when it changes. Invariant: regions update independently, so a
//! hung worker delays only the regions that query it.

use crate::access::Visit;
use crate::frame::{self, Heading};
use crate::parts::sentence;
use crate::rest::PageError;
use crate::{assets, parts};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, select_all};
use maud::{Html, html};
use rarog_api::UNBUFFERED;
use serde_json::json;
use std::convert::Infallible;
use std::future::ready;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum number of concurrent live pages per server.
pub const STREAMS: usize = 256;

/// The refresh interval for values that change with every observation.
pub const FAST: Duration = Duration::from_secs(1);

/// The refresh interval for lists and charts.
pub const SLOW: Duration = Duration::from_secs(2);

/// How long a page waits for its regions' initial content. The script fills in slower regions.
const INITIAL_CONTENT_TIMEOUT: Duration = Duration::from_millis(500);

/// The heartbeat interval. After several missed heartbeats, the script marks the page as stale.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// A region's markup, or the error to display instead.
pub type RegionContent = Result<Html, PageError>;

/// A part of a page and the stream of its contents.
pub struct Region {
    id: &'static str,
    contents: BoxStream<'static, RegionContent>,
}

impl Region {
    /// Creates a region that is re-rendered with a delay of `every` between renders.
    pub fn polled<C, F>(id: &'static str, every: Duration, context: &C, render: fn(C) -> F) -> Region
    where
        C: Clone + Send + 'static,
        F: Future<Output = RegionContent> + Send + 'static,
    {
        let next = move |(context, pause): (C, Duration)| async move {
            pause_for(pause).await;
            Some((render(context.clone()).await, (context, every)))
        };
        Region::from_stream(id, stream::unfold((context.clone(), Duration::ZERO), next).boxed())
    }

    /// Creates a region driven by a stream of contents.
    pub fn from_stream(id: &'static str, contents: BoxStream<'static, RegionContent>) -> Region {
        Region { id, contents }
    }

    async fn first(mut self) -> Html {
        let content = timeout(INITIAL_CONTENT_TIMEOUT, self.contents.next()).await.ok().flatten();
        html! { div id=(self.id) data-live { (content.map_or_else(|| parts::empty("Loading…"), content_or_error)) } }
    }

    fn changes(self) -> BoxStream<'static, Event> {
        let Region { id, contents } = self;
        let mut last = String::new();
        let changed = move |content| {
            let markup = content_or_error(content).into_string();
            let event = (markup != last).then(|| Event::default().data(json!({"id": id, "html": markup}).to_string()));
            last = markup;
            ready(event)
        };
        contents.filter_map(changed).boxed()
    }
}

/// Returns the deadline of a pause that starts now. For pauses of a second or more it is rounded down to a whole
/// second, so that all regions of all pages render in a single wakeup, which is much cheaper.
pub fn aligned_deadline(pause: Duration) -> Instant {
    static FIRST_SECOND: LazyLock<Instant> = LazyLock::new(Instant::now);
    let first = *FIRST_SECOND;
    let end = Instant::now() + pause;
    if pause < FAST { end } else { first + Duration::from_secs((end - first).as_secs()) }
}

/// Sleeps until the aligned deadline. Returns immediately if `pause` is zero.
pub async fn pause_for(pause: Duration) {
    if !pause.is_zero() {
        sleep_until(aligned_deadline(pause)).await;
    }
}

pub fn content_or_error(content: RegionContent) -> Html {
    content.unwrap_or_else(|error| html! { p.error { (sentence(&error.message)) } })
}

/// Responds with the page that `layout` builds from the regions, or with their update stream.
pub async fn page<const N: usize>(
    visit: &Visit,
    heading: Heading<'_>,
    regions: [Region; N],
    layout: impl FnOnce([Html; N]) -> Html,
) -> Response {
    if visit.wants_changes {
        return changes(visit.clone(), regions.into());
    }
    let mut first = join_all(regions.map(Region::first)).await.into_iter();
    frame::page(visit, heading, layout(std::array::from_fn(|_| first.next().unwrap_or_default()))).await
}

fn changes(visit: Visit, regions: Vec<Region>) -> Response {
    let Ok(permit) = visit.ui.streams.clone().try_acquire_owned() else {
        let message = format!(
            "This page is not up to date: the server has reached its limit of {STREAMS} live pages. Close some."
        );
        return single_event("refused", &message);
    };
    // When the session ends, `None` terminates the stream for all regions.
    let beats = stream::unfold((visit, permit, Duration::ZERO), |(visit, permit, pause)| async move {
        pause_for(pause).await;
        let beat = visit.is_still_authorized().then(|| Event::default().event("beat").data(&*assets::VERSION));
        Some((beat, (visit, permit, HEARTBEAT_INTERVAL)))
    });
    let all = regions.into_iter().map(|region| region.changes().map(Some).boxed()).chain([beats.boxed()]);
    let events = select_all(all).take_while(|event| ready(event.is_some())).filter_map(ready);
    ([UNBUFFERED], Sse::new(events.map(Ok::<_, Infallible>))).into_response()
}

/// Makes the script reload the page, because a login is required or the displayed object no longer exists.
pub fn reload() -> Response {
    single_event("reload", "the page has ended")
}

fn single_event(event: &str, data: &str) -> Response {
    Sse::new(stream::iter([Ok::<_, Infallible>(Event::default().event(event).data(data))])).into_response()
}
