//! Server logging to stdout, as text or JSON, filtered by `RUST_LOG`.
//!
//! The default is `RUST_LOG=info`, and `RUST_LOG=rarog_control=debug,info` raises the level for one crate. Invariants:
//! each event is one line, even with untrusted text in its fields; raw frames and requests are never logged, because
//! they contain keys.

use crate::args::LogFormat;
use rarog_runtime::support::reporter::is_invisible;
use std::io::{self, IsTerminal, Write};
use tracing_subscriber::filter::{FilterExt, LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt, registry};

/// Noisy dependencies, which are quieted by default. Their `trace` output contains raw traffic.
const QUIET: [&str; 3] = ["openraft", "hyper", "tungstenite"];

/// Initializes logging. Fails if `RUST_LOG` is invalid.
pub fn start(format: LogFormat) -> Result<(), String> {
    let wanted = std::env::var("RUST_LOG").unwrap_or_default();
    let filter = filter(&wanted)?;
    let lines = match format {
        LogFormat::Text => {
            let layer = fmt::layer().with_target(false).with_ansi(io::stdout().is_terminal());
            layer.with_writer(|| SingleLines).boxed()
        }
        LogFormat::Json => fmt::layer().json().boxed(),
    };
    registry().with(lines.with_filter(filter.and(without_frames()))).try_init().map_err(|error| error.to_string())
}

fn filter(wanted: &str) -> Result<Targets, String> {
    if wanted.is_empty() {
        let quiet = QUIET.iter().map(|target| (*target, tracing::Level::WARN));
        // openraft warns of every message that a dead peer does not answer. rarog reports such peers and fatal errors itself.
        let targets = Targets::new().with_default(tracing::Level::INFO).with_targets(quiet);
        return Ok(targets.with_target("openraft", LevelFilter::OFF));
    }
    let invalid = |error| format!("RUST_LOG={wanted}: {error}; use a level such as info, or target=level,…");
    wanted.parse::<Targets>().map_err(invalid)
}

/// Returns a filter that blocks only the dependencies' per-frame traces.
fn without_frames() -> Targets {
    let capped = QUIET.iter().map(|target| (*target, tracing::Level::DEBUG));
    Targets::new().with_default(tracing::Level::TRACE).with_targets(capped)
}

/// A stdout writer that prints each event, passed in one write, as a single line.
struct SingleLines;

impl Write for SingleLines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        io::stdout().write_all(single_line(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Escapes embedded newlines and bidirectional control characters. Colour codes are kept, since rarog adds them itself.
fn single_line(event: &str) -> String {
    let line = event.strip_suffix('\n').unwrap_or(event);
    let mut shown = String::with_capacity(event.len());
    for character in line.chars() {
        if is_invisible(character) && !['\t', '\x1b'].contains(&character) {
            shown.extend(character.escape_default())
        } else {
            shown.push(character)
        }
    }
    shown + &event[line.len()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_filters_and_reports_invalid_ones() {
        for good in ["", "debug", "rarog_control=debug,info", "off"] {
            assert!(filter(good).is_ok(), "{good}");
        }
        assert!(filter("a=loud").is_err_and(|error| error.contains("RUST_LOG=a=loud")));
    }

    #[test]
    fn events_are_escaped_to_one_line() {
        for (event, line) in [
            ("INFO hot\n", "INFO hot\n"),
            ("INFO n\n2026 ERROR FORGED\n", "INFO n\\n2026 ERROR FORGED\n"),
            ("a\r\nb", "a\\r\\nb"),
            ("\x1b[32mINFO\x1b[0m é\tb\n", "\x1b[32mINFO\x1b[0m é\tb\n"),
            ("a\u{202e}b\u{9b}c\n", "a\\u{202e}b\\u{9b}c\n"),
        ] {
            assert_eq!(single_line(event), line);
        }
    }

    #[test]
    fn frame_traces_cannot_be_enabled() {
        let frames = without_frames();
        for part in ["tungstenite::protocol", "tungstenite::handshake::client", "hyper::proto", "openraft::core"] {
            assert!(!frames.would_enable(part, &tracing::Level::TRACE), "{part}");
            assert!(frames.would_enable(part, &tracing::Level::DEBUG), "{part}");
        }
        assert!(frames.would_enable("rarog_control::agent", &tracing::Level::TRACE));
    }
}
