//! A RabbitMQ or a NATS server with an MQTT listener, for the long tests. `tests/kit/other-brokers.sh` puts them on the PATH.
//!
//! Invariant: every listener is on loopback, and no process outlives its [`OtherBroker`].

use crate::Scratch;
use crate::cluster::wait_until_with;
use crate::ports::free_port;
use paho_mqtt as mqtt;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// RabbitMQ starts slowly on a busy host.
const TIMEOUT: Duration = Duration::from_mins(3);

pub struct OtherBroker {
    directory: Scratch,
    port: u16,
    children: Vec<Child>,
}

impl OtherBroker {
    /// Starts RabbitMQ with its default MQTT settings, and without AMQP.
    pub fn rabbitmq() -> OtherBroker {
        let mut broker = OtherBroker::new();
        let directory = broker.directory.to_path_buf();
        let epmd_port = free_port();
        // Otherwise Erlang starts a port mapper that listens on all interfaces and never exits.
        broker.spawn(Command::new("epmd").args(["-address", "127.0.0.1", "-port", &epmd_port.to_string()]), epmd_port);
        let settings = format!("listeners.tcp = none\nmqtt.listeners.tcp.1 = 127.0.0.1:{}\n", broker.port);
        let erlang =
            "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +sbwt none +sbwtdcpu none +sbwtdio none";
        let mut server = Command::new("rabbitmq-server");
        server
            .env("HOME", &directory)
            .env("ERL_AFLAGS", erlang)
            .env("ERL_EPMD_PORT", epmd_port.to_string())
            // The start script then replaces itself with the server.
            .env("RUNNING_UNDER_SYSTEMD", "true")
            .env("RABBITMQ_NODENAME", "rabbit@localhost")
            .env("RABBITMQ_SERVER_START_ARGS", "-sname rabbit@localhost")
            .env("RABBITMQ_CONF_ENV_FILE", broker.write("rabbitmq-env.conf", ""))
            .env("RABBITMQ_CONFIG_FILE", broker.write("rabbitmq.conf", &settings))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", broker.write("plugins", "[rabbitmq_mqtt]."))
            .env("RABBITMQ_MNESIA_BASE", directory.join("data"))
            .env("RABBITMQ_LOG_BASE", &directory)
            .env("RABBITMQ_LOGS", "-");
        broker.spawn(&mut server, broker.port);
        broker
    }

    /// Starts NATS, which redelivers a message after `ack_wait`.
    pub fn nats(ack_wait: Duration) -> OtherBroker {
        let mut broker = OtherBroker::new();
        let data = broker.directory.display();
        let port = broker.port;
        let ack_wait = ack_wait.as_secs();
        let settings = format!(
            "server_name: test\nlisten: \"127.0.0.1:{}\"\njetstream {{ store_dir: \"{data}\" }}\n\
             mqtt {{ listen: \"127.0.0.1:{port}\", ack_wait: \"{ack_wait}s\" }}\n",
            free_port()
        );
        let settings = broker.write("nats.conf", &settings);
        broker.spawn(Command::new("nats-server").arg("-c").arg(settings), port);
        broker
    }

    fn new() -> OtherBroker {
        OtherBroker { directory: Scratch::new("broker"), port: free_port(), children: Vec::new() }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.join(name);
        fs::write(&path, text).expect("the temporary directory is writable");
        path
    }

    /// Starts a process and waits until it listens on `port`.
    fn spawn(&mut self, command: &mut Command, port: u16) {
        let log = self.directory.join("log");
        let file = || File::options().create(true).append(true).open(&log).expect("the directory is writable");
        let child = command.current_dir(&self.directory).stdin(Stdio::null()).stdout(file()).stderr(file()).spawn();
        self.children.push(child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")));
        let describe = || format!("a listener on {port}:\n{}", fs::read_to_string(&log).unwrap_or_default());
        let listens = || {
            assert!(self.children.iter_mut().all(|child| matches!(child.try_wait(), Ok(None))), "{}", describe());
            TcpStream::connect(("127.0.0.1", port)).ok()
        };
        wait_until_with(TIMEOUT, listens, describe);
    }

    /// The MQTT port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn uri(&self) -> String {
        format!("tcp://127.0.0.1:{}", self.port)
    }

    /// A directory that is removed with the broker.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Publishes with QoS 1 over MQTT 3.1.1, which all of these brokers support, and waits for the confirmations.
    pub fn publish(&self, topic: &str, payloads: impl Iterator<Item = Vec<u8>>) {
        let create = mqtt::CreateOptionsBuilder::new_v3()
            .server_uri(self.uri())
            .persistence(mqtt::PersistenceType::None)
            .finalize();
        let client = mqtt::AsyncClient::new(create).expect("the options are valid");
        client.connect(mqtt::ConnectOptions::new()).wait_for(TIMEOUT).expect("the broker accepts connections");
        for payload in payloads {
            client.publish(mqtt::Message::new(topic, payload, 1)).wait_for(TIMEOUT).expect("the broker confirms");
        }
        drop(client.disconnect(None).wait_for(TIMEOUT));
    }
}

impl Drop for OtherBroker {
    fn drop(&mut self) {
        for child in self.children.iter_mut().rev() {
            drop(child.kill());
            drop(child.wait());
        }
    }
}
