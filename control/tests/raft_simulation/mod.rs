//! Raft nodes in a simulated network with simulated disks: random crashes, partitions and lost disks, from a seed.
//!
//! Checked invariants: one peer list forms one cluster; every write reported as committed eventually reaches all nodes,
//! and no rejected write does; a read sees all writes acknowledged before it started. `RAFT_SEEDS=from..to` overrides
//! the default seeds.

mod history;
mod run;

use run::Run;
use std::ops::Range;

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("RAFT_SEEDS") else { return 1..3 };
    let (from, to) = text.split_once("..").expect("RAFT_SEEDS looks like 1..100");
    from.parse().expect("a number")..to.parse().expect("a number")
}

#[test]
fn committed_writes_are_never_lost() {
    for seed in seeds() {
        Run::new(seed).play();
    }
}

#[test]
fn crashed_leader_is_replaced_in_time() {
    let gone = Run::new(7).failovers(6);
    println!("nobody led for {gone:?} ms");
    // The old leader's lease plus the maximum election timeout is 600 ms. The election adds at least two round trips of
    // up to 16 ms.
    assert!(gone.iter().all(|ms| *ms < 800), "{gone:?}");
}
