//! The recent incidents of a pipeline's connections.

use parking_lot::Mutex;
use rarog_connectors::connector::Incident;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::{Duration, Instant};

/// How long `rarog status` shows something that has happened.
pub const RECENT: Duration = Duration::from_mins(10);

/// Further gaps of an endpoint are only counted.
const NAMED_GAPS: usize = 16;

/// The gaps of each endpoint, and its latest incident of each other kind.
#[derive(Default)]
pub struct IncidentLog(Mutex<Vec<LoggedIncident>>);

struct LoggedIncident {
    endpoint: String,
    incident: Incident,
    at: Instant,
}

impl LoggedIncident {
    fn is_current(&self, now: Instant) -> bool {
        matches!(self.incident, Incident::Impaired(_)) || now.duration_since(self.at) < RECENT
    }
}

impl IncidentLog {
    pub fn add(&self, endpoint: &str, incident: Incident, at: Instant) {
        let is_replaced = |earlier: &Incident| match incident {
            Incident::Recovered => matches!(earlier, Incident::Impaired(_)),
            Incident::Accepting => matches!(earlier, Incident::Refusing(_)),
            Incident::InputGap(_) => *earlier == incident,
            _ => discriminant(earlier) == discriminant(&incident),
        };
        let mut log = self.0.lock();
        log.retain(|earlier| {
            earlier.is_current(at) && (earlier.endpoint != endpoint || !is_replaced(&earlier.incident))
        });
        if !matches!(incident, Incident::Recovered | Incident::Accepting) {
            log.push(LoggedIncident { endpoint: endpoint.into(), incident, at });
        }
    }

    /// Adds a gap that includes the earlier ones of its endpoint.
    pub fn add_total_gap(&self, endpoint: &str, text: String, at: Instant) {
        self.0
            .lock()
            .retain(|earlier| earlier.endpoint != endpoint || !matches!(earlier.incident, Incident::InputGap(_)));
        self.add(endpoint, Incident::InputGap(text), at);
    }

    /// Returns the incidents that last or are recent, each with its endpoint. The gaps of an endpoint are one incident.
    pub fn recent(&self, now: Instant) -> Vec<(String, Incident)> {
        let mut log = self.0.lock();
        log.retain(|of| of.is_current(now));
        let mut gaps: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut others = Vec::new();
        for LoggedIncident { endpoint, incident, .. } in log.iter() {
            match incident {
                Incident::InputGap(text) => gaps.entry(endpoint.as_str()).or_default().push(text.as_str()),
                _ => others.push((endpoint.clone(), incident.clone())),
            }
        }
        gaps.into_iter().map(|(endpoint, texts)| (endpoint.to_owned(), merge_gaps(&texts))).chain(others).collect()
    }
}

fn merge_gaps(texts: &[&str]) -> Incident {
    let unnamed = texts.len().saturating_sub(NAMED_GAPS);
    let mut text = texts[unnamed..].join("; ");
    if unnamed > 0 {
        text += &format!("; earlier gaps, which the log names: {unnamed}");
    }
    Incident::InputGap(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_expire_and_impairments_last_until_recovery() {
        let log = IncidentLog::default();
        let start = Instant::now();
        let gap = |text: &str| Incident::InputGap(text.into());
        let impaired = Incident::Impaired("no registry".into());
        for incident in [gap("first"), gap("second"), gap("second"), impaired.clone()] {
            log.add("a", incident, start);
        }
        log.add("b", Incident::Recovered, start);
        assert_eq!(log.recent(start), [("a".into(), gap("first; second")), ("a".into(), impaired.clone())]);
        assert_eq!(log.recent(start + RECENT), [("a".into(), impaired)]);
        log.add("a", Incident::Recovered, start);
        assert_eq!(log.recent(start), []);
    }
}
