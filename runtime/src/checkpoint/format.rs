//! The file format of a checkpoint.
//!
//! ```text
//! "rarogcp\n" │ length, CRC-32 of the manifest │ manifest (JSON) │ parts of states, one after the other
//!      8      │       4          4             │                 │ lengths and checksums: in the manifest
//! ```
//! If operators have spilled keys, the list of their runs comes last, and the file needs their segments.
//!
//! Invariant: a change to any byte is detected.

use crate::checkpoint::chain::{self, OpenedChain, SharedContent};
use crate::checkpoint::error::CheckpointFormatError;
use crate::checkpoint::log::{self, LogContent};
use crate::checkpoint::manifest::{FORMAT, Manifest, OperatorManifest, StatePart};
use crate::checkpoint::migrate;
use crate::output::delivery::sink_outputs::{self, SinkOutputs};
use bytes::Bytes;
pub use rarog_dataflow::manifest::parts;
use rarog_dataflow::state::snapshot::OperatorState;
use rarog_dataflow::state::spill::SpilledState;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::iter::once;

const MAGIC: &[u8; 8] = b"rarogcp\n";

#[derive(Clone, Debug, PartialEq)]
pub struct Checkpoint {
    pub manifest: Manifest,
    /// The state of each of [`Manifest::operators`].
    pub states: Vec<OperatorState>,
    /// The bytes of each of [`Manifest::attachments`].
    pub attachments: Vec<Vec<u8>>,
}

/// The manifest entry for an attachment.
pub fn attachment(bytes: &[u8]) -> StatePart {
    StatePart { bin: None, length: bytes.len() as u64, crc: crc32fast::hash(bytes) }
}

impl Checkpoint {
    /// Serializes the checkpoint.
    pub fn bytes(&self) -> Vec<u8> {
        let (mut bytes, tail) = self.frame();
        for (_, part) in self.states.iter().flat_map(OperatorState::parts) {
            bytes.extend_from_slice(part);
        }
        bytes.extend(tail);
        bytes
    }

    /// Like [`Checkpoint::bytes`], and frees each part once it is copied.
    pub fn into_bytes(self) -> Vec<u8> {
        let (mut bytes, tail) = self.frame();
        for state in self.states {
            for part in once(state.common).chain(state.bins.into_values()) {
                bytes.extend(part);
            }
        }
        bytes.extend(tail);
        bytes
    }

