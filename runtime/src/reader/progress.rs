//! Where the reading of a file resumes. Checkpoints store it as JSON.

use rarog_dataflow::text::TextForm;
use serde::{Deserialize, Serialize};

/// How far one of several files has been read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FileProgress {
    /// The last known path.
    pub path: String,
    pub inode: u64,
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
}
