//! Codec payloads. An input is a series of messages delimited by [`SEPARATOR`].

use crate::{MemoryLimit, Target, file};
use rarog_connectors::file_input::Packing;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::codec::{self, Frame};
use rarog_dataflow::decode::{Decoder, IncomingMessage};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_runtime::reader::unpack::UnpackedFile;
use rarog_testkit::checkout;
use std::io::{self, Read};
use std::sync::{Arc, LazyLock};

const SEPARATOR: &[u8] = b"|--|";

/// The records of a message may take 64 times its size.
const MEMORY: MemoryLimit = MemoryLimit { base: 16 << 20, per_byte: 4096 };

pub static CBOR: Target = Target {
    name: "cbor",
    seeds: || vec![bytes(CBOR_SEED), bytes("bf61769f7f6161ff5f4101ffffff")],
    words: &["|--|", "av", "bat", "dtypeaR"],
    memory: MEMORY,
    run: |input| decode(&PLAN, input, &["cbor"]),
};

pub static MSGPACK: Target = Target {
    name: "msgpack",
    seeds: || vec![bytes(MSGPACK_SEED)],
    words: &["|--|", "type", "at"],
    memory: MEMORY,
    run: |input| decode(&PLAN, input, &["msgpack"]),
};

pub static INFLUX: Target = Target {
    name: "influx",
    seeds: || {
        vec![b"# note\nclimate,room=a\\ b v=1.5,n=7i,u=7u,s=\"x\\\"\ny\",b=t 1769846400000000000\r\nm at=1\n".into()]
    },
    words: &["|--|", ",", "=", " ", "\"", "\\", "\n", "7i", "1e9", "true", "timestamp=", "#", "\u{e9}"],
    memory: MEMORY,
    run: |input| decode(&PLAN, input, &["influx"]),
};

pub static PROTOBUF: Target = Target {
    name: "protobuf",
    seeds: || vec![bytes(PROTOBUF_SEED)],
    words: &["|--|", "\n\u{2}\u{8}\u{1}", "2\u{0}", "B\u{0}", "\u{b}", "\u{c}"],
    memory: MEMORY,
    run: |input| decode(&WITH_PROTOBUF, input, &["protobuf"]),
};

pub static AVRO: Target = Target {
    name: "avro",
    seeds: || vec![bytes(AVRO_SEED)],
    words: &["|--|", "\0", "\u{1}", "\u{2}", "\u{4}", "\u{7f}"],
    memory: MEMORY,
    run: |input| decode(&WITH_AVRO, input, &["avro"]),
};

pub static SPARKPLUG: Target = Target {
    name: "sparkplug",
    seeds: || vec![[BIRTH, DATA, BIRTH, DATA, BIRTH].map(bytes).join(SEPARATOR)],
    words: &["|--|", "\u{12}\u{2}\u{10}\u{1}", "\"\u{12}SPBV1.0_COMPRESSED", "{\"online\":true}"],
    memory: MEMORY,
    run: |input| {
        let kinds = ["g/NBIRTH/n", "g/NDATA/n", "g/DBIRTH/n/d", "g/DDATA/n/d", "g/NDEATH/n", "STATE/h"];
        decode(&PLAN, input, &kinds.map(|kind| format!("spBv1.0/{kind}")));
    },
};

pub static BYTES: Target = Target {
    name: "bytes",
    seeds: || vec![bytes("001f8bff"), b"{\"@decoded\":true,\"value\":1}".into()],
    words: &["|--|", "{", "\0"],
    memory: MEMORY,
    run: |input| decode(&PLAN, input, &["bytes"]),
};

/// A gzip, zstd or Avro container file. Mutations reach the container's schema.
pub static PACKED: Target = Target {
    name: "packed",
    seeds: || {
        let schema = file("tests/fuzz/reading.avsc");
        let record = bytes(AVRO_SEED);
        let length = |of: &[u8]| [(of.len() << 1) as u8 | 0x80, (of.len() >> 6) as u8];
        let header = [b"Obj\x01\x02\x16avro.schema", &length(&schema)[..], &schema, &[0], &[7; 16]].concat();
        let container = [&header[..], &[2], &length(&record), &record, &[7; 16]].concat();
        vec![container, bytes("1f8b08000000000002034be4020007a1eadd02000000"), bytes("28b52ffd0058110000610a")]
    },
    words: &[
        "\u{14}avro.codec\u{e}deflate",
        "\u{14}avro.codec\u{c}snappy",
        "\"logicalType\":\"decimal\",",
        "\"null\",",
    ],
    // A block or window may take up to its limit, whatever the size of the file.
    memory: MemoryLimit { base: 1 << 30, per_byte: 0 },
    run: |input| {
        if let Some(packing) = Packing::of(input) {
            let text = UnpackedFile::new(io::Cursor::new(input.to_vec()), packing);
            _ = io::copy(&mut text.take(1 << 20), &mut io::sink());
        }
    },
};

