//! An edit keeps state, positions, pending outputs and alarms, or says what it loses.

mod comparisons;
mod feed;
mod group;
mod ids;
mod losses;
mod model;
mod positions;
mod random;
mod refusals;
mod run_to_cluster;
mod watermarks;

use feed::Transport;
use std::time::Duration;

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Declares a module with one test of a function for each transport.
macro_rules! for_each_transport {
    ($file:ident::$test:ident) => {
        mod $test {
            #[needs(Mosquitto)]
            #[test]
            fn mqtt() {
                super::$file::$test(super::Transport::Mqtt);
            }

            #[needs(Mosquitto, Nats)]
            #[test]
            fn jetstream() {
                super::$file::$test(super::Transport::JetStream);
            }

            #[cfg(feature = "kafka")]
            #[needs(Mosquitto, Kafka)]
            #[test]
            fn kafka() {
                super::$file::$test(super::Transport::Kafka);
            }

            #[needs(Mosquitto)]
            #[test]
            fn files() {
                super::$file::$test(super::Transport::Files);
            }
        }
    };
}

for_each_transport!(positions::position_follows_edits_of_a_group);
for_each_transport!(positions::position_follows_edits_of_a_run);
for_each_transport!(random::random_edits_are_exact_or_refused);
for_each_transport!(run_to_cluster::guide_moves_a_run_to_a_cluster);
