//! The alarm list, and the charts and tables of results.

use crate::live::alarms::{client, send};
use crate::live::directory::Directory;
use crate::live::pages::TIMEOUT;
use crate::live::pages::alone::{after, page_with};
use crate::live::pages::audit::audit;
use crate::live::pages::plant::{self, MARKUP, OPERATOR, VIEWER};
use rarog_testkit::browser::{Browser, ENTER};
use rarog_testkit::cluster::Cluster;
use rarog_testkit::ports::free_port;
use rarog_testkit::process::WITH_UI;
use rarog_testkit::rest::Rest;
use rarog_testkit::web::Web;
use rarog_testkit::{Broker, Process, Publisher, program};
use serde_json::json;

fn freezers(broker: &Broker) -> String {
    format!(
        r#"connector plant = mqtt(host: "127.0.0.1", port: {})
event Reading: device: str, celsius: float
stream Readings = Reading .from(plant, topic: "freezers")
stream Warm = Readings .partition_by(device)
    .alarm(when: celsius > 8.0, clear: celsius < 7.0)
    .emit(device, celsius, alarm, alarm_since)
table Latest = Readings .key(device)
"#,
        broker.port()
    )
}

fn publish(broker: &Broker, readings: &[(&str, f64)]) {
    let mut publisher = Publisher::connect(&broker.uri(), "freezers");
    for (device, celsius) in readings {
        publisher.publish("freezers", 1, json!({"device": device, "celsius": celsius}).to_string());
    }
    publisher.finish();
}

#[needs(Axe, Chromium, Mosquitto)]
#[test]
fn acknowledgement_survives_failover() {
    let mut cluster = plant::cluster(2, false);
    let broker = Broker::start();
    plant::deploy(&cluster, &freezers(&broker));
    let browser = Browser::start();
    browser.open(&format!("http://127.0.0.1:{}", cluster.coordinators[0].port));
    browser.fill("#key", &format!("{OPERATOR}{ENTER}"));
    let is_on_first = browser.wait_for("#busiest", "running").contains("on worker-1");
    raise_and_explain(&browser, &broker);
    refuse_stale_acknowledgement(&browser, &broker);
    check_access(&cluster);
    browser.click("#entries [value=acknowledge]");
    browser.wait_for("#outcome", "was acknowledged");
    browser.wait_for("#entries", "by operator key 2");

    let (dies, stays) = if is_on_first { ("worker-1", "worker-2") } else { ("worker-2", "worker-1") };
    let dying = cluster.worker(dies);
    browser.click("#entries p a");
    cluster.workers[dying].kill();
    browser.wait_until("#name", "it runs on the other worker", |head| head.contains("running") && head.contains(stays));
    browser.click(".tabs a[href$='/alarms']");
    browser.wait_for("#entries .badge", "acknowledged");
    audit(&browser);
    browser.click("#entries form a");
    publish(&broker, &[(MARKUP, 11.5)]);
    browser.wait_for("#alarm .current", "9.75 at the raise, now 11.5");
    browser.wait_for("#signal", "latest 11.5");
    unfold(&browser);
    browser.wait_for("#record", "9.75");
    browser.wait_for("#explanation", "cannot be shown");
    browser.click(".tabs a[href$='/alarms']");
    publish(&broker, &[(MARKUP, 3.0)]);
    browser.wait_for("#list", "No alarms");
    shelve_during_updates(&browser, &broker);
    chart_and_sort(&browser);
}

