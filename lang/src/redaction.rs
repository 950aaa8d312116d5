//! Redacts secrets from programs.
//!
//! Invariant: every secret is redacted completely. Text without secrets is unchanged.

use crate::field_name::unquoted;
use crate::lexer::{OriginMap, SourceLine, Token, TokenKind, TokenStream, lex, with_line_feeds};
use crate::variables::is_variable;
use std::collections::BTreeSet;

pub use rarog_connector_kinds::url_secrets::{HIDDEN, without_passwords, without_url_secrets};

/// The parameters whose values must be redacted.
pub const SECRET_PARAMS: [&str; 11] = [
    "password",
    "token",
    "api_key",
    "secret",
    "credentials",
    "headers",
    "subscribe",
    "heartbeat",
    "sasl_password",
    "registry_password",
    "oauth_client_secret",
];
/// Parameters that hold URLs, whose paths may be secrets.
pub const URL_PARAMS: [&str; 8] =
    ["url", "base_url", "servers", "brokers", "proxy", "registry_proxy", "oauth_token_url", "oauth_proxy"];

/// Redacts the string values of secret parameters, and URL secrets, in a program. Variable references are kept.
pub fn program(source: &str) -> String {
    let source = &*with_line_feeds(source);
    let length = u32::try_from(source.len()).unwrap_or(u32::MAX);
    let TokenStream { tokens, lines } = lex(source, &OriginMap::identity(0, length), &mut Vec::new());
    let text = |token: &Token| &source[token.start as usize..token.end as usize];
    let secret = secret_tokens(&tokens, &lines, |token| unquoted(text(token)));
    let mut shown = String::with_capacity(source.len());
    let mut from = 0;
    for (index, token) in tokens.iter().enumerate() {
        let written = text(token);
        shown += &comments(source.get(from..token.start as usize).unwrap_or_default());
        from = from.max(token.end as usize);
        if !matches!(token.kind, TokenKind::Str | TokenKind::QuotedName | TokenKind::Error) {
            shown += written;
            continue;
        }
        let quote = written.chars().next().filter(|c| ['"', '\''].contains(c)).map(String::from).unwrap_or_default();
        let is_secret = secret.contains(&index) && !is_name(token) && !is_variable(written.trim_matches(['"', '\'']));
        shown += &if is_secret { format!("{quote}{HIDDEN}{quote}") } else { without_url_secrets(written) };
    }
    shown + &comments(&source[from..])
}

fn is_name(token: &Token) -> bool {
    matches!(token.kind, TokenKind::Word | TokenKind::QuotedName)
}

/// Redacts the text between two tokens. Commented-out code can hold secrets, so a line is cut off at the value of a
/// secret parameter.
fn comments(between: &str) -> String {
    let line = |line: &str| {
        let given = SECRET_PARAMS.iter().flat_map(|name| line.match_indices(name)).filter_map(|(at, name)| {
            let value =
                line[at + name.len()..].trim_start_matches('`').trim_start().strip_prefix([':', '='])?.trim_start();
            value.starts_with(['"', '\'', '{']).then_some(line.len() - value.len())
        });
        match given.min() {
            Some(at) => without_url_secrets(&line[..at]) + HIDDEN + &line[line.trim_end().len()..],
            None => without_url_secrets(line),
        }
    };
    if between.trim().is_empty() { between.into() } else { between.split_inclusive('\n').map(line).collect() }
}

