//! A cluster's lifecycle, observed only through the coordinator's UI.

use crate::live::pages::TIMEOUT;
use crate::live::pages::audit::audit;
use crate::live::pages::plant::{self, MARKUP, OPERATOR};
use rarog_testkit::browser::{Browser, ENTER, TAB};
use rarog_testkit::cluster::Cluster;
use rarog_testkit::{Broker, Observer};

/// The first tile: events in.
const EVENTS_IN: &str = "#flow .tile:first-child .value";

fn flows(text: &str) -> bool {
    text.parse().is_ok_and(|rate: f64| rate > 5.0)
}

#[needs(Axe, Chromium, Mosquitto)]
#[test]
fn deploy_failover_and_dead_letter_replay() {
    let mut cluster = plant::cluster(2, false);
    let mut broker = Broker::start();
    let browser = Browser::start();
    let url = format!("http://127.0.0.1:{}", cluster.coordinators[0].port);
    log_in(&browser, &url);
    plant::with_readings(&broker, || {
        deploy(&browser, &cluster, &broker);
        see_records_flow(&browser);
        look_up_a_row(&browser);
        kill_a_worker(&browser, &mut cluster);
        replay_dead_letter(&browser, &cluster, &broker);
    });
    lose_the_broker(&browser, &mut broker);
    lose_the_coordinator(&browser, &mut cluster);
}

fn log_in(browser: &Browser, url: &str) {
    browser.open(url);
    browser.fill("#key", &format!("wrong{ENTER}"));
    browser.wait_for("#refusal", "not valid for this server");
    audit(browser);
    browser.fill("#key", &format!("{OPERATOR}{ENTER}"));
    browser.wait_for("#verdict", "0 pipelines, 2 workers, 1 coordinator");
    browser.wait_for("h1", "All is well");
    let cookie = &browser.cookies()[0];
    assert!(
        cookie["httpOnly"] == true && cookie["sameSite"] == "Lax" && !cookie.to_string().contains(OPERATOR),
        "{cookie}"
    );
}

/// Deploys the pipeline and checks that the page updates without a reload.
fn deploy(browser: &Browser, cluster: &Cluster, broker: &Broker) {
    browser.evaluate("window.isTheSame = true");
    plant::deploy(cluster, &plant::program(broker, "int"));
    let listed = browser.wait_for("#busiest", "running");
    let expected =
        ["kitchen/ovens", &format!("Finds hot ovens {MARKUP}"), "reads mqtt ovens/in", "writes mqtt ovens/hot"];
    assert!(expected.iter().all(|part| listed.contains(part)), "{listed}");
    browser.wait_for("#timeline", "kitchen/ovens: deployed");
    browser.wait_until(EVENTS_IN, "events flow", flows);
    browser.wait_for("#servers", "kitchen/ovens");
    assert_eq!(browser.evaluate("return window.isTheSame"), true);
    browser.click("nav a[href='/ui/pipelines']");
    browser.fill("#filter", &format!("nothing{ENTER}"));
    browser.wait_for("#list", "No pipeline matches");
    browser.fill("#filter", &format!("OVEN{ENTER}"));
    browser.wait_for("#list", "kitchen/ovens");
    audit(browser);
    browser.click("#list tbody th a");
}

fn see_records_flow(browser: &Browser) {
    browser.wait_until("#graph .rate", "edges have rates", |rates| rates.split("/s").any(|rate| flows(rate.trim())));
    let graph = browser.wait_until("#graph .graph", "the window has state and lag", |text| {
        text.contains("watermark lag") && text.contains("state ")
    });
    assert!(graph.contains("busy ") && graph.contains("queued ") && graph.contains(".window(1s)"), "{graph}");
    browser.wait_for("#results", MARKUP);
    browser.wait_for("#flow", " old");
    // Keyboard-only navigation. The focus must survive graph updates.
    let has_focus = || browser.evaluate("return document.activeElement.id") == "operator-0";
    assert!(
        (0..40).any(|_| {
            browser.press(TAB);
            has_focus()
        }),
        "Tab leads to the first operator"
    );
    let before = browser.text("#graph");
    browser.wait_until("#graph", "it changes", |now| now != before);
    assert!(has_focus());
    browser.press(ENTER);
    browser.wait_for("#records", "cold");
    browser.fill("#where", &format!("celsius >{ENTER}"));
    browser.wait_for("#records", "cannot be used");
    browser.fill("#where", &format!("celsius > 70{ENTER}"));
    let records = browser.wait_until("#records tbody", "ten records", |rows| rows.lines().count() == 10);
    assert!(records.lines().all(|row| row.contains("hot")), "{records}");
    audit(browser);
    browser.click(".tabs a[href$='/program']");
    let program = browser.wait_for("#source", "stream Hot = Input");
    assert!(program.contains(MARKUP) && program.contains("password: \"***\""), "{program}");
    audit(browser);
}

