//! Compares the single-threaded throughput of each input format with JSON:
//! `cargo bench -p rarog-bench-micro --bench formats`.
//!
//! Each message is one reading with a timestamp, a sensor and a temperature, decoded into columns.

use prost::encoding::{bytes, double, string, uint64};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::codec;
use rarog_dataflow::decode::{Decoder, IncomingMessage};
use rarog_lang::compile::{CompileOptions, compile};
use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EVENTS: u64 = 100_000;
const CHUNK_MESSAGES: usize = 1000;
const ROUNDS: usize = 15;
const SCHEMA: &str = "syntax = \"proto3\"; message R { uint64 timestamp = 1; string name = 2; double value = 3; }";

const AVRO_SCHEMA: &str = r#"{"type": "record", "name": "R", "fields": [
    {"name": "timestamp", "type": "long"}, {"name": "name", "type": "string"}, {"name": "value", "type": "double"}]}"#;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn payload(format: &str, seq: u64) -> Outcome<Vec<u8>> {
    let ms = 1_767_225_600_000 + seq;
    let name = format!("s{:04}", seq % 1000);
    let value = (seq * 7919 % 10_000) as f64 / 100.0;
    let mut out = Vec::new();
    match format {
        "json" => out = format!(r#"{{"timestamp":{ms},"name":"{name}","value":{value}}}"#).into(),
        "influx" => out = format!("r,name={name} value={value} {ms}000000").into(),
        "cbor" => {
            let mut encoder = minicbor::Encoder::new(&mut out);
            encoder.map(3)?.str("timestamp")?.u64(ms)?.str("name")?.str(&name)?.str("value")?.f64(value)?;
        }
        "msgpack" => {
            rmp::encode::write_map_len(&mut out, 3)?;
            rmp::encode::write_str(&mut out, "timestamp")?;
            rmp::encode::write_uint(&mut out, ms)?;
            for text in &["name", &name, "value"] {
                rmp::encode::write_str(&mut out, text)?;
            }
            rmp::encode::write_f64(&mut out, value)?;
        }
        "sparkplug" => {
            let mut metric = Vec::new();
            string::encode(1, &name, &mut metric);
            double::encode(13, &value, &mut metric);
            uint64::encode(1, &ms, &mut out);
            bytes::encode(2, &metric, &mut out);
        }
        "avro" => {
            prost::encoding::encode_varint(2 * ms, &mut out);
            out.push(2 * name.len() as u8);
            out.extend(name.bytes().chain(value.to_le_bytes()));
        }
        _ => {
            uint64::encode(1, &ms, &mut out);
            string::encode(2, &name, &mut out);
            double::encode(3, &value, &mut out);
        }
    }
    Ok(out)
}

fn decoder(format: &str) -> Outcome<Decoder> {
    let (file, text) = if format == "avro" { ("reading.avsc", AVRO_SCHEMA) } else { ("reading.proto", SCHEMA) };
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(file);
    std::fs::write(&path, text)?;
    let has_schema = matches!(format, "avro" | "protobuf");
    let schema = if has_schema { format!(", schema: \"{}\"", codec::inline_schema(&path)?) } else { String::new() };
    let program = format!(
        "connector broker = mqtt(host: \"localhost\")\n\
         stream S = R.from(broker, topic: \"spBv1.0/g/NDATA/n\", format: \"{format}\"{schema}).emit(name, value)"
    );
    let compiled = compile(&program, &CompileOptions { codecs: codec::infos(), ..CompileOptions::default() });
    Ok(Decoder::new(&compiled.plan.ok_or_else(|| format!("{:?}", compiled.diagnostics))?))
}

fn time(decoder: &Decoder, payloads: &[Vec<u8>]) -> Duration {
    let reading = decoder.readings().of_recorded(&"spBv1.0/g/NDATA/n".into(), false);
    let messages: Vec<_> = payloads.iter().map(|payload| IncomingMessage::new(payload, &reading)).collect();
    let started = Instant::now();
    for messages in messages.chunks(CHUNK_MESSAGES) {
        let chunk = decoder.messages(Chunk::default(), messages).chunk;
        assert!(chunk.records == messages.len() as u64 && chunk.dead.is_empty() && chunk.no_reader == 0);
    }
    started.elapsed()
}

fn main() -> Outcome<()> {
    let mut formats = Vec::new();
    for format in std::iter::once("json").chain(codec::infos().iter().map(|info| info.name)) {
        let payloads = (0..EVENTS).map(|seq| payload(format, seq)).collect::<Outcome<Vec<_>>>()?;
        formats.push((format, decoder(format)?, payloads, Duration::MAX));
    }
    for _ in 0..ROUNDS {
        for (_, decoder, payloads, best) in &mut formats {
            *best = time(decoder, payloads).min(*best);
        }
    }
    for (format, _, payloads, best) in &formats {
        let rate = EVENTS as f64 / best.as_secs_f64() / 1e6;
        let ratio = formats[0].3.div_duration_f64(*best);
        println!("{format:10} {:3} bytes  {rate:5.2} M events/s  {ratio:.2} of JSON", payloads[1].len());
    }
    Ok(())
}
