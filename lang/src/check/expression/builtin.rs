//! Signatures of the built-in functions (docs/language/functions.md). The evaluator implements them.

use super::operator::may_contain;
use crate::check::types;
use crate::plan::{AggregateFn, Builtin};
use crate::value::Type;

/// The types that a parameter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArgType {
    Any,
    Number,
    NumberOrDuration,
    Int,
    Str,
    Array,
    ArrayOrStr,
    Collection,
    Container,
    Map,
    IntOrStr,
    Duration,
    DurationOrTime,
    Comparable,
    ToInt,
    ToFloat,
    StrOrInt,
    Time,
    /// A string or an array of bytes.
    Bytes,
    /// A group of a regular expression, by number or name.
    Group,
    /// `x => e`
    Lambda,
}

impl ArgType {
    /// Returns a description for diagnostics.
    pub(super) fn name(self) -> &'static str {
        match self {
            ArgType::Any => "anything",
            ArgType::Number => "a number",
            ArgType::NumberOrDuration => "a number or duration",
            ArgType::Int => "an int",
            ArgType::Str => "a str",
            ArgType::Array => "an array",
            ArgType::ArrayOrStr => "an array or str",
            ArgType::Collection => "an array or map",
            ArgType::Container => "a str, array or map",
            ArgType::Map => "a map",
            ArgType::IntOrStr => "an index or key",
            ArgType::Duration => "a duration",
            ArgType::DurationOrTime => "a duration or timestamp",
            ArgType::Comparable => "a number, str, timestamp or duration",
            ArgType::ToInt => "a number, bool, timestamp or str",
            ArgType::ToFloat => "a number, bool or str",
            ArgType::StrOrInt => "a str or int (milliseconds)",
            ArgType::Time => "a timestamp",
            ArgType::Bytes => "a str or an array of bytes",
            ArgType::Group => "the number or name of a group",
            ArgType::Lambda => "a function x => …",
        }
    }

    pub(super) fn accepts(self, ty: &Type) -> bool {
        use Type::{Array, Bool, Duration, Float, Int, Map, Record, Str, Time};
        if types::is_unknown(ty) {
            return true;
        }
        match self {
            ArgType::Any => true,
            ArgType::Number => matches!(ty, Int | Float),
            ArgType::NumberOrDuration => matches!(ty, Int | Float | Duration),
            ArgType::Int => matches!(ty, Int),
            ArgType::Str => matches!(ty, Str),
            ArgType::Array => matches!(ty, Array(_)),
            ArgType::ArrayOrStr => matches!(ty, Array(_) | Str),
            ArgType::Collection => matches!(ty, Array(_) | Map(..) | Record(..)),
            ArgType::Container => matches!(ty, Str | Array(_) | Map(..) | Record(..)),
            ArgType::Map => matches!(ty, Map(..) | Record(..)),
            ArgType::IntOrStr | ArgType::StrOrInt | ArgType::Group => matches!(ty, Int | Str),
            ArgType::Time => matches!(ty, Time),
            ArgType::Bytes => matches!(ty, Str) || matches!(ty, Array(element) if ArgType::Int.accepts(element)),
            ArgType::Duration => matches!(ty, Duration),
            ArgType::DurationOrTime => matches!(ty, Duration | Time),
            ArgType::Comparable => matches!(ty, Int | Float | Str | Time | Duration),
            ArgType::ToInt => matches!(ty, Int | Float | Bool | Time | Str),
            ArgType::ToFloat => matches!(ty, Int | Float | Bool | Str),
            ArgType::Lambda => false,
        }
    }
}

/// The rule that determines a function's return type.
#[derive(Clone, Copy, Debug)]
enum Returns {
    Bool,
    Int,
    Float,
    Str,
    Time,
    Strs,
    StrMap,
    Ints,
    Any,
    /// An array of unknown elements.
    Array,
    /// The type of the first argument.
    Same,
    /// `**`
    Power,
    /// The common type of the arguments, which must all be of one kind.
    OneKind,
    /// An element of the first argument.
    Element,
    /// The first argument, with the last one added as an element.
    With,
    /// Sum of the elements.
    Sum,
    /// Values of the map.
    Values,
    /// One of the arguments.
    OneOf,
    /// Whether the first argument contains the second.
    Contains,
    /// An array of the lambda's results.
    Mapped,
}

