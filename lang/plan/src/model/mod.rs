//! The ONNX models of `.score`: tree ensembles, linear models and dense networks (ADR 29).
//!
//! ```text
//! bytes ──► onnx: nodes and constants ──► lower: the steps that the output needs ──► Model
//! values ──► scorer: blocks of numbers ──► step: evaluation on columns ──► Scores
//! ```
//! Invariants: evaluating a loaded model cannot fail, and the result for a row does not depend on other rows.

mod kernel;
mod lower;
mod missing;
mod onnx;
mod scorer;
mod step;
#[cfg(test)]
mod tests;
mod trees;

pub use missing::MissingValue;
pub use scorer::{InputColumn, Scorer, Scores};

use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::Arc;
use step::ModelStep;

/// The maximum size of an ONNX file.
pub const MODEL_BYTES: usize = 32 << 20;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub struct Model {
    pub inputs: Vec<ModelInput>,
    pub outputs: usize,
    /// Whether its outputs are the probabilities or scores of classes.
    pub is_classifier: bool,
    /// The class of each output. Empty if the model does not name them.
    pub classes: Vec<String>,
    /// Whether it computes with 64-bit floats.
    is_double: bool,
    /// The numbers that represent its strings in registers.
    strings: HashMap<String, f64>,
    /// The steps, each with its output width. Step i writes register i + 1, and register 0 holds the inputs.
    steps: Vec<(ModelStep, usize)>,
    result: usize,
}

/// One column of an ONNX input.
#[derive(Clone, Debug)]
pub struct ModelInput {
    /// The name of the ONNX input, if this is its only column.
    pub name: Option<Arc<str>>,
    pub ty: InputType,
    pub missing: MissingValue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputType {
    Float32,
    Float64,
    Int,
    Bool,
    Str,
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
}
