//! Environment variables in connector parameters: `${NAME}`.
//!
//! `$${NAME}` escapes the literal text `${NAME}`: directly before such braces, `$$` means `$`. Any other `$` is
//! literal. This module only parses; variables are read when the connector is opened.

/// An occurrence of `${NAME}`, including all `$` signs directly before the brace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BracedName<'t> {
    /// The offset of the first `$`.
    start: usize,
    /// The number of `$` signs.
    dollars: usize,
    name: &'t str,
    /// The offset after the closing brace.
    end: usize,
}

impl BracedName<'_> {
    fn is_variable(&self) -> bool {
        self.dollars % 2 == 1
    }
}

/// A segment of a parameter value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextPart<'t> {
    /// Literal text.
    Text(&'t str),
    /// A reference to the variable with this name.
    Variable(&'t str),
}

fn braced_names(text: &str) -> impl Iterator<Item = BracedName<'_>> {
    text.match_indices("${").filter_map(|(at, _)| {
        let inner = &text[at + 2..];
        let name = &inner[..inner.find(|char: char| !is_name_char(char)).unwrap_or(inner.len())];
        let is_name =
            inner[name.len()..].starts_with('}') && !name.is_empty() && !name.starts_with(|c: char| c.is_ascii_digit());
        let start = text[..at].trim_end_matches('$').len();
        is_name.then_some(BracedName { start, dollars: at + 1 - start, name, end: at + 2 + name.len() + 1 })
    })
}

fn is_name_char(char: char) -> bool {
    char == '_' || char.is_ascii_alphanumeric()
}

/// Splits a string into literal text and variable references.
pub fn parts(text: &str) -> Vec<TextPart<'_>> {
    let mut parts = Vec::new();
    let mut from = 0;
    for name in braced_names(text) {
        let kept = name.start + name.dollars / 2;
        parts.push(TextPart::Text(&text[from..kept]));
        from = if name.is_variable() {
            parts.push(TextPart::Variable(name.name));
            name.end
        } else {
            name.start + name.dollars
        };
    }
    parts.push(TextPart::Text(&text[from..]));
    parts.retain(|part| *part != TextPart::Text(""));
    parts
}

/// Returns whether the string consists of a single variable reference.
pub fn is_variable(text: &str) -> bool {
    matches!(parts(text)[..], [TextPart::Variable(_)])
}

/// Escapes a string so that variable substitution reproduces it.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    let mut from = 0;
    for name in braced_names(text) {
        escaped += &text[from..name.start];
        escaped += &"$".repeat(2 * name.dollars);
        from = name.start + name.dollars;
    }
    escaped + &text[from..]
}

/// Returns the string with every `${NAME}` and `$${NAME}` removed.
pub fn strip_variables(text: &str) -> String {
    let mut rest = String::new();
    let mut from = 0;
    for name in braced_names(text) {
        rest += &text[from..name.start];
        from = name.end;
    }
    rest + &text[from..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn substitute(text: &str) -> String {
        parts(text)
            .iter()
            .map(|part| match part {
                TextPart::Text(text) => (*text).to_owned(),
                TextPart::Variable(name) => format!("<{name}>"),
            })
            .collect()
    }

    #[test]
    fn parses_variables_and_escapes() {
        for (text, expected) in [
            ("${A}", "<A>"),
            ("x${A_1}y${b}", "x<A_1>y<b>"),
            ("$${A}", "${A}"),
            ("$$${A}", "$<A>"),
            ("$$$${A}${B}", "$${A}<B>"),
            // These can occur in passwords and are not variables.
            ("pa$$word", "pa$$word"),
            ("$A", "$A"),
            ("$$", "$$"),
            ("${", "${"),
            ("$${x", "$${x"),
            ("${}", "${}"),
            ("${1}", "${1}"),
            ("${a-b}", "${a-b}"),
            ("{A}", "{A}"),
        ] {
            assert_eq!(substitute(text), expected, "{text}");
            assert_eq!(substitute(&escaped(text)), text);
        }
        assert!(is_variable("${A}") && !is_variable("${A}${B}") && !is_variable("$${A}") && !is_variable("A"));
        assert_eq!(strip_variables("a/${B}/{c}/$${D}/e"), "a//{c}//e");
    }
}
