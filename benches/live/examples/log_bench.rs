//! CPU per record and latency of a filter between two topics of Kafka, core NATS and JetStream, compared with two relays that use
//! only the client library. The arguments select among `kafka`, `nats` and `jetstream`. See
//! docs/internals/cluster-performance.md.

use async_nats::jetstream::{self, consumer::AckPolicy, consumer::pull, message::PublishMessage};
use futures_util::StreamExt;
use rarog_testkit::Process;
use rarog_testkit::Scratch;
use rarog_testkit::log_servers::LogServer;
use rarog_testkit::process::signal;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::borrow::Cow;
use std::error::Error;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, thread};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
/// Takes a payload and an optional id.
type Publish = Box<dyn FnMut(&[u8], Option<&str>) -> Result<()>>;
/// Returns the output for a payload, if it passes, and its id.
type Filter = fn(&[u8]) -> Option<(Cow<'_, [u8]>, Option<String>)>;

const RECORDS: u64 = 500_000;
const IN_FLIGHT: u64 = 20_000;
const ROUNDS: usize = 3;
const PARTITIONS: i32 = 4;
const TIMEOUT: Duration = Duration::from_secs(60);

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

fn record(seq: u64, passes: bool) -> String {
    let level = u8::from(passes);
    let sensor = seq % 1000;
    let celsius = (seq * 7919 % 10_000) as f64 / 100.0;
    format!(r#"{{"sensor":"s{sensor:04}","celsius":{celsius},"seq":{seq},"level":{level}}}"#)
}

/// The minimal relay: checks two bytes and forwards the payload.
const BARE: Filter = |payload| payload.ends_with(b"1}").then_some((payload.into(), None));

/// The job of the pipeline: it parses each record, and serializes those that pass with a type, a time and an id.
const PARSING: Filter = |payload| {
    #[derive(Deserialize, Serialize)]
    struct Reading<'p> {
        event_type: Option<&'p str>,
        timestamp: Option<u128>,
        sensor: &'p str,
        celsius: f64,
        seq: u64,
        level: u8,
    }
    let reading = serde_json::from_slice::<Reading<'_>>(payload).ok().filter(|reading| reading.level > 0)?;
    let timestamp = Some(UNIX_EPOCH.elapsed().ok()?.as_nanos());
    let id = format!("{:032x}", reading.seq);
    Some((serde_json::to_vec(&Reading { event_type: Some("S"), timestamp, ..reading }).ok()?.into(), Some(id)))
};

fn kafka_publisher(address: &str, topic: &'static str) -> Result<Publish> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address).set("enable.idempotence", "true").set("compression.type", "lz4");
    config.set("linger.ms", "0").set("batch.size", "65536").set("queue.buffering.max.messages", RECORDS.to_string());
    let producer: ThreadedProducer<DefaultProducerContext> = config.create()?;
    Ok(Box::new(move |payload, id| {
        let mut record = BaseRecord::<(), _>::to(topic).payload(payload);
        record.headers = id.map(|_| OwnedHeaders::new_with_capacity(1).insert(Header { key: "id", value: id }));
        Ok(producer.send(record).map_err(|(error, _)| error)?)
    }))
}

fn kafka_consume(address: &str, topic: &str, mut receive: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", address).set("group.id", topic).set("fetch.wait.max.ms", "100");
    config.set("fetch.queue.backoff.ms", "10");
    let consumer: BaseConsumer = config.create()?;
    let mut partitions = TopicPartitionList::new();
    for number in 0..PARTITIONS {
        partitions.add_partition_offset(topic, number, Offset::Beginning)?;
    }
    consumer.assign(&partitions)?;
    consumer.iter().try_for_each(|message| receive(message?.payload().unwrap_or_default()))
}

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

async fn nats_relay(client: async_nats::Client, filter: Filter) -> Result<()> {
    let mut messages = client.subscribe("in").await?;
    while let Some(message) = messages.next().await {
        if let Some((payload, _)) = filter(&message.payload) {
            client.publish("out", payload.into_owned().into()).await?;
        }
    }
    Ok(())
}

/// Awaits the confirmations of each batch, and then acknowledges its last message.
async fn jetstream_relay(context: jetstream::Context, filter: Filter) -> Result<()> {
    let config = pull::Config { ack_policy: AckPolicy::All, max_ack_pending: -1, ..Default::default() };
    let consumer = context.create_consumer_on_stream(config, "in").await?;
    let mut batches = consumer.stream().max_messages_per_batch(4000).messages().await?.ready_chunks(1000);
    while let Some(batch) = batches.next().await {
        let batch = batch.into_iter().collect::<std::result::Result<Vec<_>, _>>()?;
        let mut confirmations = Vec::new();
        for (payload, id) in batch.iter().filter_map(|message| filter(&message.payload)) {
            let message = PublishMessage::build().payload(payload.into_owned().into());
            let message = id.into_iter().fold(message, PublishMessage::message_id);
            confirmations.push(context.send_publish("out", message).await?);
        }
        for confirmation in confirmations {
            confirmation.await?;
        }
        batch[batch.len() - 1].ack().await?;
    }
    Ok(())
}

fn relay(system: System, address: &str, filter: Filter) -> Result<()> {
    match system {
        System::Kafka => {
            let mut publish = kafka_publisher(address, "out")?;
            kafka_consume(address, "in", |input| {
                filter(input).map_or(Ok(()), |(output, id)| publish(&output, id.as_deref()))
            })
        }
        System::Nats => block_on(async { nats_relay(async_nats::connect(address).await?, filter).await }),
        System::JetStream => {
            block_on(async { jetstream_relay(jetstream::new(async_nats::connect(address).await?), filter).await })
        }
    }
}

/// Publishes to `in`, and receives the `seq` and arrival time of each message on `out`.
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
        runtime.spawn(outputs.map(move |message| receive(&message.payload)).all(async |result| result.is_ok()));
        let publish =
            move |payload: &[u8], _: Option<&str>| Ok(runtime.block_on(client.publish("in", payload.to_vec().into()))?);
        Ok(Load { publish: Box::new(publish), arrivals })
    }

    fn warm_up(&mut self) -> Result<()> {
        for _ in 0..600 {
            (self.publish)(record(0, true).as_bytes(), None)?;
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
            (self.publish)(record(seq, seq % step == 0).as_bytes(), None)?;
            paused.filter(|_| seq == RECORDS).inspect(|pid| signal(*pid, "CONT"));
            let allowed = if seq == RECORDS { 0 } else { paused.map_or(IN_FLIGHT, |_| RECORDS) };
            while answered + allowed < seq {
                answered += self.arrivals.recv_timeout(TIMEOUT).map(|_| step)?;
            }
        }
        Ok(())
    }

    /// Returns p50 and p99 at 1,000 records per second.
    fn latency(&mut self) -> Result<[Duration; 2]> {
        let started = Instant::now();
        let mut sent = Vec::new();
        for seq in 0..5000 {
            thread::sleep((started + Duration::from_millis(seq)).saturating_duration_since(Instant::now()));
            sent.push(Instant::now());
            (self.publish)(record(seq, true).as_bytes(), None)?;
        }
        let latency = |_| self.arrivals.recv_timeout(TIMEOUT).map(|(seq, at)| at - sent[seq as usize]);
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
        // noida-db answers empty fetches immediately, so a waiting consumer spins.
        load.flood(step, (system == System::Kafka).then_some(pid))?;
        Ok((cpu_seconds(pid)? - before) * 1e6 / RECORDS as f64)
    };
    Ok([cpu(10)?, cpu(1)?, p50, p99])
}

