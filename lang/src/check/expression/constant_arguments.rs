//! Validates constant patterns, formats and time zones that are passed to built-in functions.

use super::Expressions;
use crate::check::scope::TypedExpr;
use crate::diagnostic::Diagnostic;
use crate::eval::builtin::patterns::{self, REGEX_BYTES, WILDCARD_BYTES};
use crate::eval::builtin::places::{Network, polygon};
use crate::eval::builtin::times::{self, CALENDAR_UNITS};
use crate::eval::builtin::unpack::BinaryLayout;
use crate::plan::{Builtin, Expr};
use crate::span::Span;
use crate::value::text::to_text;
use crate::value::{Type, Value};
use jiff::tz::TimeZone;
use regex::Regex;
use std::sync::Arc;

/// The `regex` crate does not report compiled sizes, so a pattern counts as the first of these limits that it fits.
const REGEX_SIZES: [usize; 6] = [64 << 10, 128 << 10, 256 << 10, 1 << 20, 4 << 20, REGEX_BYTES];
const STRFTIME: &str = "formats are those of strftime, such as \"%Y-%m-%d %H:%M:%S\"";

impl Expressions<'_> {
    /// `spans` has one entry per argument.
    pub(super) fn check_constant_arguments(&mut self, function: Builtin, args: &[TypedExpr], spans: &[Span]) {
        use Builtin::*;
        let constant = |index: usize| match &args.get(index)?.expr {
            Expr::Const(value) if *value != Value::Null => Some(value),
            _ => None,
        };
        let text = |index: usize| if let Value::Str(text) = constant(index)? { Some(text) } else { None };
        let zone = match function {
            Year | Month | Day | Weekday | Hour | Minute | Second => Some(1),
            FormatTime | ParseTime | StartOf => Some(2),
            AddTime => Some(3),
            _ => None,
        };
        if let Some((name, index)) = zone.and_then(|index| Some((text(index)?, index))) {
            self.time_zone("E0502", name.clone(), spans[index]);
        }
        let invalid = |index: usize, message: String, help: &str| {
            Diagnostic::new("E0309", spans[index], message).help(help.to_owned())
        };
        let problem = match (function, text(1)) {
            (Matches | Extract | ExtractAll | ReplaceMatches | Captures, None) => Some(invalid(
                1,
                "a regular expression must be a constant string".into(),
                "use contains or like for patterns from events",
            )),
            (Matches | Extract | ExtractAll | ReplaceMatches | Captures, Some(pattern)) => {
                match (self.regex(pattern), constant(2)) {
                    (Err(reason), _) => Some(invalid(
                        1,
                        format!("invalid regular expression: {reason}"),
                        "write it as r\"…\"; there are no backreferences or look-around",
                    )),
                    (Ok(regex), Some(group))
                        if function != ReplaceMatches && patterns::group_index(&regex, Some(group)).is_none() =>
                    {
                        Some(invalid(
                            2,
                            format!("the regular expression has no group {}", to_text(group)),
                            "groups are in parentheses; 0 is the whole match",
                        ))
                    }
                    (Ok(regex), Some(Value::Str(by))) if function == ReplaceMatches => {
                        patterns::unknown_group(&regex, by).map(|name| {
                            let message =
                                format!("there is no group {name}, so the reference would be replaced by nothing");
                            Diagnostic::new("E0807", spans[2], message)
                                .help("write ${name} if text follows the name, and $$ for a dollar sign")
                        })
                    }
                    (Ok(_), _) => None,
                }
            }
            (Like, Some(pattern)) if pattern.len() > WILDCARD_BYTES => {
                Some(invalid(1, format!("the pattern is longer than {WILDCARD_BYTES} bytes"), "use matches"))
            }
            (FormatTime, Some(format)) if !format.contains('%') => Some(
                Diagnostic::new("E0807", spans[1], "the format has no %, so it would be returned unchanged")
                    .help(STRFTIME),
            ),
            (FormatTime, Some(format)) => times::format_time(0, format, TimeZone::UTC)
                .err()
                .map(|reason| invalid(1, format!("invalid time format: {reason}"), STRFTIME)),
            (ParseTime, Some(format)) => times::reader(format, None)
                .err()
                .map(|reason| invalid(1, format!("invalid time format: {reason}"), STRFTIME)),
            (StartOf, Some(unit)) if !CALENDAR_UNITS.contains(&&**unit) => {
                let problem = Diagnostic::new("E0502", spans[1], format!("unknown calendar unit {unit:?}"));
                Some(problem.help(format!("the units are {}", CALENDAR_UNITS.join(", "))))
            }
            (Unpack, Some(format)) => BinaryLayout::parse(format).err().map(|reason| {
                invalid(
                    1,
                    format!("invalid format: {reason}"),
                    "write the byte order, < or >, and codes from x c b B ? h H i I l L q Q e f d s",
                )
            }),
            (InNetwork, Some(network)) if Network::parse(network).is_none() => {
                Some(invalid(1, format!("invalid network {network:?}"), "write it as \"10.0.0.0/8\" or \"fd00::/8\""))
            }
            (InPolygon, _) if constant(2).is_some_and(|corners| polygon(corners).is_none()) => Some(invalid(
                2,
                "invalid polygon".into(),
                "give at least three corners, each as [latitude, longitude] in degrees",
            )),
            (ToInt, _) if constant(1).is_some_and(|base| !matches!(base, Value::Int(2..=36))) => {
                Some(invalid(1, "invalid base".into(), "bases go from 2 to 36"))
            }
            _ => None,
        };
        if let Some(problem) = problem {
            self.report(problem);
        }
    }

    /// Returns the type of `captures`, whose fields are the groups of its pattern.
    pub(super) fn groups_type(&mut self, function: Builtin, args: &[TypedExpr]) -> Option<Type> {
        let (Builtin::Captures, [_, TypedExpr { expr: Expr::Const(Value::Str(pattern)), .. }]) = (function, args)
        else {
            return None;
        };
        let regex = self.regex(pattern).ok()?;
        let groups = regex.capture_names().enumerate().skip(1);
        let fields = groups.map(|(index, name)| (name.map_or_else(|| index.to_string().into(), Arc::from), Type::Str));
        (!self.has_v5_rules()).then(|| Type::Record("the match".into(), Arc::new(fields.collect())))
    }

    /// Compiles each distinct pattern once, and charges its size to the program's budget.
    fn regex(&mut self, pattern: &Arc<str>) -> Result<Regex, String> {
        if let Some(known) = self.regexes.get(pattern) {
            return known.clone();
        }
        let mut compiled = Err("it is too large".to_owned());
        let mut charged = 0;
        for max_bytes in REGEX_SIZES {
            self.regex_bytes = (self.regex_bytes.checked_sub(max_bytes - charged))
                .ok_or("the program has too many, or they are too large")?;
            charged = max_bytes;
            compiled = match patterns::compile(pattern, max_bytes) {
                Err(regex::Error::CompiledTooBig(_)) => continue,
                // The error text shows the pattern first and the cause last.
                result => {
                    result.map_err(|error| error.to_string().rsplit("error: ").next().unwrap_or_default().to_owned())
                }
            };
            break;
        }
        self.regexes.insert(pattern.clone(), compiled.clone());
        compiled
    }
}
