//! Regular expressions and wildcards: `matches` to `like`.

use super::cache::{CompiledCache, MAX_KEY_BYTES};
use super::searches::{SearchLimit, all_matches};
use crate::eval::access::{array, map};
use crate::eval::effort;
use crate::eval::effort::within_limit;
use crate::eval::nesting::TEXT_BYTES;
use crate::plan::Builtin;
use crate::value::Value;
use regex::{Captures, Regex, RegexBuilder};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// The largest compiled regular expression.
pub const REGEX_BYTES: usize = 16 << 20;
/// The longest pattern of `like`. With `?`, its time is proportional to the lengths of both text and pattern.
pub const WILDCARD_BYTES: usize = 1024;

thread_local! {
    static REGEXES: RefCell<CompiledCache<String, Regex>> = RefCell::new(CompiledCache::new());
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
        return within_limit(pattern.len() <= WILDCARD_BYTES).then(|| Value::Bool(like(text, pattern)));
    }
    let regex = cached(pattern)?;
    match (function, rest) {
        (Builtin::Matches, []) => Some(Value::Bool(regex.is_match(text))),
        (Builtin::Extract, _) => Some(group(&regex.captures(text)?, group_index(&regex, rest.first())?)),
        (Builtin::Captures, []) => {
            let found = regex.captures(text)?;
            let key = |index: usize, name: Option<&str>| name.map_or_else(|| index.to_string().into(), Arc::from);
            let names = regex.capture_names().enumerate().skip(1);
            // Groups can overlap, so their total length is not bounded by that of the text.
            let bytes: usize = found.iter().skip(1).flatten().map(|group| group.len()).sum();
            within_limit(bytes <= TEXT_BYTES)
                .then(|| map(names.map(|(index, name)| (key(index, name), group(&found, index))).collect()))
        }
        _ => None,
    }
}

/// Evaluates `extract_all` or `replace_matches`. `None` means null.
pub(super) fn call_on_all_matches(function: Builtin, args: &[Value]) -> Result<Option<Value>, SearchLimit> {
    let [Value::Str(text), Value::Str(pattern), rest @ ..] = args else { return Ok(None) };
    let Some(regex) = cached(pattern) else { return Ok(None) };
    match (function, rest) {
        (Builtin::ExtractAll, _) => {
            let Some(index) = group_index(&regex, rest.first()) else { return Ok(None) };
            let groups = all_matches(&regex, text).map(|found| Ok(group(&found?, index)));
            Ok(Some(array(groups.collect::<Result<_, _>>()?)))
        }
        (Builtin::ReplaceMatches, [Value::Str(by)]) => replace(&regex, text, by),
        _ => Ok(None),
    }
}

/// The checker accepts only constant patterns, and limits their total size.
fn cached(pattern: &Arc<str>) -> Option<Rc<Regex>> {
    let compile = || compile(pattern, REGEX_BYTES).ok();
    REGEXES.with_borrow_mut(|cache| cache.get(&**pattern, pattern.len(), Some(pattern), compile))
}

fn group(found: &Captures, index: usize) -> Value {
    found.get(index).map_or(Value::Null, |group| Value::Str(group.as_str().into()))
}

/// A part of the replacement in `replace_matches`.
enum ReplacementPart<'b> {
    Text(&'b str),
    /// The number or name of a group.
    Group(&'b str),
}

/// Parses the syntax of the `regex` crate, except that a number ends at its last digit: no name starts with one.
fn replacement_parts(mut by: &str) -> Vec<ReplacementPart<'_>> {
    let mut parts = Vec::new();
    let mut has_brace = true;
    while let Some((before, after)) = by.split_once('$') {
        let is_number = after.starts_with(|c: char| c.is_ascii_digit());
        let is_name = |c: char| c.is_ascii_digit() || !is_number && (c.is_ascii_alphabetic() || c == '_');
        let (name, rest) = after.split_at(after.find(|c| !is_name(c)).unwrap_or(after.len()));
        let braced = after.strip_prefix('{').filter(|_| has_brace).map(|inner| inner.split_once('}'));
        has_brace &= braced != Some(None);
        let (part, rest) = match braced.flatten() {
            Some((name, rest)) => (ReplacementPart::Group(name), rest),
            None if name.is_empty() => (ReplacementPart::Text("$"), after.strip_prefix('$').unwrap_or(after)),
            None => (ReplacementPart::Group(name), rest),
        };
        parts.extend([ReplacementPart::Text(before), part]);
        by = rest;
    }
    parts.push(ReplacementPart::Text(by));
    parts
}

/// Returns the first group that a replacement refers to and the regular expression lacks.
pub fn unknown_group<'b>(regex: &Regex, by: &'b str) -> Option<&'b str> {
    let is_known = |name: &str| match name.parse::<usize>() {
        Ok(index) => index < regex.captures_len(),
        Err(_) => regex.capture_names().any(|known| known == Some(name)),
    };
    replacement_parts(by).into_iter().find_map(|part| match part {
        ReplacementPart::Group(name) if !is_known(name) => Some(name),
        _ => None,
    })
}

fn replace(regex: &Regex, text: &str, by: &str) -> Result<Option<Value>, SearchLimit> {
    let mut replaced = String::new();
    let mut end = 0;
    let references = by.matches('$').count();
    let parts = replacement_parts(by);
    for found in all_matches(regex, text) {
        let found = found?;
        let whole = found.get_match();
        if !within_limit(references.saturating_mul(whole.len()).saturating_add(replaced.len() + by.len()) <= TEXT_BYTES)
        {
            return Ok(None);
        }
        replaced.push_str(&text[std::mem::replace(&mut end, whole.end())..whole.start()]);
        replaced.extend(parts.iter().map(|part| match *part {
            ReplacementPart::Text(text) => text,
            ReplacementPart::Group(name) => {
                name.parse().map_or_else(|_| found.name(name), |index| found.get(index)).map_or("", |of| of.as_str())
            }
        }));
    }
    Ok(Some(Value::Str((replaced + &text[end..]).into())))
}

fn like(text: &str, pattern: &str) -> bool {
    if pattern.contains('?') {
        return like_by_backtracking(text, pattern);
    }
    let Some((prefix, rest)) = pattern.split_once('*') else { return text == pattern };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(text) = text.strip_prefix(prefix).and_then(|text| text.strip_suffix(suffix)) else { return false };
    let mut parts = middle.split('*').filter(|part| !part.is_empty());
    // `contains` is vectorized and `find` is not, and the position of the last part is not needed.
    let Some(last) = parts.next_back() else { return true };
    parts.try_fold(text, |text, part| Some(text.split_once(part)?.1)).is_some_and(|text| text.contains(last))
}

fn like_by_backtracking(text: &str, pattern: &str) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn like_agrees_with_backtracking(text in "[abé*]{0,6}", pattern in "[abé*]{0,3}\\*?[abé*]{0,3}") {
            prop_assert_eq!(like(&text, &pattern), like_by_backtracking(&text, &pattern));
        }
    }
}
