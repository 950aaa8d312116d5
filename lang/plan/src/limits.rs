//! The limits of the front end, each with its unit in its name (docs/reference/limits.md).

/// Maximum program size in bytes (E0109).
pub const PROGRAM_BYTES: usize = 1 << 20;

/// Maximum program size in bytes after `for` templates are expanded (E0109).
///
/// A program of [`PROGRAM_BYTES`] with [`FOR_ITERATIONS`] iterations could otherwise expand to ten gigabytes.
pub const EXPANDED_BYTES: usize = 8 << 20;

/// Maximum nesting depth of brackets, unary and right-associative operators, lambdas, `if`s and blocks (E0108).
pub const NESTING_LEVELS: u32 = 128;

/// Maximum length of a chain of operators of equal precedence, or of member and index accesses (E0108).
pub const CHAIN_LINKS: u32 = 1000;

/// Maximum height of an expression tree (E0108), which bounds the depth of recursive traversals. One chain of
/// [`CHAIN_LINKS`] below [`NESTING_LEVELS`] fits; long chains nested in long chains do not.
pub const TREE_LEVELS: u32 = 1200;

/// Maximum total of calls, loop iterations and lambda applications across all constants of a program (E0109).
pub const CONSTANT_STEPS: u32 = 2_000_000;

/// Maximum total size of the compiled regular expressions of a program (E0309).
pub const PROGRAM_REGEX_BYTES: usize = 640 << 20;

/// Maximum number of members of an AND in a sequence (E0108). A run tracks the matched members in a 64-bit mask.
pub const AND_MEMBERS: usize = 64;

/// Maximum total of iterations across all `for` templates of a program (E0112).
pub const FOR_ITERATIONS: u64 = 10_000;

/// Default for `.history`: how far behind the watermark a table retains all row versions, in ns.
pub const HISTORY_NS: i64 = 60_000_000_000;

/// Number of past versions that such a table retains regardless of their age.
pub const PAST_VERSIONS: usize = 50_000;

/// Maximum number of responses that one `.enrich` caches.
pub const CACHED_RESPONSES: usize = 100_000;
