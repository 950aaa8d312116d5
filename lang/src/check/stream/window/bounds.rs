//! Checks the arguments of `.window`, which define the window's bounds.

use crate::ast::{Arg, AstExpr, Ident};
use crate::check::expression::{Constant, Parameters};
use crate::check::stream::chain::Chain;
use crate::diagnostic::Diagnostic;
use crate::plan::{Calendar, DAY, Key, Period, Window};
use crate::span::Span;
use crate::value::Value;
use std::sync::Arc;

/// The maximum number of windows that contain one record.
const MAX_WINDOW_OVERLAP: i128 = 10_000;

/// The maximum number of consecutive empty windows.
const MAX_EMPTY_WINDOWS: i64 = 1_000_000;

/// The values of `calendar:`.
const CALENDARS: [(&str, Period); 4] = [
    ("day", Period::Time { size: DAY, slide: DAY }),
    ("week", Period::Week),
    ("month", Period::Month),
    ("year", Period::Year),
];

impl Chain<'_, '_> {
    /// Returns the window, or `None` after reporting an error.
    pub fn bounds(&mut self, word: &Ident, args: &[Arg]) -> Option<Window> {
        if let Some(policy) = args.iter().find_map(|arg| arg.name.as_ref().filter(|name| &*name.name == "policy")) {
            let problem = Diagnostic::new("E0906", policy.span, "window policy: is not supported yet");
            self.expressions.report(problem);
            return None;
        }
        let names = [
            "size",
            "sliding",
            "session",
            "calendar",
            "time_zone",
            "offset",
            "while_same",
            "max",
            "empty",
            "from_start",
        ];
        let bound =
            self.expressions.bind(word, Parameters { names: &names, positional: 1, required: 0, given: 0 }, args);
        if !bound.ok {
            return None;
        }
        let [size, slide, session, calendar, time_zone, offset, same, max, ..] = bound.args[..] else { return None };
        if same.or(max).is_some() {
            let others = [size, slide, calendar, time_zone, offset].iter().any(Option::is_some);
            return self.segments(word, session, same, max, others);
        }
        match (size, session, calendar) {
            (Some(size), None, None) => {
                let sized = self.sized(&size.value, slide.map(|slide| &slide.value));
                match (sized, time_zone.or(offset)) {
                    (Some(Window::Count { .. }), Some(placed)) => self.reject_count_alignment(placed),
                    (Some(Window::Time { size, slide: ns }), Some(_)) => {
                        let window = self.aligned(Some(Period::Time { size, slide: ns }), time_zone, offset)?;
                        self.check_slide_divides_size(window, slide)
                    }
                    (None, Some(_)) => self.aligned(None, time_zone, offset),
                    (sized, _) => sized,
                }
            }
            (None, None, Some(calendar)) => {
                let period = self.calendar(&calendar.value);
                let window = self.aligned(period, time_zone, offset);
                let Some(slide) = slide else { return window };
                let message = "sliding requires a size and cannot be used with calendar:";
                let problem = Diagnostic::new("E0502", slide.value.span, message);
                self.expressions.report(problem.help("for example .window(7d, sliding: 1d)"));
                None
            }
            (None, Some(gap), None) if slide.or(time_zone).or(offset).is_none() => {
                self.duration("session", &gap.value).map(|gap| Window::Session { gap })
            }
            _ => {
                let message = "window takes a size, or calendar:, or session: and nothing else";
                let problem = Diagnostic::new("E0303", word.span, message);
                self.expressions.report(problem.help(
                    ".window(10s), .window(10s, sliding: 5s), .window(100), .window(calendar: \"week\"), .window(session: 30s)",
                ));
                None
            }
        }
    }

    /// `while_same:`, or `session:` with `max:`.
    fn segments(
        &mut self,
        word: &Ident,
        session: Option<&Arg>,
        same: Option<&Arg>,
        max: Option<&Arg>,
        has_others: bool,
    ) -> Option<Window> {
        let max = max.map(|max| self.duration("max", &max.value));
        match (session, same, has_others) {
            (Some(gap), None, false) => {
                Some(Window::LimitedSession { gap: self.duration("session", &gap.value)?, max: max?? })
            }
            (None, Some(same), false) => {
                self.expressions.quotients.need_integer(same.value.span, "a key");
                Some(Window::WhileSame { value: self.check(&same.value).expr, max: max.flatten() })
            }
            _ => {
                let message = "while_same: takes only max:, and max: needs while_same: or session:";
                let help = ".window(while_same: state, max: 1h), .window(session: 30s, max: 1h)";
                self.expressions.report(Diagnostic::new("E0303", word.span, message).help(help));
                None
            }
        }
    }

