//! A template holds the bytes that all records of one shape share, and the destination of each value.
//!
//! ```text
//! {"type":"SensorReading","@timestamp":"  text  ","ts":  number  ,"sensor_id":"  text  ","seq":  number  }
//!              constant                   skip  constant  token       constant     column  …
//! ```
//! A record that matches a template needs no key lookups and no tokens. Other records fall back to the scanner, which
//! handles all of JSON, so a template may bail out on anything unusual.

use super::nested::NestedField;
use super::paths::{Path, PathElement};
use super::recipe::{NO_COLUMN, Recipe};
use super::tables::{InputTables, RestOfRecord};
use rarog_columns::column::builder::{Action, ColumnBuilder};
use rarog_columns::json::number::{Number, number};
use rarog_columns::json::string::plain;
use rarog_columns::json::texts::{ChunkTexts, EXACT_DIGITS};
use rarog_columns::json::token::{JsonKind, JsonToken, value};
use rarog_plan::value::time::parse_rfc3339;
use rarog_plan::value::written_time::TimeReader;
use std::sync::Arc;

/// The number of bytes per comparison.
const BLOCK: usize = 16;
/// The maximum number of steps in a template.
const STEPS_LIMIT: usize = 64;
/// The maximum number of constant bytes in a template.
const CONSTANT_LIMIT: usize = 2048;

#[derive(Debug)]
struct ConstantBytes {
    head: u128,
    mask: u128,
    length: usize,
    /// The remaining blocks, each with its mask.
    tail: Box<[(u128, u128)]>,
}

/// How a template handles a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueAction {
    /// An unused string.
    SkipText,
    /// An unused number.
    SkipNumber,
    /// An unused integer.
    SkipInt,
    /// An unused value of any type.
    Skip,
    /// A token for the recipe.
    Token(u32),
    /// The same, for the nested field with this index.
    Nested(u32, u32),
    /// A numeric event time in the default format. Stored as a token, and in this column unless it is `NO_COLUMN`.
    TimeNumber(u32, u32),
    /// The same for a string.
    TimeText(u32, u32),
    /// Text, into this column.
    Text(u32),
    /// A float, into this column.
    Float(u32),
    /// An int, into this column.
    Int(u32),
    /// A number of either kind, into this column.
    Number(u32),
}

/// A value and the constant bytes after it.
#[derive(Debug)]
struct TemplateStep {
    take: ValueAction,
    /// The nesting depth of the value.
    depth: u32,
    suffix: ConstantBytes,
}

#[derive(Debug)]
pub(super) struct RecordTemplate {
    begin: ConstantBytes,
    steps: Box<[TemplateStep]>,
    nested: Box<[(u32, Arc<NestedField>)]>,
    /// The recipe steps that the template does not cover.
    pub recipe: Recipe,
    /// The number of tokens that the recipe needs.
    tokens: usize,
    /// The work that remains after the values are read.
    pub rest: RestOfRecord,
}

pub(super) struct TemplateMatch<'t> {
    /// The input after the closing brace.
    pub suffix: &'t [u8],
    /// The event time, if a step has read it.
    pub time: Option<i64>,
}

impl ConstantBytes {
    fn new(bytes: &[u8]) -> ConstantBytes {
        let mut blocks = bytes.chunks(BLOCK).map(|chunk| {
            let mut block = [0; BLOCK];
            block[..chunk.len()].copy_from_slice(chunk);
            (u128::from_le_bytes(block), u128::MAX >> (8 * (BLOCK - chunk.len())))
        });
        let (head, mask) = blocks.next().unwrap_or_default();
        ConstantBytes { head, mask, length: bytes.len(), tail: blocks.collect() }
    }

    /// Strips these bytes from the start of `rest`, if they match.
    #[inline(always)]
    fn strip<'t>(&self, rest: &'t [u8]) -> Option<&'t [u8]> {
        let head = u128::from_le_bytes(*rest.first_chunk::<BLOCK>()?);
        if (head ^ self.head) & self.mask != 0 {
            return None;
        }
        let suffix = rest.get(self.length..)?;
        if self.length > BLOCK && !self.tail_matches(rest) {
            return None;
        }
        Some(suffix)
    }

    #[inline(always)]
    fn tail_matches(&self, rest: &[u8]) -> bool {
        let mut ahead = &rest[BLOCK..];
        self.tail.iter().all(|(bytes, mask)| {
            let Some((block, suffix)) = ahead.split_first_chunk::<BLOCK>() else { return false };
            ahead = suffix;
            (u128::from_le_bytes(*block) ^ bytes) & mask == 0
        })
    }
}

