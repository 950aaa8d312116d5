//! A TLS-only cluster: failover is equally fast and exact, and trust failures are explained.

use crate::live::cluster::commands::repair_outages;
use crate::live::cluster::scene::{name, running};
use crate::live::cluster::{TIMEOUT, assert_exact};
use rarog_testkit::Process;
use rarog_testkit::broker::tls_file;
use rarog_testkit::cluster::{Cluster, Layout, certificates, wait_until};
use rarog_testkit::ports::free_port;
use std::net::TcpStream;

#[needs(Mosquitto)]
#[test]
fn tls_cluster_survives_worker_and_leader_loss() {
    // The long ping deadline rules out timeouts, so only a closed socket can reveal a dead process in time.
    let layout = Layout {
        secure: true,
        know_all: true,
        coordinator_options: ["--ping-deadline", "10m"].map(String::from).into(),
        ..Layout::raft(3, &[0, 1])
    };
    let (mut cluster, mut load) = running(&layout, &[1, 2]);
    cluster.workers[0].kill();
    let (to, took) = cluster.wait_placed(1, &name(1), "worker-1", TIMEOUT);
    println!("over TLS: {} runs on {to} {took:.1?} after the kill of its worker", name(1));
    load.publish(500, &[1, 2]);
    assert_exact(&load, "a worker killed");
    let leader = cluster.wait_for_leader(TIMEOUT);
    cluster.coordinators[leader].kill();
    let next = cluster.wait_for_leader(TIMEOUT);
    cluster.workers[0].launch();
    cluster.wait_for_workers(next, 2, TIMEOUT);
    load.publish(500, &[1, 2]);
    assert_exact(&load, "the leader killed");
    repair_outages(&mut cluster);
}

/// Builds options that take certificate paths.
fn files(options: &[(&str, &str)]) -> Vec<String> {
    options.iter().flat_map(|(option, file)| [option.to_string(), tls_file(file).display().to_string()]).collect()
}

#[needs(Mosquitto)]
#[test]
fn tls_errors_suggest_fix() {
    let own = files(&[("--tls-client-ca-cert", "ca.pem")]);
    let layout = Layout { secure: true, coordinator_options: own.clone(), ..Layout::independent(1, &[0]) };
    let cluster = Cluster::start(&layout);
    let port = cluster.coordinators[0].port;
    // Clients that never start a handshake must not block others.
    let _silent: Vec<TcpStream> = (0..20).filter_map(|_| TcpStream::connect(("127.0.0.1", port)).ok()).collect();
    let call = |scheme: &str, options: &[(&str, &str)]| {
        let url = format!("{scheme}://localhost:{port}");
        let arguments = [&["workers".into(), "--coordinator".into(), url][..], &files(options)].concat();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let mut process = Process::rarog(cluster.directory(), "call", &arguments);
        (process.wait(TIMEOUT).code(), process.stdout() + &process.stderr())
    };
    let trusted = [("--ca-cert", "ca.pem"), ("--client-cert", "client.pem"), ("--client-key", "client.key")];
    // The worker presents its own certificate and is accepted.
    wait_until("the worker is there", TIMEOUT, || {
        let (code, output) = call("https", &trusted);
        (code == Some(0) && output.contains("worker-1") && output.contains("ready")).then_some(())
    });
    for (scheme, options, expected) in [
        ("https", &trusted[..1], "--client-cert and --client-key"),
        ("https", &[("--ca-cert", "stranger.pem")], "--ca-cert (RAROG_CA_CERT)"),
        ("https", &[("--ca-cert", "nowhere.pem")], "cannot read"),
        ("http", &[], "call it with https://"),
    ] {
        let (code, output) = call(scheme, options);
        assert!(code != Some(0) && output.contains(expected), "{expected}: {output}");
    }
    let own_port = free_port().to_string();
    let url = format!("https://127.0.0.1:{port}");
    let data = cluster.directory().join("doubting").display().to_string();
    let wrong_ca = ["server", "--port", &own_port, "--coordinator", &url, "--state-dir", &data].map(String::from);
    let mut wrong_ca = [&wrong_ca[..], &certificates()].concat();
    *wrong_ca.last_mut().expect("the authority is last") = tls_file("stranger.pem").display().to_string();
    let wrong_ca: Vec<&str> = wrong_ca.iter().map(String::as_str).collect();
    let wrong_ca = Process::rarog(cluster.directory(), "doubting", &wrong_ca);
    wait_until("the worker reports the untrusted certificate", TIMEOUT, || {
        let output = wrong_ca.stdout() + &wrong_ca.stderr();
        output.contains("specify the CA with --tls-ca-cert").then_some(())
    });
}