fn round(system: System, relay: Option<&str>) -> Result<[f64; 4]> {
    let server = if system == System::Kafka { LogServer::own_kafka() } else { LogServer::nats("") };
    let address = &server.address;
    for topic in ["in", "out"] {
        match system {
            System::Kafka => server.call("create", json!([topic, PARTITIONS, {}])),
            System::JetStream => server.call("api", json!([format!("STREAM.CREATE.{topic}"), {"name": topic}])),
            System::Nats => continue,
        };
    }
    if let Some(relay) = relay {
        let mut child =
            Command::new(std::env::current_exe()?).args([relay, &format!("{system:?}"), address]).spawn()?;
        let figures = measure(system, address, child.id());
        child.kill().and_then(|()| child.wait())?;
        return figures;
    }
    let connector = match system {
        System::Kafka => format!("kafka(brokers: \"{address}\")"),
        _ => format!("nats(url: \"{address}\", jetstream: {})", system == System::JetStream),
    };
    let directory = Scratch::new("log-bench");
    let program = directory.join("filter.vpl");
    let stream = "R.from(c, topic: \"in\").where(level > 0).emit(sensor, celsius, seq, level).to(c, topic: \"out\")";
    fs::write(&program, format!("connector c = {connector}\nstream S = {stream}"))?;
    let process = Process::rarog(&directory, "run", &["run", &program.to_string_lossy(), "--output", "none"]);
    let figures = measure(system, address, process.pid()).map_err(|error| format!("{error}\n{}", process.stderr()))?;
    drop(process);
    Ok(figures)
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let relays = [("bare", BARE), ("parsing", PARSING)];
    if let [role, name, address] = &arguments[..]
        && let Some((_, filter)) = relays.iter().find(|(known, _)| known == role)
    {
        return relay(system(name)?, address, *filter);
    }
    for name in &arguments {
        let mut least = [[f64::MAX; 4]; 3];
        for index in (0..3).cycle().take(3 * ROUNDS) {
            let figures = round(system(name)?, relays.get(index).map(|(role, _)| *role))?;
            least[index] = std::array::from_fn(|at| least[index][at].min(figures[at]));
        }
        let columns = ["µs of CPU, a tenth passes", "µs of CPU, all pass", "p50 in ms", "p99 in ms"];
        for (at, column) in columns.iter().enumerate() {
            let [bare, parsing, own] = least.map(|figures| figures[at]);
            let ratios = format!("{:.2} of bare, {:.2} of parsing", own / bare, own / parsing);
            println!("{name:10} {column:26} bare {bare:6.2}  parsing {parsing:6.2}  rarog {own:6.2}: {ratios}");
        }
    }
    Ok(())
}
