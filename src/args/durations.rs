//! The values of options that are durations.

use rarog_connectors::settings::parse_duration;
use std::num::NonZeroU32;
use std::time::Duration;

/// Parses a positive timeout or interval in `ms`, `s`, `m` or `h`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let number = text.strip_suffix("ms").or_else(|| text.strip_suffix(['s', 'm', 'h']));
    let is_in_range = number.is_some_and(|number| number.parse::<NonZeroU32>().is_ok());
    let duration = parse_duration(text).filter(|_| is_in_range);
    duration.ok_or_else(|| "a positive duration in ms, s, m or h, such as 5s, 500ms or 2m".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(duration("4000000000h"), Ok(Duration::from_hours(1) * 4_000_000_000));
        for wrong in ["", "5", "s", "0s", "-1s", "1.5s", "5 s", "99999999999s", "1d"] {
            assert_fails(duration(wrong), "a positive duration");
        }
    }
}
