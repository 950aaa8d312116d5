//! The stored form of a session (docs/internals/stored-formats.md).
//!
//! ```text
//! "rarogss\n" │ format │ CRC-32 of the header │ header: a line of JSON │ parts of states
//!      8      │   4    │          4           │                        │ lengths and checksums: in the header
//! ```

use crate::input::InputTimes;
use crate::{Error, ErrorKind};
use rarog_dataflow::codec::CodecState;
use rarog_dataflow::manifest::{OperatorManifest, StatefulProgram, parts};
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates, hash_check};
use rarog_lang::identity::StableId;
use serde::{Deserialize, Serialize};

const MAGIC: &[u8] = b"rarogss\n";
const FORMAT: u32 = 1;
const MAX_CHUNK: u64 = 1 << 48;

/// Where the input continues.
#[derive(Default, Serialize, Deserialize)]
pub struct Position {
    pub next_chunk: u64,
    pub times: InputTimes,
    pub codecs: CodecState,
}

#[derive(Serialize, Deserialize)]
pub struct Header {
    build: String,
    key_hash: u64,
    pub program: StableId,
    pub position: Position,
    pub operators: Vec<OperatorManifest>,
}

pub struct Snapshot {
    pub header: Header,
    /// The state of each of [`Header::operators`].
    pub states: Vec<OperatorState>,
}

impl Snapshot {
    pub fn new(program: &StatefulProgram, position: Position, states: OperatorStates) -> Snapshot {
        let describe = |(node, state): (_, OperatorState)| {
            let operator = program.operators.get(&node)?.clone();
            Some((OperatorManifest { version: state.version, parts: parts(&state), ..operator }, state))
        };
        let (operators, states) = states.into_iter().filter_map(describe).unzip();
        let build = env!("CARGO_PKG_VERSION").into();
        Snapshot { header: Header { build, key_hash: hash_check(), program: program.id, position, operators }, states }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let header = serde_json::to_vec(&self.header).expect("all keys are strings");
        let [format, crc] = [FORMAT, crc32fast::hash(&header)].map(u32::to_le_bytes);
        let mut pieces = vec![MAGIC, &format, &crc, &header, b"\n"];
        pieces.extend(self.states.iter().flat_map(OperatorState::parts).map(|(_, bytes)| bytes));
        pieces.concat()
    }

    pub fn parse(bytes: &[u8]) -> Result<Snapshot, Error> {
        let truncated = || invalid("it is truncated");
        let damaged = || invalid("it is damaged");
        let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| invalid("these bytes are not from Session::snapshot"))?;
        let (format, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let format = u32::from_le_bytes(*format);
        if format != FORMAT {
            return Err(invalid(format!(
                "it has format {format}, and this version reads {FORMAT}; upgrade rarog-engine"
            )));
        }
        let (crc, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
        let (header, rest) = rest.split_at(memchr::memchr(b'\n', rest).ok_or_else(truncated)?);
        if crc32fast::hash(header) != u32::from_le_bytes(*crc) {
            return Err(damaged());
        }
        let header: Header = serde_json::from_slice(header).map_err(invalid)?;
        if header.key_hash != hash_check() {
            return Err(invalid(format!("version {} hashes keys differently; use that version", header.build)));
        }
        let mut rest = &rest[1..];
        let mut states = Vec::new();
        for operator in &header.operators {
            states.push(operator.read_state(&mut rest).ok_or_else(truncated)?.map_err(|_| damaged())?);
        }
        (rest.is_empty() && header.position.next_chunk < MAX_CHUNK)
            .then_some(Snapshot { header, states })
            .ok_or_else(damaged)
    }
}

pub fn invalid(cause: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidSnapshot, format!("cannot restore the snapshot: {cause}"))
}
