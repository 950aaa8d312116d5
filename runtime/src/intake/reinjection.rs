//! Routes resubmitted dead letters and injected messages to their endpoints and sources.

use crate::intake::{IntakeState, LiveIntake};
use crate::source::OpenSource;
use rarog_connectors::message::Message;
use rarog_dataflow::decode::TopicReading;
use std::sync::Arc;

/// A message to inject, either replayed or new.
pub struct ReinjectedMessage {
    /// The index of the original endpoint, if it still exists.
    pub inlet: Option<u32>,
    /// The topic, or the path.
    pub topic: Arc<str>,
    pub payload: Vec<u8>,
    /// The source to use if the endpoint does not determine one.
    pub source: u32,
}

/// Consecutive messages for the same endpoint and source.
pub struct InjectionTarget {
    pub inlet: Option<u32>,
    pub source: u32,
    pub messages: Vec<Message>,
    /// How to decode each message.
    pub readings: Vec<Arc<TopicReading>>,
}

impl LiveIntake {
    /// Returns the endpoint that reads a topic, among those with the same connector as `first`.
    fn inlet_of_topic(&self, state: &mut IntakeState, first: u32, topic: &Arc<str>) -> u32 {
        let connector = self.parts.connectors.get(first as usize);
        let mut endpoints = state.sources.iter_mut().zip(&self.parts.connectors);
        let reads = |source: &mut OpenSource| {
            if let OpenSource::Messages(open) = source { open.route_topic(topic).is_some() } else { false }
        };
        endpoints
            .position(|(source, name)| Some(name) == connector && reads(source))
            .map_or(first, |inlet| inlet as u32)
    }

    /// Routes messages, grouping consecutive ones with the same target.
    pub fn route_injected(&self, messages: Vec<ReinjectedMessage>) -> Vec<InjectionTarget> {
        let mut state = self.state.lock();
        let mut targets: Vec<InjectionTarget> = Vec::new();
        for ReinjectedMessage { inlet, topic, payload, source } in messages {
            let inlet = inlet.map(|first| self.inlet_of_topic(&mut state, first, &topic));
            let open = inlet.and_then(|inlet| state.sources.get_mut(inlet as usize));
            let readings = self.decoder.readings();
            let default_reading = || {
                Arc::new(if topic.is_empty() { readings.of_lines(None) } else { readings.of_recorded(&topic, false) })
            };
            let (source, reading) = match open {
                Some(OpenSource::Messages(open)) => {
                    open.route_topic(&topic).unwrap_or_else(|| (source, default_reading()))
                }
                Some(OpenSource::Text(text)) => (text.source(), text.reading().clone()),
                Some(OpenSource::Polled(table)) => (table.source, table.reading.clone()),
                None => (source, default_reading()),
            };
            let message = Message::new(topic, payload.into());
            match targets.last_mut() {
                Some(target) if (target.inlet, target.source) == (inlet, source) => {
                    target.messages.push(message);
                    target.readings.push(reading);
                }
                _ => targets.push(InjectionTarget { inlet, source, messages: vec![message], readings: vec![reading] }),
            }
        }
        targets
    }
}
