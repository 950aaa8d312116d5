//! Finds the parts that the members of a pipeline have stored. Their holders are not recorded, so all are asked.

use crate::checkpoint_copy::CheckpointContent;
use crate::copy_client::CopyHolder;
use crate::segment::ReadFailure;
use crate::sources::RestoreSources;
use crate::spilled_segments::ClusterSegments;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, stream};
use rarog_model::ids::PipelineKey;
use rarog_model::state::CheckpointId;
use std::future::ready;
use std::pin::pin;
use tokio::runtime::Handle;

/// Yields the holders that have a part: this worker, the object stores, and then the peers as they answer.
fn holders<'p>(
    sources: &RestoreSources,
    part: &'p PipelineKey,
    id: CheckpointId,
) -> impl Stream<Item = CopyHolder> + Send + use<'p> {
    for copies in sources.objects.all() {
        copies.note_epoch(part, id.epoch);
    }
    let if_present = move |holder: CopyHolder| async move {
        matches!(holder.read_copy(part, id).await, Ok(Some(_))).then_some(holder)
    };
    let (remote, near): (Vec<_>, Vec<_>) =
        sources.all_holders().into_iter().partition(|holder| matches!(holder, CopyHolder::Remote(..)));
    let remote: FuturesUnordered<_> = remote.into_iter().map(if_present).collect();
    stream::iter(near).then(if_present).chain(remote).filter_map(ready)
}

fn not_found(sources: &RestoreSources) -> String {
    match &sources.objects.target {
        Some(store) => format!("{} is unreachable or has lost it", store.name()),
        None => "no running worker has it; start the others, or restore a backup".into(),
    }
}

/// Returns why a part is not available, if it is not.
pub(crate) async fn why_missing(sources: &RestoreSources, part: &PipelineKey, id: CheckpointId) -> Option<String> {
    pin!(holders(sources, part, id)).next().await.is_none().then(|| not_found(sources))
}

/// Reads a part with its segments, apart from the spilled ones.
pub(crate) async fn read(
    sources: RestoreSources,
    part: PipelineKey,
    id: CheckpointId,
) -> Result<CheckpointContent, String> {
    let spilled = ClusterSegments::source(&sources, &part, Handle::current());
    let mut failure = not_found(&sources);
    let mut holders = pin!(holders(&sources, &part, id));
    while let Some(holder) = holders.next().await {
        match holder.read(&part, id, &[], &spilled).await {
            Ok(Some(content)) => return Ok(content),
            Ok(None) => {}
            Err(ReadFailure::Damaged(why)) => failure = format!("{why}; start its other holders, or restore a backup"),
            Err(ReadFailure::Unreachable(why)) => failure = why,
        }
    }
    Err(failure)
}
