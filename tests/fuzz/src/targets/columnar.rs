//! Parquet and Arrow files.

use crate::{MemoryLimit, Target};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{Decoder, TimeCarryChain};
use rarog_dataflow::encode::record_json;
use rarog_dataflow::text::{FileReader, Supply};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_runtime::reader::unpack::columnar::ColumnarInput;
use rarog_testkit::checkout;
use std::fs;
use std::sync::LazyLock;

/// A few bytes can stand for any number of rows.
const MAX_CHUNKS: usize = 4;

pub static COLUMNAR: Target = Target {
    name: "columnar",
    seeds: || {
        let samples = fs::read_dir(checkout().join("tests/live/formats/columnar")).expect("the samples are there");
        let mut samples: Vec<Vec<u8>> = samples.flatten().flat_map(|entry| fs::read(entry.path())).collect();
        samples.retain(|bytes| ColumnarInput::of_bytes(&bytes.clone().into()).is_some());
        samples.sort();
        samples
    },
    words: &["PAR1", "ARROW1", "\0", "\u{15}", "\u{19}", "\u{1c}", "ARROW:schema", "pandas.period"],
    // A page may take the size that its header states.
    memory: MemoryLimit { base: 5 << 30, per_byte: 0 },
    run: |input| {
        let Some(file) = ColumnarInput::of_bytes(&input.to_vec().into()) else { return };
        let decoder = Decoder::new(&PLAN);
        let reader = FileReader::new(None, Some(100), 0, None).with_columns(Some(file.rows_from(0)));
        let mut reader = reader.for_reading(&decoder, &decoder.readings().of_lines(None));
        for _ in 0..MAX_CHUNKS {
            let Ok(Some(part)) = reader.next(|_| Ok(Supply::End)) else { return };
            let decoded = decoder.text(Chunk::default(), &part, 0, &TimeCarryChain::default().carry());
            for (rows, input) in decoded.inputs.iter().zip(&PLAN.inputs) {
                let Some(rows) = rows else { continue };
                for row in 0..rows.len() {
                    let record = record_json(rows, &PLAN.layouts[input.layout as usize], row);
                    serde_json::from_slice::<serde_json::Value>(&record).expect("it writes JSON");
                }
            }
        }
    },
};

static PLAN: LazyLock<Plan> = LazyLock::new(|| {
    let program = "connector out = console()\nstream S = P .to(out)";
    compile(program, &CompileOptions::default()).plan.expect("it is valid")
});
