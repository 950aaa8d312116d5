//! Checkpoints store only the key and the headers of an output's metadata. The rest travels as a header with a name that
//! no real header can have.

use parking_lot::Mutex;
use rarog_connectors::message::{Output, OutputMetadata};
use std::collections::BTreeSet;

const HEADER: &str = ":attributes";

pub fn packed(output: &Output) -> Output {
    let mut output = output.clone();
    if let Some(metadata) = &mut output.metadata {
        let OutputMetadata { order_key, is_binary, is_batchable, content_type, .. } = **metadata;
        metadata.headers.push((HEADER.into(), format!("{order_key} {is_binary} {is_batchable} {content_type}")));
    }
    output
}

pub fn unpack(output: &mut Output) {
    let Some(metadata) = &mut output.metadata else { return };
    let Some((_, text)) = metadata.headers.pop_if(|(name, _)| **name == *HEADER) else { return };
    if let [order_key, is_binary, is_batchable, content_type] = text.splitn(4, ' ').collect::<Vec<_>>()[..] {
        metadata.order_key = order_key.parse().unwrap_or_default();
        metadata.is_binary = is_binary == "true";
        metadata.is_batchable = is_batchable == "true";
        metadata.content_type = interned(content_type);
    }
}

/// Each format has one media type, so there are few.
fn interned(media_type: &str) -> &'static str {
    static KNOWN: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut known = KNOWN.lock();
    let interned = known.get(media_type).copied().unwrap_or_else(|| String::from(media_type).leak());
    known.insert(interned);
    interned
}
