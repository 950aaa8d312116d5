//! Assigns the `.from` of a connector to broker sessions: all to one, or each input unit to a numbered one.
//!
//! Invariant: a filter stays in the session that has it, because messages may be waiting there. A pipeline thus changes
//! between one session and several only as a new incarnation, which takes over at a marker.

use super::topic;
use crate::client_id::ConnectionEnd;
use crate::client_identity::ClientIdentity;
use crate::connector::Warnings;
use crate::input_units::input_units;
use crate::settings::ConnectorSettings;
use std::collections::{BTreeMap, BTreeSet};

/// A cluster records no more sessions of a pipeline.
const MAX_SESSIONS: usize = 1024;

/// A `.from`, with its filter and the prefix of its client id.
pub(super) struct SessionUse<'s> {
    pub settings: &'s ConnectorSettings,
    pub filter: String,
    pub prefix: String,
}

/// Returns the client id of each `.from`.
pub(super) fn client_ids(uses: &[SessionUse<'_>], client: &ClientIdentity, warnings: &mut Warnings) -> Vec<String> {
    let whole = |of: &SessionUse| (client.client_id)(&of.prefix, &of.settings.connector, ConnectionEnd::Source);
    let mut ids: Vec<String> = uses.iter().map(whole).collect();
    let mut by_id: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    ids.iter().enumerate().for_each(|(index, id)| by_id.entry(id.clone()).or_default().push(index));
    let may_be_split = client.splits_input || !client.subscribed.is_empty();
    for (_, indices) in by_id.into_iter().filter(|(id, _)| may_be_split && !client.subscribed.contains_key(id)) {
        let of_connector: Vec<&SessionUse> = indices.iter().map(|index| &uses[*index]).collect();
        indices.iter().zip(split(&of_connector, client, warnings)).for_each(|(index, id)| ids[*index] = id);
    }
    ids
}

/// Returns the client ids for the `.from` of one connector, or none if they share a session.
fn split(uses: &[&SessionUse<'_>], client: &ClientIdentity, warnings: &mut Warnings) -> Vec<String> {
    let SessionUse { settings, prefix, .. } = uses[0];
    let id = |number| (client.client_id)(prefix, &format!("{} {number}", settings.connector), ConnectionEnd::Source);
    let (existing, mut free): (Vec<String>, Vec<String>) =
        (0..MAX_SESSIONS).map(id).partition(|id| client.subscribed.contains_key(id));
    let filters: Vec<_> = uses.iter().map(|of| (of.settings, &*of.filter)).collect();
    let units = input_units(&filters, topic::overlap);
    let distinct: BTreeSet<usize> = units.iter().copied().collect();
    if existing.is_empty() && (!client.splits_input || distinct.len() == 1 || distinct.len() > MAX_SESSIONS / 2) {
        return Vec::new();
    }
    let session_with =
        |is_it: &dyn Fn(&String) -> bool| existing.iter().find(|id| client.subscribed[*id].iter().any(is_it));
    let known = |of: &&SessionUse| {
        session_with(&|filter| *filter == of.filter)
            .or_else(|| session_with(&|filter| topic::overlap(filter, &of.filter)))
    };
    let mut ids: Vec<Option<String>> = uses.iter().map(|of| known(of).cloned()).collect();
    free.reverse();
    for unit in distinct {
        let members = || (0..uses.len()).filter(|index| units[*index] == unit);
        let mut sessions: BTreeSet<String> = members().filter_map(|index| ids[index].clone()).collect();
        if sessions.len() > 1 {
            warnings.add(settings.warning(format_args!(
                "topic {} and a related one stay in separate sessions, so the order between their messages is not kept; \
                 rescale the pipeline to one worker and back to join them",
                uses[unit].filter
            )));
        }
        let session = sessions.pop_first().or_else(|| free.pop()).unwrap_or_else(|| id(0));
        members().for_each(|index| _ = ids[index].get_or_insert_with(|| session.clone()));
    }
    ids.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connector::ConnectorKind;
    use crate::mqtt::kind::MqttKind;
    use crate::settings::{ORDERED_WITH, SettingValue};

    /// Returns the sessions of these filters by number, and `-` for the only one. Filters with a `!` stay in order.
    fn sessions(filters: &str, splits_input: bool, subscribed: &[(&str, &str)]) -> (String, Vec<String>) {
        let settings = |filter: &str| ConnectorSettings {
            connector: "b".into(),
            of_use: filter.contains('!').then(|| (ORDERED_WITH.into(), SettingValue::Integer(1))).into_iter().collect(),
            of_connector: Default::default(),
            declaration: MqttKind.declaration(),
        };
        let settings: Vec<_> = filters.split(' ').map(|filter| (settings(filter), filter.replace('!', ""))).collect();
        let uses = settings.iter().map(|(settings, filter)| SessionUse {
            settings,
            filter: filter.clone(),
            prefix: String::new(),
        });
        let client = ClientIdentity {
            client_id: Box::new(|_, connector, _| connector.strip_prefix("b ").unwrap_or("-").into()),
            subscribed: subscribed.iter().map(|(id, filter)| (id.to_string(), vec![filter.to_string()])).collect(),
            splits_input,
            ..ClientIdentity::of_run("p")
        };
        let mut warnings = Warnings::default();
        (client_ids(&uses.collect::<Vec<_>>(), &client, &mut warnings).concat(), warnings.into_vec())
    }

    #[test]
    fn unrelated_filters_get_separate_sessions() {
        assert_eq!(sessions("a b c", false, &[]).0, "---");
        assert_eq!(sessions("a b a", true, &[]).0, "010");
        assert_eq!(sessions("a/1 b/1 c +/1", true, &[]).0, "0010");
        assert_eq!(sessions("rows! a b!", true, &[]).0, "010");
        assert_eq!(sessions("a/1 a/#", true, &[]).0, "--");
    }

    #[test]
    fn filters_stay_in_their_sessions() {
        assert_eq!(sessions("a b", true, &[("-", "a")]).0, "--");
        assert_eq!(sessions("new b/+ a", false, &[("0", "a"), ("2", "b/1")]), ("120".into(), vec![]));
        let (ids, warnings) = sessions("a b #", true, &[("0", "a"), ("1", "b")]);
        assert!(ids == "010" && warnings[0].contains("separate sessions"), "{ids} {warnings:?}");
    }
}
