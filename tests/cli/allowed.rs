//! Tests the workers' access policy for files, hosts and ports, with real workers on loopback and temporary files.

use crate::cli::cluster::Cluster;
use crate::cli::looks::until;
use crate::cli::ports::free_port;
use crate::cli::process::Finished;
use crate::cli::rarog;
use serde_json::Value;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::symlink;

const EVENT: &str = "event Reading:\n    v: int\n";

/// Returns a program with a single source or sink.
fn program(connector: &str, end: &str) -> String {
    format!("{EVENT}connector c = {connector}\nstream S = Reading\n    {end}\n")
}

fn json(finished: &Finished) -> Value {
    serde_json::from_str(&finished.stdout).unwrap_or_else(|error| panic!("{error}: {finished:?}"))
}

/// Returns the first standalone pipeline that a worker lists.
fn pipeline(url: &str) -> Result<Value, String> {
    let list = rarog(&["ls", "--server", url, "--json"]);
    let list: Value = serde_json::from_str(&list.stdout).map_err(|_| list.stderr)?;
    Ok(list["pipelines"][0].clone())
}

#[test]
fn worker_rejects_disallowed_resources() {
    let mut cluster = Cluster::start("allowed", 0);
    let scratch = cluster.scratch.path("");
    for folder in ["data", "secrets", "alone"] {
        fs::create_dir_all(cluster.scratch.path(folder)).expect("it can be made");
    }
    cluster.scratch.file("data/in.jsonl", "{\"v\": 1}\n{\"v\": 2}\n");
    cluster.scratch.file("secrets/word", "hush");
    symlink("../secrets/word", cluster.scratch.path("data/link")).expect("a link can be made");
    let [open, shut] = [(); 2].map(|()| free_port().to_string());
    let hosts = format!("localhost:{open},*.example");
    let lists = ["--allow-files", "data", "--allow-hosts", &hosts, "--allow-listen", &open];
    let secrets = cluster.scratch.path("secrets");
    let url = cluster
        .add_standalone_worker("alone", &[&lists[..], &["--workdir", &scratch, "--secrets-dir", &secrets]].concat());
    until(|| pipeline(&url));

    let deploy = |text: String| {
        let program = cluster.scratch.file("p.vpl", text);
        rarog(&["deploy", &program, "--server", &url])
    };
    let files = "--allow-files";
    let servers = "--allow-hosts";
    let ports = "--allow-listen";
    let proxied = format!("\"http://localhost:{open}\", proxy: \"http://localhost:{shut}\"");
    let certified = format!("\"https://localhost:{open}\", cert_file: \"/cert\", key_file: \"/key\"");
    for (connector, end, wants, option) in [
        ("file(path: \"secrets/word\")", ".from(c)", "connector c: the file secrets/word", files),
        ("file(path: \"/etc/passwd\")", ".from(c)", "connector c: the file /etc/passwd", files),
        ("stdin()", ".from(c)", "connector c: the file /dev/stdin", files),
        ("file(path: \"data/link\")", ".from(c)", "connector c: the file data/link", files),
        ("file(path: \"data/../new\")", ".to(c)", "connector c: the file data/../new", files),
        ("file(path: \"data/in.jsonl\")", ".to(c, path: \"alone/new\")", "connector c: the file alone/new", files),
        ("mqtt(host: \"a.example\", ca_file: \"/ca\")", ".from(c, topic: \"t\")", "connector c: the file /ca", files),
        ("mqtt(host: \"a.example,b\")", ".to(c)", "connector c: connecting to b:1883", servers),
        ("http(url: \"http://127.0.0.1/x\")", ".to(c)", "connector c: connecting to 127.0.0.1:80", servers),
        ("tcp(host: \"localhost\", port: 1)", ".to(c)", "connector c: connecting to localhost:1", servers),
        ("mqtt(url: \"ws://localhost:1/mqtt\")", ".to(c)", "connector c: connecting to localhost:1", servers),
        ("websocket(url: \"wss://localhost:1/x\")", ".from(c)", "connector c: connecting to localhost:1", servers),
        ("websocket(url: \"ws://localhost:1\")", ".to(c)", "connector c: connecting to localhost:1", servers),
        ("console()", ".alert(webhook: \"http://h/x\", message: \"m\")", ".alert: connecting to h:80", servers),
        (&format!("http(url: {proxied})"), ".to(c)", &format!("connector c: connecting to localhost:{shut}"), servers),
        (
            "console()",
            &format!(".alert(webhook: {proxied})"),
            &format!(".alert: connecting to localhost:{shut}"),
            servers,
        ),
        (&format!("http(url: {certified})"), ".to(c)", "connector c: the file /cert", files),
        ("console()", &format!(".alert(webhook: {certified})"), ".alert: the file /cert", files),
        (&format!("tcp(port: {shut})"), ".from(c)", &format!("connector c: listening on port {shut}"), ports),
        (&format!("http(port: {shut})"), ".from(c)", &format!("connector c: listening on port {shut}"), ports),
    ] {
        deploy(program(connector, end)).exits(4).stderr_has(&[wants, "is not allowed on this worker", option]);
        assert_eq!(pipeline(&url), Ok(Value::Null), "{connector}{end} does not run");
    }
    assert!(!fs::exists(cluster.scratch.path("new")).expect("the folder is ours"));

    let broker = format!("connector b = mqtt(host: \"localhost\", port: {open}, password_file: \"word\")\n");
    let copy = "connector c = file(path: \"data/in.jsonl\")\nconnector d = file(path: \"data/out.jsonl\")\n\
                stream S = Reading\n    .from(c)\n    .to(d)\nstream T = S\n    .where(v > 9)\n    .to(b)\n";
    let copying = cluster.scratch.file("p.vpl", format!("{EVENT}{broker}{copy}"));
    rarog(&["deploy", &copying, "--server", &url]).exits(0);
    let running = pipeline(&url).expect("the worker answers");
    assert_eq!(running["name"], "p", "{running}");
    let changed = cluster.scratch.file("p.vpl", program("file(path: \"new\")", ".to(c)"));
    rarog(&["apply", &changed, "--server", &url]).exits(4).stderr_has(&["connector c: the file new", files]);
    assert_eq!(
        pipeline(&url).map(|it| it["source"].clone()),
        Ok(running["source"].clone()),
        "it keeps running unchanged"
    );

    // A deployed pipeline is checked against the policy on every start.
    cluster.kill(1);
    let url = cluster.add_standalone_worker("alone", &["--workdir", &scratch, "--allow-files", "none"]);
    let failed = until(|| pipeline(&url).and_then(|it| if it["name"] == "p" { Ok(it) } else { Err(it.to_string()) }));
    assert_eq!(failed["status"], "failed", "{failed}");
}

