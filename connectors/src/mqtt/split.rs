//! Assigns the `.from` of a connector to broker sessions: all to one, or each input unit to its own.
//!
//! Messages may be waiting in the sessions that exist. If these do not fit the units, some retire in a
//! [handover](super::handover). Invariant: of the sessions that overlap a unit, only the newest gains filters.

use super::handover::{GENERATION_TOPICS, is_marker};
use super::topic;
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::input_units::input_units;
use crate::settings::ConnectorSettings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of sessions that a cluster records per pipeline.
const MAX_SESSIONS: usize = 1024;

/// A `.from`, with its filter and the prefix of its client id.
pub(super) struct SessionUse<'s> {
    pub settings: &'s ConnectorSettings,
    pub filter: String,
    pub prefix: String,
    /// `session:`
    pub client_id: Option<String>,
}

/// A session of an earlier run.
pub(super) struct KnownSession {
    pub client_id: String,
    pub filters: Vec<String>,
    /// Higher than that of the sessions that it was created to replace.
    pub generation: u64,
}

/// The sessions of one connector.
pub(super) struct SessionPlan {
    /// The client id of each of its `.from`, by index.
    pub targets: BTreeMap<usize, String>,
    /// Oldest first.
    pub known: Vec<KnownSession>,
    /// The client ids that its sessions can have.
    pub client_ids: Arc<[String]>,
}

impl KnownSession {
    fn of(client: &ClientIdentity, client_id: &str) -> Option<KnownSession> {
        let recorded = client.subscribed.get(client_id)?;
        let generations = recorded.iter().filter_map(|filter| filter.strip_prefix(GENERATION_TOPICS)?.parse().ok());
        Some(KnownSession {
            client_id: client_id.to_owned(),
            filters: recorded.iter().filter(|filter| !is_marker(filter)).cloned().collect(),
            generation: generations.max().unwrap_or(0),
        })
    }

    pub fn overlaps(&self, filter: &str) -> bool {
        self.filters.iter().any(|own| topic::overlap(own, filter))
    }
}

impl SessionPlan {
    pub fn is_target(&self, client_id: &str) -> bool {
        self.targets.values().any(|target| target == client_id)
    }

    pub fn generation(&self, client_id: &str) -> u64 {
        match self.known.iter().find(|known| known.client_id == client_id) {
            Some(known) => known.generation,
            None => self.known.last().map_or(0, |newest| newest.generation + 1),
        }
    }
}

pub(super) fn plan_sessions(uses: &[SessionUse<'_>], client: &ClientIdentity) -> Vec<SessionPlan> {
    let mut by_id: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, of) in uses.iter().enumerate() {
        let derived =
            || (client.client_id)(&of.prefix, client.session_name(&of.settings.connector), ConnectionEnd::Source);
        let client_id = of.client_id.clone().unwrap_or_else(derived);
        by_id.entry(client_id).or_default().push(index);
    }
    // Replicas that are being replaced run with the settings of their successors.
    let splits = client.splits_input && client.share_group.is_none();
    let may_be_split = splits || client.subscribed.keys().any(|id| !by_id.contains_key(id));
    let plan = |(whole, indices): (String, Vec<usize>)| {
        let own: Vec<&SessionUse> = indices.iter().map(|index| &uses[*index]).collect();
        let numbered = (0..if may_be_split { MAX_SESSIONS } else { 0 }).map(|number| {
            let name = format!("{} {number}", client.session_name(&own[0].settings.connector));
            (client.client_id)(&own[0].prefix, &name, ConnectionEnd::Source)
        });
        let client_ids: Arc<[String]> = [whole].into_iter().chain(numbered).collect();
        let mut known: Vec<KnownSession> = client_ids.iter().filter_map(|id| KnownSession::of(client, id)).collect();
        known.sort_by_key(|session| session.generation);
        let targets = targets(&own, &known, &client_ids, splits);
        SessionPlan { targets: indices.into_iter().zip(targets).collect(), known, client_ids }
    };
    by_id.into_iter().map(plan).collect()
}

