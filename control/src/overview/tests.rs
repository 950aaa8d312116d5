//! Tests the overview API with scripted observations and a fake clock. Every response is validated against the OpenAPI
//! document.

use super::*;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use rarog_api::error::ApiError;
use rarog_api::seams::Pending;
use rarog_api::types::{
    AlarmList, AlarmQuery, Check, ConnectorHealth, CoordinatorSummary, History, LatestResults, PipelineStatus, Problem,
    ReportedWarning, ServerKind, WorkerSummary,
};
use rarog_api::wire::{PipelineLoad, PipelineMetrics};
use rarog_api::{OVERVIEW_BASE, conformance, openapi};
use rarog_lang::plan::Plan;
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_model::spec::ConnectorSpec;
use rarog_model::state::WorkerStatus;
use serde_json::{Value, json};
use tower::ServiceExt;

const START_MS: u64 = 1_800_000_000_000;

const PROGRAM: &str = "# Hot ones.\nconnector plant = mqtt(url: \"mqtt://u:SECRET@h:1\")\n\
    stream Hot = Reading\n    .from(plant, topic: \"in\")\n    .to(plant, topic: \"out\")\ntable Last = Hot\n    .key(id)\n";

/// The next observation and the current time.
struct ScriptedOverviewSource(Mutex<(Observation, u64)>);

impl OverviewSource for ScriptedOverviewSource {
    fn observe(&self) -> Observation {
        self.0.lock().0.clone()
    }

    fn plan(&self, pipeline: &ObservedPipeline) -> Option<Arc<Plan>> {
        rarog_lang::compile::compile(&pipeline.source, &Default::default()).plan.map(Arc::new)
    }
}

impl PipelineLists for ScriptedOverviewSource {
    fn alarms<'a>(&'a self, _: &'a ObservedPipeline, _: AlarmQuery) -> Pending<'a, Result<AlarmList, ApiError>> {
        Box::pin(async { Ok(AlarmList::default()) })
    }

    fn results<'a>(&'a self, _: &'a ObservedPipeline, _: usize) -> Pending<'a, Result<LatestResults, ApiError>> {
        Box::pin(async { Ok(LatestResults::default()) })
    }
}

impl Clock for ScriptedOverviewSource {
    fn now_ms(&self) -> u64 {
        self.0.lock().1
    }
}

struct OverviewFixture(Arc<ScriptedOverviewSource>, Arc<Overview>);

fn pipeline(number: u128) -> ObservedPipeline {
    let connector = ConnectorHealth {
        connector_name: "plant".into(),
        connector_type: "mqtt".into(),
        connected: true,
        last_error: None,
        messages_received: 0,
        messages_sent: 0,
        messages_maybe_repeated: 0,
        refused_repeats: 0,
        sessions_lost: 0,
        seconds_since_last_message: 0,
    };
    let metrics = PipelineMetrics {
        connectors: vec![connector],
        load: PipelineLoad { at_ms: 1, epoch: 1, ..PipelineLoad::default() },
        ..PipelineMetrics::new(PipelineKey::new(Uuid::nil(), "p", 0))
    };
    ObservedPipeline {
        id: Uuid::from_u128(number),
        group: "g".into(),
        name: format!("p#{number}"),
        source: PROGRAM.into(),
        deployed: Moment(START_MS),
        worker: Some("w".into()),
        status: PipelineStatus::Running,
        metrics: Some(metrics),
        ..ObservedPipeline::default()
    }
}

fn metrics(observation: &mut Observation, index: usize) -> &mut PipelineMetrics {
    observation.pipelines[index].metrics.as_mut().expect("metrics are present")
}

/// Advances each pipeline's clock by `ms`. Pipeline n receives 10 * n events per second and emits a tenth of them.
fn work(observation: &mut Observation, ms: u64) {
    for (number, metrics) in (1..).zip(observation.pipelines.iter_mut().filter_map(|of| of.metrics.as_mut())) {
        metrics.load.at_ms += ms;
        metrics.load.busy_us += ms * 100;
        metrics.events_in += number * ms / 100;
        metrics.connectors[0].messages_received = metrics.events_in;
        metrics.events_out = metrics.events_in / 10;
    }
}