    /// The value of `from_start:`.
    pub fn starts_with_watermark(&mut self, args: &[Arg], key: &[Key]) -> bool {
        let empty = crate::check::stream::source::from::argument(args, "empty").filter(|_| key.is_empty());
        match (crate::check::stream::source::from::argument(args, "from_start"), empty) {
            (Some(given), Some(_)) => return self.expressions.flag("from_start", given) == Some(true),
            (Some(given), None) => {
                let problem =
                    Diagnostic::new("E0502", given.span, "from_start requires empty: and a window without keys");
                self.expressions.report(problem.help("a key is known only from its first record"));
            }
            (None, Some(_)) => return !self.expressions.has_v5_rules(),
            (None, None) => {}
        }
        false
    }

    /// The value of `empty:`, in ns.
    pub fn empty(&mut self, window: &Window, args: &[Arg]) -> Option<i64> {
        let given = crate::check::stream::source::from::argument(args, "empty")?;
        let empty = self.expressions.duration_or_zero("empty", given).filter(|ns| *ns > 0)?;
        let (size, slide) = match *window {
            Window::Time { size, slide } | Window::Calendar(Calendar { period: Period::Time { size, slide }, .. }) => {
                (size, slide)
            }
            Window::Calendar(Calendar { period, .. }) => (period.length().0, period.length().0),
            _ => {
                let problem =
                    Diagnostic::new("E0502", given.span, "empty requires a tumbling, sliding or calendar window");
                self.expressions.report(problem.help("for example .window(1m, empty: 1h)"));
                return None;
            }
        };
        if empty / slide > MAX_EMPTY_WINDOWS {
            let message = format!("empty must not span more than {MAX_EMPTY_WINDOWS} windows");
            self.expressions.report(Diagnostic::new("E0502", given.span, message).help("shorten it"));
        } else if empty <= size {
            let message = "empty must be longer than the window, or it ends before the first empty window does";
            let problem = Diagnostic::new("E0820", given.span, message);
            self.expressions.report(
                problem.help("make it at least twice the window's size, or write empty: 0s for no empty windows"),
            );
        }
        Some(empty)
    }

    fn sized(&mut self, size: &AstExpr, slide: Option<&AstExpr>) -> Option<Window> {
        let help = "for example `10s`, or `100` records";
        match self.constant(size, "window", "a positive duration or a positive integer", help)? {
            Value::Duration(ns) => {
                let ns = self.positive(ns, size.span)?;
                let slide = match slide {
                    Some(slide) => {
                        let ns = self.duration("sliding", slide)?;
                        (ns, slide.span)
                    }
                    None => (ns, size.span),
                };
                self.slide_fits(ns, slide.0, slide.1)?;
                self.overlap_fits(ns, slide.0, slide.1)?;
                Some(Window::Time { size: ns, slide: slide.0 })
            }
            Value::Int(records) => {
                let records = self.positive(records, size.span)?;
                let slide = match slide {
                    Some(slide) => (self.records("sliding", slide)?, slide.span),
                    None => (records, size.span),
                };
                self.slide_fits(records, slide.0, slide.1)?;
                self.overlap_fits(records, slide.0, slide.1)?;
                Some(Window::Count { size: records.unsigned_abs(), slide: slide.0.unsigned_abs() })
            }
            _ => {
                let problem = Diagnostic::new("E0502", size.span, "the window size must be a duration or an integer");
                self.expressions.report(problem.help(help));
                None
            }
        }
    }

    fn slide_fits(&mut self, size: i64, slide: i64, span: Span) -> Option<()> {
        if slide > size {
            self.bad_slide(span, "must not be larger than the size");
            return None;
        }
        Some(())
    }

    fn overlap_fits(&mut self, size: i64, slide: i64, span: Span) -> Option<()> {
        if i128::from(size) > i128::from(slide) * MAX_WINDOW_OVERLAP {
            self.bad_slide(span, "must be at least a 10000th of the size");
            return None;
        }
        Some(())
    }

    /// In a zone with daylight saving time, the size must be a multiple of the slide.
    fn check_slide_divides_size(&mut self, window: Window, slide: Option<&Arg>) -> Option<Window> {
        if let (
            Window::Calendar(Calendar { period: Period::Time { size, slide }, time_zone: Some(zone), .. }),
            Some(arg),
        ) = (&window, slide)
            && size % slide != 0
            && !zone.starts_with(['+', '-'])
        {
            let message = format!(
                "the size must be a multiple of sliding in a time zone whose UTC offset changes, such as {zone}"
            );
            let problem = Diagnostic::new("E0502", arg.value.span, message);
            self.expressions.report(problem.help("for example .window(1d, sliding: 6h)"));
            return None;
        }
        Some(window)
    }

