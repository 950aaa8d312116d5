//! Syntax highlighting for VPL.

use maud::{Html, html};
use rarog_lang::lexer::{OriginMap, TokenKind, lex};

/// The keywords that start a declaration.
const DECLARATIONS: [&str; 11] =
    ["connector", "event", "stream", "table", "view", "pattern", "fn", "const", "let", "var", "import"];

pub fn coloured(source: &str) -> Html {
    let length = u32::try_from(source.len()).unwrap_or(u32::MAX);
    let tokens = lex(source, &OriginMap::identity(0, length), &mut Vec::new()).tokens;
    let mut spans = Vec::new();
    let mut from = 0;
    let mut before = TokenKind::End;
    for token in &tokens {
        let start = token.start as usize;
        let end = token.end as usize;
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
        spans.extend([((!between.trim().is_empty()).then_some("faint"), between), (class, text)]);
        (from, before) = (end, token.kind);
    }
    spans.push((Some("faint"), &source[from..]));
    html! { @for (class, text) in spans { @if let Some(class) = class { span class=(class) { (text) } } @else { (text) } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highlighting_escapes_html() {
        let shown = coloured("# <b>\nstream S = E.where(x == \"</pre>\") // ä").into_string();
        let expected = "<span class=\"faint\"># &lt;b&gt;\n</span><span class=\"keyword\">stream</span> S = E.<span class=\"call\">where</span>\
                        (x == <span class=\"literal\">&quot;&lt;/pre&gt;&quot;</span>)<span class=\"faint\"> // ä</span>";
        assert!(shown.starts_with(expected), "{shown}");
    }
}
