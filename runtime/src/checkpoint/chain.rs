//! Incremental checkpoints: each adds the state changes since the previous one to a chain.
//!
//! ```text
//!   content = link … link | head | chunk, length and checksum of each link | their number, length and checksum of the head | magic
//! ```
//! A link holds what the operators serialized after one chunk. The head is a checkpoint in the file format, without those
//! bins. Large links are split into content-addressed *blocks*, which a storage keeps only once. The start of a large head,
//! which may hold many outputs, follows them in blocks. A [log](super::log) already has the earlier links, and gets only the
//! newest link and the head.
//!
//! Invariant: the links of a content add up to complete states, so each content can be read on its own.

use crate::checkpoint::error::CheckpointFormatError;
use crate::checkpoint::format::{self, Checkpoint};
use crate::checkpoint::log::{RECORD_HEADER, RecordHeader};
use crate::checkpoint::manifest::PartsId;
use crate::checkpoint::spilled::{SpilledSegments, segments_of, set_source};
use bytes::Bytes;
use rarog_dataflow::state::snapshot::{
    LaterState, OperatorState, SnapshotError, StateView, later_states, newest_states,
};
use rarog_plan::hash::hash128;
use rarog_plan::identity::StableId;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

const MAGIC: &[u8; 8] = b"rarogcc1";
/// The sizes in bytes of a link's index entry, which follows the head, and of the trailer.
const LINK_ENTRY: usize = 20;
const TRAILER: usize = 20;

/// Links up to this total size are stored inline with the head.
const INLINE_BYTES: usize = 256 << 10;
/// The maximum block size.
const BLOCK_BYTES: usize = 4 << 20;

/// A content-addressed block that several checkpoints may share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentBlock {
    /// [`hash128`] of its bytes.
    pub hash: (u64, u64),
    /// `None` if a stored checkpoint already has the block.
    pub bytes: Option<Bytes>,
}

/// A serialized checkpoint: the concatenation of `blocks` and `rest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedContent {
    pub blocks: Vec<ContentBlock>,
    pub rest: Bytes,
    pub spilled: Option<SpilledSegments>,
    /// The parts that it refers to.
    pub parts: Option<PartsId>,
}

impl From<Bytes> for SharedContent {
    fn from(rest: Bytes) -> SharedContent {
        SharedContent { blocks: Vec::new(), rest, spilled: None, parts: None }
    }
}

/// Identifies a link by its chunk and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkId {
    chunk: u64,
    crc: u32,
}

/// The operator state serialized after one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ChainLink {
    chunk: u64,
    length: usize,
    crc: u32,
    /// `None` once the storage has the link's blocks.
    bytes: Option<Bytes>,
    /// The block hashes, once the link has been sent as blocks.
    blocks: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckpointChain {
    links: VecDeque<ChainLink>,
    /// The size of the segments and parts of the newest checkpoint.
    referred_bytes: u64,
    layout: ChainLayout,
}

/// What the content of a checkpoint consists of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ChainLayout {
    #[default]
    Blocks,
    LogRecord,
}

impl ChainLink {
    fn of_record(header: &RecordHeader) -> ChainLink {
        let length = header.link_length as usize;
        ChainLink { chunk: header.chunk, length, crc: header.link_crc, bytes: None, blocks: Vec::new() }
    }

    fn new(chunk: u64, bytes: Bytes) -> ChainLink {
        let length = bytes.len();
        let crc = crc32fast::hash(&bytes);
        ChainLink { chunk, length, crc, bytes: Some(bytes), blocks: Vec::new() }
    }

    fn parts(&self) -> impl Iterator<Item = Bytes> {
        let bytes = self.bytes.clone().unwrap_or_default();
        (0..bytes.len()).step_by(BLOCK_BYTES).map(move |at| bytes.slice(at..(at + BLOCK_BYTES).min(bytes.len())))
    }

    fn shared_blocks(&mut self) -> Vec<ContentBlock> {
        if self.blocks.is_empty() {
            self.blocks = self.parts().map(|part| hash128(&part)).collect();
        }
        let mut parts = self.bytes.is_some().then(|| self.parts());
        let bytes = |_: &(u64, u64)| parts.as_mut().and_then(Iterator::next);
        let bytes: Vec<Option<Bytes>> = self.blocks.iter().map(bytes).collect();
        self.blocks.iter().zip(bytes).map(|(hash, bytes)| ContentBlock { hash: *hash, bytes }).collect()
    }
}

