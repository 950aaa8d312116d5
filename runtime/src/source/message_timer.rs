//! Finds the event times by which messages are merged.

use super::envelope::MessageEnvelope;
use crate::order::RecordTime;
use rarog_connectors::message::Message;
use rarog_dataflow::batch::{Chunk, Timing, phase};
use rarog_dataflow::decode::{ClockChain, DecodedMessages, Decoder, TimeCarry, TopicReading};
use rarog_dataflow::limits::max_ahead_ns;
use rarog_plan::plan::Plan;
use std::collections::HashMap;
use std::sync::Arc;

const READINGS_LIMIT: usize = 4096;

#[derive(Clone, Default)]
pub struct RecordTimes {
    pub times: Vec<RecordTime>,
    /// [`Timing::Arrival`] if any of them is an arrival time. `None` if there are no records.
    pub timing: Option<Timing>,
}

/// The next messages of a session, or of one partition.
pub struct UnitMessages<'m> {
    pub messages: &'m [Message],
    pub partition: usize,
    /// Whether they belong to a backlog.
    pub has_waited: bool,
}

/// Uses a separate decoder, so that it does not affect the main decoder's warnings or codec state.
pub struct MessageTimer {
    decoder: Decoder,
    readings: HashMap<Arc<str>, Arc<TopicReading>>,
    /// By input of the plan, whether only tables use its time.
    are_rows: Vec<bool>,
    /// By input, whether it has `timestamp: null`.
    are_by_arrival: Vec<bool>,
    first_clocks: Option<ClockChain>,
    /// By partition.
    clocks: Vec<Option<ClockChain>>,
}

impl MessageTimer {
    pub fn new(plan: &Plan) -> MessageTimer {
        let decoder = Decoder::new(plan);
        MessageTimer {
            are_rows: (0..plan.inputs.len() as u32).map(|input| plan.is_time_only_a_version(input)).collect(),
            are_by_arrival: plan.inputs.iter().map(|input| decoder.is_by_arrival(&input.event)).collect(),
            readings: HashMap::new(),
            first_clocks: ClockChain::starting_at(plan, Vec::new()),
            clocks: Vec::new(),
            decoder,
        }
    }

    /// Returns the time of each message. `subscriptions` returns those that read a topic, or none if its order does
    /// not matter.
    pub fn times(
        &mut self,
        unit: UnitMessages<'_>,
        wall: i64,
        subscriptions: impl Fn(&str) -> Vec<u32>,
    ) -> RecordTimes {
        let UnitMessages { messages, partition, has_waited } = unit;
        let mut readings: Vec<Arc<TopicReading>> = Vec::with_capacity(messages.len());
        for run in messages.chunk_by(|one, next| Arc::ptr_eq(&one.topic, &next.topic)) {
            if self.readings.len() >= READINGS_LIMIT {
                self.readings.clear();
            }
            let reading = self.readings.entry(run[0].topic.clone()).or_insert_with_key(|topic| {
                Arc::new(match &subscriptions(topic)[..] {
                    [] => TopicReading::of_nothing(),
                    subscriptions => self.decoder.readings().of_messages(subscriptions, topic, false),
                })
            });
            readings.resize(readings.len() + run.len(), reading.clone());
        }
        let chunk = Chunk { now: Some(wall), has_waited, ..Chunk::default() };
        self.clocks.resize(self.clocks.len().max(partition + 1), self.first_clocks.clone());
        let carry = TimeCarry::arrival(wall).with_clocks(self.clocks[partition].as_mut());
        let DecodedMessages { chunk: decoded, messages: of_records } =
            MessageEnvelope::decode(messages, &readings, |incoming| {
                self.decoder.messages_after(chunk, incoming, &carry)
            });
        // A record that no stream reads has no row, and matters only if it moves the clock or is out of order.
        let clocks = decoded.chunk.clocks.times();
        let mut previous = None;
        let matters =
            |(clock, time): (&i64, i64)| (previous.replace(*clock) < Some(*clock) || time < *clock).then_some(time);
        let mut record_times: Vec<_> =
            clocks.iter().zip(decoded.chunk.record_times(0..clocks.len())).map(matters).collect();
        for (input, rows) in decoded.inputs.iter().enumerate() {
            for (pos, &time) in rows.iter().flat_map(|rows| rows.pos.iter().zip(rows.time.iter())) {
                let is_future = time > wall.saturating_add(max_ahead_ns());
                let is_untimed = decoded.chunk.untimed.contains((pos >> phase::BITS) as u32);
                let is_timeless = is_future || self.are_rows[input] && (is_untimed || self.are_by_arrival[input]);
                record_times[(pos >> phase::BITS) as usize] = (!is_timeless).then_some(time);
            }
        }
        let mut times = vec![RecordTime::NONE; messages.len()];
        let mut timing = Timing::Timestamp;
        for (record, (message, time)) in (0..).zip(of_records.into_iter().zip(record_times)) {
            let (Some(time), false) = (time, messages[message as usize].is_snapshot) else { continue };
            let own = &mut times[message as usize];
            if *own == RecordTime::NONE {
                own.first = time;
            }
            own.highest = own.highest.max(time);
            if decoded.chunk.untimed.contains(record) {
                timing = Timing::Arrival;
            }
        }
        RecordTimes { times, timing: Some(timing) }
    }
}