/// The signature of a built-in function. If `variadic`, the last parameter may be repeated.
#[derive(Debug)]
pub(super) struct Signature {
    names: &'static [&'static str],
    pub(super) builtin: Builtin,
    params: &'static [(&'static str, ArgType)],
    required: usize,
    variadic: bool,
    /// Whether the last parameter is optional, and may be given by name.
    has_option: bool,
    returns: Returns,
}

const fn of(
    names: &'static [&'static str],
    builtin: Builtin,
    params: &'static [(&'static str, ArgType)],
    returns: Returns,
) -> Signature {
    Signature { names, builtin, params, required: params.len(), variadic: false, has_option: false, returns }
}

const fn optional(mut signature: Signature, required: usize) -> Signature {
    signature.required = required;
    signature
}

const fn with_option(mut signature: Signature) -> Signature {
    (signature.required, signature.has_option) = (signature.required - 1, true);
    signature
}

const fn repeated(mut signature: Signature) -> Signature {
    signature.variadic = true;
    signature
}

const NUMBER: &[(&str, ArgType)] = &[("n", ArgType::Number)];
const ANY: &[(&str, ArgType)] = &[("x", ArgType::Any)];
const ARRAY: &[(&str, ArgType)] = &[("array", ArgType::Array)];
const TEXT: &[(&str, ArgType)] = &[("s", ArgType::Str)];
const TWO_TEXTS: &[(&str, ArgType)] = &[("s", ArgType::Str), ("p", ArgType::Str)];
const COMPARED: &[(&str, ArgType)] = &[("a", ArgType::Comparable), ("b", ArgType::Comparable)];
const EACH: &[(&str, ArgType)] = &[("array", ArgType::Array), ("f", ArgType::Lambda)];
const BYTES: &[(&str, ArgType)] = &[("bytes", ArgType::Bytes)];
const ZONE: (&str, ArgType) = ("time_zone", ArgType::Str);
const IN_ZONE: &[(&str, ArgType)] = &[("t", ArgType::Time), ZONE];
const EXTRACTED: &[(&str, ArgType)] = &[("s", ArgType::Str), ("p", ArgType::Str), ("group", ArgType::Group)];
const PADDED: &[(&str, ArgType)] = &[("s", ArgType::Str), ("width", ArgType::Int), ("fill", ArgType::Str)];
const LAT: (&str, ArgType) = ("lat", ArgType::Number);
const LON: (&str, ArgType) = ("lon", ArgType::Number);

