//! Shrinks and describes a failing case.

use crate::case::Case;
use crate::case::fleet::Clocks;
use crate::case::schedule::{DisturbanceKind, Layout, Shutdown, Step};
use crate::check::{Check, check_with, program};
use rarog_testkit::random::setting;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const DEFAULT_SECONDS: u64 = 60;

pub struct Failure {
    pub case: Case,
    pub message: String,
    pub check: Check,
}

impl Failure {
    /// Keeps each simplification after which the case still fails in the same way.
    pub fn reduce(&mut self) {
        let deadline = Instant::now() + Duration::from_secs(setting("RAROG_REDUCE_SECONDS").unwrap_or(DEFAULT_SECONDS));
        loop {
            let before = self.case.clone();
            self.simplify(deadline);
            if self.case == before {
                return;
            }
        }
    }

    fn simplify(&mut self, deadline: Instant) {
        let Case { stages, disturbances, head, records, fleet, .. } = self.case.clone();
        let mut attempt = |change: &dyn Fn(&mut Case)| {
            let mut case = self.case.clone();
            change(&mut case);
            if case != self.case
                && case.is_well_formed()
                && Instant::now() < deadline
                && let Err(message) = check_with(&case, self.check)
                && message.split(':').next() == self.message.split(':').next()
            {
                self.case = case;
                self.message = message;
            }
        };
        let layout_changes: [fn(&mut Layout); 4] = [
            |layout| layout.workers = 1,
            |layout| layout.threads = 1,
            |layout| layout.workers = layout.workers.min(2),
            |layout| *layout = Layout { workers: layout.workers, threads: layout.threads, ..Layout::default() },
        ];
        attempt(&|case| case.recorded_from = None);
        attempt(&|case| case.has_sink = false);
        for change in layout_changes {
            attempt(&|case| case.change_layouts(change));
        }
        for index in (0..disturbances.len()).rev() {
            attempt(&|case| {
                if let DisturbanceKind::Restart(shutdown, _) = &mut case.disturbances[index].kind {
                    *shutdown = Shutdown::Stop;
                }
            });
            attempt(&|case| _ = case.disturbances.remove(index));
        }
        for index in (0..stages.len()).rev() {
            attempt(&|case| _ = case.stages.remove(index));
        }
        for topic in head {
            attempt(&|case| case.head.retain(|of| *of != topic));
        }
        for key in BTreeSet::from_iter(records.iter().map(|record| record.key)) {
            attempt(&|case| case.records.retain(|record| record.key != key));
        }
        for removed in [16, 4, 1].into_iter().flat_map(|size| records.rchunks(size)) {
            attempt(&|case| case.records.retain(|record| !removed.contains(record)));
        }
        // The delays and intervals of other fleets are drawn to fit these settings.
        if fleet.is_none_or(|fleet| fleet.clocks == Clocks::Shared) {
            attempt(&|case| case.out_of_order = 0);
            attempt(&|case| case.idle = None);
        }
        attempt(&|case| case.table_options.clear());
        attempt(&|case| case.burst = 0);
    }

    pub fn describe(&self) -> String {
        let case = &self.case;
        let partitions: Vec<usize> = case.topics.iter().map(|topic| topic.partitions).collect();
        let mut text = format!("{}partitions by topic: {partitions:?}\n", program(case));
        if let Some(fleet) = case.fleet {
            text += &format!("{:?}\n", fleet.clocks);
        }
        for record in case.records.iter().filter(|record| case.is_historical(record)) {
            text += &format!("  history  t{} {}\n", record.topic, record.payload(Some(0)));
        }
        let mut now = 0;
        for step in case.steps() {
            match step {
                Step::Advance(time) => now = time,
                Step::Publish(records) => {
                    for record in records {
                        let payload = record.payload((!case.is_untimed).then_some(0));
                        text += &format!("{now:>6} ms  t{}[{}] {payload}\n", record.topic, record.partition);
                    }
                }
                step => text += &format!("{now:>6} ms  {step:?}\n"),
            }
        }
        format!(
            "{text}{}\nTo keep it, save this line in cases/:\n{}",
            self.message,
            serde_json::to_string(case).unwrap()
        )
    }
}
