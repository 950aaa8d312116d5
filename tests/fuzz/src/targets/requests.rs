//! Requests to the REST interfaces: `METHOD PATH` on the first line, then the body. Several are sent one after the other.

use crate::cluster::{self, FrozenClock, MemoryNet, SequentialEntropy, new_cluster, request, simulate, status};
use crate::{MemoryLimit, Target};
use rarog_api::RouteTable;
use rarog_api::auth::ApiKeys;
use rarog_api::cors::PageOrigins;
use rarog_api::limits::RateLimit;
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::seams::{Net, Pending};
use rarog_api::server::serve;
use rarog_control::agent::executor::Refused;
use rarog_control::agent::fake_executor::FakeExecutor;
use rarog_control::worker::letters::{DeadLetterPage, Selection};
use rarog_control::worker::standalone::Standalone;
use rarog_control::worker::{
    DeadLetterAccess, FlowObserver, Letter, NoCluster, OutputLogs, OutputWatch, PipelineFlow, PipelineStates, Queues,
    RecordFilter, RestoreOptions, RestoreOutcome, ResultCursor, ResultFeed, Transfers, WorkerApi,
};
use rarog_copies::{CheckpointContent, CopyStore};
use rarog_model::ids::{PipelineKey, Uuid};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Separates requests.
const SEPARATOR: &[u8] = b"\n---\n";

/// Maximum number of requests per input.
const MAX_REQUESTS: usize = 8;

/// Where the worker listens.
const WORKER: &str = "worker:9000";

const WORDS: &[&str] = &[
    "\n---\n",
    "GET ",
    "POST ",
    "PUT ",
    "DELETE ",
    "/",
    "?limit=1",
    "?offset=18446744073709551615",
    "&",
    "%00",
    "%2f",
    "\"",
    "\\",
    "\\ud800",
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "null",
    "true",
    "\"name\":",
    "\"source\":\"stream S = E\"",
    "\"fields\":{",
    "\"params\":{",
    "\"replicas\":",
    "\"worker_id\":",
];

/// Requests to a coordinator.
pub static COORDINATOR_REQUESTS: Target = Target {
    name: "coordinator-requests",
    seeds: || COORDINATOR_SEEDS.map(Vec::from).into(),
    words: WORDS,
    // Requests can contain programs, which need this much.
    memory: MemoryLimit { base: 512 << 20, per_byte: 4096 },
    run: |input| {
        simulate(async {
            let net = MemoryNet::default();
            let _coordinator = new_cluster(&net).await;
            send(&net, cluster::COORDINATOR, input).await;
        });
    },
};

/// Requests to a worker.
pub static WORKER_REQUESTS: Target = Target {
    name: "worker-requests",
    seeds: || WORKER_SEEDS.map(Vec::from).into(),
    words: WORDS,
    memory: MemoryLimit { base: 512 << 20, per_byte: 4096 },
    run: |input| {
        simulate(async {
            let net = MemoryNet::default();
            let listener = net.listen(WORKER).await.expect("the address is free");
            let (_running, stop) = watch::channel(false);
            tokio::spawn(serve(listener, worker().routes(RouteTable::default()), stop, Duration::ZERO));
            send(&net, WORKER, input).await;
        });
    },
};

/// Sends requests and asserts that each gets a response other than 500.
async fn send(net: &MemoryNet, address: &str, input: &[u8]) {
    let mut rest = input;
    for _ in 0..MAX_REQUESTS {
        let end = rest.windows(SEPARATOR.len()).position(|part| part == SEPARATOR);
        let (part, after) = end.map_or((rest, None), |end| (&rest[..end], Some(&rest[end + SEPARATOR.len()..])));
        let line = part.iter().position(|byte| *byte == b'\n').unwrap_or(part.len());
        let response = request(net, address, &part[..line], part.get(line + 1..).unwrap_or_default()).await;
        let status = status(&response);
        assert!(status.is_some_and(|status| status != 500), "answered {:?}", String::from_utf8_lossy(&response));
        let Some(after) = after else { return };
        rest = after;
    }
}

const COORDINATOR_SEEDS: [&str; 9] = [
    r#"POST /api/v1/cluster/workers/register
{"worker_id":"w","address":"http://w:1","capacity":{"cpu_cores":2,"max_pipelines":10},"instance":"00000000-0000-0000-0000-000000000001"}
---
POST /api/v1/cluster/pipeline-groups
{"name":"g","pipelines":[{"name":"p","source":"event E:\n    k: str\n    v: int\nstream S = E\n    .where(v > 1)\n    .emit(k)","replicas":2,"partition_key":"k"}],"routes":[{"from_pipeline":"_external","to_pipeline":"p","event_types":["E*"]}]}
---
PUT /api/v1/cluster/pipelines/g/p/replicas
{"replicas":3,"partition_key":"v"}
---
POST /api/v1/cluster/pipeline-groups/g/inject
{"event_type":"E","fields":{"k":"a","v":2}}
---
GET /api/v1/cluster/pipeline-groups/g"#,
    r#"POST /api/v1/cluster/pipeline-groups?wait_for_workers=true&replace=true
{"name":"g","pipelines":[{"name":"p","source":"stream S = E","worker_affinity":"w"}]}
---
POST /api/v1/cluster/pipeline-groups/g/inject-batch
{"events_text":"E { a: 1 }\n@5s E { a: [x, 2] }"}
---
POST /api/v1/cluster/pipelines/g/p/migrate
{"target_worker_id":"w"}
---
POST /api/v1/cluster/pipelines/g/p/restore
{"checkpoint":{"state":"cmFyb2djcAo="},"force":true}
---
DELETE /api/v1/cluster/pipeline-groups/g"#,
    r#"POST /api/v1/cluster/connectors
{"name":"c","connector_type":"mqtt","params":{"host":"h","port":"1883","password":"x"},"description":"d"}
---
PUT /api/v1/cluster/connectors/c
{"connector_type":"http","params":{"url":"http://u:p@h/x"}}
---
GET /api/v1/cluster/connectors?limit=2&offset=0"#,
    r#"POST /api/v1/cluster/workers/w/heartbeat
{"events_processed":1,"pipelines_running":1,"pipeline_metrics":[{"pipeline_name":"p","events_in":1}]}
---
POST /api/v1/cluster/workers/w/drain
{"timeout_secs":1}"#,
    r#"POST /api/v1/cluster/validate
{"source":"stream S = E\n    .wher(a > 1)"}"#,
    r#"POST /api/v1/cluster/pipeline/graph
{"source":"stream S = E\n    .where(a > 1)"}"#,
    r#"POST /api/v1/cluster/pipeline-groups/g/dlq/replay
{"reason":"late","after":1,"limit":5}
---
GET /api/v1/cluster/pipelines/g/p/dlq?reason=late&after=1&limit=5"#,
    "GET /api/v1/cluster/pipelines/g/p/tap?stream=S&where=a%20%3E%201&sample=3&raw=false",
    "POST /api/v1/cluster/rebalance\n\n---\nGET /metrics\n---\nGET /api/v1/cluster/migrations/00000000-0000-0000-0000-000000000001",
];