#[test]
fn cluster_reports_policy_violations() {
    let mut cluster = Cluster::start("allowed-cluster", 0);
    fs::create_dir_all(cluster.scratch.path("data")).expect("it can be made");
    let data = cluster.scratch.path("data");
    for name in ["worker-1", "worker-2"] {
        cluster.add_worker(name, name, &["--allow-files", &data]);
    }
    until(|| {
        let workers = cluster.rarog(&["workers", "--json"]);
        if workers.stdout.matches("\"ready\"").count() == 2 { Ok(()) } else { Err(workers.stdout) }
    });
    let group = cluster.scratch.file("g.vpl", format!("{EVENT}stream S = Reading\n    .to(disk)\n"));
    let register = |name: &str| {
        let file = format!("file:{}", cluster.scratch.path(name));
        cluster.rarog(&["connectors", "add", "disk", &file, "--replace"]).exits(0);
    };
    register("outside");
    let refused = cluster.rarog(&["apply", &group, "--wait"]).exits(1);
    let wants = format!("connector disk: the file {} is not allowed on this worker", cluster.scratch.path("outside"));
    refused.stderr_has(&[&wants, "--allow-files"]);
    let status = cluster.rarog(&["status"]).exits(1).stdout;
    assert!(status.contains(&wants), "{status}");
    let placement = || json(&cluster.rarog(&["get", "pipeline", "g", "--json"]).exits(0))["placements"][0].clone();
    assert_eq!(placement()["epoch"], 1, "it is not handed from worker to worker");

    register("data/inside");
    cluster.rarog(&["status", "--wait"]).exits(0);
    register("outside");
    until(|| if placement()["status"] == "failed" { Ok(()) } else { Err(placement().to_string()) });
    assert!(!fs::exists(cluster.scratch.path("outside")).expect("the folder is ours"));
}

#[test]
fn host_name_must_resolve_within_allowed_range() {
    let mut cluster = Cluster::start("allowed-names", 0);
    for (kind, range, is_called) in [
        ("tcp", "10.0.0.0/8", false),
        ("tcp", "127.0.0.0/8", true),
        ("mqtt", "10.0.0.0/8", false),
        ("mqtt", "127.0.0.0/8", true),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        listener.set_nonblocking(true).expect("it is a socket");
        let port = listener.local_addr().expect("it is bound").port();
        let url = cluster.add_standalone_worker(&format!("{kind}{is_called}"), &["--allow-hosts", range]);
        until(|| pipeline(&url));
        let text = program(&format!("{kind}(host: \"localhost\", port: {port})"), ".to(c)");
        rarog(&["deploy", &cluster.scratch.file("p.vpl", text), "--server", &url]).exits(0);
        if is_called {
            until(|| listener.accept().map_err(|error| error.to_string()));
            continue;
        }
        let reason = until(|| {
            let shown = pipeline(&url)?;
            let reason = shown["reason"].as_str().unwrap_or_default().to_owned();
            if reason.contains("--allow-hosts") { Ok(reason) } else { Err(shown.to_string()) }
        });
        assert!(reason.contains("localhost resolves to "), "{reason}");
        assert_eq!(listener.accept().map_err(|error| error.kind()).err(), Some(ErrorKind::WouldBlock));
    }
}
