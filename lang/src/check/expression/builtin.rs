//! Signatures of the built-in functions (docs/language.md). The evaluator implements them.

use super::operator::may_contain;
use crate::check::types;
use crate::plan::{AggregateFn, Builtin};
use crate::value::Type;

/// The types that a parameter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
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

impl Ask {
    /// Returns a description for diagnostics.
    pub(super) fn name(self) -> &'static str {
        match self {
            Ask::Any => "anything",
            Ask::Number => "a number",
            Ask::NumberOrDuration => "a number or duration",
            Ask::Int => "an int",
            Ask::Str => "a str",
            Ask::Array => "an array",
            Ask::ArrayOrStr => "an array or str",
            Ask::Collection => "an array or map",
            Ask::Container => "a str, array or map",
            Ask::Map => "a map",
            Ask::IntOrStr => "an index or key",
            Ask::Duration => "a duration",
            Ask::DurationOrTime => "a duration or timestamp",
            Ask::Comparable => "a number, str, timestamp or duration",
            Ask::ToInt => "a number, bool, timestamp or str",
            Ask::ToFloat => "a number, bool or str",
            Ask::StrOrInt => "a str or int (milliseconds)",
            Ask::Time => "a timestamp",
            Ask::Bytes => "a str or an array of bytes",
            Ask::Group => "the number or name of a group",
            Ask::Lambda => "a function x => …",
        }
    }

    pub(super) fn accepts(self, ty: &Type) -> bool {
        use Type::{Array, Bool, Duration, Float, Int, Map, Record, Str, Time};
        if types::is_unknown(ty) {
            return true;
        }
        match self {
            Ask::Any => true,
            Ask::Number => matches!(ty, Int | Float),
            Ask::NumberOrDuration => matches!(ty, Int | Float | Duration),
            Ask::Int => matches!(ty, Int),
            Ask::Str => matches!(ty, Str),
            Ask::Array => matches!(ty, Array(_)),
            Ask::ArrayOrStr => matches!(ty, Array(_) | Str),
            Ask::Collection => matches!(ty, Array(_) | Map(..) | Record(..)),
            Ask::Container => matches!(ty, Str | Array(_) | Map(..) | Record(..)),
            Ask::Map => matches!(ty, Map(..) | Record(..)),
            Ask::IntOrStr | Ask::StrOrInt | Ask::Group => matches!(ty, Int | Str),
            Ask::Time => matches!(ty, Time),
            Ask::Bytes => matches!(ty, Str) || matches!(ty, Array(element) if Ask::Int.accepts(element)),
            Ask::Duration => matches!(ty, Duration),
            Ask::DurationOrTime => matches!(ty, Duration | Time),
            Ask::Comparable => matches!(ty, Int | Float | Str | Time | Duration),
            Ask::ToInt => matches!(ty, Int | Float | Bool | Time | Str),
            Ask::ToFloat => matches!(ty, Int | Float | Bool | Str),
            Ask::Lambda => false,
        }
    }
}

/// The rule that determines a function's return type.
#[derive(Clone, Copy, Debug)]
enum Gives {
    Bool,
    Int,
    Float,
    Str,
    Time,
    Strs,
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
    params: &'static [(&'static str, Ask)],
    required: usize,
    more: bool,
    /// Whether the last parameter is optional, and may be given by name.
    has_option: bool,
    gives: Gives,
}

const fn of(
    names: &'static [&'static str],
    builtin: Builtin,
    params: &'static [(&'static str, Ask)],
    gives: Gives,
) -> Signature {
    Signature { names, builtin, params, required: params.len(), more: false, has_option: false, gives }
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
    signature.more = true;
    signature
}

