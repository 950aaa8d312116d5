//! The clocks of the plan's sources that a partitioned source feeds: each is the minimum over its partitions that are
//! not idle. Records pass at once; only their clocks are held back.

use super::envelope::MessageEnvelope;
use crate::intake::wall_clock;
use crate::wiring::SourceRoute;
use rarog_connectors::connector::MessageSource;
use rarog_connectors::message::Message;
use rarog_connectors::partitioned::{MessageTimer, NO_TIME, PartitionClock};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TopicReading};
use rarog_lang::plan::Plan;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The partitions of one source of the plan.
struct SourcePartitions {
    source: u32,
    idle_after: Duration,
    partitions: Vec<usize>,
    /// The clock that the operators have been told.
    announced: i64,
    /// The minimum over the partitions that are not idle; `None` if all are.
    limit: Option<i64>,
    reached: i64,
}

pub struct PartitionClocks {
    sources: Vec<SourcePartitions>,
    /// The number of partitions that are assigned to sources.
    known: usize,
}

impl PartitionClocks {
    /// `idle` has the idle timeout of each source of the plan.
    pub fn new(routes: &[SourceRoute], idle: &[Duration]) -> PartitionClocks {
        let mut numbers: Vec<u32> = routes.iter().map(|route| route.source).collect();
        numbers.dedup();
        let source = |source: u32| SourcePartitions {
            source,
            idle_after: idle[source as usize],
            partitions: Vec::new(),
            announced: NO_TIME,
            limit: None,
            reached: NO_TIME,
        };
        PartitionClocks { sources: numbers.into_iter().map(source).collect(), known: 0 }
    }

    /// Takes over the clocks of the partitions. `sources_of` returns the plan's sources that read a topic.
    pub fn update(&mut self, clocks: &[PartitionClock], sources_of: impl Fn(&str) -> Vec<u32>) {
        for (index, clock) in clocks.iter().enumerate().skip(self.known) {
            let readers = sources_of(&clock.topic);
            self.sources.iter_mut().filter(|of| readers.contains(&of.source)).for_each(|of| of.partitions.push(index));
        }
        self.known = clocks.len();
        for source in &mut self.sources {
            let own = || source.partitions.iter().map(|index| &clocks[*index]);
            source.limit = own().filter(|clock| clock.silence < source.idle_after).map(|clock| clock.upcoming).min();
            source.reached = own().map(|clock| clock.reached).max().unwrap_or(NO_TIME);
        }
    }

    /// Returns the largest clock that a chunk for these sources may have.
    pub fn limit(&self, sources: &[u32]) -> i64 {
        self.sources
            .iter()
            .filter(|of| sources.contains(&of.source))
            .filter_map(|of| of.limit)
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Returns the sources whose clocks have advanced, with these clocks.
    pub fn advanced(&mut self) -> impl Iterator<Item = (u32, i64)> {
        self.sources.iter_mut().filter_map(|source| {
            let clock = source.limit.map_or(source.reached, |limit| limit.min(source.reached));
            let has_advanced = clock > source.announced;
            source.announced = source.announced.max(clock);
            has_advanced.then_some((source.source, clock))
        })
    }

    /// Returns for each source whether a partition keeps it from being idle.
    pub fn activity(&self) -> impl Iterator<Item = (u32, bool)> {
        self.sources.iter().map(|source| (source.source, source.limit.is_some()))
    }
}

/// Returns a timer with a decoder of its own, so that warnings and the state of codecs are left to the real one.
pub fn timer(plan: &Plan, routes: &[SourceRoute], source: &Arc<dyn MessageSource>) -> MessageTimer {
    const READINGS_LIMIT: usize = 4096;
    let (decoder, routes, source) = (Decoder::new(plan), routes.to_vec(), Arc::downgrade(source));
    let mut readings: HashMap<Arc<str>, Arc<TopicReading>> = HashMap::new();
    Box::new(move |messages: &[Message]| {
        let mut of_messages: Vec<Arc<TopicReading>> = Vec::with_capacity(messages.len());
        for run in messages.chunk_by(|one, next| Arc::ptr_eq(&one.topic, &next.topic)) {
            if readings.len() >= READINGS_LIMIT {
                readings.clear();
            }
            let reading = readings.entry(run[0].topic.clone()).or_insert_with_key(|topic| {
                let matching =
                    routes.iter().filter(|route| source.upgrade().is_some_and(|of| of.matches(&route.filter, topic)));
                let subscriptions: Vec<u32> = matching.flat_map(|route| route.subscriptions.iter().copied()).collect();
                Arc::new(decoder.readings().of_messages(&subscriptions, topic, false))
            });
            of_messages.resize(of_messages.len() + run.len(), reading.clone());
        }
        let chunk = Chunk { now: Some(wall_clock()), ..Chunk::default() };
        let decoded = MessageEnvelope::decode(messages, &of_messages, |incoming| decoder.messages(chunk, incoming));
        let mut clocks = vec![NO_TIME; messages.len()];
        decoded
            .messages
            .iter()
            .zip(&decoded.chunk.chunk.clocks)
            .for_each(|(message, clock)| clocks[*message as usize] = *clock);
        (1..clocks.len()).for_each(|index| clocks[index] = clocks[index].max(clocks[index - 1]));
        clocks
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_the_minimum_of_the_partitions_that_are_not_idle() {
        let route = SourceRoute {
            filter: "t".into(),
            source: 0,
            subscriptions: vec![],
            position_name: String::new(),
            tables: vec![],
        };
        let mut clocks = PartitionClocks::new(&[route], &[Duration::from_secs(10)]);
        let mut step = |partitions: &[(i64, u64)]| {
            let clock = |&(time, seconds)| PartitionClock {
                topic: "t".into(),
                reached: time,
                upcoming: time,
                silence: Duration::from_secs(seconds),
            };
            clocks.update(&partitions.iter().map(clock).collect::<Vec<_>>(), |_| vec![0]);
            let advanced = clocks.advanced().map(|(_, clock)| clock).next();
            (advanced, clocks.limit(&[0]))
        };
        assert_eq!(step(&[(50, 0), (NO_TIME, 9)]), (None, NO_TIME), "a partition counts before its first record");
        assert_eq!(step(&[(50, 0), (20, 0)]), (Some(20), 20));
        assert_eq!(step(&[(60, 0), (20, 10)]), (Some(60), 60));
        assert_eq!(step(&[(90, 0), (30, 0)]), (None, 30), "the clock never goes back");
        assert_eq!(step(&[(90, 10), (30, 10)]), (Some(90), i64::MAX));
    }
}