    fn bad_slide(&mut self, span: Span, rule: &str) {
        let problem = Diagnostic::new("E0502", span, format!("sliding {rule}"));
        self.expressions.report(problem.help("for example .window(30s, sliding: 10s)"));
    }

    fn calendar(&mut self, value: &AstExpr) -> Option<Period> {
        let text = self.expressions.text("calendar", value)?;
        if let Some((_, period)) = CALENDARS.iter().find(|(name, _)| *name == &*text) {
            return Some(*period);
        }
        let names = || CALENDARS.map(|(name, _)| name).to_vec();
        let help = self.expressions.did_you_mean(&text, names);
        let message = format!("there is no calendar {text:?}");
        let help = help.unwrap_or_else(|| "the calendars are \"day\", \"week\", \"month\" and \"year\"".into());
        self.expressions.report(Diagnostic::new("E0502", value.span, message).help(help));
        None
    }

    /// Aligns a time window to a zone and offset. Both are checked even if `period` is `None`.
    fn aligned(&mut self, period: Option<Period>, time_zone: Option<&Arg>, offset: Option<&Arg>) -> Option<Window> {
        let zone = time_zone.map(|zone| self.time_zone(&zone.value));
        let offset = offset.map_or(Some(0), |offset| self.offset(&offset.value, period));
        let time_zone = match zone {
            Some(zone) => Some(zone?).filter(|zone| &**zone != "UTC"),
            None => None,
        };
        Some(match (period?, offset?, time_zone) {
            (Period::Time { size, slide }, 0, None) => Window::Time { size, slide },
            (period, offset, time_zone) => Window::Calendar(Calendar { period, offset, time_zone }),
        })
    }

    /// Returns the canonical zone name, or an offset unchanged.
    fn time_zone(&mut self, value: &AstExpr) -> Option<Arc<str>> {
        let text = self.expressions.text("time_zone", value)?;
        self.expressions.time_zone("E0502", text, value.span)
    }

    fn offset(&mut self, value: &AstExpr, period: Option<Period>) -> Option<i64> {
        let ns =
            self.expressions.expect_constant(
                "offset",
                value,
                "a duration",
                "for example `6h`",
                |value| match value {
                    Value::Duration(ns) => Some(*ns),
                    _ => None,
                },
            )?;
        if period.is_none_or(|period| ns.unsigned_abs() < period.length().0.unsigned_abs()) {
            return Some(ns);
        }
        let problem = Diagnostic::new("E0502", value.span, "offset must be shorter than the window");
        self.expressions.report(problem.help("for example .window(1d, offset: 6h)"));
        None
    }

    /// Rejects `time_zone:` and `offset:` on a count window.
    fn reject_count_alignment(&mut self, placed: &Arg) -> Option<Window> {
        let name = placed.name.as_ref().map_or("", |name| &name.name);
        let message = format!("{name} requires a time window, not a count window");
        let problem = Diagnostic::new("E0502", placed.value.span, message);
        self.expressions.report(problem.help("give a duration as the size, for example `1d`"));
        None
    }

    fn positive(&mut self, value: i64, span: Span) -> Option<i64> {
        if value > 0 {
            return Some(value);
        }
        let problem = Diagnostic::new("E0502", span, "the window size must be positive");
        self.expressions.report(problem.help("for example .window(10s) or .window(100)"));
        None
    }

    fn duration(&mut self, name: &str, value: &AstExpr) -> Option<i64> {
        let what = "a positive duration";
        let help = "for example `10s`";
        match self.constant(value, name, what, help)? {
            Value::Duration(ns) if name == "sliding" && ns <= 0 => {
                self.bad_slide(value.span, "must be positive");
                None
            }
            Value::Duration(ns) => self.positive(ns, value.span),
            _ if name == "sliding" => {
                self.bad_slide(value.span, "must be a duration, as the size is");
                None
            }
            _ => {
                let problem = Diagnostic::new("E0502", value.span, format!("{name} must be a duration"));
                self.expressions.report(problem.help(help));
                None
            }
        }
    }

    fn records(&mut self, name: &str, value: &AstExpr) -> Option<i64> {
        let what = "a positive integer";
        let help = "for example `10`";
        match self.constant(value, name, what, help)? {
            Value::Int(records) if records <= 0 => {
                self.bad_slide(value.span, "must be positive");
                None
            }
            Value::Int(records) => Some(records),
            _ => {
                self.bad_slide(value.span, "must be a number of records, as the size is");
                None
            }
        }
    }

    fn constant(&mut self, value: &AstExpr, name: &str, what: &str, help: &str) -> Option<Value> {
        match self.expressions.constant(value) {
            Constant::Value(value, _) => Some(value),
            Constant::Invalid => None,
            Constant::Other => {
                self.expressions.report_invalid_argument(name, what, help, value.span);
                None
            }
        }
    }
}
