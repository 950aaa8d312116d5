//! `--since` and `--until`.

use clap::Args;
use rarog_connectors::period::Period;
use rarog_lang::value::time::parse_timestamp_literal;
use rarog_lang::value::written_time::{TimeNotation, TimeReader};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Clone, Debug, Default, Args)]
pub struct PeriodArgs {
    /// Read the sources from this time up to now, and send nothing: a duration such as 7d, or a time such as
    /// 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = past_time, conflicts_with = "input")]
    pub since: Option<PastTime>,
    /// With --since: stop before this time
    #[arg(long, value_name = "TIME", value_parser = past_time, requires = "since")]
    pub until: Option<PastTime>,
}

#[derive(Clone, Debug)]
pub enum PastTime {
    Ago(Duration),
    /// A date or timestamp, which may lack its zone.
    Written(String),
}

impl PeriodArgs {
    /// Reads the times of a request.
    pub fn parse(since: &str, until: Option<&str>) -> Result<PeriodArgs, String> {
        let time =
            |text| past_time(text).map_err(|expected| format!("cannot read the time {text}: expected {expected}"));
        Ok(PeriodArgs { since: Some(time(since)?), until: until.map(time).transpose()? })
    }

    /// `zone` is that of times without one.
    pub fn period(&self, zone: Option<&Arc<str>>) -> Result<Option<Period>, String> {
        let Some(since) = &self.since else { return Ok(None) };
        let reader = TimeReader::try_from(TimeNotation {
            zone: Some(zone.map_or("UTC".into(), Arc::clone)),
            ..Default::default()
        })?;
        let now = SystemTime::now();
        let resolve = |time: &PastTime| match time {
            PastTime::Ago(ago) => Ok(now.checked_sub(*ago).unwrap_or(UNIX_EPOCH).max(UNIX_EPOCH)),
            PastTime::Written(text) => match reader.text(text) {
                Ok(ns) => Ok(UNIX_EPOCH + Duration::from_nanos(ns.max(0).unsigned_abs())),
                Err(problem) => Err(format!("cannot read the time {text}: {}", reader.explain(problem))),
            },
        };
        let period = Period::new(resolve(since)?, self.until.as_ref().map(resolve).transpose()?, now);
        match period.until {
            Some(until) if until <= period.since => Err("--until must be after --since".into()),
            None if now < period.since => Err("--since is in the future, and there is no --until".into()),
            _ => Ok(Some(period)),
        }
    }
}

fn past_time(text: &str) -> Result<PastTime, &'static str> {
    match rarog_connectors::duration::parse(text) {
        Some(ago) => Ok(PastTime::Ago(ago)),
        None if parse_timestamp_literal(text).is_some() => Ok(PastTime::Written(text.into())),
        None => Err("a duration such as 7d, a date such as 2026-01-31, or a time such as 2026-01-31T08:00:00Z"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    fn since(text: &str, zone: Option<&str>) -> Result<u64, String> {
        let args = PeriodArgs { since: Some(past_time(text)?), until: None };
        let period = args.period(zone.map(Arc::from).as_ref())?.expect("it has a start");
        Ok(period.since.duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs())
    }

    #[test]
    fn times_without_a_zone_are_in_that_of_the_run() {
        for text in ["1970-01-02", "1970-01-02T00:00:00"] {
            assert_eq!((since(text, None), since(text, Some("Europe/Berlin"))), (Ok(86_400), Ok(82_800)), "{text}");
        }
        assert_eq!(since("1970-01-02T00:00:00Z", Some("Europe/Berlin")), Ok(86_400));
        assert_fails(since("2200-01-01", None), "in the future");
    }
}