    /// Returns what precedes the states, with room for the rest, and what follows them.
    fn frame(&self) -> (Vec<u8>, Vec<u8>) {
        let mut tail = self.attachments.concat();
        let manifest = if self.states.iter().all(|state| state.spilled.is_empty()) {
            serde_json::to_vec(&self.manifest)
        } else {
            let runs: Vec<&SpilledState> = self.states.iter().map(|state| &state.spilled).collect();
            let runs = postcard::to_vec(&runs).expect("serializing to memory cannot fail");
            tail.extend_from_slice(&runs);
            serde_json::to_vec(&Manifest { runs: Some(attachment(&runs)), ..self.manifest.clone() })
        };
        let manifest = manifest.expect("a manifest has no maps with odd keys");
        let states: usize = self.states.iter().map(OperatorState::len).sum();
        let mut bytes = Vec::with_capacity(MAGIC.len() + 8 + manifest.len() + states + tail.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&(manifest.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&crc32fast::hash(&manifest).to_le_bytes());
        bytes.extend_from_slice(&manifest);
        (bytes, tail)
    }

    /// Makes the operators that restore it begin a new chain.
    pub(super) fn leave_chain(&mut self) {
        for state in &mut self.states {
            state.since = None;
        }
    }

    /// Removes and returns the undelivered outputs.
    pub fn take_outputs(&mut self) -> Result<Vec<SinkOutputs>, CheckpointFormatError> {
        let sinks = std::mem::take(&mut self.manifest.sinks);
        let first = self.attachments.len().checked_sub(sinks.len()).ok_or(CheckpointFormatError::MissingOutputs)?;
        self.manifest.attachments.truncate(first);
        let outputs = |(sink, bytes): (_, Vec<u8>)| Some(SinkOutputs { sink, outputs: sink_outputs::read(&bytes)? });
        let outputs: Option<Vec<SinkOutputs>> =
            sinks.into_iter().zip(self.attachments.split_off(first)).map(outputs).collect();
        outputs.ok_or(CheckpointFormatError::DamagedOutputs)
    }

    /// Adds outputs for a later run to deliver. The checkpoint must not have any yet.
    pub fn add_outputs(&mut self, outputs: Vec<SinkOutputs>) {
        for SinkOutputs { sink, outputs } in outputs {
            let bytes = sink_outputs::bytes(&outputs);
            self.manifest.sinks.push(sink);
            self.manifest.attachments.push(attachment(&bytes));
            self.attachments.push(bytes);
        }
    }

    /// Parses a checkpoint in the self-contained or the chain format, or the newest one of a log.
    pub fn read(bytes: &[u8]) -> Result<Checkpoint, CheckpointFormatError> {
        if log::is_log(bytes) {
            let mut checkpoint = LogContent::parse(bytes).newest()?;
            checkpoint.leave_chain();
            return Ok(checkpoint);
        }
        if !chain::is_chain(bytes) {
            return Checkpoint::read_plain(bytes);
        }
        let content = SharedContent::from(Bytes::copy_from_slice(bytes));
        match chain::open(&content) {
            Some(opened) => opened.and_then(OpenedChain::merge).map(|(checkpoint, _)| checkpoint),
            None => Checkpoint::read_plain(bytes),
        }
    }

    /// Parses the output of [`Checkpoint::bytes`].
    pub fn read_plain(bytes: &[u8]) -> Result<Checkpoint, CheckpointFormatError> {
        let mut rest = bytes;
        if take(&mut rest, MAGIC.len() as u64)? != MAGIC {
            return Err(CheckpointFormatError::NotACheckpoint);
        }
        let length = number(take(&mut rest, 4)?);
        let crc = number(take(&mut rest, 4)?);
        let manifest = take(&mut rest, u64::from(length))?;
        if crc32fast::hash(manifest) != crc {
            return Err(CheckpointFormatError::DamagedManifest);
        }
        match parse_json::<StoredFormat>(manifest)?.format {
            FORMAT => Checkpoint::read_parts(parse_json(manifest)?, rest, read_runs),
            format => migrate::formats::read(format, manifest, rest),
        }
    }

    /// Parses what follows the manifest.
    pub(super) fn read_parts(
        mut manifest: Manifest,
        mut rest: &[u8],
        read_runs: fn(&[u8]) -> Option<Vec<SpilledState>>,
    ) -> Result<Checkpoint, CheckpointFormatError> {
        let states = manifest.operators.iter().map(|operator| state(operator, &mut rest));
        let mut states = states.collect::<Result<Vec<_>, _>>()?;
        let mut attachments = Vec::new();
        for part in &manifest.attachments {
            let bytes = take(&mut rest, part.length)?;
            if attachment(bytes) != *part {
                return Err(CheckpointFormatError::DamagedAttachment);
            }
            attachments.push(bytes.to_vec());
        }
        if let Some(part) = manifest.runs.take() {
            let runs =
                Some(take(&mut rest, part.length)?).filter(|bytes| attachment(bytes) == part).and_then(read_runs);
            let runs = runs.filter(|runs| runs.len() == states.len()).ok_or(CheckpointFormatError::DamagedRuns)?;
            for (state, spilled) in states.iter_mut().zip(runs) {
                state.spilled = spilled;
            }
        }
        let whole = rest.is_empty().then_some(Checkpoint { manifest, states, attachments });
        whole.ok_or(CheckpointFormatError::TrailingBytes)
    }
}

#[derive(Deserialize)]
struct StoredFormat {
    format: u32,
}

pub(super) fn parse_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, CheckpointFormatError> {
    serde_json::from_slice(json).map_err(|error| CheckpointFormatError::InvalidManifest(error.to_string()))
}

pub(super) fn read_runs(bytes: &[u8]) -> Option<Vec<SpilledState>> {
    postcard::from_bytes(bytes).ok()
}

fn state(operator: &OperatorManifest, rest: &mut &[u8]) -> Result<OperatorState, CheckpointFormatError> {
    let state = operator.read_state(rest).ok_or(CheckpointFormatError::Truncated)?;
    state.map_err(|_| CheckpointFormatError::DamagedState { stream: operator.stream.clone() })
}

pub(crate) fn take<'b>(rest: &mut &'b [u8], length: u64) -> Result<&'b [u8], CheckpointFormatError> {
    let length = usize::try_from(length).ok().filter(|length| *length <= rest.len());
    let (taken, after) = rest.split_at(length.ok_or(CheckpointFormatError::Truncated)?);
    *rest = after;
    Ok(taken)
}

fn number(bytes: &[u8]) -> u32 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u32::from(*byte))
}
