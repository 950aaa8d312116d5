//! Marker messages, which separate this pipeline's part of a session from those of earlier and later replicas.

use rarog_plan::topic::MARKER_TOPICS;

/// The markers that delimit a pipeline's part of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionMarkers {
    /// The topic of the start marker; `None` if it has arrived or there is none.
    pub starts_after: Option<String>,
    /// The topic of the end marker.
    pub ends_at: Option<String>,
    /// Whether the pipeline stops at its start marker.
    pub stands_by: bool,
}

/// How to handle a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageUse {
    /// Process it.
    Taken,
    /// Acknowledge and drop it; other replicas process it.
    Skipped,
    /// The start marker, which is acknowledged together with the following messages.
    Marker,
    /// This and all following messages belong to other replicas.
    End,
}

impl SessionMarkers {
    /// Classifies the next message by its topic.
    pub fn pass(&mut self, topic: &str) -> MessageUse {
        let is_it = |marker: &Option<String>| marker.as_deref() == Some(topic);
        if !topic.starts_with(MARKER_TOPICS) {
            if self.starts_after.is_none() { MessageUse::Taken } else { MessageUse::Skipped }
        } else if is_it(&self.starts_after) && self.stands_by {
            MessageUse::End
        } else if is_it(&self.starts_after) {
            self.starts_after = None;
            MessageUse::Marker
        } else if is_it(&self.ends_at) {
            MessageUse::End
        } else {
            MessageUse::Skipped
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPICS: [&str; 5] = ["a", "rarog/marker/p/2", "b", "rarog/marker/p/3", "c"];

    fn uses(markers: SessionMarkers) -> Vec<MessageUse> {
        let mut markers = markers;
        TOPICS.iter().map(|topic| markers.pass(topic)).collect()
    }

    #[test]
    fn markers_delimit_session_ownership() {
        use MessageUse::{End, Marker, Skipped, Taken};
        let marker = |incarnation: u64| Some(format!("{MARKER_TOPICS}p/{incarnation}"));
        let between = SessionMarkers { starts_after: marker(2), ends_at: marker(3), stands_by: false };
        assert_eq!(uses(between.clone())[..4], [Skipped, Marker, Taken, End]);
        assert_eq!(uses(SessionMarkers { stands_by: true, ..between })[..2], [Skipped, End]);
        assert_eq!(
            uses(SessionMarkers::default()),
            [Taken, Skipped, Taken, Skipped, Taken],
            "wildcard subscribers receive markers too"
        );
    }
}
