//! The editor: in a browser on a cluster, and its trials on a file.

use crate::live::pages::TIMEOUT;
use crate::live::pages::alone::{after, page_with};
use crate::live::pages::audit::audit;
use crate::live::pages::plant::{self, MARKUP, OPERATOR, VIEWER};
use rarog_testkit::browser::{Browser, ENTER, TAB};
use rarog_testkit::rest::Rest;
use rarog_testkit::{Broker, Process, Scratch, program};
use serde_json::json;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

const RAROG: &str = env!("CARGO_BIN_EXE_rarog");

#[needs(Axe, Chromium, Mosquitto)]
#[test]
fn edit_trial_deploy_and_explain() {
    let cluster = plant::cluster(1, false);
    let broker = Broker::start();
    let browser = Browser::start();
    browser.open(&format!("http://127.0.0.1:{}/ui/editor", cluster.coordinators[0].port));
    browser.fill("#key", &format!("{OPERATOR}{ENTER}"));
    browser.wait_for("#counts", "2 events in, 1 result out");
    write_and_try(&browser, &broker);
    deploy(&browser, "A new pipeline", "new");
    plant::with_readings(&broker, || {
        browser.click("#list tbody th a");
        browser.wait_for("#results", "Why?");
        browser.click("#results .why a");
        let origins = browser.wait_for("#explanation", "window");
        assert_eq!(origins.matches("Reading { celsius: 80.0, sensor: \"hot\" }").count(), 2, "{origins}");
        audit(&browser);
        browser.fill("#key", &format!("sensor={MARKUP}{ENTER}"));
        browser.wait_for("#explanation", "celsius is 60");
        browser.click(".tabs a[href$='/program']");
        browser.click("#edit");
        browser.click("#seconds option[value='3600']");
        browser.click("#capture");
        browser.wait_until("#captured", "ten events", |text| {
            text.contains("events from kitchen/pairs")
                && text.split(' ').any(|word| word.parse().is_ok_and(|count: u32| count >= 10))
        });
        browser.click("#capture");
        browser.wait_for("#results", "hot");
    });
    browser.type_into("#source", "# edited\n");
    deploy(&browser, "+# edited", "kept");
    let viewer = Rest { key: Some(VIEWER.into()), ..cluster.coordinator(0) };
    let trial = viewer.post("/api/v1/editor/trials", &json!({"source": ""}));
    assert_eq!([trial, viewer.get("/ui/editor")].map(|response| response.expect("it answers").status), [403, 403]);
}

#[needs(Axe, Chromium, Mosquitto)]
#[test]
fn compares_with_the_deployed_program() {
    let cluster = plant::cluster(1, false);
    let folder = Scratch::new("past");
    let reading =
        |celsius| format!("{}\n", json!({"timestamp": "2026-01-31T08:00:00Z", "sensor": MARKUP, "celsius": celsius}));
    let file = folder.file("readings.jsonl", [60, 80].map(reading).concat());
    let program = |limit: u32| {
        format!(
            "connector log = file(path: {file:?}, follow: true)\nstream Hot = Reading .from(log) .where(celsius > {limit}) .emit(sensor)"
        )
    };
    let operator = Rest { key: Some(OPERATOR.into()), ..cluster.coordinator(0) };
    let deployed = operator.put("/api/v1/cluster/pipelines/kitchen/hot/program", &json!({"source": program(70)}));
    assert_eq!(deployed.expect("it answers").status, 201);
    let browser = Browser::start();
    browser.open(&format!("http://127.0.0.1:{}/ui/editor", cluster.coordinators[0].port));
    browser.fill("#key", &format!("{OPERATOR}{ENTER}"));
    browser.wait_for("#counts", "2 events in");
    for (field, text) in [("#source", &*program(50)), ("#group", "kitchen"), ("#name", "hot"), ("#since", "2026-01-01")]
    {
        browser.fill(field, text);
    }
    // The driver follows only this tab.
    browser.evaluate("compare.removeAttribute('formtarget')");
    browser.click("#compare");
    assert!(browser.wait_for("#comparison", "1 before, 2 now: 1 new, 0 gone").contains(MARKUP));
    audit(&browser);
}

