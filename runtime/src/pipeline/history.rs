//! Opens the histories of a pipeline, whose ends determine where its live sources start.

use super::LivePipeline;
use super::options::PipelineOptions;
use super::watch::ConnectionWatch;
use crate::checkpoint::SourcePosition;
use crate::intake::remote_end::RemoteEnd;
use crate::source::history::{HistoryRecords, HistoryScan};
use crate::source::{OpenSource, OpenText};
use crate::support::error::{HistoryError, InputError, PipelineError};
use crate::wiring::SourceEndpoint;
use rarog_connectors::error::OpenError;
use rarog_dataflow::decode::TimedRecords;
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// How much earlier than its event a broker may have timestamped a record.
const CLOCK_SKEW: Duration = Duration::from_mins(10);

impl LivePipeline {
    /// Returns the open histories by inlet, or `None` if the run was stopped meanwhile.
    pub(super) fn open_histories(
        &self,
        ends: &mut [SourceEndpoint],
        places: &[SourcePosition],
        watch: &ConnectionWatch,
        options: &PipelineOptions,
    ) -> Result<Option<BTreeMap<usize, OpenSource>>, PipelineError> {
        let mut opened = BTreeMap::new();
        for history in self.intake.histories() {
            let end = &mut ends[history.inlet];
            let (start, hooks) = self.source_callbacks(end, places, watch);
            let wake = hooks.wake.clone();
            let stored = start.position.history.as_deref().cloned().unwrap_or_default();
            let (position, records): (_, HistoryRecords) = if stored.is_read {
                (stored, Box::new(|_| Ok(TimedRecords::default())))
            } else {
                let mut setup = std::mem::replace(&mut end.setup, Box::new(RemoteEnd::default()));
                setup.set_connect_timeout(options.connect_timeout);
                // This makes a file source return its files.
                if end.name.kind == "file" && !(setup.is_repeatable() && setup.sort()) {
                    return Err(InputError::History {
                        connector: history.connector.clone(),
                        error: HistoryError::Endless,
                    }
                    .into());
                }
                let scan = HistoryScan {
                    history,
                    plan: &self.plan,
                    stored,
                    progress: &self.history_progress,
                    log: start.log.clone(),
                    stop: &self.stop,
                    wall: self.clock.wall(),
                    period: options.period.clone(),
                };
                let Some(scanned) = scan.run(setup.open(0, hooks)?)? else { return Ok(None) };
                scanned
            };
            for (inlet, route) in &history.live {
                let start = match position.live.iter().find(|overlap| overlap.name == route.position_name) {
                    Some(overlap) if !overlap.is_over => overlap.start(),
                    // The history is empty.
                    None if !position.is_read => 0,
                    _ => continue,
                };
                let since_epoch = Duration::from_nanos(start.max(0).unsigned_abs()).saturating_sub(CLOCK_SKEW);
                ends[*inlet].setup.start_before(&route.filter, UNIX_EPOCH + since_epoch);
            }
            let text =
                OpenText::of_history(records, position.cursor, wake, start, &history.route, self.intake.decoder());
            opened.insert(history.inlet, OpenSource::Text(Box::new(text.map_err(OpenError::Spawn)?)));
            self.intake.set_history(history, position);
        }
        Ok(Some(opened))
    }
}
