//! MQTT 5 and 3.1.1 over TLS: the delivery guarantees hold, and trust failures are explained.

use rarog_connectors::access::{AccessPolicy, Resource};
use rarog_connectors::mqtt::{Address, LinkState, MqttConfig, MqttError, MqttSource, Protocol, SourceConfig};
use rarog_connectors::tls::{TlsFiles, TlsIdentity};
use rarog_testkit::broker::{TlsListener, tls_file};
use rarog_testkit::judge::{seq, verify_outputs, wait_for_distinct};
use rarog_testkit::process::WITH_UI;
use rarog_testkit::{Broker, Observer, Process, Publisher, Seen, Settings, program};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// Generous enough for a heavily loaded host.
const TIMEOUT: Duration = Duration::from_mins(4);
const CONNECTED: &str = "(in): connected";

fn start(broker: &Broker, name: &str, path: &Path) -> Process {
    let path = path.to_str().expect("temporary paths are text");
    let mut process = Process::rarog(broker.directory(), name, &["run", path, WITH_UI]);
    process.wait_for_stderr(CONNECTED, TIMEOUT);
    process
}

fn secure(certificate: &'static str, mutual_tls: bool) -> TlsListener {
    TlsListener { certificate, mutual_tls }
}

/// The standard filter program, on a port that requires client certificates.
fn seed(broker: &Broker, protocol: &str) -> String {
    let port = broker.secure_ports()[0];
    let file = |name: &str| tls_file(name).display().to_string();
    let more = format!(
        "port: {port}, protocol: \"{protocol}\", ca_file: \"{}\", cert_file: \"{}\", key_file: \"{}\")",
        file("ca.pem"),
        file("client.pem"),
        file("client.key"),
    );
    program::seed("m", port, "in", "out").replace(&format!("port: {port})"), &more)
}

/// Gives each output an id derived from its sequence number, because MQTT 3.1.1 cannot carry one.
fn with_synthetic_ids(seen: Vec<Seen>) -> Vec<Seen> {
    assert!(seen.iter().all(|output| output.id.is_none()));
    seen.into_iter().map(|output| Seen { id: Some(format!("{:032}", seq(&output))), ..output }).collect()
}

#[needs(Mosquitto)]
#[test]
fn kill_and_broker_restart_lose_nothing() {
    const COUNT: u64 = 30_000;
    for protocol in ["5", "3.1.1"] {
        let settings = Settings { max_inflight: 0, secure: vec![secure("server", true)], ..Settings::default() };
        let mut broker = Broker::with(&settings);
        let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
        let path = program::write(broker.directory(), "seed", &seed(&broker, protocol));
        let mut process = start(&broker, "first", &path);
        let uri = broker.uri();
        let load = thread::spawn(move || {
            let mut publisher = Publisher::connect(&uri, "load");
            publisher.publish_paced("in", 1, 10_000.0, (0..COUNT).map(|seq| program::reading(seq).into_bytes()));
            publisher.finish()
        });
        observer.wait_for(program::hot(COUNT) / 10, TIMEOUT);
        process.kill();
        let mut process = start(&broker, "second", &path);
        observer.wait_for(program::hot(COUNT) / 2, TIMEOUT);
        broker.stop();
        process.wait_for_status(1, "is degraded", TIMEOUT);
        broker.launch();
        load.join().expect("the load is published");
        process.wait_until_well(TIMEOUT);
        wait_for_distinct(&observer, program::hot(COUNT), TIMEOUT);
        observer.settle(Duration::from_millis(300));
        let seen = observer.seen();
        let verdict = verify_outputs(&if protocol == "5" { seen } else { with_synthetic_ids(seen) }, COUNT);
        println!("protocol {protocol} over TLS, a kill and a restart of the broker: {verdict:?}, 0 lost");
        process.signal("TERM");
        assert_eq!(process.wait(TIMEOUT).code(), Some(0), "{}", process.stderr());
    }
}

