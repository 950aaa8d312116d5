//! Time zones by IANA name or fixed offset. The database is embedded in the binary, so results do not depend on the
//! host.

use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};

/// Looks up a zone by name or by UTC offset (`+02:00`).
pub fn find(name: &str) -> Option<TimeZone> {
    match offset(name) {
        Some(offset) => Some(TimeZone::fixed(offset)),
        // The database also accepts `Etc/Unknown`, which is not a real zone.
        None => TimeZoneDatabase::bundled().get(name).ok().filter(|zone| zone.iana_name().is_some()),
    }
}

/// `±hh:mm`
fn offset(text: &str) -> Option<Offset> {
    let (ahead, rest) = match text.split_at_checked(1)? {
        ("+", rest) => (1, rest),
        ("-", rest) => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = rest.split_once(':')?;
    let number = |digits: &str, end: i32| -> Option<i32> {
        let written = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse().ok().filter(|number| written && *number < end)
    };
    Offset::from_seconds(ahead * (number(hours, 24)? * 3600 + number(minutes, 60)? * 60)).ok()
}

/// Returns all zone names.
pub fn names() -> Vec<String> {
    TimeZoneDatabase::bundled().available().map(|name| name.as_str().to_string()).collect()
}

/// Returns the zone named after a city, for example `Europe/Berlin` for `Berlin`.
pub fn for_city(city: &str) -> Option<String> {
    let city = city.trim().replace(' ', "_");
    let named = |name: &String| name.rsplit('/').next().is_some_and(|last| last.eq_ignore_ascii_case(&city));
    names().into_iter().find(|name| name.contains('/') && named(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_by_name_and_offset() {
        let seconds = |name| find(name).map(|zone| zone.to_offset(jiff::Timestamp::UNIX_EPOCH).seconds());
        for (name, ahead) in [("Europe/Berlin", 3600), ("asia/kolkata", 19_800), ("UTC", 0), ("-09:30", -34_200)] {
            assert_eq!(seconds(name), Some(ahead), "{name}");
        }
        for name in
            ["Europe/Berln", "+2", "+02", "+0200", "+24:00", "+02:60", "+-2:00", "02:00", "Etc/Unknown", "", "é"]
        {
            assert_eq!(seconds(name), None, "{name}");
        }
        assert_eq!(
            find("europe/berlin").and_then(|zone| zone.iana_name().map(String::from)),
            Some("Europe/Berlin".into())
        );
    }

    #[test]
    fn finds_by_city() {
        assert_eq!(for_city("new york").as_deref(), Some("America/New_York"));
        assert_eq!(for_city("Atlantis"), None);
    }
}