const SIGNATURES: &[Signature] = &[
    of(&["abs"], Builtin::Abs, &[("n", ArgType::NumberOrDuration)], Returns::Same),
    of(&["sqrt"], Builtin::Sqrt, NUMBER, Returns::Float),
    of(&["ln", "log"], Builtin::Ln, NUMBER, Returns::Float),
    of(&["log10"], Builtin::Log10, NUMBER, Returns::Float),
    of(&["exp"], Builtin::Exp, NUMBER, Returns::Float),
    of(&["sin"], Builtin::Sin, NUMBER, Returns::Float),
    of(&["cos"], Builtin::Cos, NUMBER, Returns::Float),
    of(&["tan"], Builtin::Tan, NUMBER, Returns::Float),
    of(&["floor"], Builtin::Floor, NUMBER, Returns::Int),
    of(&["ceil"], Builtin::Ceil, NUMBER, Returns::Int),
    optional(of(&["round"], Builtin::Round, &[("n", ArgType::Number), ("digits", ArgType::Int)], Returns::Int), 1),
    of(&["pow"], Builtin::Pow, &[("a", ArgType::Number), ("b", ArgType::Number)], Returns::Power),
    repeated(of(&["min"], Builtin::Min, COMPARED, Returns::OneKind)),
    repeated(of(&["max"], Builtin::Max, COMPARED, Returns::OneKind)),
    of(
        &["clamp"],
        Builtin::Clamp,
        &[("x", ArgType::Comparable), ("lo", ArgType::Comparable), ("hi", ArgType::Comparable)],
        Returns::OneKind,
    ),
    of(&["len"], Builtin::Len, &[("x", ArgType::Container)], Returns::Int),
    of(&["reverse"], Builtin::Reverse, &[("x", ArgType::ArrayOrStr)], Returns::Same),
    of(&["first"], Builtin::First, ARRAY, Returns::Element),
    of(&["last"], Builtin::Last, ARRAY, Returns::Element),
    of(&["push"], Builtin::Push, &[("array", ArgType::Array), ("x", ArgType::Any)], Returns::With),
    of(&["pop"], Builtin::Pop, ARRAY, Returns::Same),
    of(&["sort"], Builtin::Sort, ARRAY, Returns::Same),
    of(&["unique"], Builtin::Unique, ARRAY, Returns::Same),
    of(&["sum"], Builtin::Sum, ARRAY, Returns::Sum),
    of(&["avg"], Builtin::Avg, ARRAY, Returns::Float),
    of(&["contains"], Builtin::Contains, &[("c", ArgType::Container), ("x", ArgType::Any)], Returns::Contains),
    of(&["get"], Builtin::Get, &[("c", ArgType::Collection), ("i", ArgType::IntOrStr)], Returns::Element),
    of(
        &["set"],
        Builtin::Set,
        &[("c", ArgType::Collection), ("i", ArgType::IntOrStr), ("x", ArgType::Any)],
        Returns::With,
    ),
    of(&["keys"], Builtin::Keys, &[("map", ArgType::Map)], Returns::Strs),
    of(&["values"], Builtin::Values, &[("map", ArgType::Map)], Returns::Values),
    optional(of(&["range"], Builtin::RangeFn, &[("a", ArgType::Int), ("b", ArgType::Int)], Returns::Ints), 1),
    of(&["map"], Builtin::MapFn, EACH, Returns::Mapped),
    of(&["filter"], Builtin::FilterFn, EACH, Returns::Same),
    of(&["any"], Builtin::AnyFn, EACH, Returns::Bool),
    of(&["all"], Builtin::AllFn, EACH, Returns::Bool),
    of(&["trim"], Builtin::Trim, TEXT, Returns::Str),
    of(&["lower", "lowercase", "to_lower"], Builtin::Lower, TEXT, Returns::Str),
    of(&["upper", "uppercase", "to_upper"], Builtin::Upper, TEXT, Returns::Str),
    of(&["starts_with"], Builtin::StartsWith, TWO_TEXTS, Returns::Bool),
    of(&["ends_with"], Builtin::EndsWith, TWO_TEXTS, Returns::Bool),
    of(&["split"], Builtin::Split, &[("s", ArgType::Str), ("sep", ArgType::Str)], Returns::Strs),
    of(&["replace"], Builtin::Replace, &[("s", ArgType::Str), ("a", ArgType::Str), ("b", ArgType::Str)], Returns::Str),
    optional(
        of(
            &["substring"],
            Builtin::Substring,
            &[("s", ArgType::Str), ("i", ArgType::Int), ("j", ArgType::Int)],
            Returns::Str,
        ),
        2,
    ),
    of(&["join"], Builtin::Join, &[("array", ArgType::Array), ("sep", ArgType::Str)], Returns::Str),
    repeated(of(&["concat"], Builtin::Concat, ANY, Returns::Str)),
    of(&["to_string", "str", "string"], Builtin::ToString, ANY, Returns::Str),
    with_option(of(&["to_int", "int"], Builtin::ToInt, &[("x", ArgType::ToInt), ("base", ArgType::Int)], Returns::Int)),
    of(&["to_float", "float"], Builtin::ToFloat, &[("x", ArgType::ToFloat)], Returns::Float),
    of(&["to_timestamp"], Builtin::ToTimestamp, &[("x", ArgType::StrOrInt)], Returns::Time),
    of(&["seconds"], Builtin::Seconds, &[("d", ArgType::Duration)], Returns::Float),
    of(&["millis"], Builtin::Millis, &[("d", ArgType::DurationOrTime)], Returns::Int),
    of(&["type_of"], Builtin::TypeOf, ANY, Returns::Str),
    of(&["is_null"], Builtin::IsNull, ANY, Returns::Bool),
    of(&["is_int"], Builtin::IsInt, ANY, Returns::Bool),
    of(&["is_float"], Builtin::IsFloat, ANY, Returns::Bool),
    of(&["is_string"], Builtin::IsString, ANY, Returns::Bool),
    of(&["is_bool"], Builtin::IsBool, ANY, Returns::Bool),
    of(&["is_array"], Builtin::IsArray, ANY, Returns::Bool),
    of(&["is_map"], Builtin::IsMap, ANY, Returns::Bool),
    repeated(of(&["coalesce"], Builtin::Coalesce, ANY, Returns::OneOf)),
    of(&["if_null"], Builtin::IfNull, &[("a", ArgType::Any), ("b", ArgType::Any)], Returns::OneOf),
    with_option(of(&["year"], Builtin::Year, IN_ZONE, Returns::Int)),
    with_option(of(&["month"], Builtin::Month, IN_ZONE, Returns::Int)),
    with_option(of(&["day"], Builtin::Day, IN_ZONE, Returns::Int)),
    with_option(of(&["weekday"], Builtin::Weekday, IN_ZONE, Returns::Int)),
    with_option(of(&["hour"], Builtin::Hour, IN_ZONE, Returns::Int)),
    with_option(of(&["minute"], Builtin::Minute, IN_ZONE, Returns::Int)),
    with_option(of(&["second"], Builtin::Second, IN_ZONE, Returns::Int)),
    with_option(of(
        &["format_time"],
        Builtin::FormatTime,
        &[("t", ArgType::Time), ("format", ArgType::Str), ZONE],
        Returns::Str,
    )),
    with_option(of(
        &["parse_time"],
        Builtin::ParseTime,
        &[("s", ArgType::Str), ("format", ArgType::Str), ZONE],
        Returns::Time,
    )),
    with_option(of(
        &["start_of"],
        Builtin::StartOf,
        &[("t", ArgType::Time), ("unit", ArgType::Str), ZONE],
        Returns::Time,
    )),
    of(
        &["add_time"],
        Builtin::AddTime,
        &[("t", ArgType::Time), ("days", ArgType::Int), ("months", ArgType::Int), ZONE],
        Returns::Time,
    ),
    of(&["matches", "regex_match"], Builtin::Matches, TWO_TEXTS, Returns::Bool),
    with_option(of(&["extract"], Builtin::Extract, EXTRACTED, Returns::Str)),
    with_option(of(&["extract_all"], Builtin::ExtractAll, EXTRACTED, Returns::Strs)),
    of(
        &["replace_matches"],
        Builtin::ReplaceMatches,
        &[("s", ArgType::Str), ("p", ArgType::Str), ("by", ArgType::Str)],
        Returns::Str,
    ),
    of(&["captures"], Builtin::Captures, TWO_TEXTS, Returns::StrMap),
    of(&["like"], Builtin::Like, TWO_TEXTS, Returns::Bool),
    of(&["index_of"], Builtin::IndexOf, TWO_TEXTS, Returns::Int),
    with_option(of(&["pad_left"], Builtin::PadLeft, PADDED, Returns::Str)),
    with_option(of(&["pad_right"], Builtin::PadRight, PADDED, Returns::Str)),
    of(&["sha256"], Builtin::Sha256, BYTES, Returns::Str),
    of(&["parse_json"], Builtin::ParseJson, TEXT, Returns::Any),
    of(&["to_json"], Builtin::ToJson, ANY, Returns::Str),
    of(&["from_base64"], Builtin::FromBase64, TEXT, Returns::Ints),
    of(&["from_hex"], Builtin::FromHex, TEXT, Returns::Ints),
    of(&["to_base64"], Builtin::ToBase64, BYTES, Returns::Str),
    of(&["to_hex"], Builtin::ToHex, BYTES, Returns::Str),
    of(&["unpack"], Builtin::Unpack, &[("bytes", ArgType::Array), ("format", ArgType::Str)], Returns::Array),
    of(&["asin"], Builtin::Asin, NUMBER, Returns::Float),
    of(&["acos"], Builtin::Acos, NUMBER, Returns::Float),
    of(&["atan"], Builtin::Atan, NUMBER, Returns::Float),
    of(&["atan2"], Builtin::Atan2, &[("y", ArgType::Number), ("x", ArgType::Number)], Returns::Float),
    of(
        &["distance"],
        Builtin::Distance,
        &[LAT, LON, ("lat2", ArgType::Number), ("lon2", ArgType::Number)],
        Returns::Float,
    ),
    of(&["in_polygon"], Builtin::InPolygon, &[LAT, LON, ("corners", ArgType::Array)], Returns::Bool),
    of(&["in_network"], Builtin::InNetwork, &[("ip", ArgType::Str), ("network", ArgType::Str)], Returns::Bool),
];

