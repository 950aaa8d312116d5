//! Replays the dead letters of undeliverable outputs.

use super::LivePipeline;
use crate::output::dead_letters::RecordOrigin;
use crate::output::sink::resend::ResendHook;
use rarog_connectors::connector::ConnectionState;
use rarog_dataflow::decode::DeadRecord;

const NOT_SENT: &str = "; it cannot be sent again, because it never reached a sink of this program";

impl LivePipeline {
    /// Sends outputs again. Those without a `.to` stay dead letters. Fails, and sends none, if one of their sinks is down.
    pub fn resend(&self, letters: Vec<(DeadRecord, Option<String>)>, done: ResendHook) -> Result<(), String> {
        let mut outputs = Vec::new();
        let mut orphans = Vec::new();
        for (record, description) in letters {
            match description.as_ref().and_then(|description| self.resends.restore(description, &record.raw)) {
                Some((sink, _))
                    if self.sinks.get(sink).is_none_or(|open| open.sink.state() != ConnectionState::Connected) =>
                {
                    return Err("the sink of these outputs is not connected; replay them when it is".into());
                }
                Some(output) => outputs.push(output),
                None => orphans.push((record, description)),
            }
        }
        if self.intake.has_ended() || !self.intake.takes_input() {
            return Err("it is not processing anything at the moment".into());
        }
        let unsent = orphans.len() as u64;
        for (mut record, output) in orphans {
            record.detail = format!("{}{NOT_SENT}", record.detail.trim_end_matches(NOT_SENT));
            self.report.dead(&record, &RecordOrigin { output, ..RecordOrigin::default() });
        }
        self.context.dead.flush()?;
        self.resends.queue(outputs, Box::new(move |failed| done(failed + unsent)));
        self.intake.cut_soon();
        Ok(())
    }
}
