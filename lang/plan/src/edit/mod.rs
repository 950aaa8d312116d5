//! What an edit does to source positions, pending outputs, active alarms and histories. Pure.
//!
//! Previews, `--keep-state` and the pipeline that resumes all use this module, so that they agree. Operators are matched
//! by their [identities](crate::identity).

mod endpoint;

pub use endpoint::{Endpoint, EndpointRole, servers};

use std::collections::{BTreeMap, BTreeSet};

/// The name of `.alert` sinks, which have no connector.
pub const ALERT: &str = "alert";
pub const START_AFRESH: &str =
    "to read it, start without state: `rarog run --forget`, or on a cluster `rarog delete` and `rarog apply`";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImpactKind {
    LostInput,
    /// The input is lost unless both addresses lead to one server.
    OtherServer,
    RereadInput,
    DroppedOutputs,
    DroppedAlarms,
    RemovedInput,
    NewInput,
    RepeatedOutputs,
    UnreadHistory,
}

impl ImpactKind {
    /// Returns whether `--keep-state` refuses it.
    pub fn is_loss(self) -> bool {
        !matches!(
            self,
            ImpactKind::RemovedInput | ImpactKind::NewInput | ImpactKind::RepeatedOutputs | ImpactKind::UnreadHistory
        )
    }

    pub fn name(self) -> &'static str {
        match self {
            ImpactKind::LostInput | ImpactKind::OtherServer => "lost_input",
            ImpactKind::RereadInput => "reread_input",
            ImpactKind::DroppedOutputs => "dropped_outputs",
            ImpactKind::DroppedAlarms => "dropped_alarms",
            ImpactKind::RemovedInput => "removed_input",
            ImpactKind::NewInput => "new_input",
            ImpactKind::RepeatedOutputs => "repeated_outputs",
            ImpactKind::UnreadHistory => "unread_history",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Impact {
    pub kind: ImpactKind,
    pub detail: String,
}

/// What an edit does to the stateful operators.
#[derive(Clone, Debug, Default)]
pub struct OperatorOutcome {
    pub keeps_any: bool,
    /// The streams with operators that start without state.
    cold: BTreeSet<String>,
    /// The streams whose `.alarm` loses its state.
    dropped_alarms: BTreeSet<String>,
}

impl OperatorOutcome {
    /// `notes` say how its state differs from what the new operator would have collected.
    pub fn add_kept(&mut self, stream: &str, notes: &[String]) {
        self.keeps_any = true;
        if !notes.is_empty() {
            self.cold.insert(stream.into());
        }
    }

    /// `does` is its [description](crate::describe::operator), which is all that checkpoints have of its kind.
    pub fn add_new(&mut self, stream: &str, does: &str) {
        if !does.ends_with("in order of time") {
            self.cold.insert(stream.into());
        }
    }
    pub fn add_lost(&mut self, stream: &str, does: &str) {
        if does.contains(".alarm(") {
            self.dropped_alarms.insert(stream.into());
        }
    }
}

/// Who has the positions of the old version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionKeeper {
    Checkpoint,
    /// Only the sessions and consumer groups.
    Servers,
    /// The new endpoints are those of other pipelines.
    Nobody,
}

/// Two versions of a pipeline.
pub struct Edit<'e> {
    old: &'e [Endpoint],
    new: &'e [Endpoint],
    keeper: PositionKeeper,
    renamed: BTreeMap<&'e str, &'e str>,
}

/// Pairs the connectors that only `old` uses with those that only `new` uses, by the first of `rules` that applies.
fn pair<'e>(
    old: &'e [Endpoint],
    new: &'e [Endpoint],
    is_relevant: fn(&Endpoint) -> bool,
    rules: [fn(&Endpoint, &Endpoint) -> bool; 2],
) -> BTreeMap<&'e str, &'e str> {
    let only = |own: &'e [Endpoint], others: &[Endpoint]| {
        let names: BTreeSet<&str> = others.iter().filter(|end| is_relevant(end)).map(|end| &*end.connector).collect();
        let mut own: Vec<_> = own.iter().filter(|end| is_relevant(end) && !names.contains(&*end.connector)).collect();
        own.sort_by_key(|end| &end.connector);
        own
    };
    let gone = only(old, new);
    let mut added = only(new, old);
    let mut pairs = BTreeMap::new();
    for rule in rules {
        for before in &gone {
            if !pairs.contains_key(&*before.connector)
                && let Some(after) = added.iter().copied().find(|after| rule(before, after))
            {
                pairs.insert(&*before.connector, &*after.connector);
                added.retain(|other| other.connector != after.connector);
            }
        }
    }
    pairs
}

