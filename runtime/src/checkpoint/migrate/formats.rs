//! Converts checkpoints in the formats 1 to 5, which 0.5.0 and earlier releases wrote. Their operator states keep their
//! versions, and [`rarog_dataflow::migrate`] converts them.
//!
//! Invariant: the result is a checkpoint in [`FORMAT`], so it can be written again.

use crate::checkpoint::error::CheckpointFormatError;
use crate::checkpoint::format::{Checkpoint, attachment, parse_json, read_runs};
use crate::checkpoint::manifest::{FORMAT, InputPosition, LivePosition, Manifest, StatePart};
use rarog_dataflow::migrate::spilled_states_of_0_4_0;
use serde::Deserialize;

const WITHOUT_OUTPUTS: u32 = 1;
/// Its outputs have neither keys nor headers.
const WITH_OUTPUTS: u32 = 2;
const WITH_HEADERS: u32 = 3;
/// Has spilled keys or the parts of members.
const WITH_SEGMENTS: u32 = 4;
/// Its spilled keys also have an order by deadline.
const WITH_DEADLINES: u32 = 5;

/// A clock in a checkpoint of 0.2.0 that is further behind than this belongs to historical data.
const LIVE_CLOCK_LAG_NS: i64 = 86_400_000_000_000;

/// The header of the last two formats, which wraps one of the first three.
#[derive(Deserialize)]
struct SpilledManifestOf050 {
    manifest: Manifest,
    runs: StatePart,
}

/// Parses a checkpoint, given its header and the bytes that follow it.
pub(crate) fn read(format: u32, header: &[u8], rest: &[u8]) -> Result<Checkpoint, CheckpointFormatError> {
    let manifest = match format {
        WITHOUT_OUTPUTS | WITH_OUTPUTS | WITH_HEADERS => parse_json(header)?,
        WITH_SEGMENTS | WITH_DEADLINES => {
            let SpilledManifestOf050 { manifest, runs } = parse_json(header)?;
            Manifest { runs: Some(runs), ..manifest }
        }
        _ => return Err(CheckpointFormatError::UnknownFormat(format)),
    };
    let read_runs = if format == WITH_SEGMENTS { spilled_states_of_0_4_0 } else { read_runs };
    let mut checkpoint = Checkpoint::read_parts(manifest, rest, read_runs)?;
    match std::mem::replace(&mut checkpoint.manifest.format, FORMAT) {
        WITHOUT_OUTPUTS | WITH_OUTPUTS => add_headers(&mut checkpoint)?,
        WITH_HEADERS => {}
        wrapped => return Err(CheckpointFormatError::UnknownFormat(wrapped)),
    }
    if let InputPosition::Live(position) = &mut checkpoint.manifest.input {
        infer_silences(position, checkpoint.manifest.written);
    }
    Ok(checkpoint)
}

fn add_headers(checkpoint: &mut Checkpoint) -> Result<(), CheckpointFormatError> {
    let Checkpoint { manifest, attachments, .. } = checkpoint;
    for (part, bytes) in manifest.attachments.iter_mut().zip(attachments).rev().take(manifest.sinks.len()) {
        *bytes = with_headers(bytes).ok_or(CheckpointFormatError::DamagedOutputs)?;
        *part = attachment(bytes);
    }
    Ok(())
}

/// Appends the numbers of keys and of headers, both 0, to each output. One has its sequence number, three parts with
/// their lengths, and two bytes of options.
fn with_headers(mut outputs: &[u8]) -> Option<Vec<u8>> {
    let mut converted = Vec::new();
    while !outputs.is_empty() {
        let mut rest = outputs.get(8..)?;
        for _ in 0..3 {
            let (length, after) = rest.split_first_chunk()?;
            rest = after.get(usize::try_from(u64::from_le_bytes(*length)).ok()?..)?;
        }
        converted.extend(outputs.split_off(..outputs.len() - rest.len() + 2)?);
        converted.extend([0; 16]);
    }
    Some(converted)
}