fn write_and_try(browser: &Browser, broker: &Broker) {
    let head = format!(
        "connector plant = mqtt(host: \"127.0.0.1\", port: {})\nevent Reading:\n    sensor: str\n    celsius: float\n\
         stream Pairs = Reading .from(plant, topic: \"ovens/in\")\n    .where(cel",
        broker.port()
    );
    browser.fill("#source", &head);
    browser.wait_for("#completions", "celsius");
    browser.wait_for("#diagnostics", "line 6");
    browser.press(TAB);
    browser.type_into("#source", " > 70.0) .partition_by(sensor) .window(2) .aggregate(n: count()) .emit(sensor, n)\n");
    browser.wait_for("#diagnostics", "No problems");
    browser.wait_for("#highlighted .call", "emit");
    assert_eq!(browser.evaluate("return highlighted.textContent === source.value"), true);
    browser.fill("#events", &format!("sensor,celsius\n{MARKUP},20\n"));
    browser.wait_for("#steps", "nothing passes");
    let file = broker.directory().join("sample.csv");
    std::fs::write(&file, format!("sensor,celsius\n{MARKUP},20\nup,90\nup,91\n")).expect("the directory is writable");
    browser.type_into("#upload", &file.display().to_string());
    browser.wait_for("#counts", "3 events in, 1 result out");
    browser.wait_for("#comparison", "1 new and 0 gone");
    assert_eq!(browser.evaluate("return gutter.textContent.split('\\n')[5]"), "3 → 1");
    browser.click("#results .why button");
    browser.wait_for("#explanation", "celsius: 91");
    browser.fill("#key", &format!("sensor={MARKUP}"));
    browser.wait_for("#explanation", "celsius is 20");
    audit(browser);
}

fn deploy(browser: &Browser, change: &str, state: &str) {
    browser.fill("#group", "kitchen");
    browser.fill("#name", "pairs");
    browser.click("#review");
    browser.wait_for("#changes", change);
    assert_eq!(browser.text("#changes .badge"), state);
    audit(browser);
    browser.click("#deploy");
    browser.wait_for("#list", "running");
}

#[test]
fn saves_the_file_unless_it_has_changed() {
    let directory = Scratch::new("editor");
    let input = directory.join("e.csv");
    std::fs::write(&input, "x,y\n1,1\n2,2\n").expect("the directory is writable");
    let edit = |name: &str, text: &str| {
        let path = program::write(&directory, name, text);
        let [program, input] = [&path, &input].map(|path| path.display().to_string());
        let mut run = Process::rarog(&directory, name, &["run", &program, "--input", &input, "--ui-address", "0"]);
        run.wait_for_stderr("/ui/editor", TIMEOUT);
        (Rest::at(after(&run.stderr(), "http://127.0.0.1:").parse().expect("a port")), path, run)
    };
    let save = |rest: &Rest, page: &str, source: &str| {
        let [token, checksum] =
            ["token", "file_checksum"].map(|name| after(page, &format!("name=\"{name}\" value=\"")));
        let form = format!("token={token}&file_checksum={checksum}&do=save&source={source}%0D%0A");
        rest.raw("POST", "/ui/editor", &[], form.as_bytes(), TIMEOUT).expect("it answers").body
    };
    let (rest, path, _run) = edit("p", "stream S = E .emit(x)\n");
    let page = page_with(&rest, "/ui/editor", &[">Save</button>", "e.csv with commas between fields"]);
    assert!(!page.contains("id=\"notes\""), "{page}");
    assert!(save(&rest, &page, "stream S = E .emit(y)").contains("Saved <code>"));
    assert!(save(&rest, &page, "stream T = E .emit(y)").contains("Nothing was saved"));
    let page = page_with(&rest, "/ui/editor", &[]);
    let [token, checksum] = ["token", "file_checksum"].map(|name| after(&page, &format!("name=\"{name}\" value=\"")));
    let own = format!("Host: 127.0.0.1:{}", rest.port);
    for (headers, token) in [
        (own.clone(), "guessed"),
        (format!("{own}\r\nOrigin: http://other.example"), token),
        ("Host: other.example\r\nOrigin: http://other.example".into(), token),
    ] {
        let form = format!("token={token}&file_checksum={checksum}&do=save&source=");
        let mut stream = TcpStream::connect(("127.0.0.1", rest.port)).expect("it listens");
        let request = format!("POST /ui/editor HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{form}", form.len());
        stream.write_all(request.as_bytes()).expect("it reads");
        let status = BufReader::new(stream).lines().next().expect("it answers").expect("it answers");
        assert!(status.contains(" 403 "), "{headers}: {status}");
    }
    assert_eq!(std::fs::read_to_string(&path).expect("it is readable"), "stream S = E .emit(y)\n");

    let text = "connector c = mqtt(host: \"h\", password: \"hush\")\nstream S = E .emit(x)\n";
    let (rest, path, _secret) = edit("secret", text);
    let page = page_with(&rest, "/ui/editor", &["stands for a hidden value", "this copy hides its secrets"]);
    assert!(!page.contains(">Save</button>") && !page.contains("file_checksum"), "{page}");
    let form = format!("token={}&do=save&source=***", after(&page, "name=\"token\" value=\""));
    rest.raw("POST", "/ui/editor", &[], form.as_bytes(), TIMEOUT).expect("it answers");
    assert_eq!(std::fs::read_to_string(&path).expect("it is readable"), text);

    let (rest, _, _importing) = edit("q", "import \"p.vpl\"\n");
    let page = page_with(&rest, "/ui/editor", &["cannot be saved here, because this copy has its imports"]);
    assert!(save(&rest, &page, "").contains("has no file to save to"));
}

