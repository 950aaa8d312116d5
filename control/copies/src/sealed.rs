//! The envelope of stored values.
//!
//! ```text
//!   magic number, which ends with the version | crc32 of the rest | postcard
//! ```

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const OTHER_VERSION: &str = "not a checkpoint of this version";

/// Serializes a value, prefixed with a magic number and a checksum.
pub(crate) fn sealed(magic: &[u8; 8], content: &impl Serialize) -> Bytes {
    let body = postcard::to_vec(content).expect("serializing to memory cannot fail");
    let mut bytes = Vec::with_capacity(magic.len() + 4 + body.len());
    bytes.extend_from_slice(magic);
    bytes.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    bytes.into()
}

/// Verifies the magic number and checksum and deserializes the value, or returns a human-readable error.
pub(crate) fn opened<T: DeserializeOwned>(magic: &[u8; 8], bytes: &[u8]) -> Result<T, String> {
    let body = bytes.strip_prefix(magic).ok_or(OTHER_VERSION)?;
    let (crc, body) = body.split_first_chunk::<4>().ok_or("the checkpoint is truncated")?;
    if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
        return Err("checksum mismatch".into());
    }
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        // The checksum does not cover the version, so a damaged one shows only here.
        Ok(_) => Err(OTHER_VERSION.into()),
        Err(error) => Err(format!("invalid content: {error:?}")),
    }
}
