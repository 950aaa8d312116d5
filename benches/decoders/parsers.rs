//! `decoders sonic-rs|simd-json EVENTS`: prints how many readings match, and the time per document.

use simd_json::prelude::*;
use std::time::Instant;

#[derive(serde::Deserialize)]
struct Reading<'t> {
    ts: i64,
    sensor_id: &'t str,
    temperature: f64,
}

impl Reading<'_> {
    fn matches(&self) -> bool {
        self.temperature > 50.0 && self.sensor_id != "s0007" && self.ts > 0
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let mut text = std::fs::read(&arguments[2]).expect("the file is readable");
    let mut buffers = simd_json::Buffers::default();
    let mut tape = simd_json::Tape::null();
    let is_sonic = arguments[1] == "sonic-rs";
    let began = Instant::now();
    let mut rest = &mut text[..];
    let mut documents = 0;
    let mut matches = 0;
    while let Some(end) = memchr::memchr(b'\n', rest) {
        let (line, after) = rest.split_at_mut(end + 1);
        let is_match = if is_sonic {
            sonic_rs::from_slice::<Reading>(line).expect("it is a reading").matches()
        } else {
            // A reused tape is faster than simd-json's serde interface.
            simd_json::fill_tape(line, &mut buffers, &mut tape).expect("it is JSON");
            let fields = ["ts", "sensor_id", "temperature"].map(|name| tape.as_value().get(name).expect("it has the field"));
            let read = || {
                Some(Reading { ts: fields[0].as_i64()?, sensor_id: fields[1].as_str()?, temperature: fields[2].cast_f64()? })
            };
            read().expect("it is a reading").matches()
        };
        (rest, documents, matches) = (after, documents + 1, matches + u64::from(is_match));
    }
    println!("{matches} outputs; {:.1} decoding", began.elapsed().as_nanos() as f64 / f64::from(documents));
}
