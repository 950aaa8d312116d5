//! Checks whether a connected pipeline makes progress.

use super::LivePipeline;
use super::incidents::RECENT;
use crate::output::sink::OpenSink;
use crate::run::status::EndpointStatus;
use rarog_connectors::connector::{ConnectionState, Incident};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

impl LivePipeline {
    /// Returns a warning if an operator has been processing one batch for longer than `limit`.
    pub fn long_turn(&self, limit: Duration) -> Option<String> {
        let (node, _) = self.gauges().turn().filter(|(_, age)| *age > limit)?;
        let stream = self.plan.streams.get(self.plan.nodes.get(node as usize)?.stream as usize)?;
        Some(format!(
            "stream {} has been processing one chunk of its input for more than {} s: its computation per event is slow",
            stream.name,
            limit.as_secs()
        ))
    }

    /// Names the table that events have waited for longer than `limit`, or the `.enrich` server that they wait for.
    pub fn awaited_lookup(&self, limit: Duration) -> Option<String> {
        let of_table = self.intake.awaited_table(limit).map(|(table, inlet)| {
            let cause = match self
                .intake
                .polled_state(inlet)
                .or_else(|| Some(self.intake.sources().get(inlet)?.as_ref()?.state()))
            {
                Some(ConnectionState::Disconnected(reason)) => format!("{}; ", self.redact(&reason)),
                _ => String::new(),
            };
            format!("{} (in): {cause}events wait until table {table} has loaded", self.source_names[inlet].connector)
        });
        let of_fetch = || self.env.fetchers.get()?.values().find_map(|fetcher| fetcher.trouble(limit));
        of_table.or_else(of_fetch).or_else(|| self.host.awaited_server())
    }

    /// Names each sink whose oldest pending output has waited longer than `limit`, although its server confirms others.
    pub fn lagging_sinks(&self, limit: Duration) -> Vec<String> {
        let lagging = self.sinks.iter().map(|open| (open, open.lag())).filter(|(_, lag)| *lag > limit);
        let describe = |(open, lag): (&OpenSink, Duration)| {
            let pending = open.activity.pending();
            format!("{}: {pending} outputs are pending, the oldest for {} s", open.name.connector, lag.as_secs())
        };
        lagging.map(describe).collect()
    }

    /// Returns a warning if no checkpoint could be stored for longer than `limit`, so that input stays unacknowledged.
    pub fn overdue_checkpoint(&self, limit: Duration) -> Option<String> {
        let of_part = || self.member.as_ref()?.overdue_part(limit);
        let overdue = self.checkpoints.as_ref().filter(|checkpoints| checkpoints.overdue() > limit);
        let needs = overdue.map(|checkpoints| checkpoints.needs()).or_else(of_part)?;
        Some(format!(
            "no checkpoint could be stored for more than {} s, so its messages are not acknowledged: {needs}",
            limit.as_secs()
        ))
    }

    /// Returns a warning that names the input unit for which others have waited for longer than `limit`.
    pub fn holdup(&self, limit: Duration) -> Option<String> {
        let wait = self.context.secrets.redact_text(&self.intake.holdup(limit)?);
        let causes = self.ends().into_iter().filter_map(|EndpointStatus { name, state, .. }| {
            let ConnectionState::Disconnected(reason) = state else { return None };
            Some(format!("{} ({}): {reason}; ", name.connector, if name.is_source { "in" } else { "out" }))
        });
        Some(causes.collect::<BTreeSet<_>>().into_iter().chain([wait]).collect())
    }

    /// Returns a warning if a connected sink has had pending outputs and no response for longer than `limit`.
    pub fn stalled_sink(&self, limit: Duration) -> Option<String> {
        let has_pending = self.progress.unconfirmed() > 0;
        let stalled: Vec<_> = self.sinks.iter().filter(|open| open.stalled_for(has_pending) > limit).collect();
        let stalled = stalled.first()?;
        Some(format!(
            "{} (out): it is connected, but its server has confirmed no output for more than {} s",
            stalled.name.connector,
            limit.as_secs()
        ))
    }

    /// See [`Checkpoints::repair_chain`](crate::checkpoint::Checkpoints::repair_chain).
    pub fn repair_chain(&self, is_lost: bool) -> bool {
        let is_done = self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.repair_chain(is_lost));
        if is_lost {
            self.trouble.wakers.wake();
        }
        is_done
    }

    /// Returns the address of the connector whose name begins a reason.
    pub fn server_in(&self, reason: &str) -> Option<String> {
        Some(self.redact(self.servers.get(reason.split_once(" (")?.0)?))
    }

    /// Returns whether checkpoints and acknowledgements wait for a sink that is down.
    pub fn waits_for_sink(&self) -> bool {
        self.unconfirmed() > 0 && self.sinks.iter().any(|open| open.tracking().is_none() && open.is_down())
    }

    /// Says whether input is being read.
    pub fn input_note(&self) -> &'static str {
        let ends = self.needed_ends();
        let is_down = |end: &&EndpointStatus| end.state != ConnectionState::Connected;
        let sources = || ends.iter().filter(|end| end.name.is_source);
        // A broker sends only so many messages that are not acknowledged.
        let is_throttled = self.progress.unconfirmed() > 0
            && ends.iter().filter(is_down).any(|end| !end.name.is_source)
            && self.intake.is_held_by_broker();
        match sources().filter(is_down).count() {
            _ if !self.intake.takes_input() || self.intake.is_loading() => "input is not read",
            0 if is_throttled => "input is read until its broker waits for acknowledgements",
            0 => "input is read",
            down if down == sources().count() => "input is not read",
            _ => "other input is read",
        }
    }

    /// Returns the recent incidents on all of its workers, each with its endpoint. Secrets are not redacted.
    pub fn incidents(&self) -> Vec<(String, Incident)> {
        let of_secondaries = self.primary().into_iter().flat_map(|(_, primary)| primary.incidents());
        let counters = &self.env().counters;
        let jumps = counters.clock_jumps.recent(RECENT).into_iter().map(Incident::ClockJump);
        let lags = counters.lagging_keys.current().into_iter().map(Incident::LaggingKey);
        let of_clocks = jumps.chain(lags).map(|incident| ("per-key clocks".to_owned(), incident));
        self.incidents.recent(Instant::now()).into_iter().chain(of_secondaries).chain(of_clocks).collect()
    }

    pub fn redact(&self, text: &str) -> String {
        self.context.secrets.redact_text(text)
    }
}
