//! Messages that came before and could not be used: by which way they come in again.

use crate::intake::LiveIntake;
use crate::source::OpenSource;
use rarog_connectors::message::Message;
use rarog_dataflow::decode::TopicReading;
use std::sync::Arc;

/// A message that came before, or one that comes by no inlet.
pub struct ReinjectedMessage {
    /// The inlet, if there still is one like that.
    pub inlet: Option<u32>,
    /// The topic, or the path.
    pub topic: Arc<str>,
    pub payload: Vec<u8>,
    /// The source that it belongs to if the inlet does not say.
    pub source: u32,
}

/// Messages that take the same way.
pub struct InjectionTarget {
    pub inlet: Option<u32>,
    /// The source that they belong to.
    pub source: u32,
    pub messages: Vec<Message>,
    /// How each is read.
    pub readings: Vec<Arc<TopicReading>>,
}

impl LiveIntake {
    /// The ways of messages, neighbours together.
    pub fn ways(&self, messages: Vec<ReinjectedMessage>) -> Vec<InjectionTarget> {
        let mut state = self.state.lock();
        let mut ways: Vec<InjectionTarget> = Vec::new();
        for ReinjectedMessage { inlet, topic, payload, source } in messages {
            let open = inlet.and_then(|inlet| state.sources.get_mut(inlet as usize));
            let readings = self.decoder.readings();
            let by_itself = || {
                Arc::new(if topic.is_empty() { readings.of_lines(None) } else { readings.of_recorded(&topic, false) })
            };
            let (source, reading) = match open {
                Some(OpenSource::Messages(open)) => open.way_of(&topic).unwrap_or_else(|| (source, by_itself())),
                Some(OpenSource::Text(text)) => (text.source(), text.reading().clone()),
                Some(OpenSource::Polled(table)) => (table.source, table.reading.clone()),
                None => (source, by_itself()),
            };
            let message = Message::new(topic, payload.into());
            match ways.last_mut() {
                Some(way) if (way.inlet, way.source) == (inlet, source) => {
                    way.messages.push(message);
                    way.readings.push(reading);
                }
                _ => ways.push(InjectionTarget { inlet, source, messages: vec![message], readings: vec![reading] }),
            }
        }
        ways
    }
}
