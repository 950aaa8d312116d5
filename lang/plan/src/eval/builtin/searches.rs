//! Finds all matches of a regular expression, within a limit.
//!
//! One search is linear, but it may read far beyond its match, so all of them together can take quadratic time. The
//! `regex` crate does not report how far a search has read, so an upper bound is derived from the pattern.

use crate::eval::effort;
use regex::{Captures, Regex};
use regex_syntax::hir::{Class, HirKind};

/// How much all searches in one text may read beyond their matches.
const SEARCHED_BYTES: u64 = 1 << 32;

/// The searches have exceeded [`SEARCHED_BYTES`].
#[derive(Debug)]
pub(in crate::eval) struct SearchLimit;

/// Bounds how far a search reads beyond its match.
struct SearchReach {
    longest_match: usize,
    /// A bit for each ASCII character that no match contains.
    stops: u128,
}

impl SearchReach {
    const UNBOUNDED: SearchReach = SearchReach { longest_match: usize::MAX, stops: 0 };

    fn of(regex: &Regex) -> SearchReach {
        let Ok(whole) = regex_syntax::parse(regex.as_str()) else { return SearchReach::UNBOUNDED };
        let bits = |first: u32, last: u32| (first..=last.min(127)).fold(0, |bits, char| bits | 1_u128 << char);
        let mut stops = u128::MAX;
        let mut open = vec![&whole];
        while let Some(part) = open.pop() {
            let ranges: Vec<(u32, u32)> = match part.kind() {
                HirKind::Literal(text) => text.0.iter().map(|&byte| (byte.into(), byte.into())).collect(),
                HirKind::Class(Class::Unicode(of)) => {
                    of.iter().map(|of| (of.start().into(), of.end().into())).collect()
                }
                HirKind::Class(Class::Bytes(of)) => of.iter().map(|of| (of.start().into(), of.end().into())).collect(),
                _ => Vec::new(),
            };
            for (first, last) in ranges {
                stops &= !bits(first, last);
            }
            open.extend(part.kind().subs());
        }
        SearchReach { longest_match: whole.properties().maximum_len().unwrap_or(usize::MAX), stops }
    }

    /// Returns the offset of the first stop at or after `from`, or else the length of the text.
    fn next_stop(&self, text: &str, from: usize) -> usize {
        let is_stop = |byte: &u8| byte.is_ascii() && (self.stops >> byte) & 1 == 1;
        text.as_bytes()[from..].iter().position(is_stop).map_or(text.len(), |at| from + at)
    }
}

pub(super) fn all_matches<'t>(regex: &Regex, text: &'t str) -> impl Iterator<Item = Result<Captures<'t>, SearchLimit>> {
    // A short text cannot exceed the limit, which saves parsing the pattern.
    let is_short = (text.len() as u64) < SEARCHED_BYTES.isqrt();
    let reach = if is_short { SearchReach::UNBOUNDED } else { SearchReach::of(regex) };
    let mut stop = if is_short { text.len() } else { 0 };
    let mut left = SEARCHED_BYTES;
    regex.captures_iter(text).map(move |found| {
        effort::count(1);
        let end = found.get_match().end();
        if stop <= end {
            stop = reach.next_stop(text, end);
        }
        left = left.checked_sub(reach.longest_match.min(stop - end) as u64).ok_or(SearchLimit)?;
        Ok(found)
    })
}
