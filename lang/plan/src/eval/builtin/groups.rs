//! Finds the groups of a regular expression in many texts, without allocating.
//!
//! Most patterns for logs are a series of literals and repeated classes, such as `^(\S+) \[([^\]]+)\]`. If taking as much as
//! possible for each class gives a match, that is the match that the `regex` crate prefers too. It is several times faster
//! to find. For all other patterns and texts, the crate decides.

use super::patterns::{REGEX_BYTES, compile};
use regex::{CaptureLocations, Regex};
use regex_syntax::hir::{Class, Hir, HirKind, Look};
use std::ops::Range;

#[derive(Clone, Debug)]
pub struct GroupFinder {
    regex: Regex,
    steps: Option<Vec<GreedyStep>>,
}

/// The groups of the last match. Reused across texts.
#[derive(Default)]
pub struct Groups {
    /// The start and end of each group.
    bounds: Vec<usize>,
    locations: Option<CaptureLocations>,
}

const UNMATCHED: usize = usize::MAX;

#[derive(Clone, Debug)]
enum GreedyStep {
    Literal(Box<[u8]>),
    Run {
        class: Box<AsciiClass>,
        min: usize,
        max: usize,
    },
    /// Sets an entry of [`Groups::bounds`].
    Bound(usize),
    Start,
    End,
}

#[derive(Clone, Debug)]
struct AsciiClass {
    members: [bool; 128],
    /// The only character that it lacks, if there is just one.
    excluded: Option<u8>,
}

enum GreedyResult {
    Match,
    NoMatch,
    Unknown,
}

impl Groups {
    /// Returns `None` if the group is not part of the match.
    pub fn get(&self, index: usize) -> Option<Range<usize>> {
        let start = self.bounds[2 * index];
        (start != UNMATCHED).then(|| start..self.bounds[2 * index + 1])
    }
}

impl AsciiClass {
    fn of(hir: &Hir) -> Option<Box<AsciiClass>> {
        let ranges: Vec<(u32, u32)> = match hir.kind() {
            HirKind::Class(Class::Unicode(class)) => {
                class.iter().map(|range| (range.start().into(), range.end().into())).collect()
            }
            HirKind::Literal(literal) if literal.0.len() == 1 => vec![(literal.0[0].into(), literal.0[0].into())],
            _ => return None,
        };
        let mut members = [false; 128];
        for character in ranges.into_iter().flat_map(|(first, last)| first..=last.min(127)) {
            members[character as usize] = true;
        }
        let others: Vec<u8> = (0..128).filter(|byte| !members[usize::from(*byte)]).collect();
        let excluded = if let [only] = others[..] { Some(only) } else { None };
        Some(Box::new(AsciiClass { members, excluded }))
    }

    fn has(&self, byte: u8) -> bool {
        self.members[usize::from(byte & 127)]
    }

    fn run_length(&self, text: &[u8]) -> usize {
        let end = match self.excluded {
            Some(excluded) => memchr::memchr(excluded, text),
            None => text.iter().position(|byte| !self.has(*byte)),
        };
        end.unwrap_or(text.len())
    }
}

/// Returns `None` if the pattern has other parts.
fn add_steps(hir: &Hir, steps: &mut Vec<GreedyStep>) -> Option<()> {
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Literal(literal) => steps.push(GreedyStep::Literal(literal.0.clone())),
        HirKind::Class(_) => steps.push(GreedyStep::Run { class: AsciiClass::of(hir)?, min: 1, max: 1 }),
        HirKind::Look(Look::Start) => steps.push(GreedyStep::Start),
        HirKind::Look(Look::End) => steps.push(GreedyStep::End),
        HirKind::Repetition(repeated) if repeated.greedy => steps.push(GreedyStep::Run {
            class: AsciiClass::of(&repeated.sub)?,
            min: repeated.min as usize,
            max: repeated.max.map_or(usize::MAX, |max| max as usize),
        }),
        HirKind::Capture(group) => {
            steps.push(GreedyStep::Bound(2 * group.index as usize));
            add_steps(&group.sub, steps)?;
            steps.push(GreedyStep::Bound(2 * group.index as usize + 1));
        }
        HirKind::Concat(parts) => parts.iter().try_for_each(|part| add_steps(part, steps))?,
        HirKind::Look(_) | HirKind::Repetition(_) | HirKind::Alternation(_) => return None,
    }
    Some(())
}