/// Version 0.2.0 stored neither since when a source was silent, nor whether its records had timestamps. Up to 0.4.0, a run
/// that stopped before its first chunk could store a silence since before 1970.
pub(crate) fn infer_silences(position: &mut LivePosition, written: i64) {
    for source in position.sources.iter_mut().filter(|source| source.silent_since.is_none_or(|since| since < 0)) {
        source.silent_since = match source.clock {
            None => None,
            Some(clock) if (0..LIVE_CLOCK_LAG_NS).contains(&written.saturating_sub(clock)) => {
                // Arrival times have nanoseconds, which timestamps in messages rarely do.
                source.is_untimed = clock % 1000 != 0;
                Some(clock)
            }
            Some(_) => Some(written),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::manifest::{SinkManifest, SourcePosition};
    use rarog_plan::identity::StableId;
    use rarog_testkit::assert_fails;

    const SECOND: i64 = 1_000_000_000;

    fn manifest(format: u32) -> Manifest {
        Manifest { format, ..Manifest::example(1, StableId(1, 2), Vec::new()) }
    }

    fn opened(manifest: Manifest, attachments: Vec<Vec<u8>>) -> Result<Checkpoint, CheckpointFormatError> {
        let manifest =
            Manifest { attachments: attachments.iter().map(|bytes| attachment(bytes)).collect(), ..manifest };
        let checkpoint = Checkpoint::read(&Checkpoint { manifest, states: Vec::new(), attachments }.bytes())?;
        assert_eq!(Checkpoint::read(&checkpoint.bytes()).as_ref(), Ok(&checkpoint), "it is converted only once");
        Ok(checkpoint)
    }

    #[test]
    fn outputs_without_headers_are_converted() {
        let mut output = 7_u64.to_le_bytes().to_vec();
        for part in ["topic", "id", "payload"] {
            output.extend((part.len() as u64).to_le_bytes());
            output.extend(part.as_bytes());
        }
        output.extend([1, 0]);
        let manifest = Manifest { sinks: vec![SinkManifest::default()], ..manifest(WITH_OUTPUTS) };
        let mut checkpoint = opened(manifest.clone(), vec![b"seen".to_vec(), output.repeat(2)]).unwrap();
        let outputs = checkpoint.take_outputs().unwrap().remove(0).outputs;
        let read: Vec<_> = outputs.iter().map(|output| (output.tag, &*output.topic, &output.payload[..])).collect();
        assert_eq!(read, [(7, "topic", &b"payload"[..]); 2]);
        assert_eq!(checkpoint.attachments, [b"seen"]);
        for length in 1..output.len() {
            let cut = opened(manifest.clone(), vec![output[..length].to_vec()]);
            assert_eq!(cut, Err(CheckpointFormatError::DamagedOutputs), "cut at {length}");
        }
    }

    #[test]
    fn silences_are_inferred() {
        let written = 200_000 * SECOND;
        let recent = written - SECOND;
        for (clock, stored, expected) in [
            (Some(recent), Some(5), (Some(5), false)),
            (Some(recent), None, (Some(recent), false)),
            (Some(recent + 1), None, (Some(recent + 1), true)),
            (Some(1), None, (Some(written), false)),
            (Some(written + 1), Some(i64::MIN), (Some(written), false)),
            (None, Some(i64::MIN), (None, false)),
        ] {
            let sources = vec![SourcePosition { clock, silent_since: stored, ..SourcePosition::default() }];
            let input = InputPosition::Live(LivePosition { sources, ..LivePosition::default() });
            let checkpoint = opened(Manifest { written, input, ..manifest(WITHOUT_OUTPUTS) }, Vec::new()).unwrap();
            let InputPosition::Live(LivePosition { sources, .. }) = checkpoint.manifest.input else {
                panic!("it is live")
            };
            assert_eq!((sources[0].silent_since, sources[0].is_untimed), expected, "{clock:?}, {stored:?}");
        }
    }

    #[test]
    fn later_format_is_rejected() {
        assert_fails(opened(manifest(FORMAT + 1), Vec::new()), "it has format 7");
    }
}
