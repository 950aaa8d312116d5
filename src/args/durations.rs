//! The values of options that are durations.

use std::time::Duration;

/// Parses a positive timeout or interval.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = rarog_connectors::duration::parse(text).filter(|duration| *duration >= Duration::from_millis(1));
    duration.ok_or_else(|| "a positive duration with a unit, such as 500ms, 5s, 2m, 1h or 7d".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(duration("1d"), Ok(Duration::from_hours(24)));
        for wrong in ["", "5", "s", "0s", "1ns", "-1s", "1.5s", "5 s", "99999999999s"] {
            assert_fails(duration(wrong), "a positive duration");
        }
    }
}