fn look_up_a_row(browser: &Browser) {
    browser.click("nav a[href='/ui/tables']");
    browser.wait_for("#list", "Latest");
    audit(browser);
    browser.click("#list tbody th a");
    browser.wait_for("#count", "3 rows");
    browser.fill("#key", &format!("{MARKUP}{ENTER}"));
    browser.wait_for("#count", "1 row with this key");
    assert!(browser.text("#rows tbody").starts_with(&format!("{MARKUP}\t60")), "{}", browser.text("#rows"));
    audit(browser);
}

fn kill_a_worker(browser: &Browser, cluster: &mut Cluster) {
    browser.click("nav a[href='/']");
    let is_first = browser.wait_for("#busiest", "on worker-").contains("on worker-1");
    let (dies, stays) = if is_first { ("worker-1", "worker-2") } else { ("worker-2", "worker-1") };
    let dying = cluster.worker(dies);
    cluster.workers[dying].kill();
    let verdict = browser.wait_for("#verdict", &format!("Worker {dies} is unhealthy"));
    assert!(verdict.contains("Since ") && verdict.contains("What to do: restart it"), "{verdict}");
    browser.wait_for("#timeline", &format!("kitchen/ovens: moved from {dies} to {stays} (failover)"));
    browser.wait_until("#busiest", "it runs on the other worker", |row| row.contains("running") && row.contains(stays));
    browser.wait_until(EVENTS_IN, "events flow again", flows);
    browser.wait_for("#charts .mark.move", "failover");
    browser.wait_for("h1", "1 problem");
    assert_eq!(browser.evaluate("return document.title"), "1 problem · Overview · rarog");
    audit(browser);
    cluster.workers[dying].launch();
    browser.wait_for("h1", "All is well");
    browser.wait_for("#timeline", &format!("resolved: worker {dies} is unhealthy"));
}

fn replay_dead_letter(browser: &Browser, cluster: &Cluster, broker: &Broker) {
    let observer = Observer::subscribe(&broker.uri(), "judge", "ovens/hot", 1);
    plant::publish_unusable(broker);
    browser.wait_for("#unusable", "For example: seq of Reading is declared int");
    browser.click("#unusable a");
    let dead_letter = browser.wait_for("#entries", "bad_field");
    assert!(dead_letter.contains("seq of Reading is declared int") && dead_letter.contains(MARKUP), "{dead_letter}");
    browser.click("#entries button");
    browser.wait_for("#outcome", "1 dead letter failed again");
    audit(browser);
    plant::deploy(cluster, &plant::program(broker, "float"));
    browser.click(".tabs a");
    browser.wait_for("#timeline", "program changed");
    browser.wait_for("#name", "running");
    browser.click(".tabs a[href$='/dead-letters']");
    browser.click("#reasons button");
    browser.wait_for("#outcome", "Replayed 1 dead letter");
    browser.wait_for("#letters", "No dead letters are stored");
    assert!(observer.wait_until(TIMEOUT, |seen| seen.iter().any(|output| output.json()["seq"] == 0.5)));
}

fn lose_the_broker(browser: &Browser, broker: &mut Broker) {
    browser.click("nav a[href='/ui/connectors']");
    let row = browser.wait_for("#list", "connected");
    assert!(row.contains(&format!("mqtt 127.0.0.1:{}", broker.port())) && row.contains("kitchen/ovens"), "{row}");
    broker.stop();
    browser.wait_until("#list", "the suggested fix", |row| {
        row.contains("not connected") && row.contains("What to do: nothing listens")
    });
    audit(browser);
    broker.launch();
    browser.wait_for("#list", "Last seen");
}

/// A stale page is marked as such, and the login survives a restart of the coordinator.
fn lose_the_coordinator(browser: &Browser, cluster: &mut Cluster) {
    browser.click(".freeze");
    browser.wait_for("#connection", "Frozen");
    browser.click(".freeze");
    cluster.coordinators[0].kill();
    browser.wait_for("#connection", "This page is not up to date");
    cluster.coordinators[0].launch();
    browser.wait_until("body", "the page reconnects", |text| !text.contains("not up to date"));
    browser.wait_for("h1", "Connectors");
    browser.click(".visitor form button");
    browser.wait_for("h1", "Log in");
}