impl CheckpointChain {
    pub fn of_log() -> CheckpointChain {
        CheckpointChain { layout: ChainLayout::LogRecord, ..CheckpointChain::default() }
    }

    /// Appends a checkpoint whose states are changes, and returns the content to store.
    pub fn extend(&mut self, mut checkpoint: Checkpoint) -> SharedContent {
        let chunk = checkpoint.manifest.chunk;
        let oldest = checkpoint.states.iter().map(|state| state.since.unwrap_or(chunk)).min().unwrap_or(chunk);
        self.links.retain(|link| link.chunk >= oldest && link.chunk < chunk);
        let content = match self.layout {
            ChainLayout::Blocks => {
                self.links.push_back(ChainLink::new(chunk, take_link(&mut checkpoint, 0).into()));
                self.content(&checkpoint.bytes())
            }
            ChainLayout::LogRecord => self.record(&mut checkpoint, oldest).into(),
        };
        self.referred_bytes = referred_bytes(&checkpoint);
        let spilled = SpilledSegments::of(segments_of(&checkpoint.states));
        SharedContent { spilled, parts: checkpoint.manifest.parts.map(|parts| parts.id), ..content }
    }

    /// Notes that the changes up to this chunk are lost, so that a log refuses the checkpoints that need them.
    pub fn skip(&mut self, chunk: u64) {
        if self.layout == ChainLayout::LogRecord {
            self.links.push_back(ChainLink::new(chunk, Bytes::new()));
        }
    }

    fn record(&mut self, checkpoint: &mut Checkpoint, oldest: u64) -> Bytes {
        let chunk = checkpoint.manifest.chunk;
        let mut record = take_link(checkpoint, RECORD_HEADER);
        let head = checkpoint.bytes();
        let header = RecordHeader {
            chunk,
            oldest,
            previous: self.links.back().map_or(chunk, |link| link.chunk),
            link_length: (record.len() - RECORD_HEADER) as u64,
            head_length: head.len() as u64,
            link_crc: crc32fast::hash(&record[RECORD_HEADER..]),
        };
        self.links.push_back(ChainLink::of_record(&header));
        record[..RECORD_HEADER].copy_from_slice(&header.bytes());
        record.reserve_exact(head.len());
        record.extend(head);
        record.into()
    }

    fn content(&mut self, head: &[u8]) -> SharedContent {
        let length: usize = self.links.iter().map(|link| link.length).sum();
        let are_small = length <= INLINE_BYTES && head.len() <= BLOCK_BYTES;
        let is_inline = are_small && self.links.iter().all(|link| link.bytes.is_some());
        let mut rest = Vec::with_capacity(head.len() + self.links.len() * LINK_ENTRY + TRAILER);
        let mut blocks = Vec::new();
        if is_inline {
            for bytes in self.links.iter().flat_map(|link| &link.bytes) {
                rest.extend_from_slice(bytes);
            }
        } else {
            blocks = self.links.iter_mut().flat_map(ChainLink::shared_blocks).collect();
        }
        rest.extend_from_slice(head);
        for ChainLink { chunk, length, crc, .. } in &self.links {
            rest.extend_from_slice(&chunk.to_le_bytes());
            rest.extend_from_slice(&(*length as u64).to_le_bytes());
            rest.extend_from_slice(&crc.to_le_bytes());
        }
        let entries = &rest[rest.len() - self.links.len() * LINK_ENTRY..];
        let crc = crc32fast::hash(&[head, entries].concat());
        rest.extend_from_slice(&(self.links.len() as u32).to_le_bytes());
        rest.extend_from_slice(&(head.len() as u32).to_le_bytes());
        rest.extend_from_slice(&crc.to_le_bytes());
        rest.extend_from_slice(MAGIC);
        let mut rest = Bytes::from(rest);
        if !is_inline {
            for _ in 0..head.len() / BLOCK_BYTES {
                let bytes = rest.split_to(BLOCK_BYTES);
                blocks.push(ContentBlock { hash: hash128(&bytes), bytes: Some(bytes) });
            }
        }
        SharedContent { blocks, rest, spilled: None, parts: None }
    }

    /// The blocks of its links, which the next checkpoints share.
    pub fn blocks(&self) -> impl Iterator<Item = (u64, u64)> {
        self.links.iter().flat_map(|link| &link.blocks).copied()
    }