impl OverviewFixture {
    fn new(pipelines: u128) -> OverviewFixture {
        let id = "w".to_owned();
        let address = "http://w".to_owned();
        let worker = WorkerSummary {
            id,
            address: address.clone(),
            status: WorkerStatus::Ready,
            since: Moment(START_MS),
            pipeline_count: 0,
            pipelines: Vec::new(),
            activity: Default::default(),
            memory: None,
        };
        let spare = ConnectorSpec {
            name: "spare".into(),
            connector_type: "console".into(),
            params: [].into(),
            description: None,
        };
        let first = Observation {
            kind: ServerKind::Coordinator,
            coordinators: vec![CoordinatorSummary {
                id: 1,
                address,
                is_leader: true,
                is_current: true,
                is_heard: Some(true),
            }],
            workers: vec![worker],
            pipelines: (1..=pipelines).map(pipeline).collect(),
            registered: vec![spare],
            ..Observation::default()
        };
        let source = Arc::new(ScriptedOverviewSource(Mutex::new((first, START_MS))));
        OverviewFixture(source.clone(), Overview::new(source.clone(), source))
    }

    /// Applies `change`, advances the clock by one second and takes an observation.
    fn tick(&self, change: impl FnOnce(&mut Observation)) {
        let mut source = self.0.0.lock();
        change(&mut source.0);
        source.1 += 1000;
        drop(source);
        self.1.tick();
    }

    async fn get(&self, suffix: &str) -> Value {
        let path = format!("{OVERVIEW_BASE}{suffix}");
        let request = Request::get(&path).body(Body::empty()).expect("a valid request");
        let Ok(response) = self.1.routes().into_router().oneshot(request).await;
        let status = response.status().as_u16();
        let body: Value =
            serde_json::from_slice(&response.into_body().collect().await.expect("a body").to_bytes()).expect("JSON");
        conformance::check(&openapi("", calls()), "GET", path.split('?').next().unwrap_or_default(), status, &body);
        assert!(!body.to_string().contains("SECRET"), "{body}");
        body
    }

    async fn timeline(&self, suffix: &str) -> Vec<String> {
        let history: History =
            serde_json::from_value(self.get(&format!("{suffix}/history")).await).expect("the response deserializes");
        history
            .timeline
            .iter()
            .map(|entry| format!("{} {:?} {}", (entry.at.0 - START_MS) / 1000, entry.kind, entry.what))
            .collect()
    }
}

fn pipeline_path(number: u128) -> String {
    format!("/pipelines/{}", Uuid::from_u128(number))
}

#[tokio::test]
async fn unwatched_worker_skips_observations_but_answers_in_full() {
    let fixture = OverviewFixture::new(300);
    fixture.tick(|observation| observation.kind = ServerKind::Worker);
    let mut observed = std::collections::BTreeSet::new();
    for _ in 0..22 {
        fixture.tick(|observation| work(observation, 1000));
        observed.insert(fixture.1.tracker.lock().snapshot.at);
    }
    assert_eq!(observed.len(), 6);
    fixture.tick(|observation| observation.pipelines[0].status = PipelineStatus::Failed);
    assert_eq!(fixture.get(&pipeline_path(1)).await["pipeline"]["status"], "failed");
    let history = fixture.1.history(Some(Uuid::from_u128(2))).unwrap();
    assert!(history.events_in_per_second[2..12].iter().all(|rate| rate.is_some_and(|rate| rate > 10.0)), "{history:?}");

    fixture.tick(|observation| work(observation, 1000));
    assert_eq!(fixture.1.tracker.lock().snapshot.at, Moment(fixture.0.now_ms()));
}

#[tokio::test]
async fn rates_use_worker_clock_and_expire() {
    let fixture = OverviewFixture::new(2);
    assert_eq!(fixture.get(&pipeline_path(1)).await["pipeline"]["activity"], Value::Null);
    for ms in [700, 1300, 0, 2000, 1000] {
        fixture.tick(|observation| work(observation, ms));
        let status = fixture.get("").await;
        assert_eq!(
            (&status["activity"]["events_in_per_second"], &status["activity"]["cpu"]),
            (&json!(30.0), &json!(0.2)),
            "{ms}"
        );
        assert_eq!(status["workers"][0]["activity"], status["activity"]);
    }
    let connectors = fixture.get("/connectors").await["connectors"].take();
    let shown = |index: usize| {
        ["name", "address", "state", "received_per_second", "pipeline_count"].map(|it| connectors[index][it].clone())
    };
    assert_eq!(
        json!([shown(0), shown(1)]),
        json!([["plant", "mqtt://***@h:1", "connected", 30.0, 2], ["spare", "", "unused", 0.0, 0]])
    );
    assert_eq!(fixture.get("/history").await["events_in_per_second"], json!([30.0, 30.0, 30.0]));
    for _ in 0..4 {
        fixture.tick(|_| ());
    }
    assert_eq!(fixture.get(&pipeline_path(1)).await["pipeline"]["activity"], Value::Null);
    assert_eq!(fixture.get("").await["activity"], Value::Null);
    fixture.tick(|observation| {
        for of in &mut observation.pipelines {
            of.status = PipelineStatus::Failed;
        }
    });
    assert_eq!(fixture.get("").await["activity"]["events_in_per_second"], 0.0);
}

