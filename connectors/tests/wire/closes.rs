//! Brokers that close connections, with or without DISCONNECT.

use crate::wire::broker::*;
use rarog_connectors::message::{Outcome, RefusedOutput};
use rarog_connectors::mqtt::{LinkState, MqttConfig, MqttError, SinkConfig, TakeoverEvidence};
use std::io::Write;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

const PACKET_TOO_LARGE: u8 = 0x95;

/// The broker's response to a publish.
#[derive(Clone, Copy)]
enum Answer {
    Acknowledge,
    Close,
    /// DISCONNECT with this reason.
    Disconnect(u8),
    /// A negative PUBACK, followed by a close.
    RefuseAndClose,
}

/// Runs a broker that responds to each publish with `answer`, and reports each payload with its connection number.
fn serve(listener: TcpListener, answer: impl Fn(&str) -> Answer + Send + 'static) -> Receiver<(usize, String)> {
    let (sender, got) = channel();
    thread::spawn(move || {
        for connection in 0.. {
            let mut wire = Wire::accept(&listener, false, 100, false);
            while let Some(packet) = wire.read_unless_closed() {
                if packet.kind != PUBLISH {
                    continue;
                }
                let (id, text) = packet.published();
                let answer = answer(&text);
                if sender.send((connection, text)).is_err() {
                    return;
                }
                match answer {
                    Answer::Acknowledge => wire.acknowledge(id, 0),
                    Answer::Close => break,
                    Answer::RefuseAndClose => {
                        wire.acknowledge(id, NOT_AUTHORIZED);
                        break;
                    }
                    Answer::Disconnect(reason) => {
                        wire.write(DISCONNECT, 0, &[reason, 0]);
                        break;
                    }
                }
            }
        }
    });
    got
}

fn failures(outcomes: &Receiver<Outcome>) -> Vec<RefusedOutput> {
    let failed = |outcome| if let Outcome::Failed(failure) = outcome { Some(*failure) } else { None };
    outcomes.try_iter().filter_map(failed).collect()
}

#[test]
fn poison_output_fails_without_blocking_others() {
    for close in [Answer::Close, Answer::Disconnect(PACKET_TOO_LARGE)] {
        let (listener, config) = listen();
        let got = serve(listener, move |text| if text.starts_with("bad") { close } else { Answer::Acknowledge });
        let (sink, outcomes) = sink(config);
        send(&sink, &["a", "b", "bad", "c", "d", "bad, too", "e"]);
        assert!(sink.flush(TIMEOUT), "{:?} {:?}", sink.state(), sink.counters());
        assert!(!sink.state().is_final());
        let failures = failures(&outcomes);
        assert_eq!(failures.iter().map(|failure| failure.output.tag).collect::<Vec<_>>(), [2, 5]);
        assert!(failures[0].reason.contains("closed the connection"), "{}", failures[0].reason);
        let got: Vec<_> = got.try_iter().collect();
        let tries: Vec<usize> =
            got.iter().filter(|(_, text)| text == "bad").map(|(connection, _)| *connection).collect();
        // It is sent alone three times, and before that with other outputs whose PUBACKs may be lost.
        assert!((3..=7).contains(&tries.len()), "{got:?}");
        let last = got.iter().filter(|(connection, _)| Some(connection) == tries.last());
        assert_eq!(last.count(), 1, "it was alone in the end: {got:?}");
        assert!(got.iter().all(|(_, text)| text != "bad, too"), "one like it is not tried: {got:?}");
    }
}

#[test]
fn reject_and_close_is_cached_after_three_attempts() {
    let (listener, config) = listen();
    let answer = |text: &str| if text.starts_with("bad") { Answer::RefuseAndClose } else { Answer::Acknowledge };
    let got = serve(listener, answer);
    let (sink, outcomes) = sink(config);
    for (number, text) in ["bad 1", "bad 2", "bad 3", "bad 4", "bad 5", "a"].iter().enumerate() {
        send(&sink, &[text]);
        assert!(sink.flush(TIMEOUT), "{number}: {:?} {:?}", sink.state(), sink.counters());
    }
    assert_eq!(failures(&outcomes).len(), 5);
    let got: Vec<_> = got.try_iter().map(|(_, text)| text).collect();
    assert_eq!(got, ["bad 1", "bad 1", "bad 1", "a"]);
}

