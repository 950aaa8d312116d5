//! Conversions of what the random histories lack. `tests/stored` has the bytes that releases wrote.

use super::*;
use crate::command::{Change, Deployment, DeploymentExtras, ModelCommand};
use crate::fixture::{Fixture, connector, group, id, key, pipeline, worker};
use crate::scaling::{ScaledPipeline, ScalingPolicy};
use crate::settings::{Parallelism, PipelineSettings, StateSetting};
use crate::spec::PipelineSpec;
use crate::state::{Admission, ClusterState, ServerZone, ZoneOrigin};
use std::collections::BTreeMap;
use std::time::Duration;

fn old_cluster() -> Fixture {
    let mut fixture = Fixture::with_workers(0);
    fixture.state.protocol = PREVIOUS_PROTOCOL;
    for number in 1..=3 {
        fixture.register_with(number, number.into(), PREVIOUS_PROTOCOL);
    }
    fixture
}

fn zone() -> Option<ServerZone> {
    Some(ServerZone { name: "a".into(), origin: ZoneOrigin::Node })
}

fn to_v5(change: Change) -> v5::ModelCommand {
    let old = command_to_v5(&ModelCommand { at_ms: 7, change }).expect("0.5.0 has it");
    postcard::from_bytes(&postcard::to_vec(&old).expect("it is small")).expect("it was just written")
}

#[test]
fn every_side_map_round_trips() {
    let settings = PipelineSettings {
        state: StateSetting::Required,
        checkpoint_interval: Some(Duration::from_secs(5)),
        max_state: Some(5 << 30),
        parallelism: Parallelism { workers: 2, threads: 3 },
        is_paused: true,
    };
    let keyed = |replicas| PipelineSpec { replicas, partition_key: Some("k".into()), ..pipeline("keyed") };
    let deployment = |replicas, seen| Deployment {
        replace: true,
        seen: Some(seen),
        routes_records: true,
        rescaled: ["keyed".into()].into(),
        extras: DeploymentExtras {
            connectors: vec![connector("c")],
            resource: Some("uid".into()),
            ..DeploymentExtras::default()
        },
        ..Deployment::new(
            id(1),
            group("g", vec![PipelineSpec { settings, ..pipeline("a") }, keyed(replicas)]),
            BTreeMap::new(),
        )
    };
    let scaled = ScaledPipeline { group: "g".into(), name: "a".into(), min_workers: 1, max_workers: 4 };
    let policy = ScalingPolicy { up_threshold: 0.1 + 0.2, pipelines: vec![scaled], ..ScalingPolicy::default() };
    let mut fixture = old_cluster();
    for change in [
        deployment(2, 0).into(),
        deployment(3, 1).into(),
        Change::Secondaries { pipeline: key(1, "a", 0), seen: 1, workers: vec![worker(3)], restarts: true },
        Change::Scaling { policy: Some(policy.into()) },
        Change::Protocol { protocol: PREVIOUS_PROTOCOL },
        Change::WorkerZone { worker: worker(1), zone: zone() },
        Change::Coordinator { node: 1, address: Some("http://a:1".into()) },
        Change::CoordinatorZone { node: 1, zone: zone() },
        Change::Admission { node: 2, admission: Admission::Removed },
        Change::Audit { key: "k".into(), address: "a".into(), action: "x".into() },
        Change::CatchUp { worker: worker(1), seen: Vec::new() },
    ] {
        assert_eq!(command_from_v5(to_v5(change.clone())).expect("it converts").change, change);
        fixture.done(change);
        let bytes = state_to_v5(&fixture.state).expect("it converts");
        assert_eq!(state_from_v5(&bytes).as_ref(), Ok(&fixture.state));
        let json = serde_json::to_string(&fixture.state).expect("its keys are strings");
        assert_eq!(serde_json::from_str::<ClusterState>(&json).expect("it was just written"), fixture.state);
    }
}

#[test]
fn states_of_earlier_releases_end_before_later_fields() {
    const LATER_FIELDS: usize = 13;
    let state = ClusterState { protocol: 0, ..old_cluster().state };
    let bytes = state_to_v5(&state).expect("it converts");
    for missing in 0..=LATER_FIELDS {
        assert_eq!(state_from_v5(&bytes[..bytes.len() - missing]).as_ref(), Ok(&state), "{missing}");
    }
    let error = state_from_v5(&bytes[..bytes.len() - LATER_FIELDS - 1]).expect_err("it lacks a first field");
    assert!(error.contains("Pop"), "{error}");
}

#[test]
fn zone_before_the_registration_is_kept() {
    let mut fixture = old_cluster();
    let known = fixture.state.workers[&worker(1)].clone();
    let register = Change::Register {
        worker: worker(4),
        address: known.address,
        api_key: None,
        instance: id(4),
        protocol: 3,
        capacity: known.capacity,
        zone: None,
    };
    let mut log = LogConverter::default();
    for change in [Change::WorkerZone { worker: worker(4), zone: zone() }, register] {
        fixture.done(log.convert(to_v5(change)).expect("it converts").change);
    }
    let record = &fixture.state.workers[&worker(4)];
    assert_eq!((&record.zone, record.protocol), (&zone(), PREVIOUS_PROTOCOL));
}
