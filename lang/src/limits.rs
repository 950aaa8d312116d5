//! The limits of the front end, each with its unit in its name (docs/language.md, "Limits").

/// Longest program text in bytes (E0109).
pub const PROGRAM_BYTES: usize = 1 << 20;

/// Longest text in bytes after its `for` templates are expanded (E0109).
///
/// A program of [`PROGRAM_BYTES`] with [`FOR_TURNS`] turns would otherwise grow to ten gigabytes.
pub const EXPANDED_BYTES: usize = 8 << 20;

/// Deepest nesting of brackets, unary and right-associative operators, lambdas, `if`s and blocks (E0108).
pub const NESTING_LEVELS: u32 = 128;

/// Most operators of one precedence, or members and indices, in a row (E0108).
pub const CHAIN_LINKS: u32 = 1000;

/// Highest expression tree in nodes (E0108). One chain of [`CHAIN_LINKS`] below [`NESTING_LEVELS`] fits; long chains
/// inside long chains do not, so that whoever walks a tree by recursion knows how deep that goes.
pub const TREE_LEVELS: u32 = 1200;

/// Most calls, turns of loops and applications of lambdas in all constants of a program together (E0109).
pub const CONSTANT_STEPS: u32 = 2_000_000;

/// Most members of an AND in a sequence (E0108): a run notes in a word which of them it has.
pub const AND_MEMBERS: usize = 64;

/// Most turns of all `for` templates of a program together (E0112).
pub const FOR_TURNS: u64 = 10_000;

/// How far behind the watermark a table keeps all versions of its rows unless it says `.history`, ns.
pub const HISTORY_NS: i64 = 60_000_000_000;

/// So many versions that are past such a table keeps in any case.
pub const PAST_VERSIONS: usize = 50_000;

/// Answers that one `.enrich` keeps.
pub const CACHED_ANSWERS: usize = 100_000;
