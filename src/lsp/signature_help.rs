//! Signature help. It works on tokens, because a call that is being typed does not parse.

use super::documentation;
use super::functions::{self, FunctionDoc};
use rarog_lang::lexer::{OriginMap, TokenKind, lex};
use serde_json::{Value, json};

/// A call whose closing parenthesis comes after the cursor.
struct OpenCall<'t> {
    name: &'t str,
    /// Whether the name follows a dot, as in an operator or a method call.
    has_receiver: bool,
    /// The position of the current argument. A receiver is argument 0.
    argument: usize,
    argument_name: Option<&'t str>,
}

/// Returns the calls that are open at the end of the text, outermost first.
fn open_calls(text: &str) -> Vec<OpenCall<'_>> {
    let tokens = lex(text, &OriginMap::identity(0, text.len() as u32), &mut Vec::new()).tokens;
    // Brackets that are not calls are `None`, so that their commas are not counted.
    let mut brackets: Vec<Option<OpenCall>> = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let mut preceding = tokens[..index].iter().rev();
        let word = preceding.next().filter(|token| token.kind == TokenKind::Word);
        let word = word.map(|token| &text[token.start as usize..token.end as usize]);
        match (token.kind, brackets.last_mut()) {
            (TokenKind::OpenParen, _) => {
                let has_receiver =
                    preceding.next().is_some_and(|token| matches!(token.kind, TokenKind::Dot | TokenKind::QuestionDot));
                let argument = usize::from(has_receiver);
                brackets.push(word.map(|name| OpenCall { name, has_receiver, argument, argument_name: None }));
            }
            (TokenKind::OpenBracket | TokenKind::OpenBrace, _) => brackets.push(None),
            (TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace, _) => _ = brackets.pop(),
            (TokenKind::Comma, Some(Some(call))) => {
                call.argument += 1;
                call.argument_name = None;
            }
            (TokenKind::Colon, Some(Some(call))) => call.argument_name = word,
            _ => {}
        }
    }
    brackets.into_iter().flatten().collect()
}

/// Returns the name of the operator in whose arguments the text ends.
pub fn enclosing_operator(text: &str) -> Option<&str> {
    let outermost = open_calls(text).into_iter().next()?;
    (outermost.has_receiver && documentation::of_operator(outermost.name).is_some()).then_some(outermost.name)
}

/// Returns the protocol's `SignatureHelp` for the innermost call of a built-in function or operator at the cursor.
pub fn at(text: &str, cursor: usize) -> Option<Value> {
    let operator = enclosing_operator(&text[..cursor]);
    // `.filter` and `.key` are operators, and `join` is a source, although functions have the same names.
    let calls = open_calls(&text[..cursor]);
    let outermost = calls.first()?;
    let is_source = outermost.name == "join" && is_in_stream(&text[..cursor]);
    let mut of_functions = calls[usize::from(operator.is_some() || is_source)..].iter();
    let signatures: Vec<Value> = match of_functions.rfind(|call| !functions::overloads(call.name, operator).is_empty())
    {
        Some(call) if text.lines().any(|line| line.starts_with(&format!("fn {}(", call.name))) => return None,
        Some(call) => {
            let of_function = |function: &FunctionDoc| signature(&function.signature, &function.documentation(), call);
            functions::overloads(call.name, operator).into_iter().map(of_function).collect()
        }
        None => {
            // The stream before an operator is not one of its parameters.
            let call = OpenCall { argument: outermost.argument.checked_sub(1)?, ..*outermost };
            vec![signature(documentation::signature(operator?)?, documentation::of_operator(operator?)?, &call)]
        }
    };
    Some(json!({"activeSignature": 0, "activeParameter": signatures[0]["activeParameter"], "signatures": signatures}))
}

fn is_in_stream(text: &str) -> bool {
    let declaration = text.lines().rfind(|line| line.starts_with(char::is_alphabetic));
    declaration.is_some_and(|line| line.starts_with("stream ") || line.starts_with("view "))
}

/// The parameters of a variadic function end with `…`.
fn signature(label: &str, documentation: &str, call: &OpenCall) -> Value {
    let parameters: Vec<&str> = label.split(['(', ')']).nth(1).unwrap_or_default().split_terminator(", ").collect();
    let active = match call.argument_name {
        Some(name) => parameters.iter().position(|parameter| parameter.split([':', '?']).next() == Some(name)),
        None if parameters.last() == Some(&"…") => Some(call.argument.min(parameters.len() - 1)),
        None => Some(call.argument),
    };
    json!({
        "label": label,
        "documentation": {"kind": "markdown", "value": documentation},
        "parameters": parameters.iter().map(|label| json!({"label": label})).collect::<Value>(),
        "activeParameter": active.unwrap_or(parameters.len()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active_parameter(text: &str) -> Option<String> {
        let help = at(text, text.len())?;
        let active = help["activeParameter"].as_u64()? as usize;
        Some(help["signatures"][0]["parameters"][active]["label"].as_str().unwrap_or_default().into())
    }

    #[test]
    fn active_parameter_follows_the_cursor() {
        let cases = [
            (".emit(a: clamp(", "x: T"),
            (".emit(a: clamp(pow(v, 2), ", "lo: T"),
            (".emit(a: substring(\"ä,(\", ", "i: int"),
            (".emit(a: push([1, 2, ", "array: [T]"),
            (".emit(a: name.substring(1, ", "j?: int"),
            (".emit(a: coalesce(a, b, c, ", "…"),
            (".emit(a: hour(t, time_zone: ", "time_zone: str = \"UTC\""),
            (".emit(a: sum(", "array: [number or duration]"),
            (".aggregate(a: sum(", "x: number"),
            (".filter(", "condition"),
            (".alarm(when: abs(v) > 1, repeat: ", "repeat:"),
            (".distinct(a, ", "within: d"),
        ];
        for (typed, expected) in cases {
            assert_eq!(active_parameter(&format!("stream S = E {typed}")).as_deref(), Some(expected), "{typed}");
        }
    }

    #[test]
    fn only_operators_and_built_in_functions_have_signatures() {
        for text in ["", ")", "stream S = E .unknown(", "stream S = join(", "# abs(", "fn abs(a): a\nconst A = abs("] {
            assert_eq!(active_parameter(text), None, "{text}");
        }
    }
}
