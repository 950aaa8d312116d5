//! Regions of a page that are kept up to date.
//!
//! A page has one address. A browser gets its HTML there, with the first content of each region. Its script then asks there for
//! server-sent events, and gets each region whenever that has changed. Invariant: each region goes at its own pace, so a worker
//! that hangs holds up only those that ask it.

use crate::access::Visit;
use crate::frame::{self, Heading};
use crate::rest::PageError;
use crate::{assets, parts};
use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, select_all};
use maud::{Markup, html};
use rarog_control::api::UNBUFFERED;
use serde_json::json;
use std::convert::Infallible;
use std::future::ready;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Pages that a server keeps up to date at a time.
pub const STREAMS: usize = 256;

/// The pace of what changes with every observation.
pub const FAST: Duration = Duration::from_secs(1);

/// That of lists and charts.
pub const SLOW: Duration = Duration::from_secs(2);

/// How long a page waits for the first content of its regions. What comes later is filled in by its script.
const FIRST: Duration = Duration::from_millis(500);

/// Between two signs of life; a script that misses some says that its page is old.
const BEAT: Duration = Duration::from_secs(2);

/// What a region shows, or why it cannot.
pub type RegionContent = Result<Markup, PageError>;

/// A part of a page, with all that it is going to show.
pub struct Region {
    id: &'static str,
    contents: BoxStream<'static, RegionContent>,
}

impl Region {
    /// One that is made anew so long after it was last made.
    pub fn polled<C, F>(id: &'static str, every: Duration, context: &C, render: fn(C) -> F) -> Region
    where
        C: Clone + Send + 'static,
        F: Future<Output = RegionContent> + Send + 'static,
    {
        let next = move |(context, pause): (C, Duration)| async move {
            pause_for(pause).await;
            Some((render(context.clone()).await, (context, every)))
        };
        Region::of(id, stream::unfold((context.clone(), Duration::ZERO), next).boxed())
    }

    /// One that knows itself when there is something new.
    pub fn of(id: &'static str, contents: BoxStream<'static, RegionContent>) -> Region {
        Region { id, contents }
    }

    async fn first(mut self) -> Markup {
        let content = timeout(FIRST, self.contents.next()).await.ok().flatten();
        html! { div id=(self.id) data-live { (content.map_or_else(|| parts::empty("Loading…"), shown)) } }
    }

    fn changes(self) -> BoxStream<'static, Event> {
        let Region { id, contents } = self;
        let mut last = String::new();
        let changed = move |content| {
            let markup = shown(content).into_string();
            let event = (markup != last).then(|| Event::default().data(json!({"id": id, "html": markup}).to_string()));
            last = markup;
            ready(event)
        };
        contents.filter_map(changed).boxed()
    }
}

/// When a pause that begins now ends. One of a second or more ends at a whole second, up to one sooner: all regions of all pages are
/// then made in one go, which costs a server much less than to wake for each.
pub fn end_of(pause: Duration) -> Instant {
    static FIRST_SECOND: LazyLock<Instant> = LazyLock::new(Instant::now);
    let first = *FIRST_SECOND;
    let end = Instant::now() + pause;
    if pause < FAST { end } else { first + Duration::from_secs((end - first).as_secs()) }
}

/// Waits until then; not for a timer if there is no pause.
pub async fn pause_for(pause: Duration) {
    if !pause.is_zero() {
        sleep_until(end_of(pause)).await;
    }
}

/// Returns the content, or its error.
pub fn shown(content: RegionContent) -> Markup {
    content.unwrap_or_else(|error| html! { p.error { (parts::sentence(&error.message)) } })
}

/// Answers a visit: with the page that `layout` makes of the regions, or with their changes.
pub async fn page<const N: usize>(
    visit: &Visit,
    heading: Heading<'_>,
    regions: [Region; N],
    layout: impl FnOnce([Markup; N]) -> Markup,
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
        return only("refused", &message);
    };
    // `None` ends all regions with the session.
    let beats = stream::unfold((visit, permit, Duration::ZERO), |(visit, permit, pause)| async move {
        pause_for(pause).await;
        let beat = visit.goes_on().then(|| Event::default().event("beat").data(&*assets::VERSION));
        Some((beat, (visit, permit, BEAT)))
    });
    let all = regions.into_iter().map(|region| region.changes().map(Some).boxed()).chain([beats.boxed()]);
    let events = select_all(all).take_while(|event| ready(event.is_some())).filter_map(ready);
    ([UNBUFFERED], Sse::new(events.map(Ok::<_, Infallible>))).into_response()
}

/// Is it the script of a page that asks?
pub fn is_for_changes(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream")
}

/// Tells the script of a page to load it again: its visitor has to log in, or what it shows is gone.
pub fn reload() -> Response {
    only("reload", "the page has ended")
}

fn only(event: &str, data: &str) -> Response {
    Sse::new(stream::iter([Ok::<_, Infallible>(Event::default().event(event).data(data))])).into_response()
}