const NUMBER: &[(&str, Ask)] = &[("n", Ask::Number)];
const ANY: &[(&str, Ask)] = &[("x", Ask::Any)];
const ARRAY: &[(&str, Ask)] = &[("array", Ask::Array)];
const TEXT: &[(&str, Ask)] = &[("s", Ask::Str)];
const TWO_TEXTS: &[(&str, Ask)] = &[("s", Ask::Str), ("p", Ask::Str)];
const COMPARED: &[(&str, Ask)] = &[("a", Ask::Comparable), ("b", Ask::Comparable)];
const EACH: &[(&str, Ask)] = &[("array", Ask::Array), ("f", Ask::Lambda)];
const BYTES: &[(&str, Ask)] = &[("bytes", Ask::Bytes)];
const ZONE: (&str, Ask) = ("time_zone", Ask::Str);
const IN_ZONE: &[(&str, Ask)] = &[("t", Ask::Time), ZONE];
const EXTRACTED: &[(&str, Ask)] = &[("s", Ask::Str), ("p", Ask::Str), ("group", Ask::Group)];
const PADDED: &[(&str, Ask)] = &[("s", Ask::Str), ("width", Ask::Int), ("fill", Ask::Str)];
const LAT: (&str, Ask) = ("lat", Ask::Number);
const LON: (&str, Ask) = ("lon", Ask::Number);

