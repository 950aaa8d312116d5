//! A model of the second worker of a pipeline. It has no state, but is reached over a real link and asks for ownership.

use crate::simulation::executor::ExecutorShared;
use rarog_api::seams::BoxStream;
use rarog_api::wire::OwnershipVerdict;
use rarog_model::ids::{EpochNumber, PipelineKey};
use rarog_model::state::Phase;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

const HEARTBEAT: Duration = Duration::from_millis(250);
const SILENCE: Duration = Duration::from_secs(2);

/// Keeps a link to a secondary until that is lost. Requests a restart if it is drained, or one becomes available.
pub async fn until_lost(executor: &ExecutorShared, pipeline: &PipelineKey, epoch: EpochNumber) {
    let mut peers = executor.peers().clone();
    let restart = |reason: &str| executor.set_phase(pipeline, epoch, Phase::Restarting { reason: reason.into() });
    let chosen = peers.peers.borrow().iter().find(|peer| peer.stays).cloned();
    let Some(peer) = chosen else {
        _ = peers.peers.wait_for(|peers| peers.iter().any(|peer| peer.stays)).await;
        restart("another worker is available");
        return std::future::pending().await;
    };
    let Ok(Ok(mut link)) = timeout(SILENCE, peers.connect(&peer)).await else { return };
    let mut message = format!("{pipeline} {epoch}\n").into_bytes();
    while link.write_all(&message).await.is_ok() && matches!(timeout(SILENCE, link.read_u8()).await, Ok(Ok(_))) {
        if !peers.peers.borrow().contains(&peer) {
            restart("its secondary leaves");
        }
        sleep(HEARTBEAT).await;
        message = vec![0];
    }
}

/// Answers heartbeats, unless the coordinators deny the primary's epoch.
pub async fn serve(executor: Arc<ExecutorShared>, link: BoxStream) -> io::Result<()> {
    let mut link = BufReader::new(link);
    let mut hello = String::new();
    link.read_line(&mut hello).await?;
    let (pipeline, epoch) = hello.trim_end().rsplit_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
    let pipeline = pipeline.parse().expect("it is a key");
    let epoch = epoch.parse().expect("it is a number");
    let before = executor.world.granted(&pipeline);
    match executor.peers().ownership.owner(&pipeline, epoch).await {
        OwnershipVerdict::Owner => executor.world.grant(&pipeline, epoch, before),
        OwnershipVerdict::Superseded => return Ok(()),
        OwnershipVerdict::Unknown => {}
    }
    executor.note("takes part in", &pipeline, epoch);
    loop {
        link.write_u8(0).await?;
        timeout(SILENCE, link.read_u8()).await??;
    }
}