/// Looks up a built-in function by name.
pub(super) fn find(name: &str) -> Option<&'static Signature> {
    SIGNATURES.iter().find(|signature| signature.names.contains(&name))
}

pub(in crate::check) fn is_function(name: &str) -> bool {
    find(name).is_some()
}

/// Returns all function names, for suggestions.
pub fn names<'n>() -> impl Iterator<Item = &'n str> {
    SIGNATURES.iter().flat_map(|signature| signature.names.iter().copied()).chain(["event_time", "event_type"])
}

/// Returns the name and arity of each function that takes no lambda. Variadic functions get at most three arguments.
#[cfg(test)]
pub(in crate::check) fn signatures() -> impl Iterator<Item = (&'static str, std::ops::RangeInclusive<usize>)> {
    use Builtin::*;
    // These return null for almost all strings, or have too many argument combinations.
    let is_special = |of: Builtin| {
        matches!(
            of,
            ParseTime
                | Sha256
                | FromBase64
                | ToBase64
                | ToHex
                | StartOf
                | AddTime
                | Matches
                | Extract
                | ExtractAll
                | ReplaceMatches
                | Captures
                | Unpack
                | Distance
                | InPolygon
                | InNetwork
        )
    };
    SIGNATURES.iter().filter(move |signature| !signature.takes_lambda() && !is_special(signature.builtin)).map(
        |signature| {
            let most = if signature.variadic { 3 } else { signature.params.len() - usize::from(signature.has_option) };
            (signature.names[0], signature.required..=most)
        },
    )
}