const SIGNATURES: &[Signature] = &[
    of(&["abs"], Builtin::Abs, &[("n", Ask::NumberOrDuration)], Gives::Same),
    of(&["sqrt"], Builtin::Sqrt, NUMBER, Gives::Float),
    of(&["ln", "log"], Builtin::Ln, NUMBER, Gives::Float),
    of(&["log10"], Builtin::Log10, NUMBER, Gives::Float),
    of(&["exp"], Builtin::Exp, NUMBER, Gives::Float),
    of(&["sin"], Builtin::Sin, NUMBER, Gives::Float),
    of(&["cos"], Builtin::Cos, NUMBER, Gives::Float),
    of(&["tan"], Builtin::Tan, NUMBER, Gives::Float),
    of(&["floor"], Builtin::Floor, NUMBER, Gives::Int),
    of(&["ceil"], Builtin::Ceil, NUMBER, Gives::Int),
    optional(of(&["round"], Builtin::Round, &[("n", Ask::Number), ("digits", Ask::Int)], Gives::Int), 1),
    of(&["pow"], Builtin::Pow, &[("a", Ask::Number), ("b", Ask::Number)], Gives::Power),
    repeated(of(&["min"], Builtin::Min, COMPARED, Gives::OneKind)),
    repeated(of(&["max"], Builtin::Max, COMPARED, Gives::OneKind)),
    of(
        &["clamp"],
        Builtin::Clamp,
        &[("x", Ask::Comparable), ("lo", Ask::Comparable), ("hi", Ask::Comparable)],
        Gives::OneKind,
    ),
    of(&["len"], Builtin::Len, &[("x", Ask::Container)], Gives::Int),
    of(&["reverse"], Builtin::Reverse, &[("x", Ask::ArrayOrStr)], Gives::Same),
    of(&["first"], Builtin::First, ARRAY, Gives::Element),
    of(&["last"], Builtin::Last, ARRAY, Gives::Element),
    of(&["push"], Builtin::Push, &[("array", Ask::Array), ("x", Ask::Any)], Gives::With),
    of(&["pop"], Builtin::Pop, ARRAY, Gives::Same),
    of(&["sort"], Builtin::Sort, ARRAY, Gives::Same),
    of(&["unique"], Builtin::Unique, ARRAY, Gives::Same),
    of(&["sum"], Builtin::Sum, ARRAY, Gives::Sum),
    of(&["avg"], Builtin::Avg, ARRAY, Gives::Float),
    of(&["contains"], Builtin::Contains, &[("c", Ask::Container), ("x", Ask::Any)], Gives::Contains),
    of(&["get"], Builtin::Get, &[("c", Ask::Collection), ("i", Ask::IntOrStr)], Gives::Element),
    of(&["set"], Builtin::Set, &[("c", Ask::Collection), ("i", Ask::IntOrStr), ("x", Ask::Any)], Gives::With),
    of(&["keys"], Builtin::Keys, &[("map", Ask::Map)], Gives::Strs),
    of(&["values"], Builtin::Values, &[("map", Ask::Map)], Gives::Values),
    optional(of(&["range"], Builtin::RangeFn, &[("a", Ask::Int), ("b", Ask::Int)], Gives::Ints), 1),
    of(&["map"], Builtin::MapFn, EACH, Gives::Mapped),
    of(&["filter"], Builtin::FilterFn, EACH, Gives::Same),
    of(&["any"], Builtin::AnyFn, EACH, Gives::Bool),
    of(&["all"], Builtin::AllFn, EACH, Gives::Bool),
    of(&["trim"], Builtin::Trim, TEXT, Gives::Str),
    of(&["lower", "lowercase", "to_lower"], Builtin::Lower, TEXT, Gives::Str),
    of(&["upper", "uppercase", "to_upper"], Builtin::Upper, TEXT, Gives::Str),
    of(&["starts_with"], Builtin::StartsWith, TWO_TEXTS, Gives::Bool),
    of(&["ends_with"], Builtin::EndsWith, TWO_TEXTS, Gives::Bool),
    of(&["split"], Builtin::Split, &[("s", Ask::Str), ("sep", Ask::Str)], Gives::Strs),
    of(&["replace"], Builtin::Replace, &[("s", Ask::Str), ("a", Ask::Str), ("b", Ask::Str)], Gives::Str),
    optional(
        of(&["substring"], Builtin::Substring, &[("s", Ask::Str), ("i", Ask::Int), ("j", Ask::Int)], Gives::Str),
        2,
    ),
    of(&["join"], Builtin::Join, &[("array", Ask::Array), ("sep", Ask::Str)], Gives::Str),
    repeated(of(&["concat"], Builtin::Concat, ANY, Gives::Str)),
    of(&["to_string", "str", "string"], Builtin::ToString, ANY, Gives::Str),
    with_option(of(&["to_int", "int"], Builtin::ToInt, &[("x", Ask::ToInt), ("base", Ask::Int)], Gives::Int)),
    of(&["to_float", "float"], Builtin::ToFloat, &[("x", Ask::ToFloat)], Gives::Float),
    of(&["to_timestamp"], Builtin::ToTimestamp, &[("x", Ask::StrOrInt)], Gives::Time),
    of(&["seconds"], Builtin::Seconds, &[("d", Ask::Duration)], Gives::Float),
    of(&["millis"], Builtin::Millis, &[("d", Ask::DurationOrTime)], Gives::Int),
    of(&["type_of"], Builtin::TypeOf, ANY, Gives::Str),
    of(&["is_null"], Builtin::IsNull, ANY, Gives::Bool),
    of(&["is_int"], Builtin::IsInt, ANY, Gives::Bool),
    of(&["is_float"], Builtin::IsFloat, ANY, Gives::Bool),
    of(&["is_string"], Builtin::IsString, ANY, Gives::Bool),
    of(&["is_bool"], Builtin::IsBool, ANY, Gives::Bool),
    of(&["is_array"], Builtin::IsArray, ANY, Gives::Bool),
    of(&["is_map"], Builtin::IsMap, ANY, Gives::Bool),
    repeated(of(&["coalesce"], Builtin::Coalesce, ANY, Gives::OneOf)),
    of(&["if_null"], Builtin::IfNull, &[("a", Ask::Any), ("b", Ask::Any)], Gives::OneOf),
    with_option(of(&["year"], Builtin::Year, IN_ZONE, Gives::Int)),
    with_option(of(&["month"], Builtin::Month, IN_ZONE, Gives::Int)),
    with_option(of(&["day"], Builtin::Day, IN_ZONE, Gives::Int)),
    with_option(of(&["weekday"], Builtin::Weekday, IN_ZONE, Gives::Int)),
    with_option(of(&["hour"], Builtin::Hour, IN_ZONE, Gives::Int)),
    with_option(of(&["minute"], Builtin::Minute, IN_ZONE, Gives::Int)),
    with_option(of(&["second"], Builtin::Second, IN_ZONE, Gives::Int)),
    with_option(of(&["format_time"], Builtin::FormatTime, &[("t", Ask::Time), ("format", Ask::Str), ZONE], Gives::Str)),
    with_option(of(&["parse_time"], Builtin::ParseTime, &[("s", Ask::Str), ("format", Ask::Str), ZONE], Gives::Time)),
    with_option(of(&["start_of"], Builtin::StartOf, &[("t", Ask::Time), ("unit", Ask::Str), ZONE], Gives::Time)),
    of(&["matches"], Builtin::Matches, TWO_TEXTS, Gives::Bool),
    with_option(of(&["extract"], Builtin::Extract, EXTRACTED, Gives::Str)),
    with_option(of(&["extract_all"], Builtin::ExtractAll, EXTRACTED, Gives::Strs)),
    of(
        &["replace_matches"],
        Builtin::ReplaceMatches,
        &[("s", Ask::Str), ("p", Ask::Str), ("by", Ask::Str)],
        Gives::Str,
    ),
    of(&["like"], Builtin::Like, TWO_TEXTS, Gives::Bool),
    of(&["index_of"], Builtin::IndexOf, TWO_TEXTS, Gives::Int),
    with_option(of(&["pad_left"], Builtin::PadLeft, PADDED, Gives::Str)),
    with_option(of(&["pad_right"], Builtin::PadRight, PADDED, Gives::Str)),
    of(&["sha256"], Builtin::Sha256, BYTES, Gives::Str),
    of(&["parse_json"], Builtin::ParseJson, TEXT, Gives::Any),
    of(&["to_json"], Builtin::ToJson, ANY, Gives::Str),
    of(&["from_base64"], Builtin::FromBase64, TEXT, Gives::Ints),
    of(&["from_hex"], Builtin::FromHex, TEXT, Gives::Ints),
    of(&["to_base64"], Builtin::ToBase64, BYTES, Gives::Str),
    of(&["to_hex"], Builtin::ToHex, BYTES, Gives::Str),
    of(&["unpack"], Builtin::Unpack, &[("bytes", Ask::Array), ("format", Ask::Str)], Gives::Array),
    of(&["asin"], Builtin::Asin, NUMBER, Gives::Float),
    of(&["acos"], Builtin::Acos, NUMBER, Gives::Float),
    of(&["atan"], Builtin::Atan, NUMBER, Gives::Float),
    of(&["atan2"], Builtin::Atan2, &[("y", Ask::Number), ("x", Ask::Number)], Gives::Float),
    of(&["distance"], Builtin::Distance, &[LAT, LON, ("lat2", Ask::Number), ("lon2", Ask::Number)], Gives::Float),
    of(&["in_polygon"], Builtin::InPolygon, &[LAT, LON, ("corners", Ask::Array)], Gives::Bool),
    of(&["in_network"], Builtin::InNetwork, &[("ip", Ask::Str), ("network", Ask::Str)], Gives::Bool),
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
                | Matches
                | Extract
                | ExtractAll
                | ReplaceMatches
                | Unpack
                | Distance
                | InPolygon
                | InNetwork
        )
    };
    SIGNATURES.iter().filter(move |signature| !signature.takes_lambda() && !is_special(signature.builtin)).map(
        |signature| {
            let most = if signature.more { 3 } else { signature.params.len() - usize::from(signature.has_option) };
            (signature.names[0], signature.required..=most)
        },
    )
}

