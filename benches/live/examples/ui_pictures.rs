//! Takes screenshots of the UI in the light and dark themes.
//!
//! ```text
//! ui_pictures FOLDER
//! ```
//! A cluster runs a small plant's programs for two minutes and loses a worker halfway. Build the binary first
//! (`cargo build --release`) and point `RAROG_BIN` at it.

use rarog_testkit::Publisher;
use rarog_testkit::browser::{Browser, ENTER};
use rarog_testkit::cluster::{Cluster, Layout};
use rarog_testkit::ports::free_port;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Run time before and after the worker is killed.
const HALF: Duration = Duration::from_secs(50);
const KEY: &str = "pictures";

const OVENS: &str = r#"# Warns when an oven is above its limit for five seconds.
event Reading:
    oven: str
    celsius: float
event Limit:
    oven: str
    hall: str
    limit: float

table Limits = Limit
    .from(broker, topic: "limits/{oven}")
    .key(oven)

stream Overheating = Reading
    .from(broker, topic: "ovens/readings")
    .partition_by(oven)
    .window(5s)
    .aggregate(lowest: min(celsius))
    .lookup(Limits as l, on: oven == l.oven)
    .where(lowest > l.limit)
    .emit(oven, hall: l.hall, lowest, limit: l.limit)
    .to(broker, topic: "alerts/ovens")
"#;

const SAMPLE: &str = r#"Limit { oven: "oven-01", hall: "north", limit: 200.0 }
Reading { oven: "oven-01", celsius: 214.5 }
Reading { oven: "oven-02", celsius: 231.0 }
"#;

const BELTS: &str = r#"# Passes on strong vibrations of conveyor belts.
event Vibration:
    belt: str
    level: float
stream Shaking = Vibration
    .from(broker, topic: "belts/vibration")
    .where(level > 7.0)
    .to(broker, topic: "alerts/belts")
"#;

const FREEZERS: &str = r#"# Raises an alarm when a freezer has been too warm for five seconds.
event Temperature:
    freezer: str
    celsius: float
stream Readings = Temperature
    .from(broker, topic: "freezers/readings")
    .emit(freezer, celsius)
stream Warm = Readings
    .partition_by(freezer)
    .alarm(when: celsius > -15.0, clear: celsius < -16.0, delay: 5s)
    .emit(freezer, celsius, alarm)
"#;

const ARCHIVE: &str = r#"# Hands all alerts on to the archive.
stream Alerts = Overheating
    .from(broker, topic: "alerts/ovens")
    .to(archive, topic: "plant/alerts")
"#;

fn main() {
    let folder = PathBuf::from(std::env::args().nth(1).expect("a folder for the pictures"));
    std::fs::create_dir_all(&folder).expect("the folder can be made");
    let key = vec!["--api-key".to_owned(), KEY.into()];
    let layout = Layout { coordinator_options: key.clone(), worker_options: key, ..Layout::raft(3, &[0, 1, 2]) };
    let mut cluster = Cluster::start(&layout);
    cluster.wait_for_leader(TIMEOUT);
    cluster.wait_for_workers(0, 3, TIMEOUT);
    let uri = cluster.broker.uri();
    thread::spawn(move || publish(&uri));
    let programs = [("ovens", OVENS), ("belts", BELTS), ("freezers", FREEZERS), ("archive", ARCHIVE)];
    deploy(&cluster, ("broker", cluster.broker.port()), &programs[..3]);
    thread::sleep(HALF);
    cluster.workers[0].kill();
    thread::sleep(HALF);

    let browser = Browser::start();
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    browser.open(&url);
    take(&browser, &folder, "login", 480);
    browser.fill("#key", &format!("{KEY}{ENTER}"));
    browser.wait_for("#timeline", "failover");
    browser.click("nav a[href='/ui/alarms']");
    browser.click("[aria-label='Acknowledge freezer-2']");
    browser.wait_for("#outcome", "acknowledged");
    browser.click("nav a[href='/ui/alarms']");
    take(&browser, &folder, "alarms", 620);
    take_at(&browser, &folder, "phone", 360, 900);
    browser.click("[aria-label='Why? freezer-2']");
    browser.wait_for("#signal", "acknowledged");
    take(&browser, &folder, "signal", 900);
    browser.click("nav a[href='/ui/alarms']");
    browser.click("#entries p a");
    browser.wait_for("#results", "by freezer");
    take(&browser, &folder, "charts", 1250);
    browser.click("nav a[href='/']");
    take(&browser, &folder, "overview", 2100);
    take(&browser, &folder, "overview-top", 1270);
    browser.click("#unusable a");
    browser.wait_for("#entries", "bad_field");
    take(&browser, &folder, "dead-letters", 900);
    browser.click(".tabs a");
    browser.click("#stream-Overheating");
    browser.click("#operator-3");
    browser.wait_for("#records tbody", "oven");
    browser.wait_until("#graph .rate", "the edges have rates", |rates| rates.lines().count() >= 3);
    browser.evaluate("scrollTo(0, 0)");
    take(&browser, &folder, "pipeline", 2800);
    browser.click("#results .why a");
    browser.wait_for("#explanation", "row of Limits");
    take(&browser, &folder, "why", 900);
    browser.click(".tabs a[href$='/program']");
    take(&browser, &folder, "program", 1000);
    browser.click("#edit");
    browser.fill("#events", SAMPLE);
    browser.fill("#key", "oven=oven-02");
    browser.wait_for("#explanation", "no row");
    browser.evaluate("isEdited = false; scrollTo(0, 0)");
    take(&browser, &folder, "editor", 1700);
    browser.click("nav a[href='/ui/tables']");
    take(&browser, &folder, "tables", 400);
    browser.click("#list tbody th a");
    take(&browser, &folder, "rows", 700);
    // Nothing listens on the port of the archive.
    deploy(&cluster, ("archive", free_port()), &programs);
    browser.click("nav a[href='/ui/pipelines']");
    browser.wait_for("#list", "degraded");
    take(&browser, &folder, "pipelines", 600);
    browser.click("nav a[href='/ui/connectors']");
    browser.wait_for("#list", "What to do");
    take(&browser, &folder, "connectors", 700);
}

