//! Quarantines corrupt files, so that they neither block startup nor get lost.

use crate::seams::Disk;

/// The suffix of JSON files.
pub const ENDING: &str = ".json";
/// The suffix of quarantined files.
pub const DAMAGED: &str = ".damaged.json";

/// Renames a corrupt file, and logs the reason and the consequence.
pub fn set_aside(disk: &dyn Disk, name: &str, bytes: &[u8], why: &str, then: &str) {
    let place = disk.place();
    let aside = format!("{}{DAMAGED}", name.strip_suffix(ENDING).unwrap_or(name));
    tracing::error!(%why, "{place}/{name} is damaged: renaming it to {aside}, which can be deleted; {then}");
    if let Err(error) = disk.replace(&aside, bytes).and_then(|()| disk.remove(name)) {
        tracing::error!(%error, "cannot rename {place}/{name}: remove it");
    }
}