    /// The total size of its links, spilled segments and parts.
    pub fn bytes(&self) -> u64 {
        self.links.iter().map(|link| link.length as u64).sum::<u64>() + self.referred_bytes
    }

    /// Returns the id of the newest link.
    pub fn newest_link(&self) -> Option<LinkId> {
        self.links.back().map(|link| LinkId { chunk: link.chunk, crc: link.crc })
    }

    /// Frees the blocks that the storage has received with the checkpoint after `chunk`.
    pub fn stored(&mut self, chunk: u64) {
        let stored = self.links.iter_mut().filter(|link| link.chunk <= chunk && !link.blocks.is_empty());
        for link in stored {
            link.bytes = None;
        }
    }
}

fn referred_bytes(checkpoint: &Checkpoint) -> u64 {
    segments_of(&checkpoint.states).bytes() + checkpoint.manifest.parts.map_or(0, |parts| parts.bytes)
}

/// A content whose links are verified but not yet merged.
pub struct OpenedChain<'c> {
    /// The checkpoint, without the bins of its states.
    head: Checkpoint,
    chain: CheckpointChain,
    /// The bytes of each link by chunk. `None` if the reader already has them.
    links: BTreeMap<u64, Option<Cow<'c, [u8]>>>,
}

/// The operator states of one link.
type WrittenStates<'l> = BTreeMap<StableId, StateView<'l>>;

/// Locates and verifies the links of a content. Returns `None` if it is not in the chain format.
pub fn open(content: &SharedContent) -> Option<Result<OpenedChain<'_>, CheckpointFormatError>> {
    is_chain(&content.rest).then(|| open_chain(content))
}

pub fn is_chain(bytes: &[u8]) -> bool {
    bytes.ends_with(MAGIC)
}

fn open_chain(content: &SharedContent) -> Result<OpenedChain<'_>, CheckpointFormatError> {
    let cut_off = || CheckpointFormatError::Truncated;
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0_u64, |word, byte| word << 8 | u64::from(*byte));
    let at = content.rest.len().checked_sub(TRAILER).ok_or_else(cut_off)?;
    let (before, trailer) = content.rest.split_at(at);
    let links = word(&trailer[..4]) as usize;
    let head = word(&trailer[4..8]) as usize;
    let crc = word(&trailer[8..12]);
    let entries_at = links.checked_mul(LINK_ENTRY).and_then(|length| before.len().checked_sub(length));
    let (before, entries) = before.split_at(entries_at.ok_or_else(cut_off)?);
    let mut chain = CheckpointChain::default();
    for entry in entries.as_chunks::<LINK_ENTRY>().0 {
        let length = usize::try_from(word(&entry[8..16])).map_err(|_| cut_off())?;
        let chunk = word(&entry[..8]);
        let crc = word(&entry[16..]) as u32;
        chain.links.push_back(ChainLink { chunk, length, crc, bytes: None, blocks: Vec::new() });
    }
    let is_shared = !content.blocks.is_empty();
    let of_links = chain.links.iter().map(|link| link.length.div_ceil(BLOCK_BYTES)).fold(0, usize::saturating_add);
    let (mut blocks, of_head) =
        if is_shared { content.blocks.split_at_checked(of_links).ok_or_else(cut_off)? } else { Default::default() };
    let begins = joined(of_head).ok_or(CheckpointFormatError::MissingBlocks)?;
    let (mut in_rest, head) = before.split_at(
        head.checked_sub(begins.len()).and_then(|length| before.len().checked_sub(length)).ok_or_else(cut_off)?,
    );
    let head = if begins.is_empty() { Cow::Borrowed(head) } else { Cow::Owned([&begins, head].concat()) };
    let mut sealed = crc32fast::Hasher::new();
    for bytes in [&head, entries] {
        sealed.update(bytes);
    }
    if u64::from(sealed.finalize()) != crc {
        return Err(CheckpointFormatError::DamagedHead);
    }
    let was_inline = !is_shared && in_rest.len() <= INLINE_BYTES;
    let mut links = BTreeMap::new();
    for link in &mut chain.links {
        let bytes = if is_shared {
            let (of_link, after) = blocks.split_at(link.length.div_ceil(BLOCK_BYTES));
            blocks = after;
            link.blocks = of_link.iter().map(|block| block.hash).collect();
            joined(of_link)
        } else {
            let (bytes, after) = in_rest.split_at_checked(link.length).ok_or_else(cut_off)?;
            in_rest = after;
            if was_inline {
                link.bytes = Some(Bytes::copy_from_slice(bytes));
            } else {
                link.blocks = bytes.chunks(BLOCK_BYTES).map(hash128).collect();
            }
            Some(Cow::Borrowed(bytes))
        };
        if bytes.as_ref().is_some_and(|bytes| bytes.len() != link.length || crc32fast::hash(bytes) != link.crc) {
            return Err(CheckpointFormatError::DamagedLink { chunk: link.chunk });
        }
        links.insert(link.chunk, bytes);
    }
    if !in_rest.is_empty() {
        return Err(CheckpointFormatError::UnreferencedBytes);
    }
    let head = Checkpoint::read_plain(&head)?;
    if let Some(spilled) = &content.spilled {
        set_source(&head.states, &spilled.source);
    }
    chain.referred_bytes = referred_bytes(&head);
    Ok(OpenedChain { head, chain, links })
}