#[tokio::test]
async fn new_placement_keeps_dead_letters_and_resets_rates() {
    let fixture = OverviewFixture::new(1);
    fixture.tick(|observation| {
        work(observation, 1000);
        metrics(observation, 0).dead_letters = 2;
    });
    fixture.tick(|observation| {
        work(observation, 1000);
        let next = metrics(observation, 0);
        (next.load.epoch, next.dead_letters, next.events_in) = (2, 3, 9000);
    });
    assert_eq!(fixture.get(&pipeline_path(1)).await["pipeline"]["activity"], Value::Null);
    fixture.tick(|observation| work(observation, 1000));
    let status = fixture.get("").await;
    assert_eq!(
        (&status["activity"]["events_in_per_second"], &status["with_dead_letters"][0]["count"]),
        (&json!(10.0), &json!(5))
    );
    assert_eq!(
        fixture.timeline("").await,
        ["0 Deployment g/p#1: deployed", "1 Fault g/p#1: started producing dead letters"]
    );
}

#[tokio::test]
async fn status_counts_all_causes_and_lists_the_first() {
    let fixture = OverviewFixture::new(30);
    fixture.tick(|observation| {
        for (index, of) in observation.pipelines.iter_mut().enumerate() {
            (of.status, of.reason) = (PipelineStatus::Degraded, Some(format!("cause {index}")));
        }
    });
    let status = fixture.get("").await;
    assert_eq!((&status["problem_count"], status["problems"].as_array().map(Vec::len)), (&json!(30), Some(20)));
}

#[tokio::test]
async fn timeline_merges_events_and_skips_transient_problems() {
    let fixture = OverviewFixture::new(30);
    fixture.tick(|observation| observation.problems = vec![Problem::no_leader()]);
    assert_eq!(fixture.get("").await["problem_count"], 0);
    fixture.tick(|observation| {
        observation.coordinators[0].id = 2;
        observation.problems = vec![Problem::worker_unhealthy("w", ": gone").since(Some(Moment(START_MS + 2000)))];
        for of in &mut observation.pipelines {
            (of.status, of.reason) = (PipelineStatus::Degraded, Some("why".into()));
        }
    });
    let status = fixture.get("").await;
    assert_eq!((&status["problem_count"], status["problems"].as_array().map(Vec::len)), (&json!(2), Some(2)));
    let merged = "pipeline g/p#1 is degraded: why. This affects 30 pipelines; the others: g/p#";
    assert!(status["problems"][1]["what"].as_str().unwrap().starts_with(merged), "{status}");
    assert_eq!(status["problems"][1]["since"], json!(Moment(START_MS + 2000)));
    fixture.tick(|observation| {
        observation.problems.clear();
        for of in &mut observation.pipelines {
            of.status = PipelineStatus::Running;
        }
        let moved = |of: &ObservedPipeline| ObservedMove {
            id: of.id,
            pipeline: of.id,
            at: Moment(START_MS + 3000),
            description: "moved".into(),
        };
        observation.moves = observation.pipelines.iter().map(moved).collect();
    });
    fixture.tick(|observation| {
        observation.pipelines[0].source = "# Other".into();
        observation.pipelines.truncate(29);
    });
    let all = "g/p#1, g/p#2, g/p#3 and 27 more";
    let expected = [
        format!("0 Deployment {all}: deployed"),
        "2 Fault worker w is unhealthy: gone".into(),
        "2 Move coordinator 2 replaced coordinator 1 as leader".into(),
        format!("2 Fault {all}: degraded: why"),
        "3 Recovery resolved: worker w is unhealthy".into(),
        format!("3 Recovery {all}: running again"),
        format!("3 Move {all}: moved"),
        "4 Deployment g/p#1: program changed".into(),
        "4 Deployment g/p#30: deleted".into(),
    ];
    assert_eq!(fixture.timeline("").await, expected);
    assert_eq!(
        fixture.timeline(&pipeline_path(7)).await,
        expected[..7].iter().map(|entry| entry.replace(all, "g/p#7")).collect::<Vec<_>>()
    );
    assert_eq!(fixture.get(&pipeline_path(1)).await["pipeline"]["about"], "Other");
    assert_eq!(fixture.get(&format!("{}/history", pipeline_path(30))).await["code"], "pipeline_not_found");
    for _ in 0..3601 {
        fixture.tick(|_| ());
    }
    assert_eq!(fixture.timeline("").await, [""; 0]);
}