#[needs(Mosquitto)]
#[test]
fn run_exits_on_takeover() {
    for protocol in ["5", "3.1.1"] {
        let broker = Broker::with(&Settings { secure: vec![secure("server", true)], ..Settings::default() });
        let path = program::write(broker.directory(), "seed", &seed(&broker, protocol));
        let mut old = start(&broker, "old", &path);
        let _new = start(&broker, "new", &path);
        assert_eq!(old.wait(TIMEOUT).code(), Some(4), "{protocol}: {}", old.stderr());
    }
}

#[needs(Mosquitto)]
#[test]
fn tls_errors_suggest_fix() {
    let ports = ["server", "elsewhere", "expired"].map(|certificate| secure(certificate, false));
    let ports = [&ports[..], &[secure("server", true)]].concat();
    let broker = Broker::with(&Settings { secure: ports, ..Settings::default() });
    let &[right, elsewhere, expired, mutual_tls] = broker.secure_ports() else { panic!("there are four") };
    let identity = |name: &str| {
        Some(TlsIdentity { certificates: tls_file(&format!("{name}.pem")), key: tls_file(&format!("{name}.key")) })
    };
    let trusting = |name: &str| TlsFiles { ca: Some(tls_file(name)), identity: None };
    let address = |port: u16, secure: bool| Address { secure, ..Address::new("localhost", port) };
    let attempt = |protocol: Protocol, address: Address, tls: &TlsFiles| {
        let mqtt = MqttConfig::new(address, "src");
        let mqtt = MqttConfig { protocol, tls: tls.clone().into(), ..mqtt };
        let source = MqttSource::start(SourceConfig::new(mqtt, ["in".to_owned()]), || {}, None)?;
        let deadline = Instant::now() + TIMEOUT;
        while source.state() == LinkState::Connecting && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
        Ok::<_, MqttError>(source.state())
    };
    for protocol in [Protocol::V5, Protocol::V311] {
        for (port, secure, tls, expected) in [
            (right, true, trusting("stranger.pem"), "specify the CA with ca_file"),
            (elsewhere, true, trusting("ca.pem"), "elsewhere.example"),
            (expired, true, trusting("ca.pem"), "expired"),
            (mutual_tls, true, trusting("ca.pem"), "cert_file and key_file"),
            (right, false, TlsFiles::default(), "it may expect TLS"),
            (broker.port(), true, trusting("ca.pem"), "TLS"),
        ] {
            match attempt(protocol, address(port, secure), &tls) {
                Ok(LinkState::Disconnected { reason }) => assert!(reason.contains(expected), "{reason}"),
                other => panic!("{expected}: {other:?}"),
            }
        }
        let known = TlsFiles { identity: identity("client"), ..trusting("ca.pem") };
        for (hosts, is_allowed) in [("localhost", true), ("127.0.0.0/8", true), ("10.0.0.0/8", false)] {
            let policy = AccessPolicy::new(&[], &[hosts.into()], &[]).expect("it can be read");
            let mut address = address(mutual_tls, true);
            let server = Resource::Server { host: "localhost", port: mutual_tls, limit: &mut address.limit };
            policy.check(server).expect("the name is allowed, or there is a range");
            match attempt(protocol, address, &known) {
                Ok(LinkState::Connected { .. }) if is_allowed => {}
                Ok(LinkState::Disconnected { reason }) if !is_allowed => {
                    assert!(reason.contains("--allow-hosts"), "{reason}");
                }
                end => panic!("unexpected state with {hosts} allowed: {end:?}"),
            }
        }
    }
    for (tls, expected) in [
        (trusting("nowhere.pem"), "cannot read"),
        (trusting("make"), "no certificate in PEM form"),
        (
            TlsFiles {
                identity: Some(TlsIdentity { key: tls_file("server.key"), ..identity("client").expect("one") }),
                ..trusting("ca.pem")
            },
            "is not its key",
        ),
    ] {
        let error = attempt(Protocol::V5, address(right, true), &tls).expect_err("it cannot work").to_string();
        assert!(error.contains(expected), "{error}");
    }
}