#[test]
fn trials_are_sandboxed_and_limited() {
    let directory = Scratch::new("editor");
    let input = directory.join("e.csv");
    let output = directory.join("out.jsonl");
    std::fs::write(&input, "x\n1\n2\n").expect("the directory is writable");
    let path = program::write(&directory, "p", "stream S = E .where(x > 1) .emit(x)\n").display().to_string();
    // Trials inherit this limit. On a busy host, faulting in their default 1 GiB would exceed their timeout.
    let limit = format!("--data={}", 256 << 20);
    let input = input.display().to_string();
    let command = [&limit, RAROG, "run", &path, "--input", &input, "--threads", "1", "--ui-address", "0"];
    let environment = [("MIMALLOC_ARENA_RESERVE", Path::new("32MiB"))];
    let mut run = Process::of(Path::new("prlimit"), &directory, "run", &command, &environment);
    run.wait_for_stderr("/ui/editor", TIMEOUT);
    let rest = Rest::at(after(&run.stderr(), "http://127.0.0.1:").parse().expect("a port"));
    page_with(&rest, "/ui/editor", &["(x &gt; 1)", "2 events in, 1 result out"]);
    let trial = |source: &str| {
        let body = json!({"source": source, "events": "{\"x\": 7}\n".repeat(2000)}).to_string();
        rest.raw("POST", "/api/v1/editor/trials", &[("content-type", "application/json")], body.as_bytes(), TIMEOUT)
            .expect("it answers")
    };
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", server.local_addr().expect("an address"));
    let connected = trial(&format!(
        "connector api = http(url: \"{url}\")\nconnector out = file(path: {output:?})\n\
         stream S = E .enrich(api, key: x, fields: [y], fallback: 0) .alert(webhook: \"{url}\", message: \"m\") .emit(x, y) .to(out)\n"
    ));
    assert_eq!(connected.json()["result_count"], 2000, "{connected}");
    server.set_nonblocking(true).unwrap();
    assert_eq!(server.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    assert!(!output.exists());
    assert_eq!(trial(&format!("import {path:?}\n")).json()["diagnostics"][0]["code"], "E0218");
    let slow = "fn f(x):\n    var s = 0\n    for i in 0..200000:\n        s := s + x\n    s\nstream S = E .emit(a: f(x), b: f(x + 1), c: f(x + 2))\n";
    let large = "fn f(x):\n    var s = to_string(x)\n    for i in 0..21:\n        s := s + s\n    s\n\
                 stream S = E .select(s: f(x)) .window(5000) .aggregate(all: collect(s)) .emit(n: len(all))\n";
    for (source, limit) in [(slow, "more than 10 s"), (large, "256 MiB of memory")] {
        let refused = trial(source);
        assert!(refused.status == 409 && refused.body.contains(limit), "{refused}");
    }
    run.signal("TERM");
    assert_eq!(run.wait(TIMEOUT).code(), Some(0), "{}", run.stderr());
}

#[test]
fn trial_limits_memory_before_reading_request() {
    let mut command = Command::new(RAROG);
    command.args(["trial", "--max-memory", "100"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut trial = command.spawn().expect("it starts");
    let mut request = io::Read::chain(&b"{\"source\": \""[..], io::Read::take(io::repeat(b'a'), 400 << 20));
    let sent = io::copy(&mut request, &mut trial.stdin.take().expect("it is piped"));
    let stderr = String::from_utf8(trial.wait_with_output().expect("it ends").stderr).expect("it is text");
    assert_eq!(sent.map_err(|error| error.kind()), Err(io::ErrorKind::BrokenPipe));
    assert!(stderr.contains("limit of 100 MiB"), "{stderr}");
}
