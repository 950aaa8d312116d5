//! Puts files aside that cannot be used, so that one of them keeps nothing else from running, and nothing is lost.

use crate::seams::Disk;

/// What names of JSON files end with, and what they end with once a file was set aside.
pub const ENDING: &str = ".json";
/// See [`ENDING`].
pub const DAMAGED: &str = ".damaged.json";

/// Renames a file, and logs why and what follows.
pub fn set_aside(disk: &dyn Disk, name: &str, bytes: &[u8], why: &str, then: &str) {
    let place = disk.place();
    let aside = format!("{}{DAMAGED}", name.strip_suffix(ENDING).unwrap_or(name));
    tracing::error!(%why, "{place}/{name} is damaged: renaming it to {aside}, which can be deleted; {then}");
    if let Err(error) = disk.replace(&aside, bytes).and_then(|()| disk.remove(name)) {
        tracing::error!(%error, "cannot rename {place}/{name}: remove it");
    }
}
