//! The program of a pipeline, with numbers and colours, and without its secrets.

use super::PipelineVisit;
use crate::access::Visit;
use crate::live::{self, Region, RegionContent};
use crate::rest::PageError;
use crate::{parts, urls};
use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};
use rarog_control::api::types::ProgramText;
use rarog_lang::lexer::{OriginMap, TokenKind, lex};
use std::time::Duration;

/// How often it is looked whether another one was deployed.
const EVERY: Duration = Duration::from_secs(10);

/// The words with which declarations begin.
const DECLARATIONS: [&str; 11] =
    ["connector", "event", "stream", "table", "view", "pattern", "fn", "const", "let", "var", "import"];

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let of = PipelineVisit::of(visit, &id).await?;
    let layout = |[head, program]: [Markup; 2]| {
        html! {
            (head) (of.tabs(urls::program))
            section.card aria-labelledby="program" {
                h2 #program { "Program" }
                p.lead { "The VPL source. Passwords, tokens and URL paths are redacted as " code { "***" } "." }
                (program)
            }
        }
    };
    Ok(live::page(&of.visit, of.heading(), [of.head(), Region::polled("source", EVERY, &of, program)], layout).await)
}

async fn program(of: PipelineVisit) -> RegionContent {
    let ProgramText { source } = of.visit.rest.overview(&format!("/pipelines/{}/program", of.id())).await?;
    let numbers: String = (1..=source.lines().count()).map(|number| format!("{number}\n")).collect();
    Ok(parts::scrolling(
        "Program source",
        html! { div.program { pre.faint aria-hidden="true" { (numbers) } pre { code { (coloured(&source)) } } } },
    ))
}

fn coloured(source: &str) -> Markup {
    let length = u32::try_from(source.len()).unwrap_or(u32::MAX);
    let tokens = lex(source, &OriginMap::identity(0, length), &mut Vec::new()).tokens;
    let (mut pieces, mut from, mut before) = (Vec::new(), 0, TokenKind::End);
    for token in &tokens {
        let (start, end) = (token.start as usize, token.end as usize);
        let (Some(between), Some(text)) = (source.get(from..start), source.get(start..end)) else { continue };
        let class = match token.kind {
            TokenKind::Str
            | TokenKind::Template
            | TokenKind::Int
            | TokenKind::Float
            | TokenKind::Duration
            | TokenKind::Time => Some("literal"),
            TokenKind::Word if before == TokenKind::Dot && source[end..].starts_with('(') => Some("call"),
            TokenKind::Word if (start == 0 || between.ends_with('\n')) && DECLARATIONS.contains(&text) => {
                Some("keyword")
            }
            _ => None,
        };
        pieces.extend([((!between.trim().is_empty()).then_some("faint"), between), (class, text)]);
        (from, before) = (end, token.kind);
    }
    pieces.push((Some("faint"), &source[from..]));
    html! { @for (class, text) in pieces { @if let Some(class) = class { span class=(class) { (text) } } @else { (text) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_stays_text() {
        let shown = coloured("# <b>\nstream S = E.where(x == \"</pre>\") // ä").into_string();
        let expected = "<span class=\"faint\"># &lt;b&gt;\n</span><span class=\"keyword\">stream</span> S = E.<span class=\"call\">where</span>\
                        (x == <span class=\"literal\">&quot;&lt;/pre&gt;&quot;</span>)<span class=\"faint\"> // ä</span>";
        assert!(shown.starts_with(expected), "{shown}");
    }
}