/// Returns the tokens of expressions that are passed to secret parameters or appended to URLs, and of the constants and
/// functions that they reference.
fn secret_tokens<'t>(tokens: &[Token], lines: &[SourceLine], text: impl Fn(&Token) -> &'t str) -> BTreeSet<usize> {
    let indent = |token: &Token| lines.get(token.line as usize).map_or(0, |line| line.indent);
    let mut secret = BTreeSet::new();
    let mut names = BTreeSet::new();
    let word = |index: usize| tokens.get(index).map_or("", &text);
    let is_listener = |kind: usize| {
        let has = |names: &[&str]| {
            expression(tokens, kind + 2, |_, _| false).any(|at| names.contains(&word(at)) && word(at + 1) == ":")
        };
        word(kind) == "http" && has(&["port"]) && !has(&URL_PARAMS)
    };
    // The paths of these connectors are not part of a request's URL.
    let is_local = |name: &usize| word(name + 1) == "=" && (word(name + 2) == "file" || is_listener(name + 2));
    let local: BTreeSet<&str> = (0..tokens.len()).filter(is_local).map(word).collect();
    // For each open bracket, whether a `path` parameter in it is part of a URL.
    let mut open: Vec<bool> = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let depth = nested(open.len(), token.kind);
        let is_of_url = match word(index.wrapping_sub(1)) {
            "http" => !local.contains(word(index.wrapping_sub(3))),
            "to" | "from" => !local.contains(word(index + 1)),
            _ => false,
        };
        open.resize(depth, is_of_url);
        if !is_name(token) || depth == 0 || word(index + 1) != ":" {
            continue;
        }
        let value = || expression(tokens, index + 2, |token, depth| depth == 0 && token.kind == TokenKind::Comma);
        match text(token) {
            name if SECRET_PARAMS.contains(&name) || (name == "path" && open[depth - 1]) => secret.extend(value()),
            // Skip a leading string literal, whose server stays visible.
            name if URL_PARAMS.contains(&name) || name == "webhook" => {
                secret.extend(value().filter(|part| *part > index + 2 || tokens[*part].kind != TokenKind::Str));
            }
            _ => {}
        }
    }
    loop {
        let named = secret.iter().map(|index| &tokens[*index]).filter(|token| is_name(token));
        let new: BTreeSet<&str> = named.map(&text).filter(|name| !names.contains(name)).collect();
        if new.is_empty() {
            return secret;
        }
        for (index, pair) in tokens.windows(2).enumerate() {
            let word = text(&pair[0]);
            let line = pair[1].line;
            if !new.contains(text(&pair[1])) {
                continue;
            }
            if ["const", "let", "var"].contains(&word) {
                secret.extend(expression(tokens, index + 2, |token, depth| depth == 0 && token.line != line));
            } else if word == "fn" {
                // The body consists of the following indented lines.
                let is_end = |token: &Token| token.line != line && indent(token) <= indent(&pair[0]);
                secret.extend(expression(tokens, index + 2, |token, depth| depth == 0 && is_end(token)));
            }
        }
        names.extend(new);
    }
}

/// Returns the tokens from `from` up to the enclosing bracket's end or the first one that satisfies `ends`.
fn expression(tokens: &[Token], from: usize, ends: impl Fn(&Token, usize) -> bool) -> std::ops::Range<usize> {
    let mut depth = 0_usize;
    let end = tokens.iter().enumerate().skip(from).find(|(_, token)| {
        let closes = matches!(token.kind, TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace);
        let is_end = (closes && depth == 0) || ends(token, depth);
        depth = nested(depth, token.kind);
        is_end
    });
    from..end.map_or(tokens.len(), |(index, _)| index)
}

fn nested(depth: usize, kind: TokenKind) -> usize {
    match kind {
        TokenKind::OpenParen | TokenKind::OpenBracket | TokenKind::OpenBrace => depth + 1,
        TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace => depth.saturating_sub(1),
        _ => depth,
    }
}