/// Concatenates blocks. Returns `None` if any is missing.
fn joined(blocks: &[ContentBlock]) -> Option<Cow<'_, [u8]>> {
    let bytes = blocks.iter().map(|block| block.bytes.as_deref()).collect::<Option<Vec<_>>>()?;
    Some(if let [alone] = bytes[..] { Cow::Borrowed(alone) } else { Cow::Owned(bytes.concat()) })
}

impl<'c> OpenedChain<'c> {
    /// Verifies the links of a checkpoint in a log.
    pub fn of_records(
        head: Checkpoint,
        records: impl Iterator<Item = (&'c RecordHeader, &'c [u8])>,
    ) -> Result<OpenedChain<'c>, CheckpointFormatError> {
        let mut chain = CheckpointChain { referred_bytes: referred_bytes(&head), ..CheckpointChain::of_log() };
        let mut links = BTreeMap::new();
        for (header, bytes) in records {
            if crc32fast::hash(bytes) != header.link_crc {
                return Err(CheckpointFormatError::DamagedLink { chunk: header.chunk });
            }
            chain.links.push_back(ChainLink::of_record(header));
            links.insert(header.chunk, Some(Cow::Borrowed(bytes)));
        }
        Ok(OpenedChain { head, chain, links })
    }

    /// Merges the links. Returns the complete checkpoint and the chain to extend.
    pub fn merge(self) -> Result<(Checkpoint, CheckpointChain), CheckpointFormatError> {
        if self.has_parts() { Err(CheckpointFormatError::HasParts) } else { self.merge_without_parts() }
    }

    pub fn has_parts(&self) -> bool {
        self.head.manifest.parts.is_some()
    }

    /// Like [`OpenedChain::merge`], for a caller that reads the [parts](super::parts) too.
    pub fn merge_without_parts(self) -> Result<(Checkpoint, CheckpointChain), CheckpointFormatError> {
        if self.links.values().any(Option::is_none) {
            return Err(CheckpointFormatError::MissingBlocks);
        }
        let mut newest = newest_states(&self.snapshots()?).map_err(damaged)?;
        let OpenedChain { mut head, chain, .. } = self;
        for (operator, state) in head.manifest.operators.iter_mut().zip(&mut head.states) {
            if let Some(OperatorState { mut bins, since, .. }) = newest.remove(&operator.id) {
                // Other peers can keep the links in the chain that precede the spilling of these bins.
                bins.retain(|bin, _| !state.spilled.covers(*bin));
                (state.bins, state.since) = (bins, since);
                operator.parts = format::parts(state);
            }
        }
        Ok((head, chain))
    }

    /// Returns the checkpoint without its bins, the chain to extend, and the state changes after the link `known`.
    pub fn changes_after(
        self,
        known: &LinkId,
        takes_changes: impl Fn(&StableId) -> bool,
    ) -> Result<(Checkpoint, CheckpointChain, BTreeMap<StableId, LaterState>), CheckpointFormatError> {
        let mut later = later_states(&self.snapshots()?, known.chunk, takes_changes).map_err(damaged)?;
        for (operator, state) in self.head.manifest.operators.iter().zip(&self.head.states) {
            if let Some(later) = later.get_mut(&operator.id) {
                later.complete(state);
            }
        }
        Ok((self.head, self.chain, later))
    }

    pub fn into_head(self) -> Checkpoint {
        self.head
    }

    /// The program that wrote it.
    pub fn program(&self) -> StableId {
        self.head.manifest.program
    }

    /// Whether this chain contains the link `known` and the bytes of all later links.
    pub fn follows(&self, known: &LinkId) -> bool {
        let is_it = |link: &ChainLink| (link.chunk, link.crc) == (known.chunk, known.crc);
        let has_later = self.links.range(known.chunk + 1..).all(|(_, bytes)| bytes.is_some());
        has_later && self.chain.links.iter().any(is_it)
    }

    fn snapshots(&self) -> Result<BTreeMap<u64, WrittenStates<'_>>, CheckpointFormatError> {
        let there = self.links.iter().filter_map(|(chunk, bytes)| Some((*chunk, bytes.as_deref()?)));
        there.map(|(chunk, bytes)| Ok((chunk, parse_link(bytes).ok_or(CheckpointFormatError::InvalidLink)?))).collect()
    }
}