/// Registers an MQTT connector with this name and port, and deploys the programs.
fn deploy(cluster: &Cluster, connector: (&str, u16), programs: &[(&str, &str)]) {
    let rest = rarog_testkit::rest::Rest { key: Some(KEY.into()), ..cluster.coordinator(0) };
    let (name, port) = connector;
    let connector =
        json!({"name": name, "connector_type": "mqtt", "params": {"host": "127.0.0.1", "port": port.to_string()}});
    assert!(rest.post("/api/v1/cluster/connectors", &connector).is_ok_and(|response| response.status < 300));
    let pipelines: Vec<_> = programs.iter().map(|(name, source)| json!({"name": name, "source": source})).collect();
    let response =
        rest.post("/api/v1/cluster/pipeline-groups?replace=true", &json!({"name": "plant", "pipelines": pipelines}));
    let response = response.expect("it answers");
    assert!(response.status < 300, "{response}");
}

/// Simulates twelve ovens, four belts and four freezers at a varying rate, with an occasional invalid oven reading.
fn publish(uri: &str) {
    let mut publisher = Publisher::connect(uri, "plant");
    let began = Instant::now();
    for oven in 0..12 {
        let limit = json!({"hall": if oven < 6 { "north" } else { "south" }, "limit": 200 + oven % 3 * 10});
        publisher.publish_retained(&format!("limits/oven-{oven:02}"), limit.to_string());
    }
    for seq in 0..u64::MAX {
        let seconds = began.elapsed().as_secs_f64();
        let oven = seq % 12;
        let celsius = (1900.0 + 400.0 * (seconds / 9.0 + oven as f64).sin()).round() / 10.0;
        let celsius = if seq % 2000 == 900 { json!("no contact") } else { json!(celsius) };
        publisher.publish(
            "ovens/readings",
            1,
            json!({"oven": format!("oven-{oven:02}"), "celsius": celsius}).to_string(),
        );
        if seq % 3 == 0 {
            publisher.publish(
                "belts/vibration",
                1,
                json!({"belt": format!("belt-{}", seq % 4), "level": seq % 11}).to_string(),
            );
        }
        if seq % 15 == 0 {
            let freezer = seq / 15 % 4;
            let warming = [0.0, 0.07, 0.12, 0.0][freezer as usize] * seconds;
            let swing = [1.0, 0.4, 0.4, 4.5][freezer as usize] * (seconds / 14.0 + freezer as f64 * 2.0).sin();
            let celsius = ((warming + swing - 18.5) * 10.0).round() / 10.0;
            let reading = json!({"freezer": format!("freezer-{freezer}"), "celsius": celsius});
            publisher.publish("freezers/readings", 1, reading.to_string());
        }
        thread::sleep(Duration::from_secs_f64(0.015 + 0.004 * (seconds / 7.0).sin()));
    }
}

fn take(browser: &Browser, folder: &Path, name: &str, height: u32) {
    take_at(browser, folder, name, 1200, height);
}

fn take_at(browser: &Browser, folder: &Path, name: &str, width: u32, height: u32) {
    browser.wait_until("body", "all regions are there", |text| !text.contains("Loading…"));
    for scheme in ["light", "dark"] {
        browser.screen(width, scheme);
        browser.screenshot(&folder.join(format!("{name}-{scheme}.png")), height);
    }
    browser.screen(1200, "light");
}
