//! Where the reading of a file resumes. Checkpoints store it as JSON.

use rarog_dataflow::decode::TextForm;
use serde::{Deserialize, Serialize};

/// How far one of several files has been read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FileProgress {
    /// The last known path.
    pub path: String,
    pub inode: u64,
    /// Identifies a followed file in the ids of outputs, however it is rotated. Any other is identified by its path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The length and CRC-32 of its first bytes, which identify it under any name.
    pub head: (u32, u32),
    /// The byte offset of its next record.
    pub offset: u64,
    /// The event time of the previous record, in ns.
    pub time: i64,
    /// `.evt`: offset of the last BATCH, ns.
    pub batch: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<TextForm>,
    /// They end at `offset` or later. Without them, only `head` identifies the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marks: Option<FileMarks>,
    /// The file system's times, in ns. The first tells the file from a later one with its inode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<i64>,
    /// The path that it had before it was rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// If set, this is no position, and describes the rotated files of `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Box<LogRotation>>,
    /// The consecutive ranges after `offset` whose records are being taken in time order. A file that has grown has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sorted: Vec<SortedRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedRange {
    pub end: u64,
    /// The number of its earliest records that were read.
    pub taken: u64,
}

/// Recognizes the first `end` bytes of a text by the CRC-32 of their first and last kibibyte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMarks {
    pub end: u64,
    pub head: u32,
    pub tail: u32,
}

/// Which rotated files of a log are accounted for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRotation {
    /// Those modified until then, in ns, are read or have a position. Only the file system's clock is involved.
    pub until: i64,
    /// The end of the one that was finished last, which a late writer or a compressor may still touch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<FileProgress>,
    /// The bytes of those up to `until`, by which they are recognized after `touch` or `cp` has changed their times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seen: Vec<FileMarks>,
}