fn damaged(_: SnapshotError) -> CheckpointFormatError {
    CheckpointFormatError::InvalidLink
}

/// Moves the bins of a checkpoint into a link, which follows `padding` bytes. Each state has its operator id,
/// `since + 1` (0 for a full state) and its bin count, followed by the number, length and bytes of each bin.
fn take_link(checkpoint: &mut Checkpoint, padding: usize) -> Vec<u8> {
    let length: usize = checkpoint.states.iter().map(|state| 28 + 9 * state.bins.len() + state.len()).sum();
    let mut bytes = Vec::with_capacity(padding + length);
    bytes.resize(padding, 0);
    for (operator, state) in checkpoint.manifest.operators.iter_mut().zip(&mut checkpoint.states) {
        let StableId(high, low) = operator.id;
        bytes.extend_from_slice(&high.to_le_bytes());
        bytes.extend_from_slice(&low.to_le_bytes());
        bytes.extend_from_slice(&state.since.map_or(0, |since| since + 1).to_le_bytes());
        bytes.extend_from_slice(&(state.bins.len() as u32).to_le_bytes());
        for (bin, content) in std::mem::take(&mut state.bins) {
            bytes.push(bin);
            bytes.extend_from_slice(&(content.len() as u64).to_le_bytes());
            bytes.extend(content);
        }
        operator.parts = format::parts(state);
    }
    bytes
}