/// Tries the first position at which a match can start. `text` is ASCII.
fn match_greedily(steps: &[GreedyStep], text: &[u8], bounds: &mut [usize]) -> GreedyResult {
    let start = match steps.iter().find(|step| !matches!(step, GreedyStep::Bound(_))) {
        Some(GreedyStep::Literal(literal)) => {
            memchr::memchr_iter(literal[0], text).find(|at| text[*at..].starts_with(literal))
        }
        Some(GreedyStep::Run { class, min: 1.., .. }) => text.iter().position(|byte| class.has(*byte)),
        _ => Some(0),
    };
    let Some(start) = start else { return GreedyResult::NoMatch };
    let mut at = start;
    for step in steps {
        let rest = &text[at..];
        match step {
            GreedyStep::Literal(literal) => {
                if rest.len() < literal.len() || literal.iter().zip(rest).any(|(wanted, found)| wanted != found) {
                    return GreedyResult::Unknown;
                }
                at += literal.len();
            }
            GreedyStep::Run { class, min, max } => {
                let length = class.run_length(&rest[..rest.len().min(*max)]);
                if length < *min {
                    return GreedyResult::Unknown;
                }
                at += length;
            }
            GreedyStep::Bound(index) => bounds[*index] = at,
            GreedyStep::Start if at == 0 => {}
            GreedyStep::End if rest.is_empty() => {}
            GreedyStep::Start | GreedyStep::End => return GreedyResult::Unknown,
        }
    }
    bounds[0] = start;
    bounds[1] = at;
    GreedyResult::Match
}

impl GroupFinder {
    pub fn new(pattern: &str) -> Option<GroupFinder> {
        let regex = compile(pattern, REGEX_BYTES).ok()?;
        let mut steps = Vec::new();
        let is_series = add_steps(&regex_syntax::parse(pattern).ok()?, &mut steps).is_some();
        Some(GroupFinder { regex, steps: is_series.then_some(steps) })
    }

    pub fn regex(&self) -> &Regex {
        &self.regex
    }

    /// Returns whether the text matches. `groups` must not be used with another finder.
    pub fn find(&self, text: &str, groups: &mut Groups) -> bool {
        groups.bounds.resize(2 * self.regex.captures_len(), UNMATCHED);
        if let Some(steps) = &self.steps
            && text.is_ascii()
        {
            match match_greedily(steps, text.as_bytes(), &mut groups.bounds) {
                GreedyResult::Match => return true,
                GreedyResult::NoMatch => return false,
                GreedyResult::Unknown => {}
            }
        }
        let locations = groups.locations.get_or_insert_with(|| self.regex.capture_locations());
        let is_match = self.regex.captures_read(locations, text).is_some();
        for (index, bounds) in groups.bounds.as_chunks_mut::<2>().0.iter_mut().enumerate() {
            (bounds[0], bounds[1]) = locations.get(index).unwrap_or((UNMATCHED, UNMATCHED));
        }
        is_match
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::random::{Random, seeds};

    #[test]
    fn groups_are_those_of_the_regex_crate() {
        let atoms = ["a", "ab", " ", "é", r"\d", r"\S", r"\w", "[^a]", "[ab]", ".", "(?i:k)", "^", "$", r"\b", "(a|1)"];
        let mut greedy_matches = 0;
        for seed in seeds(0..600, "RAROG_CASES") {
            let mut random = Random::scrambled(seed);
            let mut pattern = String::new();
            for _ in 0..1 + random.below(4) {
                let part =
                    [random.pick(&atoms), random.pick(&["", "", "+", "+", "*", "?", "{2}", "{0}", "+?"])].concat();
                pattern += &if random.percent(50) { format!("({part})") } else { part };
            }
            let Some(finder) = GroupFinder::new(&pattern) else { continue };
            let mut groups = Groups::default();
            for _ in 0..40 {
                let characters = ["a", "a", "a", "b", "b", "1", "1", " ", " ", "K", "\n", "\x0b", "é"];
                let text: String = (0..random.below(7)).map(|_| random.pick(&characters)).collect();
                let expected = finder.regex.captures(&text);
                let expected = expected.map(|found| Vec::from_iter(found.iter().map(|group| Some(group?.range()))));
                let found = finder.find(&text, &mut groups);
                let found = found.then(|| Vec::from_iter((0..finder.regex.captures_len()).map(|at| groups.get(at))));
                assert_eq!(found, expected, "{pattern:?} on {text:?}");
                if let Some(steps) = &finder.steps
                    && text.is_ascii()
                {
                    let result = match_greedily(steps, text.as_bytes(), &mut groups.bounds);
                    greedy_matches += usize::from(matches!(result, GreedyResult::Match));
                }
            }
        }
        assert!(greedy_matches > 1000, "{greedy_matches}");
    }
}
