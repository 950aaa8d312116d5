//! The ONNX models of `.score`: tree ensembles, linear models and dense networks (ADR 29).
//!
//! ```text
//! bytes ──► onnx: nodes and constants ──► lower: the steps that the output needs ──► step: evaluation on columns
//! ```
//! Invariants: evaluating a loaded model cannot fail, and the result for a row does not depend on other rows.

mod lower;
mod onnx;
mod step;
mod trees;

use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use std::io::{self, Read};
use step::ModelStep;

/// The maximum size of an ONNX file.
pub const MODEL_BYTES: usize = 32 << 20;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The maximum number of intermediate values in a block of rows.
const BLOCK_VALUES: usize = 1 << 20;
const BLOCK_ROWS: usize = 256;

#[derive(Debug)]
pub struct Model {
    pub inputs: usize,
    pub outputs: usize,
    /// Whether its outputs are the probabilities or scores of classes.
    pub is_classifier: bool,
    /// The steps, each with its output width. Step i writes register i + 1, and register 0 holds the inputs.
    steps: Vec<(ModelStep, usize)>,
    result: usize,
}

/// Encodes a model file as a `data:` URL for embedding in a program.
pub fn inline(file: impl Read, compress: bool) -> io::Result<String> {
    let mut bytes = read_limited(file)?;
    if compress && !bytes.starts_with(&GZIP_MAGIC) {
        bytes = read_limited(GzEncoder::new(&bytes[..], Compression::best()))?;
    }
    Ok(format!("data:;base64,{}", BASE64.encode(&bytes)))
}

fn read_limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match from.take(MODEL_BYTES as u64 + 1).read_to_end(&mut bytes)? {
        ..=MODEL_BYTES => Ok(bytes),
        _ => Err(io::Error::other(format!("it has more than {} MiB; use fewer or smaller trees", MODEL_BYTES >> 20))),
    }
}

impl Model {
    /// Reads the result of [`inline`].
    pub fn from_url(url: &str) -> Result<Model, String> {
        let bytes = url.split_once(";base64,").and_then(|(_, encoded)| BASE64.decode(encoded.as_bytes()).ok());
        Model::read(&bytes.ok_or("it must be a path in quotes, or \"data:;base64,…\"")?)
    }

    /// Reads an ONNX file, which may be compressed with gzip.
    pub fn read(bytes: &[u8]) -> Result<Model, String> {
        let plain = bytes.starts_with(&GZIP_MAGIC).then(|| read_limited(GzDecoder::new(bytes))).transpose();
        let plain = plain.map_err(|error| error.to_string())?;
        let graph = onnx::read(plain.as_deref().unwrap_or(bytes));
        lower::lower(&graph.ok_or("it is damaged, or is not an ONNX file")?)
    }

    /// Returns the preferred number of rows per call to [`Model::evaluate`].
    pub fn block_rows(&self) -> usize {
        (BLOCK_VALUES / (self.inputs + self.steps.iter().map(|(_, width)| width).sum::<usize>())).clamp(1, BLOCK_ROWS)
    }

    /// Evaluates one or more rows. `inputs` and the result are column-major.
    pub fn evaluate<'r>(&self, inputs: impl FnOnce(&mut Vec<f32>), registers: &'r mut Vec<Vec<f32>>) -> &'r [f32] {
        registers.resize_with(self.steps.len() + 1, Vec::new);
        registers[0].clear();
        inputs(&mut registers[0]);
        let rows = registers[0].len() / self.inputs;
        for (index, (step, width)) in self.steps.iter().enumerate() {
            let (earlier, later) = registers.split_at_mut(index + 1);
            later[0].resize(width * rows, 0.0);
            step.evaluate(earlier, rows, &mut later[0]);
        }
        &registers[self.result]
    }
}
