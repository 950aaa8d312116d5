//! `--since` and `--until`.

use clap::Args;
use rarog_connectors::period::Period;
use rarog_lang::value::time::parse_timestamp_literal;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Clone, Debug, Default, Args)]
pub struct PeriodArgs {
    /// Read the sources from this time up to now, and send nothing: a duration such as 7d, or a time such as
    /// 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = past_time, conflicts_with = "input")]
    pub since: Option<SystemTime>,
    /// With --since: stop before this time
    #[arg(long, value_name = "TIME", value_parser = past_time, requires = "since")]
    pub until: Option<SystemTime>,
}

impl PeriodArgs {
    pub fn period(&self) -> Result<Option<Period>, &'static str> {
        match self.since {
            Some(since) if self.until.is_some_and(|until| until <= since) => Err("--until must be after --since"),
            since => Ok(since.map(|since| Period { since, until: self.until })),
        }
    }
}

fn past_time(text: &str) -> Result<SystemTime, &'static str> {
    let time = match rarog_connectors::duration::parse(text) {
        Some(ago) => SystemTime::now().checked_sub(ago),
        None => parse_timestamp_literal(text).map(|ns| UNIX_EPOCH + Duration::from_nanos(ns.max(0).unsigned_abs())),
    };
    let time =
        time.ok_or("a duration such as 7d, a date such as 2026-01-31, or a time such as 2026-01-31T08:00:00Z")?;
    Ok(time.max(UNIX_EPOCH))
}
