//! Hard-coded transition tables for a few time zones.

#[derive(Debug)]
pub struct Zone {
    /// The name used in `time_zone:`.
    pub name: &'static str,
    /// Transitions as (Unix time, UTC offset), both in seconds. The first entry is the initial offset.
    pub transitions: &'static [(i64, i64)],
}

/// Earlier than any time in the tests.
const ALWAYS: i64 = i64::MIN / 4_000_000_000;

/// Zones as they are from December 2025 to January 2027.
pub static IN_2026: [Zone; 6] = [
    // 29 March and 25 October, at 01:00 UTC.
    Zone { name: "Europe/Berlin", transitions: &[(ALWAYS, 3_600), (1_774_746_000, 7_200), (1_792_890_000, 3_600)] },
    // 5 April and 4 October, at 2 o'clock, by half an hour.
    Zone {
        name: "Australia/Lord_Howe",
        transitions: &[(ALWAYS, 39_600), (1_775_314_800, 37_800), (1_791_041_400, 39_600)],
    },
    // Same instants as Berlin, but here midnight is skipped or repeated.
    Zone { name: "Atlantic/Azores", transitions: &[(ALWAYS, -3_600), (1_774_746_000, 0), (1_792_890_000, -3_600)] },
    Zone { name: "Asia/Kolkata", transitions: &[(ALWAYS, 19_800)] },
    Zone { name: "+02:00", transitions: &[(ALWAYS, 7_200)] },
    Zone { name: "-09:30", transitions: &[(ALWAYS, -34_200)] },
];

/// Zones as they were at the turn of the year 2011 to 2012.
pub static IN_2011: [Zone; 2] = [
    // Samoa went over the date line: the 29th of December was followed by the 31st.
    Zone { name: "Pacific/Apia", transitions: &[(ALWAYS, -36_000), (1_325_239_200, 50_400)] },
    Zone { name: "Asia/Kolkata", transitions: &[(ALWAYS, 19_800)] },
];
