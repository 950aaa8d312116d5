//! The ids of repeated outputs on several workers.

use crate::live::cluster::TIMEOUT;
use crate::live::cluster::commands::{rarog, wait_until_well};
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::{Observer, Publisher, Scratch, Seen};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const KEYS: usize = 10;

/// Has eight outputs per key.
const PROGRAM: &str = r#"
event R { k: int, v: int, ts: timestamp }
event Line { k: int, ts: timestamp }
connector files = file(path: "FOLDER/*.jsonl", follow: true)
stream In = R.from(mqtt_1, topic: "in").watermark(idle: 10h)
stream First = In.where(v == 0)
stream Second = In.where(v == 1)
stream Rows = First.emit(k).to(mqtt_1, topic: "out/rows")
stream Merged = merge(First, In).where(v == 1).emit(k).to(mqtt_1, topic: "out/merged")
stream Counted = In.partition_by(k).window(2).aggregate(k: k, n: count()).to(mqtt_1, topic: "out/counted")
stream Windows = In.partition_by(k).window(1s).aggregate(k: k, n: count()).to(mqtt_1, topic: "out/windows")
stream Joined = join(First as a, Second as b).on(a.k == b.k).window(1s).emit(k: a.k).to(mqtt_1, topic: "out/joined")
stream Pairs = First as a -> Second .within(1s).partition_by(k).emit(k: a.k).to(mqtt_1, topic: "out/pairs")
stream Absent = Second as a -> not First .within(1s).partition_by(k).emit(k: a.k).to(mqtt_1, topic: "out/absent")
stream Lines = Line.from(files).emit(k).to(mqtt_1, topic: "out/lines")
"#;

fn reading(key: usize, v: u64) -> Value {
    json!({"k": key, "v": v, "ts": 1_700_000_000_000 + v})
}

fn ids_by_output(seen: &[Seen]) -> BTreeMap<String, Vec<String>> {
    let mut ids = BTreeMap::<_, Vec<_>>::new();
    for output in seen {
        ids.entry(output.json().to_string()).or_default().push(output.id.as_deref().expect("it has an id").to_owned());
    }
    ids
}

#[needs(Mosquitto)]
#[test]
fn outputs_keep_their_ids_down_to_the_last_worker() {
    let store = Scratch::new("store");
    // Without checkpoints, every failover repeats all outputs.
    let worker_options =
        vec![format!("--checkpoint-store=file://{}", store.display()), "--checkpoint-store-interval=10m".into()];
    let mut cluster =
        Cluster::start(&Layout { worker_options, ..Layout::independent(1, &[0, 0, 0]).long_ping_deadline() });
    cluster.wait_for_workers(0, 3, TIMEOUT);
    assert_eq!(cluster.register_connector(0, 1).status, 201);
    let observer = Observer::subscribe(&cluster.broker.uri(), "judge", "out/#", 1);
    let folder = Scratch::new("lines");
    let file = folder.join("p.vpl");
    std::fs::write(&file, PROGRAM.replace("FOLDER", &folder.to_string_lossy())).expect("it is writable");
    rarog(&cluster, &["deploy", &file.to_string_lossy(), "--workers", "3", "--wait"]);
    wait_until_well(&cluster);

    for key in 0..KEYS {
        std::fs::write(folder.join(format!("{key}.jsonl")), format!("{}\n", reading(key, 0))).expect("it is writable");
    }
    let mut publisher = Publisher::connect(&cluster.broker.uri(), "load");
    for v in [0, 1, 60_000] {
        publisher.publish("in", 1, Value::from_iter((0..KEYS).map(|key| reading(key, v))).to_string());
    }
    for lost in 0..3 {
        if lost > 0 {
            cluster.workers[lost].kill();
        }
        let has_all = |seen: &[Seen]| ids_by_output(seen).values().filter(|ids| ids.len() > lost).count() == 8 * KEYS;
        let is_complete = observer.wait_until(TIMEOUT, has_all);
        let outputs = ids_by_output(&observer.seen());
        assert!(is_complete, "{lost} lost: {outputs:#?}\n{}", cluster.logs());
        let changed: Vec<_> = outputs.iter().filter(|(_, ids)| ids.iter().any(|id| *id != ids[0])).collect();
        assert!(changed.is_empty(), "{lost} lost: {changed:#?}");
        assert_eq!(outputs.values().flatten().collect::<BTreeSet<_>>().len(), outputs.len(), "outputs share an id");
    }
}
