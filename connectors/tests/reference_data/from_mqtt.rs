//! Table rows from retained messages in mosquitto.

use crate::reference_data::uses::{LIMIT, hooks, settings, wait_for};
use rarog_connectors::client_identity::ClientIdentity;
use rarog_connectors::connector::{ConnectorKind, MessageSource, OpenConnectorSource, Warnings};
use rarog_connectors::message::{Message, Output};
use rarog_connectors::mqtt::{Address, MqttConfig, MqttKind, MqttSink, PublishOptions, Qos, SinkConfig, forget};
use rarog_connectors::settings::FOR_TABLE;
use rarog_testkit::Tool;
use rarog_testkit::ports::free_port;
use std::process::{Child, Stdio};
use std::sync::Arc;

/// mosquitto with its defaults.
struct Broker {
    port: u16,
    process: Child,
}

impl Broker {
    fn start() -> Broker {
        let port = free_port();
        let process =
            Tool::Mosquitto.command("mosquitto").args(["-p", &port.to_string()]).stderr(Stdio::null()).spawn();
        Broker { port, process: process.expect("mosquitto starts") }
    }

    fn client(&self, id: &str) -> MqttConfig {
        MqttConfig::new(Address::new("127.0.0.1", self.port), id)
    }

    fn retain(&self, topics: impl IntoIterator<Item = impl Into<Arc<str>>>, payload: &'static str) {
        let sink = MqttSink::start(SinkConfig::new(self.client("rows")), |_| {}, None).expect("it starts");
        for topic in topics {
            let topic = topic.into();
            let payload = payload.into();
            let options = PublishOptions { qos: Qos::AtLeastOnce, retain: true }.into();
            assert!(
                sink.enqueue(&[Output { topic, payload, rarog_id: "".into(), options, tag: 0, metadata: None }])
                    .is_empty()
            );
        }
        assert!(sink.flush(LIMIT));
    }

    /// Opens a source for these streams, followed by a table on `rows/+`.
    fn source(&self, streams: &[&str]) -> Arc<dyn MessageSource> {
        let url = format!("127.0.0.1:{}", self.port);
        let mut uses: Vec<_> =
            streams.iter().map(|topic| settings("mqtt", &[("url", &url), ("topic", topic)])).collect();
        uses.push(settings("mqtt", &[("url", &url), ("topic", "rows/+"), (FOR_TABLE, "true")]));
        let planned = MqttKind.sources(&uses, &ClientIdentity::of_run("run"), &mut Warnings::default());
        let opened = planned.expect("they can be planned").remove(0).setup.open(0, hooks());
        let Ok(OpenConnectorSource::Messages(source)) = opened else { panic!("it gives no messages") };
        wait_for("the subscriptions", || source.is_subscribed());
        source
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

#[track_caller]
fn assert_receives(source: &dyn MessageSource, expected: &[&str]) {
    let mut all = Vec::new();
    wait_for("messages", || {
        all.extend(source.receive(100));
        all.len() >= expected.len()
    });
    source.acknowledge(&mut all.iter().map(|message| message.receipt));
    let shown = |message: &Message| format!("{}={}", message.topic, String::from_utf8_lossy(&message.payload));
    assert_eq!(all.iter().map(shown).collect::<Vec<_>>(), expected);
}

#[needs(Mosquitto)]
#[test]
fn rows_arrive_first_on_every_start() {
    let broker = Broker::start();
    broker.retain(["events", "rows/a"], "1");
    let source = broker.source(&["events"]);
    assert_receives(&*source, &["rows/a=1", "events=1"]);
    source.close(LIMIT);
    assert!(!source.is_subscribed());
    let source = broker.source(&["events"]);
    broker.retain(["rows/b"], "");
    assert_receives(&*source, &["rows/a=1", "rows/b="]);
    source.close(LIMIT);
    forget(&broker.client("rarog-run-c-src"), LIMIT).expect("the broker is there");
    assert_receives(&*broker.source(&["events"]), &["rows/a=1", "events=1"]);
}

#[needs(Mosquitto)]
#[test]
fn loads_more_rows_than_broker_queue_limit() {
    let broker = Broker::start();
    broker.retain((0..2000).map(|row| format!("rows/{row}")), "1");
    assert_eq!(broker.source(&[]).receive(usize::MAX).len(), 2000);
}
