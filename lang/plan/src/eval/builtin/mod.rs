//! The built-in functions (docs/language/functions.md). The interpreter implements the ones that take a lambda.
//!
//! A function returns null if an argument has the wrong type or, unless it handles nulls itself, is null.

mod cache;
mod collections;
mod encodings;
pub mod groups;
mod kinds;
mod numbers;
pub mod patterns;
pub mod places;
mod searches;
mod texts;
pub mod times;
pub mod unpack;

pub use numbers::DecimalRounding;

use crate::plan::Builtin;
use crate::value::Value;
use searches::SearchLimit;

/// Returns whether the function handles null arguments itself. All others propagate null.
pub fn handles_null(function: Builtin) -> bool {
    use Builtin::*;
    matches!(
        function,
        Push | Set | TypeOf | IsNull | IsInt | IsFloat | IsString | IsBool | IsArray | IsMap | Coalesce | IfNull
    )
}

/// Calls a function that takes no lambda. The arguments are consumed, so an unshared collection is modified in place.
pub fn call(function: Builtin, args: &mut [Value]) -> Value {
    try_call(function, args).unwrap_or_default()
}

/// Returns whether a call can exceed an evaluation limit by itself. Only the interpreter reports that.
pub fn is_limited(function: Builtin) -> bool {
    matches!(function, Builtin::ExtractAll | Builtin::ReplaceMatches)
}

/// Like [`call`], but an exceeded limit is an error instead of null.
pub(super) fn try_call(function: Builtin, args: &mut [Value]) -> Result<Value, SearchLimit> {
    if !handles_null(function) && args.contains(&Value::Null) {
        return Ok(Value::Null);
    }
    use Builtin::*;
    let result = match function {
        Abs | Sqrt | Ln | Log10 | Exp | Sin | Cos | Tan | Floor | Ceil | Round | Pow | Min | Max | Clamp | MinOf
        | MaxOf | Asin | Acos | Atan | Atan2 => numbers::call(function, args),
        Len | Reverse | First | Last | Push | Pop | Sort | Unique | Sum | Avg | Contains | Get | Set | Keys
        | Values | RangeFn => collections::call(function, args),
        Trim | Lower | Upper | StartsWith | EndsWith | Split | Replace | Substring | Join | Concat | ToString
        | IndexOf | PadLeft | PadRight => texts::call(function, args),
        ToInt | ToFloat | ToTimestamp | Seconds | Millis | Nanos | TypeOf | IsNull | IsInt | IsFloat | IsString
        | IsBool | IsArray | IsMap | Coalesce | IfNull => kinds::call(function, args),
        Year | Month | Day | Weekday | Hour | Minute | Second | FormatTime | ParseTime | StartOf | AddTime => {
            times::call(function, args)
        }
        Matches | Extract | Captures | Like => patterns::call(function, args),
        ExtractAll | ReplaceMatches => patterns::call_on_all_matches(function, args)?,
        Sha256 | ParseJson | ToJson | FromBase64 | FromHex | ToBase64 | ToHex | Unpack => {
            encodings::call(function, args)
        }
        Distance | InPolygon | InNetwork => places::call(function, args),
        MapFn | FilterFn | AnyFn | AllFn => None,
    };
    Ok(result.unwrap_or_default())
}

#[cfg(test)]
mod tests;
