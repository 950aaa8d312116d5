//! Converts the Raft log, snapshots and messages of 0.5.0. They differ from today's only in their commands and states,
//! which have no field names. The types here are frozen copies of the postcard encoding around those.

use bytes::Bytes;
use rarog_model::command::ModelCommand;
use rarog_model::ids::Uuid;
use rarog_model::migrate::{LogConverter, command_from_v5, command_to_v5, state_from_v5, state_to_v5, v5};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const LOG_MAGIC: &[u8; 8] = b"RAROGLG2";
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"RAROGSN2";

pub const APPEND: &str = "/raft/append";
pub const SNAPSHOT: &str = "/raft/snapshot";
pub const SUBMIT: &str = "/raft/submit";

/// A term and an index.
type LogId = (u64, u64);

#[derive(Serialize, Deserialize)]
struct Vote {
    term: u64,
    voted_for: Option<u64>,
    committed: bool,
}

#[derive(Serialize, Deserialize)]
struct Membership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, String>,
}

/// `C` is a command of 0.5.0, or today's as JSON.
#[derive(Serialize, Deserialize)]
struct Entry<C> {
    id: LogId,
    payload: Payload<C>,
}

#[derive(Serialize, Deserialize)]
enum Payload<C> {
    Blank,
    Command(C),
    Membership(Membership),
}

impl<C> Entry<C> {
    fn map<D>(self, convert: impl FnOnce(C) -> Result<D, String>) -> Result<Entry<D>, String> {
        let payload = match self.payload {
            Payload::Blank => Payload::Blank,
            Payload::Command(command) => Payload::Command(convert(command)?),
            Payload::Membership(membership) => Payload::Membership(membership),
        };
        Ok(Entry { id: self.id, payload })
    }
}

#[derive(Serialize, Deserialize)]
enum Record<C> {
    Entry(Entry<C>),
    Vote(Vote),
    Committed(Option<LogId>),
    TruncateAfter(Option<LogId>),
    Purged(LogId),
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    cluster: Uuid,
    recoveries: u32,
    from: u64,
    to: u64,
}

#[derive(Serialize, Deserialize)]
struct Append<C> {
    envelope: Envelope,
    vote: Vote,
    previous: Option<LogId>,
    entries: Vec<Entry<C>>,
    committed: Option<LogId>,
    quorum_age_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Install {
    envelope: Envelope,
    vote: Vote,
    last: Option<LogId>,
    membership_id: Option<LogId>,
    membership: Membership,
    snapshot_id: String,
    state: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Submit<C> {
    envelope: Envelope,
    command: C,
    wait_ms: u64,
}

/// Converts the records in one frame of a log.
pub fn records_from_v5(mut frame: &[u8], log: &mut LogConverter) -> Result<Vec<u8>, String> {
    let mut records = Vec::new();
    while !frame.is_empty() {
        let (record, rest) = postcard::take_from_bytes(frame).map_err(|error| format!("invalid record: {error:?}"))?;
        frame = rest;
        records.extend(encode(&match record {
            Record::Entry(entry) => Record::Entry(entry.map(|old| to_json(log.convert(old)))?),
            Record::Vote(vote) => Record::Vote(vote),
            Record::Committed(id) => Record::Committed(id),
            Record::TruncateAfter(id) => Record::TruncateAfter(id),
            Record::Purged(id) => Record::Purged(id),
        })?);
    }
    Ok(records)
}

/// Converts the state in a snapshot.
pub fn snapshot_from_v5(state: &[u8]) -> Result<Bytes, String> {
    serde_json::to_vec(&state_from_v5(state)?).map(Bytes::from).map_err(|error| error.to_string())
}

fn snapshot_to_v5(state: &[u8]) -> Result<Bytes, String> {
    state_to_v5(&serde_json::from_slice(state).map_err(|error| error.to_string())?).map(Bytes::from)
}

/// Returns the path and body with which 0.5.0 takes one of today's requests.
pub fn request_to_v5(path: &str, body: Bytes) -> Result<(String, Bytes), String> {
    let path = path.replacen("/v2", "", 1);
    let command = |json: String| {
        serde_json::from_str(&json).and_then(|command| command_to_v5(&command)).map_err(|error| error.to_string())
    };
    let body = request(&path, body, command, snapshot_to_v5)?;
    Ok((path, body))
}

/// Converts the body of a request that 0.5.0 has sent to this path.
pub fn request_from_v5(path: &str, body: Bytes) -> Result<Bytes, String> {
    request(path, body, |old: v5::ModelCommand| to_json(command_from_v5(old)), snapshot_from_v5)
}

/// Returns the coordinator that has sent a request to one of the paths with commands or states.
pub fn sender(body: &[u8]) -> Result<u64, String> {
    let (envelope, _): (Envelope, _) = postcard::take_from_bytes(body).map_err(|error| format!("{error:?}"))?;
    Ok(envelope.from)
}

fn request<C: DeserializeOwned, D: Serialize>(
    path: &str,
    body: Bytes,
    command: impl Fn(C) -> Result<D, String>,
    state: fn(&[u8]) -> Result<Bytes, String>,
) -> Result<Bytes, String> {
    match path {
        APPEND => {
            let Append { envelope, vote, previous, entries, committed, quorum_age_ms } = decode(&body)?;
            let entries = entries.into_iter().map(|entry| entry.map(&command)).collect::<Result<_, _>>()?;
            encode(&Append { envelope, vote, previous, entries, committed, quorum_age_ms })
        }
        SNAPSHOT => {
            let install: Install = decode(&body)?;
            encode(&Install { state: state(&install.state)?, ..install })
        }
        SUBMIT => {
            let submit: Submit<C> = decode(&body)?;
            encode(&Submit { envelope: submit.envelope, command: command(submit.command)?, wait_ms: submit.wait_ms })
        }
        _ => Ok(body),
    }
}

fn to_json(command: serde_json::Result<ModelCommand>) -> Result<String, String> {
    command.and_then(|command| serde_json::to_string(&command)).map_err(|error| error.to_string())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| format!("not a Raft message: {error:?}"))
}

fn encode(value: &impl Serialize) -> Result<Bytes, String> {
    postcard::to_vec(value).map(Bytes::from).map_err(|error| error.to_string())
}