/// Redacts the text or the description of an operator.
pub fn without_secrets(operation: &str) -> String {
    program(&without_url_secrets(operation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_url_credentials_and_paths() {
        for (text, without_password, server) in [
            ("no URL: a@b", "no URL: a@b", "no URL: a@b"),
            ("mqtt://h:1883", "mqtt://h:1883", "mqtt://h:1883"),
            ("mqtt://u:pw@h:1: expected", "mqtt://***@h:1: expected", "mqtt://***@h:1: expected"),
            ("`mqtt://u:p/w@h`: no", "`mqtt://***@h`: no", "`mqtt://***@h`: no"),
            ("mqtt://u:p@w@h,mqtt://v:x@i/", "mqtt://***@h,mqtt://***@i/", "mqtt://***@h,mqtt://***@i/"),
            ("to http://h:8/a/KEY?k=v (out): no", "to http://h:8/a/KEY?k=v (out): no", "to http://h:8/*** (out): no"),
            ("http://[::1]:8/KEY: refused", "http://[::1]:8/KEY: refused", "http://[::1]:8/***: refused"),
            ("https://h?key=v", "https://h?key=v", "https://h/***"),
            ("https://h/@me", "https://h/@me", "https://h/***"),
            ("file:///tmp/x", "file:///tmp/x", "file:///tmp/x"),
        ] {
            assert_eq!(without_passwords(text), without_password);
            assert_eq!(without_url_secrets(text), server);
            assert_eq!(without_url_secrets(server), server, "redaction is idempotent");
        }
    }

    #[test]
    fn redacts_program_secrets() {
        for (written, shown) in [
            (r#"mqtt(host: "h", password: "S", port: 1)"#, r#"mqtt(host: "h", password: "***", port: 1)"#),
            ("http(url: 'http://h/S?x=S', token: 'S')", "http(url: 'http://h/***', token: '***')"),
            (r#"mqtt(url: "mqtt://u:S@h")"#, r#"mqtt(url: "mqtt://***@h")"#),
            (
                "http(\n    headers: { \"Authorization\": \"Bearer S\", \"X\": \"S\" },\n    url: \"http://h\")",
                "http(\n    headers: { \"***\": \"***\", \"***\": \"***\" },\n    url: \"http://h\")",
            ),
            (r#"mqtt(host: "h", password: "a" + "S")"#, r#"mqtt(host: "h", password: "***" + "***")"#),
            (r#"mqtt(host: "h", password: "${PLANT}")"#, r#"mqtt(host: "h", password: "${PLANT}")"#),
            (r#"mqtt(host: "h", `password`: "S")"#, r#"mqtt(host: "h", `password`: "***")"#),
            (r#"mqtt(host: "h", password: "a,)S")"#, r#"mqtt(host: "h", password: "***")"#),
        ] {
            assert_eq!(program(&format!("connector c = {written}\n")), format!("connector c = {shown}\n"));
        }
        let constants =
            "const A = \"S\"\nconst B = A + \"S\"\nconst C = \"c\"\nconnector c = mqtt(host: C, password: B)\n";
        let shown = constants.replace("\"S\"", "\"***\"");
        assert_eq!(program(constants), shown);
        assert_eq!(program(&constants.replace(": B", ": `B`")), shown.replace(": B", ": `B`"));
        let functions = "fn word(n: int) -> str:\n    if n > 1:\n        return \"S\"\n\n    return part() + \"S\"\n\
                         fn part() -> str: return \"S\"\nfn other() -> str:\n    return \"o\"\n\
                         const P = word(1)\nconnector c = mqtt(host: other(), password: P)\n";
        assert_eq!(program(functions), functions.replace("\"S\"", "\"***\""));
        let webhook = "stream S = E\n    .alert(webhook: \"https://hooks.example/T0/S\", message: \"hot\")\n";
        assert_eq!(program(webhook), webhook.replace("T0/S", "***"));
        let parts = "const HOOK = \"S\"\nconnector out = file(path: \"a\")\nconnector hooks = http(url: \"https://h\", path: \"S\")\n\
                     stream A = E.to(hooks, path: \"S\").to(out, path: \"b\").alert(webhook: \"https://h/\" + HOOK + \"S\").emit(path: \"c\")";
        assert_eq!(program(parts), parts.replace("\"S\"", "\"***\""), "what is added to a URL is a part of its path");
        let listener =
            "connector door = http(port: 80, path: \"/a\", token: \"S\")\nstream A = E.from(door, path: \"/b\")";
        assert_eq!(program(listener), listener.replace("\"S\"", "\"***\""), "recordings need a listener's routes");
        let both = "connector door = http(port: 80, url: \"https://h\")\nstream A = E.to(door, path: \"S\")";
        assert_eq!(program(both), both.replace("\"S\"", "\"***\""));
        let old = "# connector c = mqtt(url: \"mqtt://u:S@h\", password: \"S\")\r\nstream S = E // token = 'S'\n# The password: ask.";
        let shown = "# connector c = mqtt(url: \"mqtt://***@h\", password: ***\r\nstream S = E // token = ***\n# The password: ask.";
        assert_eq!(program(old), shown, "comments have secrets, too");
        let fields = "event Login:\n    password: str\n    token: str\nstream S = Login\n    .where(token == \"a\")\n";
        assert_eq!(program(fields), fields, "fields of events are no secrets");
    }
}