#[tokio::test]
async fn lists_put_problems_first_and_link_to_details() {
    let fixture = OverviewFixture::new(3);
    fixture.tick(|observation| {
        work(observation, 1000);
        observation.pipelines[1].status = PipelineStatus::Degraded;
        let connector = &mut metrics(observation, 1).connectors[0];
        (connector.connected, connector.last_error) = (false, Some("Connection refused".into()));
    });
    for (query, expected) in [
        ("", json!(["g/p#2", "g/p#3", "g/p#1"])),
        ("sort=name", json!(["g/p#2", "g/p#1", "g/p#3"])),
        ("limit=1&offset=1", json!(["g/p#3"])),
        ("filter=G/P%231", json!(["g/p#1"])),
        ("worker=other", json!([])),
    ] {
        let list = fixture.get(&format!("/pipelines?{query}")).await;
        assert_eq!(
            list["pipelines"].as_array().into_iter().flatten().map(|of| of["name"].clone()).collect::<Value>(),
            expected,
            "{query}"
        );
    }
    assert_eq!(fixture.get("/pipelines?sort=colour").await["code"], "bad_request");
    let detail = fixture.get(&pipeline_path(2)).await;
    let shown = ["path", "about", "reads", "writes"].map(|member| &detail["pipeline"][member]);
    assert_eq!(json!(shown), json!(["/api/v1/cluster/pipelines/g/p%232", "Hot ones.", ["mqtt in"], ["mqtt out"]]));
    assert_eq!(fixture.get("/tables").await["tables"][1]["path"], "/api/v1/groups/g/tables/Last?pipeline=p%232");
    assert_eq!(
        fixture.get(&format!("{}/program", pipeline_path(2))).await["source"],
        PROGRAM.replace("u:SECRET", "***")
    );
    assert_eq!(fixture.get("/connectors").await["connectors"][0]["state"], "disconnected");
    fixture.tick(|observation| *metrics(observation, 1) = metrics(observation, 0).clone());
    fixture.tick(|observation| metrics(observation, 2).connectors[0].connected = false);
    assert_eq!(
        fixture.get(&pipeline_path(3)).await["connectors"][0]["state"],
        "connecting",
        "it waits for something else"
    );
    let connector = fixture.get("/connectors").await["connectors"][0].take();
    assert_eq!(
        (&connector["state"], &connector["last_error"]["what"]),
        (&json!("connected"), &json!("Connection refused"))
    );
}

#[tokio::test]
async fn failing_requests_are_one_problem_per_connector() {
    let fixture = OverviewFixture::new(2);
    let fail = |observation: &mut Observation| {
        for index in [0, 1] {
            let metrics = metrics(observation, index);
            let last_error = Some("Connection refused".into());
            metrics.requests = vec![ConnectorHealth { connected: false, last_error, ..metrics.connectors[0].clone() }];
        }
    };
    for _ in 0..3 {
        fixture.tick(fail);
    }
    let status = fixture.get("").await;
    assert_eq!(
        (&status["problem_count"], &status["problems"][0]["what"]),
        (&json!(1), &json!("requests from .enrich to plant are failing: Connection refused"))
    );
    assert_eq!(fixture.get(&pipeline_path(2)).await["problem"]["to_do"], status["problems"][0]["to_do"]);
}

#[tokio::test]
async fn dead_letters_before_coordinator_start_are_not_counted() {
    let source = Arc::new(ScriptedOverviewSource(Mutex::new((
        Observation { kind: ServerKind::Coordinator, ..Observation::default() },
        START_MS,
    ))));
    let fixture = OverviewFixture(source.clone(), Overview::new(source.clone(), source));
    for _ in 0..20 {
        fixture.tick(|_| ());
    }
    fixture.tick(|observation| {
        *observation = OverviewFixture::new(1).0.observe();
        metrics(observation, 0).dead_letters = 500;
    });
    for epoch in [0, 1] {
        fixture.tick(|observation| metrics(observation, 0).load.epoch = epoch);
    }
    assert_eq!(fixture.get("").await["dead_letters_last_hour"], 0);
    assert_eq!(fixture.timeline("").await, ["0 Deployment g/p#1: deployed"]);
}

#[tokio::test]
async fn warnings_with_one_cause_are_merged() {
    let fixture = OverviewFixture::new(3);
    fixture.tick(|observation| {
        for (index, detail) in ["one", "other", "one"].into_iter().enumerate() {
            let warning = ReportedWarning { check: Check::InputGap, detail: detail.into(), is_problem: false };
            metrics(observation, index).warnings.push(warning);
        }
    });
    let status = fixture.get("").await;
    assert_eq!(status["warning_count"], 2, "{status}");
    assert!(status["warnings"][0]["what"].to_string().contains("2 pipelines; the others: g/p#3"), "{status}");
}
