//! Identifiers of workers, groups, pipelines and coordinators.
//!
//! The names that brokers see are derived in [`crate::names`]. Invariant: a [`PipelineKey`] is never reused, so the
//! holder of a removed key cannot be mistaken for its successor.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
pub use uuid::Uuid;

/// A coordinator's 1-based position in the peer list.
pub type CoordinatorId = u64;

/// Generation of a placement.
pub type EpochNumber = u64;

/// A worker name, in natural sort order: `worker-2` comes before `worker-10`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WorkerId(Arc<str>);

impl WorkerId {
    pub fn new(name: &str) -> WorkerId {
        WorkerId(name.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

impl PartialOrd for WorkerId {
    fn partial_cmp(&self, other: &WorkerId) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for WorkerId {
    fn cmp(&self, other: &WorkerId) -> Ordering {
        natural(&self.0, &other.0).then_with(|| self.0.cmp(&other.0))
    }
}

/// Identifies a replica by group, pipeline name and incarnation. In JSON, where it is also a map key, it is its
/// [`fmt::Display`] string.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PipelineKey {
    pub group: Uuid,
    /// Its bare name within the group.
    pub name: Arc<str>,
    /// The pipeline's identity at brokers, counted from 1. It changes when the broker sessions no longer apply, such as
    /// after a change of the replica count or discarded state. The old incarnation runs until the new one has
    /// subscribed.
    pub incarnation: u64,
    /// Counted from 0. An unreplicated pipeline has only replica 0.
    pub replica: u16,
    /// Set if the key names the part that a member stores of the pipeline's checkpoints.
    pub member: Option<u16>,
}

/// Parts have the [numbers](PipelineKey::number) from here on. A pipeline with several members has a single replica.
const FIRST_PART: u16 = 1000;

impl PipelineKey {
    /// A replica of the first incarnation.
    pub fn new(group: Uuid, name: &str, replica: u16) -> PipelineKey {
        PipelineKey { group, name: name.into(), incarnation: 1, replica, member: None }
    }

    /// The inverse of [`PipelineKey::number`].
    pub fn numbered(group: Uuid, name: Arc<str>, incarnation: u64, number: u16) -> PipelineKey {
        let member = number.checked_sub(FIRST_PART);
        PipelineKey { group, name, incarnation, replica: if member.is_some() { 0 } else { number }, member }
    }

    /// Returns what identifies the replica or the part in stored names.
    pub fn number(&self) -> u16 {
        self.member.map_or(self.replica, |member| FIRST_PART + member)
    }

    /// Returns the key under which a member of this pipeline stores its part of checkpoints.
    pub fn part(&self, member: u16) -> PipelineKey {
        PipelineKey { replica: 0, member: Some(member), ..self.clone() }
    }

    pub fn is_part(&self) -> bool {
        self.member.is_some()
    }

    /// Returns the pipeline of a [part](Self::part), and otherwise this key.
    pub fn whole(&self) -> PipelineKey {
        PipelineKey { member: None, ..self.clone() }
    }
}

impl fmt::Display for PipelineKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}#{}", self.group, self.name, self.incarnation, self.number())
    }
}

/// An error parsing a pipeline key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not a pipeline key: expected group-uuid/name@incarnation#replica")]
pub struct NoPipelineKey(String);

impl FromStr for PipelineKey {
    type Err = NoPipelineKey;

    fn from_str(text: &str) -> Result<PipelineKey, NoPipelineKey> {
        let parse = || {
            let (group, rest) = text.split_once('/')?;
            let (rest, number) = rest.rsplit_once('#')?;
            let (name, incarnation) = rest.rsplit_once('@')?;
            Some(PipelineKey::numbered(
                group.parse().ok()?,
                name.into(),
                incarnation.parse().ok()?,
                number.parse().ok()?,
            ))
        };
        parse().ok_or_else(|| NoPipelineKey(text.into()))
    }
}

impl Serialize for PipelineKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (self.group, &self.name, self.incarnation, self.number()).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for PipelineKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PipelineKey, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer)?.parse().map_err(de::Error::custom);
        }
        let (group, name, incarnation, number) = Deserialize::deserialize(deserializer)?;
        Ok(PipelineKey::numbered(group, name, incarnation, number))
    }
}

/// Compares strings in natural order: runs of digits by value, and everything else by character.
pub fn natural(a: &str, b: &str) -> Ordering {
    let mut a = a;
    let mut b = b;
    loop {
        match (a.chars().next(), b.chars().next()) {
            (None, None) => return Ordering::Equal,
            (None, Some(_)) => return Ordering::Less,
            (Some(_), None) => return Ordering::Greater,
            (Some(x), Some(y)) if x.is_ascii_digit() && y.is_ascii_digit() => {
                let (number_a, rest_a) = digits(a);
                let (number_b, rest_b) = digits(b);
                let order = number_a.len().cmp(&number_b.len()).then_with(|| number_a.cmp(number_b));
                if order != Ordering::Equal {
                    return order;
                }
                (a, b) = (rest_a, rest_b);
            }
            (Some(x), Some(y)) => {
                if x != y {
                    return x.cmp(&y);
                }
                (a, b) = (&a[x.len_utf8()..], &b[y.len_utf8()..]);
            }
        }
    }
}

/// The leading number without its leading zeros, and what follows it.
fn digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    (text[..end].trim_start_matches('0'), &text[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipeline_key_serializes_as_string() {
        let key = PipelineKey { incarnation: 3, ..PipelineKey::new(Uuid::from_u128(7), "a.b-c_d", 2) };
        let json = serde_json::to_string(&key).expect("a text can be written");
        assert_eq!(json, "\"00000000-0000-0000-0000-000000000007/a.b-c_d@3#2\"");
        assert_eq!(serde_json::from_str::<PipelineKey>(&json).expect("was just written"), key);
        for wrong in ["", "x/a@1#0", "00000000-0000-0000-0000-000000000007/a#0"] {
            assert_eq!(wrong.parse::<PipelineKey>(), Err(NoPipelineKey(wrong.into())));
        }
    }

    #[test]
    fn workers_are_in_natural_order() {
        let mut names =
            ["worker-10", "worker-2", "a", "worker-1", "worker-02", "worker", "worker-2b"].map(WorkerId::new);
        names.sort();
        let names: Vec<&str> = names.iter().map(WorkerId::as_str).collect();
        assert_eq!(names, ["a", "worker", "worker-1", "worker-02", "worker-2", "worker-2b", "worker-10"]);
    }
}