#[test]
fn alarm_links_to_the_events_of_its_computed_key() {
    let directory = Directory::new();
    let door = free_port();
    let program = format!(
        "connector door = http(port: {door})\n\
         stream S = Line .from(door) .partition_by(ip: split(text, \" \")[0]) .alarm(when: contains(text, \"failed\")) .emit(ip, alarm)"
    );
    let mut process = directory.start(&program, &format!("--ui {WITH_UI}"));
    let port = process.ui_port(TIMEOUT);
    process.wait_for_stderr("listening on", TIMEOUT);
    send(door, "/", r#"[{"text":"10.0.0.7 hello"},{"text":"10.0.0.8 other"},{"text":"10.0.0.7 failed"}]"#);
    let rest = Rest::at(port);
    let follow = |page: &str, label: &str, parts: &[&str]| {
        let link =
            page.split_once(label).and_then(|(before, _)| before.rsplit_once("href=\"")).expect("it has a link").1;
        page_with(&rest, &link.split('"').next().unwrap_or_default().replace("&amp;", "&"), parts)
    };
    let list = page_with(&rest, "/ui/alarms", &[">Why?</a>"]);
    let alarm = follow(&list, ">Why?</a>", &["Follow the events of"]);
    let events = follow(&alarm, "Follow the events of", &["10.0.0.7 hello", "10.0.0.7 failed"]);
    assert!(!events.contains("10.0.0.8"), "{events}");
    let text = client(port, &["why", "program", "--key", "ip=10.0.0.8"]).exits(0).stdout;
    assert!(text.contains("10.0.0.8 other") && !text.contains("hello"), "{text}");
}

fn unfold(browser: &Browser) {
    browser.click("#record summary");
    browser.click("#explanation summary");
}

/// Returns a run of the freezers with an HTTP sink, and the port of its UI.
fn run_freezers(broker: &Broker, sink_port: u16) -> (Process, u16) {
    let sink = format!("connector store = http(url: \"http://127.0.0.1:{sink_port}\")\n");
    let program = sink + &freezers(broker).replace("alarm_since)", "alarm_reminders) .to(store)");
    let path = program::write(broker.directory(), "freezers", &program).display().to_string();
    let words = ["run", &path, "--ui-address", "0", "--output", "none", "--workers", "2", "--no-checkpoints"];
    let mut run = Process::rarog(broker.directory(), "run", &words);
    let port = run.ui_port(TIMEOUT);
    run.wait_for_stderr("(in): connected", TIMEOUT);
    (run, port)
}

#[needs(Axe, Chromium, Mosquitto)]
#[test]
fn forty_alarms_show_their_signals() {
    let broker = Broker::start();
    let sink_port = free_port();
    let (_run, port) = run_freezers(&broker, sink_port);
    let devices: Vec<String> = (0..39).map(|number| format!("f{number:02}")).chain([MARKUP.into()]).collect();
    for (base, slope) in [(2.0, 0.0), (5.0, 0.0), (9.0, 0.25), (20.0, 1.0)] {
        let readings = devices.iter().zip(0..).map(|(device, number)| (&**device, base + slope * f64::from(number)));
        publish(&broker, &readings.collect::<Vec<_>>());
    }
    let browser = Browser::start();
    browser.open(&format!("http://127.0.0.1:{port}"));
    browser.wait_for("#states", "Raised 40");
    // The outage of the sink adds a banner above the alarms.
    browser.wait_for("#incomplete", "may lack alarms");
    browser.screen(360, "dark");
    let bottom = browser.evaluate("return document.querySelector('#entries li').getBoundingClientRect().bottom");
    assert!(bottom.as_f64() < Some(600.0), "the first alarm ends at {bottom}");
    browser.screen(1280, "light");

    browser.open(&format!("http://127.0.0.1:{port}/ui/alarms?search=img"));
    browser.wait_for("#entries .current", "celsius 18.75 at the raise, now 59");
    browser.click("#entries [value=acknowledge]");
    browser.wait_for("#entries .badge", "acknowledged");
    browser.click("#entries form a");
    browser.wait_for("#signal svg[aria-label='celsius over time, between 2.0 and 59.0'] .mark.move", "◆");
    browser.wait_for("#signal .legend", "clears at 7");
    assert!(!browser.text("#record").contains("18.75"), "the records are folded");
    unfold(&browser);
    let is_utc = "return /\\d:\\d\\d(\\.\\d+)?(Z| UTC)/.test(document.querySelector('main').innerText)";
    assert_eq!(browser.evaluate(is_utc), false, "{}", browser.text("main"));
    audit(&browser);
    publish(&broker, &[(MARKUP, 3.0)]);
    browser.wait_for("#alarm", "no longer listed");
    assert_eq!(
        browser.evaluate("return [...document.querySelectorAll('#signal .mark title')].map(of => of.textContent)"),
        json!(["raised", "acknowledged", "cleared"])
    );

    browser.click(".tabs a");
    browser.wait_for("#source-plant", "connected");
    browser
        .wait_until("#sink-store", "it is down", |text| text.contains("disconnected") && text.contains("42 pending"));
    let legend = browser.wait_for("#results .legend", "f38");
    assert!(legend.contains("f33") && !legend.contains("f32") && !legend.contains("f00"), "{legend}");
    assert!(!browser.text("#results .charts").contains("alarm_reminders"));
    audit(&browser);
    let _sink = Web::start(sink_port, |_| "200 OK");
    browser.wait_for("#sink-store", "store: connected, 0 pending");
    browser.wait_for("#flow", "quiet");
}

fn raise_and_explain(browser: &Browser, broker: &Broker) {
    publish(broker, &[("cold", 2.0), (MARKUP, 9.5)]);
    browser.wait_for("#verdict.bad h1", "1 active alarm");
    browser.wait_for("#results", MARKUP);
    browser.wait_for("#flow", "Total events\n2\n");
    browser.wait_for("#alarms strong", MARKUP);
    audit(browser);
    browser.click("#entries form a");
    browser.wait_for("#signal .legend", "limit 8");
    unfold(browser);
    browser.wait_for("#record", "9.5");
    browser.wait_for("#explanation .origins", "celsius: 9.5");
    audit(browser);
    browser.click("nav a[href='/ui/alarms']");
    browser.wait_for("#entries .badge", "raised");
    audit(browser);
}

fn refuse_stale_acknowledgement(browser: &Browser, broker: &Broker) {
    let form = browser.evaluate("return document.querySelector('#entries form').outerHTML");
    publish(broker, &[(MARKUP, 3.0)]);
    browser.wait_for("#entries .badge", "cleared");
    publish(broker, &[(MARKUP, 9.75)]);
    browser.wait_for("#entries", "9.75");
    // This is the form of a page that has missed the updates.
    browser.click(".freeze");
    browser.evaluate(&format!("document.querySelector('#entries form').outerHTML = {form}"));
    browser.click("#entries [value=acknowledge]");
    browser.wait_for("#outcome", "The command was refused");
    browser.wait_for("#entries .badge", "raised");
    audit(browser);
}

fn check_access(cluster: &Cluster) {
    let with_key = |key: &str| Rest { key: Some(key.into()), ..cluster.coordinator(0) };
    let page = page_with(&with_key(VIEWER), "/ui/alarms", &["require the operator role", ">Why?</a>"]);
    assert!(!page.contains("Acknowledge</button>"), "{page}");
    let page = page_with(&with_key(OPERATOR), "/ui/alarms", &["Acknowledge</button>"]);
    let pipeline = after(&page, "name=\"pipeline\" value=\"");
    let token = after(&page, "name=\"token\" value=\"");
    for (key, token, site) in
        [(VIEWER, token, "same-origin"), (OPERATOR, "", "same-origin"), (OPERATOR, token, "cross-site")]
    {
        let form = format!(
            "token={token}&pipeline={pipeline}&stream=Warm&command=shelve&duration=1h&key={{\"device\":\"x\"}}"
        );
        let response = with_key(key).raw("POST", "/ui/alarms", &[("sec-fetch-site", site)], form.as_bytes(), TIMEOUT);
        assert_eq!(response.expect("it answers").status, 403, "{key} {token} {site}");
    }
}

fn shelve_during_updates(browser: &Browser, broker: &Broker) {
    publish(broker, &[("first", 10.0)]);
    browser.click("#entries option[value='4h']");
    browser.evaluate("window.chosen = document.querySelector('#entries select'); chosen.focus()");
    publish(broker, &[("second", 9.0)]);
    browser.wait_for("#entries li:first-child", "second");
    assert_eq!(browser.evaluate("return [chosen === document.activeElement, chosen.value]"), json!([true, "4h"]));
    browser.click("#entries [aria-label='Shelve first']");
    browser.wait_for("#entries li:last-child", "until");
    let hours = "const [from, until] = [...document.querySelectorAll('#entries li:last-child .detail time')].slice(-2);
        return Math.round((new Date(until.dateTime) - new Date(from.dateTime)) / 3.6e6)";
    assert_eq!(browser.evaluate(hours), 4);
    browser.click("#entries [value=unshelve]");
    browser.wait_for("#states", "Raised 2");
}

fn chart_and_sort(browser: &Browser) {
    browser.click(".tabs a");
    browser.wait_for("#results figcaption", "celsius by device");
    browser.wait_until("#results .legend", "each key has a line", |keys| {
        ["first 10", "second 9", MARKUP].iter().all(|key| keys.contains(key))
    });
    assert!(!browser.text("#results tbody").contains('Z'), "times are local");
    audit(browser);
    for (order, first) in [("ascending", "3.0"), ("descending", "10.0")] {
        browser.click("#results th a[href*='sort=celsius']");
        browser.wait_for(&format!("#results [aria-sort={order}]"), "celsius");
        assert_eq!(browser.text("#results tbody tr:first-child .number"), first);
    }
}

/// Raises more alarms than two pages hold, and checks the lists of the only pipeline.
fn check_lists(rest: &Rest, broker: &Broker) {
    let overview = page_with(rest, "/", &[">running<"]);
    let id = after(&overview, "href=\"/ui/pipelines/");
    let devices: Vec<String> = (0..120).map(|number| format!("f{number:03}")).collect();
    publish(
        broker,
        &devices.iter().zip(10..).map(|(device, celsius)| (&**device, f64::from(celsius))).collect::<Vec<_>>(),
    );
    page_with(rest, "/", &["120 active alarms", "All 120 alarms"]);
    page_with(rest, &format!("/ui/pipelines/{id}?keys=f11"), &["The charts show 6 of 120 keys", "<bdi>f114</bdi>"]);
    let rows = format!("/ui/pipelines/{id}/tables/Latest?sort=celsius&descending=true&offset=50");
    page_with(rest, &rows, &["<tbody><tr><td>f069</td>", "51 to 100 of 120"]);
    for (list, device) in [("/ui/alarms".into(), "f007"), (format!("/ui/pipelines/{id}/alarms"), "f008")] {
        page_with(rest, &format!("{list}?offset=100"), &["101 to 120 of 120"]);
        let page = page_with(rest, &format!("{list}?search={device}"), &["Raised 1"]);
        assert_eq!(page.matches("id=\"alarm-").count(), 1, "{page}");
        let [token, since] = ["token", "since"].map(|name| after(&page, &format!("name=\"{name}\" value=\"")));
        let form = format!(
            "token={token}&since={since}&pipeline={id}&stream=Warm&command=acknowledge&key={{\"device\":\"{device}\"}}"
        );
        for done in ["acknowledged", "unchanged"] {
            let response = rest.raw("POST", &list, &[], form.as_bytes(), TIMEOUT).expect("it answers");
            assert_eq!(response.header("location"), Some(&*format!("{list}?done={done}")), "{response}");
        }
        page_with(rest, &format!("{list}?state=acknowledged"), &[&format!("<strong>{device}</strong>")]);
    }
}

#[needs(Mosquitto)]
#[test]
fn run_ui_lists_alarms() {
    let broker = Broker::start();
    let path = program::write(broker.directory(), "freezers", &freezers(&broker)).display().to_string();
    let mut run = Process::rarog(broker.directory(), "run", &["run", &path, "--ui-address", "0", "--output", "none"]);
    check_lists(&Rest::at(run.ui_port(TIMEOUT)), &broker);
}

#[needs(Mosquitto)]
#[test]
fn worker_ui_lists_alarms() {
    let broker = Broker::start();
    let port = free_port();
    let state = broker.directory().join("state").display().to_string();
    let _worker =
        Process::rarog(broker.directory(), "worker", &["server", "--port", &port.to_string(), "--state-dir", &state]);
    let rest = Rest::at(port);
    page_with(&rest, "/ui/alarms", &["No alarms"]);
    let deployed = rest.post("/api/v1/pipelines", &json!({"name": "freezers", "source": freezers(&broker)}));
    assert_eq!(deployed.expect("it answers").status, 201);
    check_lists(&rest, &broker);
}
