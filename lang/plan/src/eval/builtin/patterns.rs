//! Regular expressions and wildcards: `matches` to `like`.

use super::cache::{CompiledCache, MAX_KEY_BYTES};
use crate::eval::access::array;
use crate::eval::effort;
use crate::eval::nesting::TEXT_BYTES;
use crate::plan::Builtin;
use crate::value::Value;
use regex::{Captures, Regex, RegexBuilder};
use std::sync::Arc;

/// The largest compiled regular expression.
pub const REGEX_BYTES: usize = 10 << 20;
/// The longest pattern of `like`, whose time is proportional to the lengths of both text and pattern.
pub const WILDCARD_BYTES: usize = 1024;
/// One search is linear, but may read to the end of the text. Repeated searches may together read this much.
const SEARCHED_BYTES: usize = 1 << 30;

thread_local! {
    static REGEXES: CompiledCache<Arc<str>, Regex> = CompiledCache::new();
}

pub fn compile(pattern: &str, max_bytes: usize) -> Result<Regex, regex::Error> {
    if pattern.len() > MAX_KEY_BYTES {
        return Err(regex::Error::CompiledTooBig(max_bytes));
    }
    RegexBuilder::new(pattern).size_limit(max_bytes).build()
}

/// Returns the index of a group that is given by number or name. By default, it is the first, or else the whole match.
pub fn group_index(regex: &Regex, group: Option<&Value>) -> Option<usize> {
    match group {
        None => Some(usize::from(regex.captures_len() > 1)),
        Some(Value::Int(index)) => usize::try_from(*index).ok().filter(|index| *index < regex.captures_len()),
        Some(Value::Str(name)) => regex.capture_names().position(|known| known == Some(name)),
        Some(_) => None,
    }
}

/// Evaluates a pattern function. `None` means null.
pub(super) fn call(function: Builtin, args: &[Value]) -> Option<Value> {
    let [Value::Str(text), Value::Str(pattern), rest @ ..] = args else { return None };
    if function == Builtin::Like {
        return (pattern.len() <= WILDCARD_BYTES).then(|| Value::Bool(like(text, pattern)));
    }
    let regex =
        REGEXES.with(|cache| cache.get(pattern.clone(), pattern.len(), || compile(pattern, REGEX_BYTES).ok()))?;
    let group =
        |found: &Captures, index| found.get(index).map_or(Value::Null, |group| Value::Str(group.as_str().into()));
    match (function, rest) {
        (Builtin::Matches, []) => Some(Value::Bool(regex.is_match(text))),
        (Builtin::Extract, _) => Some(group(&regex.captures(text)?, group_index(&regex, rest.first())?)),
        (Builtin::ExtractAll, _) => {
            let index = group_index(&regex, rest.first())?;
            all_matches(&regex, text).map(|found| Some(group(&found?, index))).collect::<Option<_>>().map(array)
        }
        (Builtin::ReplaceMatches, [Value::Str(by)]) => replace(&regex, text, by),
        _ => None,
    }
}

/// Yields `None` once the searches exceed their limit.
fn all_matches<'t>(regex: &Regex, text: &'t str) -> impl Iterator<Item = Option<Captures<'t>>> {
    let mut left = SEARCHED_BYTES;
    regex.captures_iter(text).map(move |found| {
        effort::count(1);
        left = left.checked_sub(text.len() - found.get_match().end())?;
        Some(found)
    })
}

fn replace(regex: &Regex, text: &str, by: &str) -> Option<Value> {
    let mut replaced = String::new();
    let mut end = 0;
    let references = by.matches('$').count();
    for found in all_matches(regex, text) {
        let found = found?;
        let whole = found.get_match();
        if references.saturating_mul(whole.len()).saturating_add(replaced.len() + by.len()) > TEXT_BYTES {
            return None;
        }
        replaced.push_str(&text[std::mem::replace(&mut end, whole.end())..whole.start()]);
        found.expand(by, &mut replaced);
    }
    Some(Value::Str((replaced + &text[end..]).into()))
}

fn like(text: &str, pattern: &str) -> bool {
    let mut text = text.chars();
    let mut pattern = pattern.chars();
    // Where to resume if the last `*` has to take one more character.
    let mut retry = None;
    let mut steps = 0;
    let is_match = loop {
        steps += 1;
        let wanted = pattern.next();
        if wanted == Some('*') {
            retry = Some((text.clone(), pattern.clone()));
            continue;
        }
        match (wanted, text.next(), &mut retry) {
            (None, None, _) => break true,
            (Some(wanted), Some(found), _) if wanted == found || wanted == '?' => {}
            (_, Some(_), Some((rest, after_star))) => {
                rest.next();
                (text, pattern) = (rest.clone(), after_star.clone());
            }
            _ => break false,
        }
    };
    effort::count(steps / 16);
    is_match
}
