//! Assertions on the reason of an error.

use std::fmt::Display;

/// Asserts that `result` is an error whose message contains `reason`.
#[track_caller]
pub fn assert_fails<T, E: Display>(result: Result<T, E>, reason: &str) {
    assert_fails_with_any(result, &[reason]);
}

/// Like `assert_fails`, for damaged data, where the reason depends on which byte was hit.
#[track_caller]
pub fn assert_fails_with_any<T, E: Display>(result: Result<T, E>, reasons: &[&str]) {
    let Err(error) = result else { panic!("expected an error with {reasons:?}, but it succeeded") };
    let message = error.to_string();
    assert!(reasons.iter().any(|reason| message.contains(reason)), "expected {reasons:?} in: {message}");
}
