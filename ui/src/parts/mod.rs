//! Components shared by several pages.

pub mod activity;
pub mod chart;
pub mod explanation;
pub mod records;
pub mod sorting;
pub mod source;
pub mod value_chart;

use crate::urls;
use maud::{Html, html};
use rarog_api::types::{Moment, PipelineName, PipelineStatus, Problem};
use rarog_api::units::{short, span};

/// Number of list rows per page.
pub const PAGE_LINES: usize = 50;

/// A status colour. Colour is never the only indicator.
#[derive(Clone, Copy)]
pub enum Tone {
    /// Healthy.
    Good,
    /// Transient, or worth attention.
    Notice,
    /// Action is required.
    Bad,
    /// Neutral.
    Plain,
}

impl Tone {
    /// The CSS class.
    pub fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Notice => "notice",
            Tone::Bad => "bad",
            Tone::Plain => "plain",
        }
    }
}

/// Renders a coloured label.
pub fn badge(tone: Tone, word: &str) -> Html {
    html! { span class={ "badge " (tone.class()) } { (word) } }
}

/// Renders a pipeline's status badge.
pub fn status(status: PipelineStatus) -> Html {
    let tone = match status {
        PipelineStatus::Running => Tone::Good,
        PipelineStatus::Ended => Tone::Plain,
        status if status.is_problem() => Tone::Bad,
        _ => Tone::Notice,
    };
    badge(tone, status.name())
}

/// Renders the button that pauses live updates. It is hidden until the script runs.
pub fn freeze() -> Html {
    html! { button.freeze type="button" hidden { "Freeze page" } }
}

/// Renders an empty-state message.
pub fn empty(text: &str) -> Html {
    html! { p.empty { (with_code(text)) } }
}

/// Renders a UTC time, which the script converts to the browser's time zone.
pub fn time(at: Moment) -> Html {
    let whole = Moment(at.0 / 1000 * 1000).to_string();
    html! { time datetime=(at) { (whole.replace('T', " ").replace('Z', " UTC")) } }
}

/// Renders text as a [`time`] if it is one in RFC 3339, and otherwise unchanged.
pub fn time_or_text(text: &str) -> Html {
    html! { @if let Some(at) = moment(text) { (time(at)) } @else { (text) } }
}

/// Renders text in which each UTC time in RFC 3339 is a [`time`], so that a page has only one zone.
pub fn with_times(text: &str) -> Html {
    let is_of_time = |char: char| char.is_ascii_digit() || "-:.T".contains(char);
    html! { @for piece in text.split_inclusive('Z') {
        @let start = piece.strip_suffix('Z').map_or(0, |before| before.trim_end_matches(is_of_time).len());
        @let start = start + piece[start..].find(|char: char| char.is_ascii_digit()).unwrap_or(0);
        @if let Some(at) = moment(&piece[start..]) { (piece[..start]) (time(at)) } @else { (piece) }
    } }
}

/// Parses a date with a time of day.
pub fn moment(text: &str) -> Option<Moment> {
    Moment::parse(text).filter(|_| text.contains('T'))
}

/// Formats the time elapsed since `at`.
pub fn age(at: Moment, now: Moment) -> String {
    match now.0.saturating_sub(at.0) {
        ..1000 => "under 1 s".into(),
        ms => span(i64::try_from(ms).ok()),
    }
}

/// Abbreviates a large count.
pub fn total(count: u64) -> String {
    if count < 10_000 { count.to_string() } else { short(count as f64) }
}

/// A link to a pipeline.
pub fn pipeline(named: &PipelineName) -> Html {
    html! { a href=(urls::pipeline(named.id)) { (named.name) } }
}

/// Renders links to the `first` of `count` pipelines.
pub fn pipelines(first: &[PipelineName], count: usize) -> Html {
    html! {
        @for (place, named) in first.iter().enumerate() { @if place > 0 { ", " } (pipeline(named)) }
        @if count > first.len() { " and " (count - first.len()) " more" }
        @if count == 0 { "none" }
    }
}

/// Renders a problem with its start time and suggested fix.
pub fn problem(problem: &Problem, now: Moment) -> Html {
    html! {
        p { strong { (sentence(&problem.what)) } }
        @if let Some(since) = problem.since { p { "Since " (time(since)) " (" (age(since, now)) ")" } }
        p { "What to do: " (with_code(&problem.to_do)) }
    }
}

/// Wraps wide content in a keyboard-accessible scroll container.
pub fn scrolling(name: &str, content: Html) -> Html {
    html! { div.scroll tabindex="0" role="group" aria-label=(name) { (content) } }
}

/// Renders the previous and next links for the list page at `offset`.
pub fn paging(offset: usize, total: usize, url: impl Fn(usize) -> String) -> Html {
    let end = offset.saturating_add(PAGE_LINES);
    html! {
        @if offset > 0 || total > end {
            nav.paging aria-label="Pages" {
                @if offset > 0 { a #earlier href=(url(offset.min(total).saturating_sub(PAGE_LINES))) { "Previous" } }
                span { (offset.saturating_add(1).min(total)) " to " (end.min(total)) " of " (total) }
                @if total > end { a #later href=(url(end)) { "Next" } }
            }
        }
    }
}

/// Renders a message with its first letter capitalized.
pub fn sentence(message: &str) -> Html {
    let mut letters = message.chars();
    with_code(&letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect::<String>())
}

/// Renders text with backtick spans as `<code>`.
pub fn with_code(text: &str) -> Html {
    html! { @for (place, piece) in text.split('`').enumerate() { @if place % 2 == 1 { code { (piece) } } @else { (with_times(piece)) } } }
}