impl Signature {
    /// Returns whether no aggregate shares a name with this function.
    pub(super) fn is_scalar_only(&self) -> bool {
        self.names.iter().all(|name| AggregateFn::named(name).is_none())
    }

    /// Returns the array overload of `min` or `max`, if the argument count selects it.
    pub(super) fn array_overload(&self, found: usize) -> Option<Builtin> {
        match (self.builtin, found) {
            (Builtin::Min, 1) => Some(Builtin::MinOf),
            (Builtin::Max, 1) => Some(Builtin::MaxOf),
            _ => None,
        }
    }

    /// Returns the name of the parameter that may be given by name.
    pub(super) fn option(&self) -> Option<&'static str> {
        self.params.last().filter(|_| self.has_option).map(|(name, _)| *name)
    }

    /// Returns whether `found` arguments cover every parameter.
    pub(super) fn is_complete(&self, found: usize) -> bool {
        found == self.params.len()
    }

    /// Describes the expected argument count, if `found` does not match it.
    pub(super) fn arity_mismatch(&self, found: usize) -> Option<String> {
        let most = if self.variadic { usize::MAX } else { self.params.len() };
        if (self.required..=most).contains(&found) {
            return None;
        }
        let noun = |n: usize| if n == 1 { "argument" } else { "arguments" };
        Some(match (self.required, most) {
            (least, usize::MAX) => format!("at least {least} {}", noun(least)),
            (least, most) if least == most => format!("{least} {}", noun(least)),
            (least, most) => format!("{least} to {most} arguments"),
        })
    }

    /// `f(a, b)`
    pub(super) fn usage(&self, name: &str) -> String {
        let params: Vec<&str> = self.params.iter().map(|(param, _)| *param).collect();
        let more = if self.variadic { ", …" } else { "" };
        format!("{name}({}{more})", params.join(", "))
    }

    pub(super) fn takes_lambda(&self) -> bool {
        self.params.iter().any(|(_, arg_type)| *arg_type == ArgType::Lambda)
    }

    /// Returns the parameters. A variadic one repeats indefinitely.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, ArgType)> {
        let last = self.params.last().copied().filter(|_| self.variadic);
        self.params
            .iter()
            .copied()
            .chain(std::iter::repeat_n(last, if self.variadic { usize::MAX } else { 0 }).flatten())
    }

    /// Infers the return type from arguments that each match their parameter. If they conflict with each other, the
    /// error holds the parameter name, the expected type and the actual type.
    pub(super) fn result(&self, args: &[Type]) -> Result<Type, (&'static str, String, Type)> {
        let first = args.first().cloned().unwrap_or_default();
        Ok(match self.returns {
            Returns::Bool => Type::Bool,
            Returns::Int if self.builtin == Builtin::Round && args.len() == 2 => Type::Float,
            Returns::Int if self.builtin == Builtin::ToInt && args.len() == 2 && !ArgType::Str.accepts(&first) => {
                return Err(("x", "a str".into(), first));
            }
            Returns::Int => Type::Int,
            Returns::Any => Type::Any,
            Returns::Float if self.builtin == Builtin::Avg => match element(first) {
                Type::Duration => Type::Duration,
                Type::Any => Type::Any,
                _ => Type::Float,
            },
            Returns::Float => Type::Float,
            Returns::Str => Type::Str,
            Returns::Time => Type::Time,
            Returns::Strs => Type::Array(Box::new(Type::Str)),
            Returns::StrMap => Type::Map(Box::new(Type::Str), Box::new(Type::Str)),
            Returns::Ints => Type::Array(Box::new(Type::Int)),
            Returns::Same => first,
            Returns::Power => match (&first, &args[1]) {
                (Type::Int, Type::Int) => Type::Int,
                (Type::Float, Type::Int | Type::Float) | (Type::Int, Type::Float) => Type::Float,
                _ => Type::Any,
            },
            Returns::OneKind => return self.one_kind(args),
            Returns::Element | Returns::With
                if self.builtin != Builtin::Push && !is_index_type(args.get(1), &first) =>
            {
                let expected = if matches!(first, Type::Array(_)) { "an int" } else { "a str" };
                return Err(("i", expected.into(), args[1].clone()));
            }
            Returns::Element => element(first),
            Returns::With => match (first, args.last().cloned().unwrap_or_default()) {
                (Type::Array(element), added) => Type::Array(Box::new(types::join(*element, added))),
                (Type::Map(key, value), added) => Type::Map(key, Box::new(types::join(*value, added))),
                (Type::Record(..), _) => types::open_map(),
                _ => Type::Any,
            },
            Returns::Sum => match first {
                Type::Array(element) if matches!(*element, Type::Int | Type::Float) => *element,
                _ => Type::Any,
            },
            Returns::Values => Type::Array(Box::new(element(first))),
            Returns::OneOf => types::join_all(args.iter().cloned()),
            Returns::Contains if !may_contain(&first, &args[1]) => {
                return Err(("x", format!("a value that a {} can contain", types::name(&first)), args[1].clone()));
            }
            Returns::Contains => Type::Bool,
            Returns::Mapped | Returns::Array => types::open_array(),
        })
    }

    /// Returns the common type of arguments that must be of the same kind.
    fn one_kind(&self, args: &[Type]) -> Result<Type, (&'static str, String, Type)> {
        let known = args.iter().find(|ty| types::kind(ty).is_some());
        let kind = known.and_then(types::kind);
        for (ty, (param, _)) in args.iter().zip(self.parameters()) {
            if types::kind(ty).is_some_and(|other| Some(other) != kind) {
                let expected = known.map(types::name).unwrap_or_default();
                return Err((param, expected, ty.clone()));
            }
        }
        let unknown = args.contains(&Type::Any);
        Ok(if unknown { Type::Any } else { types::join_all(args.iter().cloned()) })
    }
}

/// Returns whether `index`, if present, has the right type to index the array or map.
fn is_index_type(index: Option<&Type>, collection: &Type) -> bool {
    match (collection, index) {
        (Type::Array(_), Some(index)) => ArgType::Int.accepts(index),
        (Type::Map(..) | Type::Record(..), Some(index)) => ArgType::Str.accepts(index),
        _ => true,
    }
}

/// Returns the element type of an array or the value type of a map.
pub(super) fn element(collection: Type) -> Type {
    match collection {
        Type::Array(element) => *element,
        Type::Map(_, value) => *value,
        _ => Type::Any,
    }
}