/// Returns the client id for each `.from` of one connector.
fn targets(uses: &[&SessionUse<'_>], known: &[KnownSession], client_ids: &[String], splits: bool) -> Vec<String> {
    let newest = known.last().map_or(&client_ids[0], |session| &session.client_id);
    if known.iter().flat_map(|session| &session.filters).any(|filter| filter.starts_with(topic::SHARED)) {
        // Two sessions with a shared subscription get different messages, so one cannot take over from the other.
        let present = |of: &&SessionUse| known.iter().find(|session| session.overlaps(&of.filter));
        return uses.iter().map(|of| present(of).map_or(newest, |session| &session.client_id).clone()).collect();
    }
    let filters: Vec<_> = uses.iter().map(|of| (of.settings, &*of.filter)).collect();
    let units = if splits { input_units(&filters, topic::overlap) } else { Vec::new() };
    let distinct: BTreeSet<usize> = units.iter().copied().collect();
    if distinct.len() <= 1 || distinct.len() > MAX_SESSIONS / 2 || distinct.len() + known.len() > MAX_SESSIONS {
        return vec![newest.clone(); uses.len()];
    }
    let units_of = |session: &KnownSession| {
        uses.iter().zip(&units).filter(|(of, _)| session.overlaps(&of.filter)).map(|(_, unit)| *unit).collect()
    };
    let known_units: Vec<BTreeSet<usize>> = known.iter().map(units_of).collect();
    // The ids before the newest may belong to sessions that are still being removed.
    let (before, after) = client_ids[1..].split_at(client_ids.iter().position(|id| id == newest).unwrap_or(0));
    let mut free = after.iter().chain(before).filter(|id| known.iter().all(|session| session.client_id != **id));
    let mut of_units = BTreeMap::new();
    for unit in distinct {
        let target = match known.iter().zip(&known_units).rfind(|(_, units)| units.contains(&unit)) {
            Some((session, units)) if units.len() == 1 => &session.client_id,
            _ => free.next().expect("there are enough ids for all units and known sessions"),
        };
        of_units.insert(unit, target);
    }
    units.iter().map(|unit| of_units[unit].clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connector::ConnectorKind;
    use crate::mqtt::kind::MqttKind;
    use crate::settings::{ORDERED_WITH, SettingValue};

    /// Returns the sessions of these filters by number, and `-` for the unnumbered one. Filters with a `!` stay in order.
    fn sessions(filters: &str, splits_input: bool, subscribed: &[(&str, &str)]) -> String {
        let settings = |filter: &str| ConnectorSettings {
            connector: "b".into(),
            of_use: filter.contains('!').then(|| (ORDERED_WITH.into(), SettingValue::Integer(1))).into_iter().collect(),
            of_connector: Default::default(),
            declaration: MqttKind.declaration(),
        };
        let settings: Vec<_> = filters.split(' ').map(|filter| (settings(filter), filter.replace('!', ""))).collect();
        let uses = settings.iter().map(|(settings, filter)| SessionUse {
            client_id: None,
            settings,
            filter: filter.clone(),
            prefix: String::new(),
        });
        let list = |filters: &str| filters.split(' ').map(String::from).collect();
        let client = ClientIdentity {
            client_id: Box::new(|_, connector, _| connector.strip_prefix("b ").unwrap_or("-").into()),
            subscribed: subscribed.iter().map(|(id, filters)| (id.to_string(), list(filters))).collect(),
            splits_input,
            ..ClientIdentity::of_run("p")
        };
        plan_sessions(&uses.collect::<Vec<_>>(), &client).remove(0).targets.into_values().collect()
    }

    #[test]
    fn unrelated_filters_get_separate_sessions() {
        assert_eq!(sessions("a b c", false, &[]), "---");
        assert_eq!(sessions("a b a", true, &[]), "010");
        assert_eq!(sessions("a/1 b/1 c +/1", true, &[]), "0010");
        assert_eq!(sessions("rows! a b!", true, &[]), "010");
        assert_eq!(sessions("a/1 a/#", true, &[]), "--");
    }

    #[test]
    fn reuses_compatible_sessions() {
        assert_eq!(sessions("a b", true, &[("-", "a")]), "-0");
        assert_eq!(sessions("new b/+ a", true, &[("0", "a"), ("2", "b/1")]), "320");
        assert_eq!(sessions("$share/g/a b", true, &[("-", "$share/g/a b")]), "--");
    }

    #[test]
    fn newest_session_takes_over() {
        let split = [("0", "a"), ("1", "b"), ("2", "c")];
        assert_eq!(sessions("a! b! c", true, &split), "112");
        assert_eq!(sessions("a b c", false, &split), "222");
        assert_eq!(sessions("a b", true, &[("1023", "a b")]), "01");
        let splitting = [("1023", "a b"), ("0", "a rarog/marker/generation/1"), ("1", "b rarog/marker/generation/1")];
        assert_eq!(sessions("a b", true, &splitting), "01");
        assert_eq!(sessions("#", true, &splitting), "1");
    }
}