impl Signature {
    /// Returns whether no aggregate shares a name with this function.
    pub(super) fn is_no_aggregate(&self) -> bool {
        self.names.iter().all(|name| AggregateFn::named(name).is_none())
    }

    /// Returns the array overload of `min` or `max`, if the argument count selects it.
    pub(super) fn of_array(&self, found: usize) -> Option<Builtin> {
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
    pub(super) fn wrong_number(&self, found: usize) -> Option<String> {
        let most = if self.more { usize::MAX } else { self.params.len() };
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
        let more = if self.more { ", …" } else { "" };
        format!("{name}({}{more})", params.join(", "))
    }

    pub(super) fn takes_lambda(&self) -> bool {
        self.params.iter().any(|(_, ask)| *ask == Ask::Lambda)
    }

    /// Returns the parameters. A variadic one repeats indefinitely.
    pub(super) fn parameters(&self) -> impl Iterator<Item = (&'static str, Ask)> {
        let last = self.params.last().copied().filter(|_| self.more);
        self.params.iter().copied().chain(std::iter::repeat_n(last, if self.more { usize::MAX } else { 0 }).flatten())
    }

    /// Infers the return type from arguments that each match their parameter. If they conflict with each other, the
    /// error holds the parameter name, the expected type and the actual type.
    pub(super) fn result(&self, args: &[Type]) -> Result<Type, (&'static str, String, Type)> {
        let first = args.first().cloned().unwrap_or_default();
        Ok(match self.gives {
            Gives::Bool => Type::Bool,
            Gives::Int if self.builtin == Builtin::Round && args.len() == 2 => Type::Float,
            Gives::Int if self.builtin == Builtin::ToInt && args.len() == 2 && !Ask::Str.accepts(&first) => {
                return Err(("x", "a str".into(), first));
            }
            Gives::Int => Type::Int,
            Gives::Any => Type::Any,
            Gives::Float => Type::Float,
            Gives::Str => Type::Str,
            Gives::Time => Type::Time,
            Gives::Strs => Type::Array(Box::new(Type::Str)),
            Gives::Ints => Type::Array(Box::new(Type::Int)),
            Gives::Same => first,
            Gives::Power => match (&first, &args[1]) {
                (Type::Int, Type::Int) => Type::Int,
                (Type::Float, Type::Int | Type::Float) | (Type::Int, Type::Float) => Type::Float,
                _ => Type::Any,
            },
            Gives::OneKind => return self.one_kind(args),
            Gives::Element | Gives::With if self.builtin != Builtin::Push && !is_place_in(args.get(1), &first) => {
                let asked = if matches!(first, Type::Array(_)) { "an int" } else { "a str" };
                return Err(("i", asked.into(), args[1].clone()));
            }
            Gives::Element => element(first),
            Gives::With => match (first, args.last().cloned().unwrap_or_default()) {
                (Type::Array(element), added) => Type::Array(Box::new(types::join(*element, added))),
                (Type::Map(key, value), added) => Type::Map(key, Box::new(types::join(*value, added))),
                (Type::Record(..), _) => types::open_map(),
                _ => Type::Any,
            },
            Gives::Sum => match first {
                Type::Array(element) if matches!(*element, Type::Int | Type::Float) => *element,
                _ => Type::Any,
            },
            Gives::Values => Type::Array(Box::new(element(first))),
            Gives::OneOf => types::join_all(args.iter().cloned()),
            Gives::Contains if !may_contain(&first, &args[1]) => {
                return Err(("x", format!("a value that a {} can contain", types::name(&first)), args[1].clone()));
            }
            Gives::Contains => Type::Bool,
            Gives::Mapped | Gives::Array => types::open_array(),
        })
    }

    /// Returns the common type of arguments that must be of the same kind.
    fn one_kind(&self, args: &[Type]) -> Result<Type, (&'static str, String, Type)> {
        let known = args.iter().find(|ty| types::kind(ty).is_some());
        let kind = known.and_then(types::kind);
        for (ty, (param, _)) in args.iter().zip(self.parameters()) {
            if types::kind(ty).is_some_and(|other| Some(other) != kind) {
                let asked = known.map(types::name).unwrap_or_default();
                return Err((param, asked, ty.clone()));
            }
        }
        let unknown = args.contains(&Type::Any);
        Ok(if unknown { Type::Any } else { types::join_all(args.iter().cloned()) })
    }
}

/// Returns whether `index`, if present, has the right type to index the array or map.
fn is_place_in(place: Option<&Type>, collection: &Type) -> bool {
    match (collection, place) {
        (Type::Array(_), Some(place)) => Ask::Int.accepts(place),
        (Type::Map(..) | Type::Record(..), Some(place)) => Ask::Str.accepts(place),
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
