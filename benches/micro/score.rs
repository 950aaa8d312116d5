//! Compares model throughput in rows per second with ONNX Runtime. Run `tests/models/export.py FOLDER --bench`, then
//! `cargo bench -p rarog-bench-micro --bench score -- FOLDER`.

use rarog_lang::model::Model;
use serde_json::Value;
use std::error::Error;
use std::hint::black_box;
use std::path::PathBuf;
use std::time::Instant;

fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(std::env::args().nth(1).ok_or("name the folder of the models")?);
    let mut expected: Value = serde_json::from_slice(&std::fs::read(folder.join("expected.json"))?)?;
    let rows: Vec<Vec<f64>> = serde_json::from_value(expected["inputs"].take())?;
    let columns: Vec<Vec<f64>> =
        (0..rows[0].len()).map(|column| rows.iter().map(|row| row[column]).collect()).collect();
    for (name, reference) in expected["models"].as_object().into_iter().flatten() {
        let model = Model::read(&std::fs::read(folder.join(format!("{name}.onnx")))?)?;
        let mut registers = Vec::new();
        let mut scores = Vec::new();
        let round = |_| {
            let start = Instant::now();
            scores.clear();
            for first in (0..rows.len()).step_by(model.block_rows()) {
                let block = first..rows.len().min(first + model.block_rows());
                let fill = |numbers: &mut Vec<f32>| {
                    for column in &columns {
                        numbers.extend(column[block.clone()].iter().map(|value| *value as f32));
                    }
                };
                scores.extend(
                    black_box(model.evaluate(fill, &mut registers))[..block.len()]
                        .iter()
                        .map(|score| f64::from(*score)),
                );
            }
            rows.len() as f64 / start.elapsed().as_secs_f64()
        };
        let own = (0..100).map(round).fold(0.0, f64::max);
        let peer = reference["rows_per_second"].as_f64().ok_or("use --bench")?;
        let errors = scores
            .iter()
            .enumerate()
            .map(|(row, score)| (score - reference["outputs"][row][0].as_f64().unwrap_or(f64::MAX)).abs());
        let error = errors.fold(0.0, f64::max);
        println!(
            "{name}: {own:.0} rows/s, ONNX Runtime {peer:.0}, ratio {:.2}; largest difference {error:.1e}",
            own / peer
        );
    }
    Ok(())
}
