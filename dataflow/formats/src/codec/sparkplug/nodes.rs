//! Per-node state: metric definitions from birth messages, and sequence numbers.
//!
//! Invariant: the state holds at most [`STATE_LIMIT_BYTES`].

use super::wire::{Metric, MetricValue, invalid};
use crate::codec::Rejection;
use crate::reason::Reason;
use prost::Message;
use rarog_columns::json::token::JSON_DEPTH;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The approximate memory that the definitions of all nodes may take.
const STATE_LIMIT_BYTES: usize = 64 << 20;
/// The overhead of a map entry, excluding its string.
const ENTRY_BYTES: usize = 64;

/// Edge nodes by `group/node`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EdgeNodes {
    nodes: BTreeMap<String, EdgeNode>,
    bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EdgeNode {
    /// The sequence number of the last message.
    pub seq: Option<u8>,
    /// The `bdSeq` of the last NBIRTH. The NDEATH of the same session repeats it.
    pub bd_seq: Option<u64>,
    /// The latest payload timestamp of this session, in ms.
    pub time: u64,
    /// By device; the node's own metrics are under the empty name. They are shared with checkpoints.
    pub births: BTreeMap<String, Arc<Birth>>,
}

/// The metrics that a birth message defines.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Birth {
    pub aliases: BTreeMap<u64, String>,
    /// Data types by name, which data messages omit. Members of templates are named `metric/member`.
    pub types: BTreeMap<String, u32>,
    /// The names of template members, by the path of their template and their alias.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, BTreeMap<u64, String>>,
    bytes: usize,
}

fn too_large() -> Rejection {
    let detail = format!("the Sparkplug definitions exceed {} MiB; subscribe to fewer nodes", STATE_LIMIT_BYTES >> 20);
    Rejection { reason: Reason::TooLarge, detail }
}

impl Birth {
    pub fn of(metrics: &[Vec<u8>]) -> Result<Birth, Rejection> {
        let mut birth = Birth { bytes: ENTRY_BYTES, ..Birth::default() };
        for metric in metrics {
            let metric = Metric::decode(&**metric).map_err(invalid)?;
            if let Some(alias) = metric.alias.filter(|_| !metric.name.is_empty()) {
                birth.bytes += metric.name.len() + ENTRY_BYTES;
                birth.aliases.insert(alias, metric.name.clone());
            }
            birth.add_types("", metric, 0)?;
        }
        Ok(birth)
    }

    fn add_types(&mut self, prefix: &str, metric: Metric, depth: u32) -> Result<(), Rejection> {
        let name = format!("{prefix}{}", metric.name);
        self.bytes += name.len() + ENTRY_BYTES;
        if self.bytes > STATE_LIMIT_BYTES {
            return Err(too_large());
        }
        if let (Some(MetricValue::Template(template)), true) = (metric.value, depth < JSON_DEPTH) {
            let prefix = format!("{name}/");
            for member in template.metrics {
                let member = Metric::decode(member).map_err(invalid)?;
                if let Some(alias) = member.alias.filter(|_| !member.name.is_empty()) {
                    self.bytes += name.len() + member.name.len() + ENTRY_BYTES;
                    self.members.entry(name.clone()).or_default().insert(alias, member.name.clone());
                }
                self.add_types(&prefix, member, depth + 1)?;
            }
        }
        self.types.insert(name, metric.datatype);
        Ok(())
    }
}

impl EdgeNodes {
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn get(&self, id: &str) -> Option<&EdgeNode> {
        self.nodes.get(id)
    }

    /// Returns a node, which is added if it is new.
    pub fn node(&mut self, id: &str) -> Result<&mut EdgeNode, Rejection> {
        if !self.nodes.contains_key(id) {
            self.resize(0, id.len() + 2 * ENTRY_BYTES)?;
            self.nodes.insert(id.into(), EdgeNode::default());
        }
        Ok(self.nodes.get_mut(id).expect("inserted above"))
    }

    /// Replaces the definitions of a device. The birth of the node itself also invalidates those of its devices.
    pub fn define(&mut self, id: &str, device: &str, birth: Birth) -> Result<(), Rejection> {
        let births = &mut self.node(id)?.births;
        let replaced = match device {
            "" => std::mem::take(births),
            _ => births.remove_entry(device).into_iter().collect(),
        };
        self.resize(replaced.iter().map(|(name, birth)| name.len() + birth.bytes).sum(), device.len() + birth.bytes)?;
        self.node(id)?.births.insert(device.into(), Arc::new(birth));
        Ok(())
    }

    fn resize(&mut self, removed: usize, added: usize) -> Result<(), Rejection> {
        self.bytes = self.bytes.saturating_sub(removed);
        if self.bytes + added > STATE_LIMIT_BYTES {
            return Err(too_large());
        }
        self.bytes += added;
        Ok(())
    }
}
