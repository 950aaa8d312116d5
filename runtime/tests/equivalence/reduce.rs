//! Shrinks and describes a failing case.

use crate::case::Case;
use crate::case::schedule::{DisturbanceKind, Layout, Shutdown, Step};
use crate::check::{check, program};
use std::time::{Duration, Instant};

const TIME_LIMIT: Duration = Duration::from_secs(60);

pub struct Failure {
    pub case: Case,
    pub message: String,
}

impl Failure {
    /// Keeps each simplification after which the case still fails in the same way.
    pub fn reduce(&mut self) {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let before = self.case.clone();
            self.simplify(deadline);
            if self.case == before {
                return;
            }
        }
    }

    fn simplify(&mut self, deadline: Instant) {
        let Case { stages, disturbances, head, records, .. } = self.case.clone();
        let mut attempt = |change: &dyn Fn(&mut Case)| {
            let mut case = self.case.clone();
            change(&mut case);
            let is_valid = !case.stages.is_empty() && !case.head.is_empty();
            if case != self.case
                && is_valid
                && Instant::now() < deadline
                && let Err(message) = check(&case)
                && message.split(':').next() == self.message.split(':').next()
            {
                *self = Failure { case, message };
            }
        };
        let layout_changes: [fn(&mut Layout); 4] = [
            |layout| layout.workers = 1,
            |layout| layout.threads = 1,
            |layout| layout.workers = layout.workers.min(2),
            |layout| *layout = Layout { workers: layout.workers, threads: layout.threads, ..Layout::default() },
        ];
        attempt(&|case| case.recorded_from = None);
        for change in layout_changes {
            attempt(&|case| change_layouts(case, change));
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
        for removed in [16, 4, 1].into_iter().flat_map(|size| records.rchunks(size)) {
            attempt(&|case| case.records.retain(|record| !removed.contains(record)));
        }
        attempt(&|case| case.out_of_order = 0);
        attempt(&|case| case.idle = None);
        attempt(&|case| case.table_options = "");
        attempt(&|case| case.burst = 0);
    }

    pub fn describe(&self) -> String {
        let case = &self.case;
        let partitions: Vec<usize> = case.topics.iter().map(|topic| topic.partitions).collect();
        let mut text = format!("{}partitions by topic: {partitions:?}\n", program(case));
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
        text + &self.message
    }
}

fn change_layouts(case: &mut Case, change: fn(&mut Layout)) {
    change(&mut case.layout);
    for disturbance in &mut case.disturbances {
        if let DisturbanceKind::Restart(_, layout) = &mut disturbance.kind {
            change(layout);
        }
    }
}
