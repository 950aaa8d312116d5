//! Human-readable number formatting for the CLI and the UI.

/// `1 worker`, `2 workers`.
pub fn counted(count: usize, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}

/// `950`, `12.3k`, `4.5M`.
pub fn short(number: f64) -> String {
    match number {
        n if n >= 1e6 => format!("{:.1}M", n / 1e6),
        n if n >= 1e4 => format!("{:.1}k", n / 1e3),
        n if n >= 10.0 || n == 0.0 => format!("{n:.0}"),
        n => format!("{n:.1}"),
    }
}

/// Formats a ratio as `12 %`, with one decimal below 10 %.
pub fn percent(share: f64) -> String {
    let percent = share * 100.0;
    if percent > 0.0 && percent < 9.95 { format!("{percent:.1} %") } else { format!("{percent:.0} %") }
}

/// Formats a size as `512 B` or `1.2 MB`, or `-` if unknown.
pub fn size(bytes: Option<u64>) -> String {
    match bytes {
        None => "-".into(),
        Some(bytes) if bytes >= 1_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        Some(bytes) if bytes >= 1000 => format!("{:.1} kB", bytes as f64 / 1e3),
        Some(bytes) => format!("{bytes} B"),
    }
}

/// Formats a duration as `850 ms`, `12 s` or `3 h`, or `-` if unknown.
pub fn span(ms: Option<i64>) -> String {
    let Some(ms) = ms else { return "-".into() };
    match ms.unsigned_abs() {
        _ if ms < 0 => "0 ms".into(),
        0..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_have_units() {
        assert_eq!([0.0, 0.26, 99.6, 12_345.0, 4_500_000.0].map(short), ["0", "0.3", "100", "12.3k", "4.5M"]);
        assert_eq!([0.0, 0.014, 0.5, 1.0].map(percent), ["0 %", "1.4 %", "50 %", "100 %"]);
        assert_eq!([None, Some(12), Some(1500), Some(2_000_000)].map(size), ["-", "12 B", "1.5 kB", "2.0 MB"]);
        let spans = [None, Some(-5), Some(20), Some(31_000), Some(600_000), Some(86_400_000)];
        assert_eq!(spans.map(span), ["-", "0 ms", "20 ms", "31 s", "10 min", "24 h"]);
    }
}
