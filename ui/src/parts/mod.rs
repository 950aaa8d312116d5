//! What several pages show in the same way.

pub mod activity;
pub mod chart;
pub mod explanation;
pub mod last_hour;
pub mod records;
pub mod source;

use crate::urls;
use maud::{Markup, html};
use rarog_control::api::types::{PipelineName, PipelineStatus};
use rarog_control::overview::{Moment, Problem};
use rarog_control::units::{short, span};

/// Lines of a list on one page.
pub const PAGE_LINES: usize = 50;

/// What a colour says. It is never the only thing that says it.
#[derive(Clone, Copy)]
pub enum Tone {
    /// All is well.
    Good,
    /// It passes, or is worth a look.
    Notice,
    /// Somebody has to act.
    Bad,
    /// Nothing to judge.
    Plain,
}

impl Tone {
    /// Its class in the style sheet.
    pub fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Notice => "notice",
            Tone::Bad => "bad",
            Tone::Plain => "plain",
        }
    }
}

/// A word on a colour.
pub fn badge(tone: Tone, word: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (word) } }
}

/// That of a pipeline.
pub fn status(status: PipelineStatus) -> Markup {
    let tone = match status {
        PipelineStatus::Running => Tone::Good,
        PipelineStatus::Ended => Tone::Plain,
        status if status.is_problem() => Tone::Bad,
        _ => Tone::Notice,
    };
    badge(tone, status.name())
}

/// The button that stops the changes of a page. Its script shows it.
pub fn freeze() -> Markup {
    html! { button.freeze type="button" hidden { "Freeze page" } }
}

/// What stands where there is nothing.
pub fn empty(text: &str) -> Markup {
    html! { p.empty { (with_code(text)) } }
}

/// A text in which what stands between backticks is code.
pub fn with_code(text: &str) -> Markup {
    html! { @for (place, piece) in text.split('`').enumerate() { @if place % 2 == 1 { code { (piece) } } @else { (piece) } } }
}

/// A message, which begins in lower case, as a sentence.
pub fn sentence(message: &str) -> Markup {
    let mut letters = message.chars();
    with_code(&letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect::<String>())
}

/// A time in UTC, which the script turns into that of the browser.
pub fn time(at: Moment) -> Markup {
    let whole = Moment(at.0 / 1000 * 1000).to_string();
    html! { time datetime=(at) { (whole.replace('T', " ").replace('Z', " UTC")) } }
}

/// How long ago that is.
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
pub fn pipeline(named: &PipelineName) -> Markup {
    html! { a href=(urls::pipeline(named.id)) { (named.name) } }
}

/// Links to the first pipelines of so many.
pub fn pipelines(first: &[PipelineName], count: usize) -> Markup {
    html! {
        @for (place, named) in first.iter().enumerate() { @if place > 0 { ", " } (pipeline(named)) }
        @if count > first.len() { " and " (count - first.len()) " more" }
        @if count == 0 { "none" }
    }
}

/// What is wrong, since when, and what to do.
pub fn problem(problem: &Problem, now: Moment) -> Markup {
    html! {
        p { strong { (sentence(&problem.what)) } }
        @if let Some(since) = problem.since { p { "Since " (time(since)) " (" (age(since, now)) ")" } }
        p { "What to do: " (with_code(&problem.to_do)) }
    }
}

/// Something that may be wider than the screen; keys scroll it.
pub fn scrolling(name: &str, content: Markup) -> Markup {
    html! { div.scroll tabindex="0" role="group" aria-label=(name) { (content) } }
}

/// Links to the pages of a list before and behind the one that begins at `offset`.
pub fn paging(offset: usize, total: usize, url: impl Fn(usize) -> String) -> Markup {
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
