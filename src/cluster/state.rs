//! Offline commands for the state directory of a worker that belonged to another cluster.

use crate::failure::Failure;
use crate::stdout;
use rarog_api::seams::real;
use rarog_control::agent::assignment_store::AssignmentStore;
use std::path::Path;

/// Clears the cluster id but keeps the placements, so that the worker can join any cluster.
pub fn adopt(folder: &Path) -> Result<(), Failure> {
    let store = open(folder)?;
    let stored = store.load().map_err(state_error)?;
    let of = stored.cluster.map_or_else(|| "no cluster".to_owned(), |cluster| format!("cluster {cluster}"));
    store.save_cluster(None).map_err(state_error)?;
    stdout::print(&format!("{} belonged to {of} and can now join any cluster\n", folder.display()));
    Ok(())
}

/// Deletes the stored placements.
pub fn reset(folder: &Path) -> Result<(), Failure> {
    open(folder)?.clear().map_err(state_error)?;
    stdout::print(&format!("{} holds no placements now\n", folder.display()));
    Ok(())
}

fn open(folder: &Path) -> Result<AssignmentStore, Failure> {
    if !folder.is_dir() {
        return Err(Failure::usage(format!(
            "there is no directory {}; specify the worker's --state-dir",
            folder.display()
        )));
    }
    let seams = real::seams(folder).map_err(|error| Failure::usage(error.to_string()))?;
    Ok(AssignmentStore::new(seams.disk))
}

fn state_error(error: std::io::Error) -> Failure {
    Failure::failed(format!("cannot change the worker's state: {error}"))
}
