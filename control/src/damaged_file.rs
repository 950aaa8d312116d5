//! Quarantines corrupt files, so that they neither block startup nor get lost.

use rarog_api::seams::Disk;

/// The suffix of JSON files.
pub const JSON_SUFFIX: &str = ".json";
/// The suffix of quarantined files.
pub const DAMAGED: &str = ".damaged.json";

/// Renames a corrupt file, and logs the reason and the consequence.
pub fn quarantine(disk: &dyn Disk, name: &str, bytes: &[u8], why: &str, consequence: &str) {
    let place = disk.location();
    let aside = format!("{}{DAMAGED}", name.strip_suffix(JSON_SUFFIX).unwrap_or(name));
    tracing::error!(%why, "{place}/{name} is damaged: renaming it to {aside}, which can be deleted; {consequence}");
    if let Err(error) = disk.replace(&aside, bytes).and_then(|()| disk.remove(name)) {
        tracing::error!(%error, "cannot rename {place}/{name}: remove it");
    }
}