impl RecordTemplate {
    /// Builds a template from the path, tokens and recipe of a scanned record, unless its shape is unsupported.
    #[cold]
    pub fn of(
        path: &Path,
        tokens: &[JsonToken],
        text: &str,
        recipe: &Recipe,
        tables: &InputTables,
    ) -> Option<RecordTemplate> {
        let type_token = match recipe.type_key {
            1 => Some(path.event_type?),
            2 if path.event_type.is_none() => Some(path.kind?),
            0 if path.event_type.is_none() && path.kind.is_none() => None,
            // A string in the other key would change the event type.
            _ => return None,
        };
        let nested = recipe.nested.iter().map(|(token, _)| *token);
        if nested.chain(recipe.steps.iter().map(|step| step.token)).any(|token| Some(token) == type_token) {
            return None;
        }
        // Templates do not descend into a `data` object that is itself a field.
        if recipe.object.is_none() && path.nodes.iter().any(|(element, _)| *element == PathElement::Open) {
            return None;
        }
        let whole = recipe.input.is_some_and(|input| tables.inputs[input as usize].has_spans);
        if path.nodes.len() > STEPS_LIMIT || (whole && recipe.object.is_some()) {
            return None;
        }
        let mut left = recipe.clone();
        let time_token = left.resolve_time_token(tokens);
        let mut takes = Vec::new();
        let mut constants = Vec::new();
        let mut constant = Vec::new();
        let mut at = 0_u32;
        let mut depth = 1;
        for (element, bytes) in &path.nodes {
            constant.extend_from_slice(bytes);
            match element {
                PathElement::Open => (at, depth) = (at + 1, 2),
                // In another record this could be an object that holds the fields.
                PathElement::Data => return None,
                PathElement::Close => depth = 1,
                PathElement::End(_) => {}
                PathElement::Value(_) => {
                    let token = tokens[at as usize];
                    if type_token == Some(at) {
                        constant.extend(type_text(token, text)?);
                    } else {
                        let take = left.take(at, token.kind, time_token == Some(at));
                        let is_text =
                            matches!(take, ValueAction::SkipText | ValueAction::Text(_) | ValueAction::TimeText(..));
                        constant.extend(is_text.then_some(b'"'));
                        constants.push(std::mem::take(&mut constant));
                        constant.extend(is_text.then_some(b'"'));
                        takes.push((take, depth));
                    }
                    at += 1;
                }
            }
        }
        constants.push(constant);
        let length: usize = constants.iter().map(Vec::len).sum();
        let mut constants = constants.iter().map(|bytes| ConstantBytes::new(bytes));
        let begin = constants.next()?;
        let step = |((take, depth), suffix)| TemplateStep { take, depth, suffix };
        let steps = takes.into_iter().zip(constants).map(step).collect();
        let is_read = left.steps.is_empty() && left.missing.is_empty();
        let rest = if is_read { tables.rest_of(left.input) } else { RestOfRecord::Steps };
        let tokens = at as usize;
        let nested = std::mem::take(&mut left.nested);
        (length <= CONSTANT_LIMIT).then_some(RecordTemplate { begin, steps, nested, recipe: left, tokens, rest })
    }

    /// Matches the template's constant prefix and returns the rest of the input.
    #[inline(always)]
    pub fn begin<'t>(&self, rest: &'t [u8]) -> Option<&'t [u8]> {
        self.begin.strip(rest)
    }

    /// Reads a record into columns and tokens, after [`RecordTemplate::begin`]. Returns `None` on a mismatch, which may
    /// leave extra values in the columns.
    #[inline(always)]
    pub fn read<'t, const LINES: bool>(
        &self,
        mut rest: &'t [u8],
        total: usize,
        tokens: &mut Vec<JsonToken>,
        columns: &mut [ColumnBuilder],
        texts: &mut ChunkTexts<'_>,
    ) -> Option<TemplateMatch<'t>> {
        let mut time = None;
        if tokens.len() < self.tokens {
            tokens.resize(self.tokens, JsonToken::NONE);
        }
        for step in &self.steps {
            match step.take {
                ValueAction::SkipText => rest = rest.get(plain(rest)..)?,
                ValueAction::Text(column) => {
                    let length = plain(rest);
                    let span = ((total - rest.len()) as u32, length as u32);
                    columns.get_mut(column as usize)?.push_span(span)?;
                    rest = rest.get(length..)?;
                }
                ValueAction::SkipNumber => rest = rest.get(number(rest)?.1..)?,
                ValueAction::SkipInt => {
                    let (Number::Int(_), length) = number(rest)? else { return None };
                    rest = rest.get(length..)?;
                }
                ValueAction::Float(column) => {
                    let (number, length) = number(rest)?;
                    let float = match number {
                        Number::Float(float) => float,
                        Number::Int(int) => int as f64,
                        Number::Overflow => return None,
                    };
                    columns.get_mut(column as usize)?.push_float(float)?;
                    if length > EXACT_DIGITS {
                        texts.check_digits((total - rest.len()) as u32);
                    }
                    rest = rest.get(length..)?;
                }
                ValueAction::Int(column) => {
                    let (Number::Int(int), length) = number(rest)? else { return None };
                    columns.get_mut(column as usize)?.push_int(int)?;
                    rest = rest.get(length..)?;
                }
                ValueAction::Number(column) => {
                    let (number, length) = number(rest)?;
                    columns.get_mut(column as usize)?.push_any(number.into(), texts);
                    if length > EXACT_DIGITS && matches!(number, Number::Float(_)) {
                        texts.check_digits((total - rest.len()) as u32);
                    }
                    rest = rest.get(length..)?;
                }
                ValueAction::Skip => rest = value::<LINES>(rest, total, step.depth)?.1,
                ValueAction::Token(token) => {
                    let (value, suffix) = value::<LINES>(rest, total, step.depth)?;
                    *tokens.get_mut(token as usize)? = value;
                    rest = suffix;
                }
                ValueAction::Nested(token, field) => {
                    let (value, suffix) = self.nested.get(field as usize)?.1.scan::<LINES>(rest, step.depth, texts)?;
                    *tokens.get_mut(token as usize)? = value;
                    rest = suffix;
                }
                ValueAction::TimeNumber(token, column) => {
                    let (Number::Int(int), length) = number(rest)? else { return None };
                    let ns = TimeReader::usual_int(int)?;
                    time = Some(ns);
                    if column != NO_COLUMN {
                        columns.get_mut(column as usize)?.push_time(ns)?;
                    }
                    *tokens.get_mut(token as usize)? = JsonToken::int_at(int, total - rest.len());
                    rest = rest.get(length..)?;
                }
                ValueAction::TimeText(token, column) => {
                    let length = plain(rest);
                    let ns = parse_rfc3339(rest.get(..length)?)?;
                    time = Some(ns);
                    if column != NO_COLUMN {
                        columns.get_mut(column as usize)?.push_time(ns)?;
                    }
                    *tokens.get_mut(token as usize)? = JsonToken::spanning(JsonKind::Text, total - rest.len(), length);
                    rest = rest.get(length..)?;
                }
            }
            rest = step.suffix.strip(rest)?;
        }
        Some(TemplateMatch { suffix: rest, time })
    }
}