/// The id in these requests is that of the first deployed pipeline.
const WORKER_SEEDS: [&str; 4] = [
    r#"POST /api/v1/pipelines
{"name":"a","source":"stream A = E\n    .where(x > 1)"}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/events
{"event_type":"E","fields":{"x":3,"y":[1.5,null,{"z":"é"}]}}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/events-batch
{"events":[{"event_type":"E","fields":{"x":3}},{"event_type":"E"}]}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/reload
{"source":"stream B = E"}"#,
    r#"POST /api/v1/pipelines
{"name":"a","source":"stream A = E"}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/restore
{"checkpoint":{"state":"cmFyb2djcAo="},"force":true}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/checkpoint

---
DELETE /api/v1/pipelines/00000000-0000-0001-0000-000000000002"#,
    r#"POST /api/v1/pipelines
{"name":"a","source":"stream A = E"}
---
POST /api/v1/pipelines/00000000-0000-0001-0000-000000000002/dlq/replay
{"entries":[{"id":1,"timestamp":"","reason":"late","detail":"","raw":"x","raw_hex":"00f"}],"reason":"late"}
---
GET /api/v1/pipelines/00000000-0000-0001-0000-000000000002/dlq?after=1&limit=5&replayable=true"#,
    "GET /api/v1/pipelines?limit=1&offset=1\n\n---\nGET /api/v1/usage\n\n---\nGET /metrics",
];

fn worker() -> Arc<WorkerApi> {
    let executor = Arc::new(FakeExecutor::default());
    let rules = rarog::connector_kinds::rules();
    Arc::new(WorkerApi {
        name: "w".into(),
        executor: executor.clone(),
        outputs: Arc::new(Idle),
        observer: Arc::new(Idle),
        dead_letters: Arc::new(Idle),
        states: Arc::new(Idle),
        transfers: Transfers::default(),
        standalone: Standalone::open(
            executor,
            Arc::new(MemoryDisk::new()),
            Arc::new(FrozenClock),
            Arc::new(SequentialEntropy::default()),
            4,
            CopyStore::in_memory(),
            rules,
        )
        .expect("the folder can be read"),
        cluster_link: Arc::new(NoCluster),
        keys: ApiKeys::none(),
        rate: Arc::new(RateLimit::new(0)),
        origins: PageOrigins::default(),
        queues: Queues::new(1000),
        clock: Arc::new(FrozenClock),
        started_ms: 0,
    })
}

/// Pipelines that do nothing.
struct Idle;

impl OutputLogs for Idle {
    fn follow(&self, _: &PipelineKey, _: Option<ResultCursor>) -> Option<Pending<'static, ResultFeed>> {
        None
    }
}

impl FlowObserver for Idle {
    fn flow(&self, _: &PipelineKey) -> Option<PipelineFlow> {
        None
    }

    fn counts(&self, _: &PipelineKey) -> Option<PipelineFlow> {
        None
    }

    fn tap(&self, _: &PipelineKey, _: &RecordFilter) -> Option<Result<Box<dyn OutputWatch>, String>> {
        None
    }
}

impl PipelineStates for Idle {
    fn export(&self, _: &PipelineKey, _: bool) -> Pending<'static, Result<CheckpointContent, Refused>> {
        Box::pin(std::future::ready(Ok(Arc::<[u8]>::from(*b"state").into())))
    }

    fn restore(
        &self,
        _: &PipelineKey,
        _: CheckpointContent,
        _: RestoreOptions,
    ) -> Pending<'static, Result<RestoreOutcome, Refused>> {
        Box::pin(std::future::ready(Ok(RestoreOutcome::default())))
    }
}

impl DeadLetterAccess for Idle {
    fn find(&self, _: Uuid, _: &Selection) -> io::Result<DeadLetterPage> {
        Ok(DeadLetterPage::default())
    }

    fn clear(&self, _: Uuid, _: &Selection) -> io::Result<u64> {
        Ok(0)
    }

    fn replay(&self, _: &PipelineKey, letters: Vec<Letter>) -> Pending<'static, Result<u64, Refused>> {
        for letter in &letters {
            drop(letter.bytes());
        }
        Box::pin(std::future::ready(Ok(0)))
    }
}
