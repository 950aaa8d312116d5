//! Exit codes (docs/reference/cli.md); 0 is ok.

/// A check or a pipeline failed.
pub const FAILED: u8 = 1;
/// A usage error or an unreadable file.
pub const USAGE: u8 = 2;
/// A connector could not be reached in time.
pub const UNREACHABLE: u8 = 3;
/// Another run of the same name has taken the connection.
pub const TAKEN_OVER: u8 = 4;
/// The cluster rejected the request, because of insufficient permissions or its current state.
pub const REFUSED: u8 = 4;
/// The operation timed out.
pub const TIMED_OUT: u8 = 5;