#[test]
fn unrelated_closes_do_not_fail_output() {
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    send(&sink, &["a"]);
    for _ in 0..2 {
        let mut wire = Wire::accept(&listener, false, 100, false);
        assert_eq!(wire.read().published().1, "a");
    }
    // The connection closes during the pause, before the output is resent.
    let close_at_once = || {
        const UNSPECIFIED_ERROR: u8 = 0x80;
        let packets = [CONNACK << 4, 3, 0, 0, 0, DISCONNECT << 4, 2, UNSPECIFIED_ERROR, 0];
        let mut wire = super::accept_only(&listener);
        wire.0.write_all(&packets).expect("the client reads");
        while let Some(packet) = wire.read_unless_closed() {
            assert_ne!(packet.kind, PUBLISH);
        }
    };
    close_at_once();
    for _ in 0..2 {
        let mut wire = Wire::accept(&listener, false, 100, false);
        assert_eq!(wire.read().published().1, "a");
    }
    assert_eq!(sink.counters().failed, 0);
    close_at_once();
    let mut wire = Wire::accept(&listener, false, 100, false);
    let (id, _) = wire.read().published();
    wire.acknowledge(id, 0);
    assert!(sink.flush(TIMEOUT) && failures(&outcomes).is_empty());
}

#[test]
fn silent_closes_warn_of_client_id_conflict() {
    let (listener, config) = listen();
    let (sender, states) = channel();
    let hook = Box::new(move |state: &LinkState| _ = sender.send(state.clone()));
    let sink = rarog_connectors::mqtt::MqttSink::start(SinkConfig::new(config), |_| {}, Some(hook));
    let sink = sink.expect("the configuration is valid");
    for _ in 0..5 {
        drop(Wire::accept(&listener, false, 100, false));
    }
    let advice = states.iter().find_map(|state| match state {
        LinkState::Disconnected { reason } if reason.contains("another client") => Some(reason),
        state => {
            assert!(!state.is_final(), "{state:?}");
            None
        }
    });
    assert!(advice.is_some_and(|advice| advice.contains("`client`")), "it names the client id");
    send(&sink, &["a"]);
    let mut wire = Wire::accept(&listener, false, 100, false);
    assert_eq!(wire.read().published().1, "a");
}

#[test]
fn local_successor_makes_close_fatal() {
    let (listener, config) = listen();
    let process = Arc::new(AtomicU64::new(0));
    let later = process.clone();
    let successor = move |client_id: &str| {
        assert_eq!(client_id, "client");
        u32::try_from(later.load(Ordering::SeqCst)).ok().filter(|process| *process > 0)
    };
    let source = source(MqttConfig { successor: Some(Arc::new(successor)), ..config });
    drop(Wire::accept(&listener, false, 10, true));
    let wire = Wire::accept(&listener, true, 10, true);
    assert!(!source.state().is_final());
    process.store(4711, Ordering::SeqCst);
    drop(wire);
    while source.receive(1, Duration::from_millis(20)).is_ok() {}
    let seen = MqttError::TakenOver { client_id: "client".into(), evidence: TakeoverEvidence::LocalProcess(4711) };
    assert!(seen.to_string().contains("process 4711"), "{seen}");
    assert_eq!(source.state(), LinkState::Failed(seen));
}

#[test]
fn disconnect_without_properties_keeps_its_reason() {
    let (listener, config) = listen();
    let (sink, _outcomes) = sink(config);
    Wire::accept(&listener, false, 100, false).write(DISCONNECT, 0, &[]);
    let _wires = [(); 2].map(|()| {
        let mut wire = Wire::accept(&listener, false, 100, false);
        wire.write(DISCONNECT, 0, &[SESSION_TAKEN_OVER]);
        wire
    });
    wait_for("the sink gives up", || sink.state().is_final());
    let taken = MqttError::TakenOver { client_id: "client".into(), evidence: TakeoverEvidence::Reported };
    assert_eq!(sink.state(), LinkState::Failed(taken));
}

#[test]
fn exceeded_quota_is_retried() {
    const QUOTA_EXCEEDED: u8 = 0x97;
    let (listener, config) = listen();
    let (sink, outcomes) = sink(config);
    thread::spawn(move || {
        let mut refusals = 0..8;
        loop {
            let mut wire = Wire::accept(&listener, false, 100, false);
            while let Some(packet) = wire.read_unless_closed() {
                if packet.kind == PUBLISH {
                    wire.acknowledge(packet.published().0, refusals.next().map_or(0, |_| QUOTA_EXCEEDED));
                }
            }
        }
    });
    send(&sink, &["a", "b"]);
    assert!(sink.flush(TIMEOUT), "{:?}", sink.state());
    assert_eq!(failures(&outcomes).len(), 0);
}