/// Returns the new name of each connector that reads the same data from the same server under another name.
pub fn renamed_sources<'e>(old: &'e [Endpoint], new: &'e [Endpoint]) -> BTreeMap<&'e str, &'e str> {
    let is_same = |old: &Endpoint, new: &Endpoint| old.shares_server(new) && old.selection == new.selection;
    let overlaps = |old: &Endpoint, new: &Endpoint| old.shares_server(new) && old.overlaps(new);
    pair(old, new, |end| end.role != EndpointRole::Output, [is_same, overlaps])
}

impl<'e> Edit<'e> {
    pub fn new(old: &'e [Endpoint], new: &'e [Endpoint], keeper: PositionKeeper) -> Edit<'e> {
        Edit { old, new, keeper, renamed: renamed_sources(old, new) }
    }

    /// Returns the name that a source's connector has after the edit.
    pub fn source_name(&self, connector: &'e str) -> &'e str {
        self.renamed.get(connector).copied().unwrap_or(connector)
    }

    /// Returns the connector that delivers the pending outputs of one in the old version.
    pub fn sink_name(&self, connector: &'e str) -> &'e str {
        let same_stream = |old: &Endpoint, new: &Endpoint| old.kind == new.kind && old.subject == new.subject;
        let pairs =
            pair(self.old, self.new, |end| end.role == EndpointRole::Output, [same_stream, Endpoint::shares_server]);
        pairs.get(connector).copied().unwrap_or(connector)
    }

    /// Returns whether `new` continues at the position of `old`, for the data that both select.
    pub fn follows(&self, old: &Endpoint, new: &Endpoint) -> bool {
        let is_same_connector = self.source_name(&old.connector) == new.connector;
        match self.keeper {
            _ if old.role != new.role => false,
            PositionKeeper::Nobody => false,
            _ if old.role == EndpointRole::History => is_same_connector,
            _ if !old.overlaps(new) => false,
            _ if self.needs_session(old) => is_same_connector && old.session == new.session,
            PositionKeeper::Checkpoint => is_same_connector || old.kind == "file",
            PositionKeeper::Servers => false,
        }
    }

    fn needs_session(&self, source: &Endpoint) -> bool {
        source.kind == "mqtt" || source.has_session() && self.keeper == PositionKeeper::Servers
    }

    /// `pending` has the undelivered outputs by connector, and `alarms` the number of listed alarms, if they are known.
    pub fn impacts(
        &self,
        operators: &OperatorOutcome,
        pending: Option<&BTreeMap<String, u64>>,
        alarms: Option<u64>,
    ) -> Vec<Impact> {
        let mut impacts = BTreeSet::new();
        let mut add = |kind, detail| _ = impacts.insert(Impact { kind, detail });
        self.inputs(&mut add);
        if self.keeper != PositionKeeper::Nobody {
            self.histories(operators, &mut add);
        }
        let waiting: BTreeMap<&String, String> = match pending {
            Some(counts) => {
                counts.iter().filter(|(_, count)| **count > 0).map(|(name, count)| (name, count.to_string())).collect()
            }
            None => self
                .old
                .iter()
                .filter(|end| end.role == EndpointRole::Output)
                .map(|end| (&end.connector, "any".into()))
                .collect(),
        };
        for (connector, count) in waiting.iter().filter(|(connector, _)| !self.delivers(connector)) {
            let fate = if self.keeper == PositionKeeper::Nobody { "are discarded" } else { "become dead letters" };
            add(ImpactKind::DroppedOutputs, format!("{count} undelivered outputs to connector {connector} {fate}"));
        }
        if alarms != Some(0) {
            let count = alarms.map(|count| format!(" (the pipeline has {count})")).unwrap_or_default();
            for stream in &operators.dropped_alarms {
                let detail =
                    format!("the active and shelved alarms of {stream} are dropped{count}, and no \"cleared\" is sent");
                add(ImpactKind::DroppedAlarms, detail);
            }
        }
        impacts.into_iter().collect()
    }

    /// Describes a restart while a sink holds up checkpoints and acknowledgements.
    pub fn rewind(&self, has_injected_events: bool) -> Impact {
        let (kind, effect) = if self.keeper == PositionKeeper::Nobody {
            (ImpactKind::DroppedOutputs, "its undelivered outputs are discarded")
        } else if has_injected_events {
            (ImpactKind::LostInput, "the events that were injected or replayed since then are lost")
        } else {
            (
                ImpactKind::RepeatedOutputs,
                "the pipeline resumes from before that: other sinks get their outputs again, and input that is not redelivered is lost",
            )
        };
        Impact { kind, detail: format!("a sink is down, and {effect}") }
    }

    fn delivers(&self, connector: &str) -> bool {
        let writes_to = |end: &Endpoint, name: &str| end.role == EndpointRole::Output && end.connector == name;
        let successor = self.sink_name(connector);
        let is_continued = |old: &Endpoint| self.new.iter().any(|new| writes_to(new, successor) && old.overlaps(new));
        self.keeper != PositionKeeper::Nobody
            && self.new.iter().any(|new| writes_to(new, successor))
            && self.old.iter().filter(|old| writes_to(old, connector)).all(is_continued)
    }

    /// Returns the sources of one version that the other does not continue unchanged.
    fn edited(&self, own: &'e [Endpoint], others: &[Endpoint]) -> Vec<&'e Endpoint> {
        let others: BTreeSet<&Endpoint> = others.iter().collect();
        own.iter().filter(|end| end.has_position() && !(others.contains(end) && self.follows(end, end))).collect()
    }

    fn inputs(&self, add: &mut impl FnMut(ImpactKind, String)) {
        let edited = self.edited(self.new, self.old);
        let is_fresh = |new: &&Endpoint| !self.old.iter().any(|old| self.follows(old, new));
        let fresh: Vec<&Endpoint> = edited.iter().copied().filter(is_fresh).collect();
        for old in self.edited(self.old, self.new) {
            let replaces = |new: &&&Endpoint| old.subject == new.subject || old.overlaps(new);
            let is_same_data = |new: &Endpoint| old.overlaps(new) || old.kind == "postgres" && new.kind == old.kind;
            let (kind, detail) = match (self.new.iter().find(|new| self.follows(old, new)), fresh.iter().find(replaces))
            {
                (Some(new), _) if self.needs_session(old) && !old.shares_server(new) => (
                    ImpactKind::OtherServer,
                    format!("the input that waits in {old} is lost, unless its new address leads to the same server"),
                ),
                (Some(_), _) if self.new.iter().any(|new| self.follows(old, new) && new.covers(old)) => continue,
                (Some(_), _) => {
                    (ImpactKind::RemovedInput, format!("a part of {old} is no longer read, nor is its backlog"))
                }
                (None, Some(new)) if is_same_data(new) && new.start != "latest" => {
                    (ImpactKind::RereadInput, format!("{new} is read again, because the position cannot follow"))
                }
                (None, Some(new)) => (
                    ImpactKind::LostInput,
                    format!("the input that waits in {old} is lost, because its position cannot follow to {new}"),
                ),
                (None, None) => (ImpactKind::RemovedInput, format!("{old} is no longer read, nor is its backlog")),
            };
            add(kind, detail);
        }
        if self.keeper == PositionKeeper::Nobody {
            return;
        }
        for new in edited {
            let mut before = self.old.iter().filter(|old| self.follows(old, new)).peekable();
            let start = &new.start;
            if new.types_by_topic && before.peek().is_some() && before.clone().all(|old| !old.types_by_topic) {
                let detail = format!(
                    "in {new}, messages without a type are no longer read as {}, but typed by their topic; to keep reading them, name the wildcard, as in {{device}}",
                    new.subject
                );
                add(ImpactKind::LostInput, detail);
            }
            if before.peek().is_none() {
                add(ImpactKind::NewInput, format!("{new} has no position, and starts at \"{start}\""));
            } else if before.all(|old| !old.covers(new)) {
                add(
                    ImpactKind::NewInput,
                    format!("{new} keeps its position; newly matched input starts at \"{start}\""),
                );
            }
        }
    }

    fn histories(&self, operators: &OperatorOutcome, add: &mut impl FnMut(ImpactKind, String)) {
        for history in self.new.iter().filter(|new| new.role == EndpointRole::History) {
            let name = &history.connector;
            let before = self.old.iter().find(|old| self.follows(old, history));
            if let Some(before) = before {
                if before.selection != history.selection {
                    add(ImpactKind::UnreadHistory, format!("history {name} has changed, and is not read again"));
                }
                for stream in &operators.cold {
                    add(
                        ImpactKind::UnreadHistory,
                        format!("history {name} is not read again, so the changes to {stream} start cold"),
                    );
                }
            } else if operators.keeps_any {
                let detail = format!("history {name} is not read, because the pipeline has state; {START_AFRESH}");
                add(ImpactKind::UnreadHistory, detail);
            } else {
                let rewinds =
                    |old: &&Endpoint| old.has_position() && old.subject == history.subject && old.kind != "mqtt";
                for live in self.old.iter().filter(rewinds) {
                    add(ImpactKind::RereadInput, format!("{live} is read again from the end of history {name}"));
                }
            }
        }
    }
}