const CBOR_SEED: &str = "82a3616da10762c3a96176880139012bf93e00f6f54161c482200fc249400000000000000000626174c11a6955b900a261760164747970656152";
const MSGPACK_SEED: &str = "9283a26174d7ff00004e206955b900a1769701d1fed4cb3ff8000000000000c0c3c40161d40378a16d8107a2c3a982a474797065a152a17601";
const PROTOBUF_SEED: &str = "0a060880edf6cb0610091dcdcca841210000000000000000280132030a01613a0b01fe\
    ffffffffffffffff0142060a026f6e10014a0200ff52030a016e";
const AVRO_SEED: &str =
    "809087b1826702026104ff8004027f0002026b02000002809087b1826704000000000000f83f04ff8004027f0002026b02000000";
const BIRTH: &str = "0880c8c398c133120b0a05626453657120045801120e0a0161100120178201046162636412130a01\
    741002201392010912070a01722002500512140a016420108a010c12016e180122050a0308ff011800";
const DATA: &str = "080212071001820102616212071003650000803f1801";

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits")).collect()
}

const PROGRAM: &str = r#"
connector broker = mqtt(host: "localhost")

event R:
    at: timestamp

stream Cbor = R.from(broker, topic: "cbor", format: "cbor").to(broker, topic: "out")
stream Msgpack = R.from(broker, topic: "msgpack", format: "msgpack").to(broker, topic: "out")
stream Influx = Point.from(broker, topic: "influx", format: "influx").to(broker, topic: "out")
stream Sparkplug = Metric.from(broker, topic: "spBv1.0/#", format: "sparkplug", rebirth: true).emit(name, value)
stream Bytes = Raw.from(broker, topic: "bytes", format: "bytes").emit(value)
"#;

fn plan(program: &str) -> Plan {
    let compiled = compile(program, &CompileOptions { codecs: codec::infos(), ..CompileOptions::default() });
    compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics))
}

static PLAN: LazyLock<Plan> = LazyLock::new(|| plan(PROGRAM));

/// A separate plan, because each decoder parses the schema.
static WITH_PROTOBUF: LazyLock<Plan> = LazyLock::new(|| {
    let schema = codec::inline_schema(&checkout().join("tests/live/formats/plant.proto")).expect("it is a schema");
    let from =
        format!(r#"from(broker, topic: "protobuf", format: "protobuf", schema: "{schema}", message: "Reading")"#);
    plan(&format!(r#"{PROGRAM}stream Protobuf = R.{from}.to(broker, topic: "out")"#))
});

static WITH_AVRO: LazyLock<Plan> = LazyLock::new(|| {
    let schema = codec::inline_schema(&checkout().join("tests/fuzz/reading.avsc")).expect("it is a schema");
    let from = format!(r#"from(broker, topic: "avro", format: "avro", schema: "{schema}")"#);
    plan(&format!(r#"{PROGRAM}stream Avro = R.{from}.to(broker, topic: "out")"#))
});

/// Decodes the messages, cycling through `topics`.
fn decode(plan: &Plan, mut input: &[u8], topics: &[impl AsRef<str>]) {
    let decoder = Decoder::new(plan);
    for topic in topics.iter().cycle() {
        let end = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        let payload = &input[..end.unwrap_or(input.len())];
        let reading = decoder.readings().of_recorded(&Arc::from(topic.as_ref()), false);
        let chunk = Chunk { now: Some(1_767_254_400_000_000_000), ..Chunk::default() };
        let decoded = decoder.messages(chunk, &[IncomingMessage::new(payload, &reading)]);
        let is_replayed = payload.starts_with(b"{\"@decoded\"");
        assert!(
            is_replayed || decoded.chunk.dead.iter().all(|dead| dead.reason != "bad_json"),
            "codecs write valid JSON"
        );
        for codec in codec::CODECS {
            if let Frame::Complete(length) = codec.frame(payload) {
                assert_eq!(codec.frame(&payload[..length]), Frame::Complete(length));
                assert_eq!(codec.frame(&payload[..length - 1]), Frame::Incomplete);
            }
        }
        let Some(end) = end else { return };
        input = &input[end + SEPARATOR.len()..];
    }
}