/// Returns the event type string, including its quotes.
fn type_text(token: JsonToken, text: &str) -> Option<Vec<u8>> {
    let (start, length) = token.span();
    let inside = &text.as_bytes()[start as usize..(start + length) as usize];
    (token.kind == JsonKind::Text).then(|| [b"\"", inside, b"\""].concat())
}

impl Recipe {
    /// Returns the token that holds the event time in every matching record, because it has the highest precedence.
    fn resolve_time_token(&mut self, tokens: &[JsonToken]) -> Option<u32> {
        let time_token = self.time.or(self.times.first().map(|(time_token, _)| *time_token))?;
        let mut steps = self.steps.iter().filter(|step| step.token == time_token);
        let is_plain = match (tokens[time_token as usize].kind, steps.next(), steps.next()) {
            (JsonKind::Int | JsonKind::Text, None, _) => true,
            (JsonKind::Int | JsonKind::Text, Some(step), None) => step.action == Action::Time,
            _ => false,
        };
        let is_entered = self.nested.iter().any(|(token, _)| *token == time_token);
        if !is_plain || !self.has_usual_times || self.nested_time.is_some() || is_entered {
            return None;
        }
        self.times = self.times.iter().copied().filter(|(token, _)| *token == time_token).collect();
        Some(time_token)
    }

    /// Chooses the template's action for a token, and removes the steps that it replaces from the recipe.
    fn take(&mut self, token: u32, kind: JsonKind, is_time_token: bool) -> ValueAction {
        if let Some(field) = self.nested.iter().position(|(of, _)| *of == token) {
            return ValueAction::Nested(token, field as u32);
        }
        let is_time_field = self.time == Some(token) || self.times.iter().any(|(time_token, _)| *time_token == token);
        let steps = self.steps.iter().filter(|step| step.token == token).count();
        let step = self.steps.iter().find(|step| step.token == token).copied();
        let number = matches!(kind, JsonKind::Int | JsonKind::Float);
        let column = step.map_or(NO_COLUMN, |step| step.column);
        let take = match step {
            _ if is_time_token && kind == JsonKind::Text => ValueAction::TimeText(token, column),
            _ if is_time_token => ValueAction::TimeNumber(token, column),
            _ if is_time_field || steps > 1 => return ValueAction::Token(token),
            None if kind == JsonKind::Text => return ValueAction::SkipText,
            None if number => return ValueAction::SkipNumber,
            None => return ValueAction::Skip,
            Some(step) => match (step.action, step.column) {
                (Action::Str, NO_COLUMN) if kind == JsonKind::Text => ValueAction::SkipText,
                (Action::Float, NO_COLUMN) if number => ValueAction::SkipNumber,
                (Action::Int, NO_COLUMN) if kind == JsonKind::Int => ValueAction::SkipInt,
                (_, NO_COLUMN) => return ValueAction::Token(token),
                (Action::Str | Action::Any, column) if kind == JsonKind::Text => ValueAction::Text(column),
                (Action::Float, column) if number => ValueAction::Float(column),
                (Action::Int, column) if number => ValueAction::Int(column),
                (Action::Any, column) if number => ValueAction::Number(column),
                _ => return ValueAction::Token(token),
            },
        };
        self.steps = self.steps.iter().copied().filter(|step| step.token != token).collect();
        take
    }
}
