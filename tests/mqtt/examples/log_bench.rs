//! CPU per record and latency of a filter between two topics of Kafka, core NATS and JetStream, beside a relay that uses
//! only the client library. The arguments select among `kafka`, `nats` and `jetstream`. See docs/performance.md.

use async_nats::jetstream::{self, consumer::AckPolicy, consumer::pull};
use futures_util::StreamExt;
use rarog_mqtt_tests::Process;
use rarog_mqtt_tests::broker::{fresh_directory, signal};
use rarog_mqtt_tests::log_servers::LogServer;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::json;
use std::error::Error;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Publish = Box<dyn FnMut(&[u8]) -> Result<()>>;

const RECORDS: u64 = 500_000;
const IN_FLIGHT: u64 = 20_000;
const ROUNDS: usize = 3;
const PARTITIONS: i32 = 4;
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq)]
enum System {
    Kafka,
    Nats,
    JetStream,
}

fn system(name: &str) -> Result<System> {
    let mut all = [System::Kafka, System::Nats, System::JetStream].into_iter();
    Ok(all.find(|of| format!("{of:?}").eq_ignore_ascii_case(name)).ok_or("name kafka, nats or jetstream")?)
}

/// The bare relay reads the digit of `level` at a fixed position.
fn record(seq: u64, passes: bool) -> String {
    let (level, sensor, celsius) = (u8::from(passes), seq % 1000, (seq * 7919 % 10_000) as f64 / 100.0);
    format!(r#"{{"sensor":"s{sensor:04}","celsius":{celsius},"seq":{seq},"level":{level}}}"#)
}

fn passes(payload: &[u8]) -> bool {
    payload.ends_with(b"1}")
}

fn kafka_publisher(address: &str, topic: &'static str) -> Result<Publish> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address).set("enable.idempotence", "true").set("compression.type", "lz4");
    config.set("linger.ms", "0").set("batch.size", "65536").set("queue.buffering.max.messages", RECORDS.to_string());
    let producer: ThreadedProducer<DefaultProducerContext> = config.create()?;
    Ok(Box::new(move |payload| Ok(producer.send(BaseRecord::<(), _>::to(topic).payload(payload)).map_err(|e| e.0)?)))
}

fn kafka_consume(address: &str, topic: &str, mut receive: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address).set("group.id", topic).set("fetch.wait.max.ms", "100");
    config.set("fetch.queue.backoff.ms", "10");
    let (consumer, mut partitions): (BaseConsumer, _) = (config.create()?, TopicPartitionList::new());
    (0..PARTITIONS).try_for_each(|number| partitions.add_partition_offset(topic, number, Offset::Beginning))?;
    consumer.assign(&partitions)?;
    consumer.iter().try_for_each(|message| receive(message?.payload().unwrap_or_default()))
}

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

async fn nats_relay(client: async_nats::Client) -> Result<()> {
    let mut messages = client.subscribe("in").await?;
    while let Some(message) = messages.next().await {
        if passes(&message.payload) {
            client.publish("out", message.payload).await?;
        }
    }
    Ok(())
}

/// Awaits the confirmations of each batch, and then acknowledges its last message.
async fn jetstream_relay(context: jetstream::Context) -> Result<()> {
    let config = pull::Config { ack_policy: AckPolicy::All, max_ack_pending: -1, ..Default::default() };
    let consumer = context.create_consumer_on_stream(config, "in").await?;
    let mut batches = consumer.stream().max_messages_per_batch(4000).messages().await?.ready_chunks(1000);
    while let Some(batch) = batches.next().await {
        let (batch, mut confirmations) = (batch.into_iter().collect::<std::result::Result<Vec<_>, _>>()?, Vec::new());
        for message in batch.iter().filter(|message| passes(&message.payload)) {
            confirmations.push(context.publish("out", message.payload.clone()).await?);
        }
        for confirmation in confirmations {
            confirmation.await?;
        }
        batch[batch.len() - 1].ack().await?;
    }
    Ok(())
}

fn relay(system: System, address: &str) -> Result<()> {
    match system {
        System::Kafka => {
            let mut publish = kafka_publisher(address, "out")?;
            kafka_consume(address, "in", |payload| if passes(payload) { publish(payload) } else { Ok(()) })
        }
        System::Nats => block_on(async { nats_relay(async_nats::connect(address).await?).await }),
        System::JetStream => {
            block_on(async { jetstream_relay(jetstream::new(async_nats::connect(address).await?)).await })
        }
    }
}

/// Publishes to `in`, and receives the `seq` and arrival time of what comes to `out`.
struct Load {
    publish: Publish,
    arrivals: Receiver<(u64, Instant)>,
}

