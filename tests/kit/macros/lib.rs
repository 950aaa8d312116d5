//! The `#[needs]` attribute. The kit does not re-export it, so that installing a tool rebuilds only the crates that use
//! it.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Declares the external programs that a test uses, as variants of `rarog_testkit::Tool`. If one is missing, the test
/// is ignored with that reason.
///
/// ```text
/// #[needs(Mosquitto, Postgres)]
/// #[test]
/// fn rows_survive_kills() { … }
/// ```
#[proc_macro_attribute]
pub fn needs(tools: TokenStream, test: TokenStream) -> TokenStream {
    let tools = tools.to_string();
    let tools: Vec<&str> = tools.split_terminator(',').map(str::trim).collect();
    let mut signature: Vec<TokenTree> = test.into_iter().collect();
    // If `#[test]` were expanded first, it would not see `#[ignore]`.
    assert!(has_attribute(&signature, "test"), "put #[needs] above #[test]");
    let Some(TokenTree::Group(body)) = signature.pop() else { panic!("#[needs] applies to functions") };

    let mut output = TokenStream::new();
    let missing: Vec<&str> = env!("MISSING_TOOLS").split(' ').filter(|tool| tools.contains(tool)).collect();
    if !missing.is_empty() && !has_attribute(&signature, "ignore") {
        output = parse(&format!("#[ignore = \"needs {}; run ./test --setup\"]", missing.join(", ").to_lowercase()));
    }
    let declarations = tools.iter().map(|tool| parse(&format!("::rarog_testkit::Tool::{tool}.declare();")));
    let mut new_body = Group::new(Delimiter::Brace, declarations.chain([body.stream()]).collect());
    new_body.set_span(body.span());
    signature.push(new_body.into());
    output.extend(signature);
    output
}

fn has_attribute(signature: &[TokenTree], name: &str) -> bool {
    signature.iter().any(|token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
            group.stream().into_iter().any(|word| word.to_string() == name)
        }
        _ => false,
    })
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("tool names are identifiers")
}
