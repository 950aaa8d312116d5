//! Compares model throughput in rows per second with ONNX Runtime. Run `tests/models/export.py FOLDER --bench`, then
//! `cargo bench -p rarog-bench-micro --bench score -- FOLDER`.

use rarog_lang::model::{InputColumn, Model, Scorer};
use rarog_lang::value::Value;
use std::error::Error;
use std::hint::black_box;
use std::path::PathBuf;
use std::time::Instant;

struct Floats(Vec<f64>);

impl InputColumn for Floats {
    fn value(&self, row: usize) -> Value {
        Value::Float(self.0[row])
    }

    fn floats(&self) -> Option<&[f64]> {
        Some(&self.0)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let folder = PathBuf::from(std::env::args().nth(1).ok_or("name the folder of the models")?);
    let mut expected: serde_json::Value = serde_json::from_slice(&std::fs::read(folder.join("expected.json"))?)?;
    let rows: Vec<Vec<f64>> = serde_json::from_value(expected["inputs"].take())?;
    let columns: Vec<Floats> =
        (0..rows[0].len()).map(|column| Floats(rows.iter().map(|row| row[column]).collect())).collect();
    let columns: Vec<&dyn InputColumn> = columns.iter().map(|column| column as &dyn InputColumn).collect();
    for (name, reference) in expected["models"].as_object().into_iter().flatten() {
        let model = Model::read(&std::fs::read(folder.join(format!("{name}.onnx")))?)?;
        let mut scorer = Scorer::new(model, false);
        let mut scores = Vec::new();
        let round = |_| {
            let start = Instant::now();
            scores = black_box(scorer.score(&columns, rows.len())).outputs.swap_remove(0);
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