impl Load {
    fn connect(system: System, address: String) -> Result<Load> {
        let (arrived, arrivals) = channel();
        let receive = move |payload: &[u8]| -> Result<()> {
            let rest = str::from_utf8(payload)?.split_once("\"seq\":").ok_or("an output has no seq")?.1;
            Ok(arrived.send((rest.split([',', '}']).next().unwrap_or(rest).parse()?, Instant::now()))?)
        };
        if system == System::Kafka {
            let publish = kafka_publisher(&address, "in")?;
            thread::spawn(move || kafka_consume(&address, "out", receive));
            return Ok(Load { publish, arrivals });
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = runtime.block_on(async_nats::connect(address))?;
        let outputs = runtime.block_on(client.subscribe("out"))?;
        runtime.spawn(outputs.for_each(move |message| std::future::ready(drop(receive(&message.payload)))));
        let publish = move |payload: &[u8]| Ok(runtime.block_on(client.publish("in", payload.to_vec().into()))?);
        Ok(Load { publish: Box::new(publish), arrivals })
    }

    fn warm_up(&mut self) -> Result<()> {
        for _ in 0..600 {
            (self.publish)(record(0, true).as_bytes())?;
            if self.arrivals.recv_timeout(Duration::from_millis(100)).is_ok() {
                while self.arrivals.recv_timeout(Duration::from_secs(1)).is_ok() {}
                return Ok(());
            }
        }
        Err("no output has arrived".into())
    }

    /// Sends records of which every `step`th passes the filter, and waits for their outputs. If `paused` names the
    /// process of the filter, it reads them as a backlog.
    fn flood(&mut self, step: u64, paused: Option<u32>) -> Result<()> {
        let mut answered = 0;
        paused.inspect(|pid| signal(*pid, "STOP"));
        for seq in 1..=RECORDS {
            (self.publish)(record(seq, seq % step == 0).as_bytes())?;
            paused.filter(|_| seq == RECORDS).inspect(|pid| signal(*pid, "CONT"));
            let allowed = if seq == RECORDS { 0 } else { paused.map_or(IN_FLIGHT, |_| RECORDS) };
            while answered + allowed < seq {
                answered += self.arrivals.recv_timeout(PATIENCE).map(|_| step)?;
            }
        }
        Ok(())
    }

    /// Returns p50 and p99 at 1,000 records per second.
    fn latency(&mut self) -> Result<[Duration; 2]> {
        let (started, mut sent) = (Instant::now(), Vec::new());
        for seq in 0..5000 {
            thread::sleep((started + Duration::from_millis(seq)).saturating_duration_since(Instant::now()));
            sent.push(Instant::now());
            (self.publish)(record(seq, true).as_bytes())?;
        }
        let latency = |_| self.arrivals.recv_timeout(PATIENCE).map(|(seq, at)| at - sent[seq as usize]);
        let mut latencies = sent.iter().map(latency).collect::<std::result::Result<Vec<_>, _>>()?;
        latencies.sort();
        Ok([50, 99].map(|percent| latencies[latencies.len() * percent / 100]))
    }
}

fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = stat.split(' ').skip(13).take(2).map(str::parse::<f64>).sum::<std::result::Result<f64, _>>()?;
    Ok(ticks / 100.0)
}

/// Returns the µs of CPU per record if a tenth passes and if all pass, and p50 and p99 in ms.
fn measure(system: System, address: &str, pid: u32) -> Result<[f64; 4]> {
    let mut load = Load::connect(system, address.to_owned())?;
    load.warm_up()?;
    let [p50, p99] = load.latency()?.map(|latency| latency.as_secs_f64() * 1e3);
    let mut cpu = |step| -> Result<f64> {
        let before = cpu_seconds(pid)?;
        // noida-db answers empty fetches at once, so a consumer that waits for records spins.
        load.flood(step, (system == System::Kafka).then_some(pid))?;
        Ok((cpu_seconds(pid)? - before) * 1e6 / RECORDS as f64)
    };
    Ok([cpu(10)?, cpu(1)?, p50, p99])
}

fn round(system: System, is_bare: bool) -> Result<[f64; 4]> {
    let server = if system == System::Kafka { LogServer::own_kafka() } else { LogServer::nats("") };
    let address = &server.address;
    for topic in ["in", "out"] {
        match system {
            System::Kafka => server.call("create", json!([topic, PARTITIONS, {}])),
            System::JetStream => server.call("api", json!([format!("STREAM.CREATE.{topic}"), {"name": topic}])),
            System::Nats => continue,
        };
    }
    if is_bare {
        let mut child =
            Command::new(std::env::current_exe()?).args(["relay", &format!("{system:?}"), address]).spawn()?;
        let figures = measure(system, address, child.id());
        child.kill().and_then(|()| child.wait())?;
        return figures;
    }
    let connector = match system {
        System::Kafka => format!("kafka(brokers: \"{address}\")"),
        _ => format!("nats(url: \"{address}\", jetstream: {})", system == System::JetStream),
    };
    let directory = fresh_directory();
    let program = directory.join("filter.vpl");
    let stream = "R.from(c, topic: \"in\").where(level > 0).emit(sensor, celsius, seq, level).to(c, topic: \"out\")";
    fs::write(&program, format!("connector c = {connector}\nstream S = {stream}"))?;
    let process = Process::rarog(&directory, "run", &["run", &program.to_string_lossy(), "--output", "none"]);
    let figures = measure(system, address, process.pid()).map_err(|error| format!("{error}\n{}", process.stderr()))?;
    drop(process);
    fs::remove_dir_all(&directory)?;
    Ok(figures)
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [role, name, address] = &arguments[..]
        && role == "relay"
    {
        return relay(system(name)?, address);
    }
    for name in &arguments {
        let mut least = [[f64::MAX; 4]; 2];
        for index in (0..2).cycle().take(2 * ROUNDS) {
            let figures = round(system(name)?, index == 0)?;
            least[index] = std::array::from_fn(|at| least[index][at].min(figures[at]));
        }
        let columns = ["µs of CPU, a tenth passes", "µs of CPU, all pass", "p50 in ms", "p99 in ms"];
        for (at, column) in columns.iter().enumerate() {
            let (bare, own) = (least[0][at], least[1][at]);
            println!("{name:10} {column:26} bare {bare:6.2}  rarog {own:6.2}  ratio {:.2}", own / bare);
        }
    }
    Ok(())
}