fn parse_link(mut bytes: &[u8]) -> Option<WrittenStates<'_>> {
    let mut states = WrittenStates::new();
    let rest = &mut bytes;
    while !rest.is_empty() {
        let id = StableId(number(rest)?, number(rest)?);
        let since = number(rest)?.checked_sub(1);
        let mut state = StateView { version: 0, common: &[], bins: Vec::new(), since };
        let (count, after) = rest.split_first_chunk::<4>()?;
        *rest = after;
        for _ in 0..u32::from_le_bytes(*count) {
            let (bin, after) = rest.split_first()?;
            *rest = after;
            let length = usize::try_from(number(rest)?).ok()?;
            let (content, after) = rest.split_at_checked(length)?;
            *rest = after;
            state.bins.push((*bin, content));
        }
        states.insert(id, state);
    }
    Some(states)
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    let (number, after) = rest.split_first_chunk::<8>()?;
    *rest = after;
    Some(u64::from_le_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::manifest::{Manifest, OperatorManifest};
    use crate::checkpoint::{Checkpoints, InitialState};
    use crate::support::reporter::Reporter;
    use rarog_testkit::assert_fails_with_any;

    /// Creates a checkpoint after `chunk` with a self-contained state.
    fn checkpoint(chunk: u64, bytes: usize) -> Checkpoint {
        let state = OperatorState {
            version: 1,
            common: vec![7],
            bins: [(3, vec![chunk as u8; bytes])].into(),
            ..OperatorState::default()
        };
        let id = StableId(1, 2);
        let stream = "S".into();
        let does = "window".into();
        let operator = OperatorManifest {
            id,
            identity: Default::default(),
            stream,
            does,
            version: 1,
            parts: format::parts(&state),
        };
        let manifest =
            Manifest { incarnation: 0, key_hash: 6, ..Manifest::example(chunk, StableId(3, 4), vec![operator]) };
        Checkpoint { manifest, states: vec![state], attachments: vec![] }
    }

    fn read(content: Vec<u8>) -> Option<Result<(Checkpoint, CheckpointChain), CheckpointFormatError>> {
        open(&SharedContent::from(Bytes::from(content))).map(|opened| opened.and_then(OpenedChain::merge))
    }

    fn whole(content: &SharedContent, earlier: &mut BTreeMap<(u64, u64), Bytes>) -> Vec<u8> {
        for block in &content.blocks {
            earlier.extend(block.bytes.clone().map(|bytes| (block.hash, bytes)));
        }
        let blocks = content.blocks.iter().map(|block| &earlier[&block.hash][..]);
        blocks.chain([&content.rest[..]]).collect::<Vec<_>>().concat()
    }

    #[test]
    fn detects_corruption_and_truncation() {
        let mut chain = CheckpointChain::default();
        let content = whole(&chain.extend(checkpoint(4, 10)), &mut BTreeMap::new());
        let (read_back, resumed) = read(content.clone()).expect("it is a chain").expect("valid checkpoint");
        assert_eq!((&read_back, &resumed), (&checkpoint(4, 10), &chain));
        for at in 0..content.len() {
            let mut wrong = content.clone();
            wrong[at] ^= 1;
            for bytes in [&wrong[..], &content[..at]] {
                assert_fails_with_any(Checkpoint::read(bytes), &["not a checkpoint", "is truncated", "corrupt"]);
                assert_fails_with_any(Checkpoint::read_plain(bytes), &["not a checkpoint", "is truncated"]);
            }
        }
    }

    #[test]
    fn stored_blocks_are_not_resent() {
        let mut chain = CheckpointChain::default();
        let mut stored = BTreeMap::new();
        let large = INLINE_BYTES + 1;
        let first = chain.extend(checkpoint(4, large));
        assert!(first.blocks.iter().all(|block| block.bytes.is_some()) && first.blocks.len() == 1);
        whole(&first, &mut stored);
        chain.stored(4);
        // An incremental state that depends on the previous one.
        let mut changes = checkpoint(9, 0);
        changes.states[0].since = Some(4);
        let second = chain.extend(changes);
        assert_eq!(second.blocks.iter().filter(|block| block.bytes.is_none()).count(), 1);
        let content = whole(&second, &mut stored);
        let resumed = read(content).expect("it is a chain").map(|(_, resumed)| resumed.links.len());
        // The chain keeps both links until the next self-contained state.
        assert_eq!(resumed, Ok(2));
        assert_eq!(chain.extend(checkpoint(12, 1)).blocks, []);
    }

    #[test]
    fn large_head_is_stored_in_blocks() {
        for state in [1, 10, INLINE_BYTES + 1, BLOCK_BYTES + 1] {
            let mut large = checkpoint(4, state);
            large.attachments = vec![vec![7; 2 * BLOCK_BYTES + 5]];
            large.manifest.attachments = vec![format::attachment(&large.attachments[0])];
            let mut chain = CheckpointChain::default();
            let content = chain.extend(large.clone());
            assert!(content.rest.len() < BLOCK_BYTES, "of a state of {state} bytes");
            let of_links: Vec<(u64, u64)> = chain.blocks().collect();
            assert!(
                content.blocks.len() == of_links.len() + 2
                    && content.blocks.iter().zip(of_links).all(|(a, b)| a.hash == b)
            );
            let whole = open(&content).expect("it is a chain").and_then(OpenedChain::merge).map(|(read, _)| read);
            assert!(whole == Ok(large.clone()), "of a state of {state} bytes");
            // Also read it as contiguous bytes, as in a copy.
            let contiguous = self::whole(&content, &mut BTreeMap::new());
            assert!(
                read(contiguous).expect("it is a chain").map(|(read, _)| read) == Ok(large),
                "of a state of {state} bytes"
            );
        }
    }

    #[test]
    fn chain_is_accepted_as_initial_state() {
        let content = whole(&CheckpointChain::default().extend(checkpoint(4, 10)), &mut BTreeMap::new());
        let state = InitialState::of(content);
        let begun = Checkpoints::of_cluster("p", 0, &Default::default(), Some(state), None, &Reporter::new(|_| {}));
        // The key hash mismatch is detected last, so parsing has succeeded.
        assert!(begun.err().expect("it is not of this build").to_string().contains("hashes keys"));
    }
}
