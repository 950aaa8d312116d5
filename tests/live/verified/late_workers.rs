//! Workers that have checkpointed without a coordinator, and start later than the others.

use super::{TIMEOUT, owner};
use crate::live::cluster::backups::{Counting, KEYS};
use crate::live::cluster::commands::{rarog, wait_for_status};
use rarog_testkit::cluster::Layout;
use std::time::{Duration, Instant};

/// A restore has this long to do the wrong thing.
const BOOT_DELAY: Duration = Duration::from_secs(15);

/// Counts one round on three workers and one on two, and then starts only the coordinator and the third. Returns the
/// workers that are down.
fn with_stale_worker() -> (Counting, [usize; 2]) {
    let mut counting = Counting::start(&Layout::raft(1, &[0; 3]));
    assert_eq!(counting.round(), [1; KEYS]);
    let owner = owner(&counting.cluster);
    let [fresh, stale] = [1, 2].map(|step| (owner + step) % 3);
    super::wait_until_quiet(&counting.cluster);
    counting.cluster.coordinators[0].kill();
    counting.cluster.workers[stale].kill();
    // Outputs with exactly-once delivery show that a checkpoint is stored, and the messages acknowledged.
    assert_eq!(counting.round(), [2; KEYS]);
    for worker in [owner, fresh] {
        counting.cluster.workers[worker].kill();
    }
    counting.cluster.coordinators[0].launch();
    counting.cluster.workers[stale].launch();
    let status = wait_for_status(&counting.cluster, 1, "--accept-gap");
    let waiting = status.lines().find(|line| line.contains("--accept-gap")).unwrap();
    assert!([owner, fresh].iter().all(|worker| waiting.contains(&counting.cluster.workers[*worker].name)), "{status}");
    (counting, [owner, fresh])
}

#[needs(Mosquitto)]
#[test]
fn restore_waits_for_a_holder_of_the_newest_checkpoint() {
    let (mut counting, [_, fresh]) = with_stale_worker();
    counting.publish("");
    let began = Instant::now();
    assert!(!counting.observer.wait_until(BOOT_DELAY, |seen| seen.len() > 2 * KEYS), "after {:?}", began.elapsed());
    counting.cluster.workers[fresh].launch();
    assert_eq!(counting.next_counts(), [3; KEYS]);
}

#[needs(Mosquitto)]
#[test]
fn accepted_gap_is_reported() {
    let (counting, _) = with_stale_worker();
    rarog(&counting.cluster, &["restore", "counts", "--accept-gap"]);
    wait_for_status(&counting.cluster, 1, "it was told to resume");
    counting.publish("");
    counting.observer.wait_for(3 * KEYS, TIMEOUT);
}
