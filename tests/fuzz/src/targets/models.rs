//! The ONNX files of `.score`.

use crate::{MemoryLimit, Target, root};
use rarog_lang::model::Model;
use std::fs;

pub static MODELS: Target = Target {
    name: "models",
    seeds: || {
        let mut paths: Vec<_> =
            fs::read_dir(root().join("tests/models")).into_iter().flatten().flatten().map(|of| of.path()).collect();
        paths.sort();
        paths.iter().filter(|path| path.extension().is_some_and(|of| of == "onnx")).flat_map(fs::read).collect()
    },
    words: &["BRANCH_EQ", "BRANCH_GTE", "LEAF", "SOFTMAX", "Concat", "Gather", "Gemm", "axis", "n_targets"],
    memory: MemoryLimit { base: 128 << 20, per_byte: 200 },
    run: |bytes| {
        let Ok(model) = Model::read(bytes) else { return };
        let inputs =
            |numbers: &mut Vec<f32>| numbers.extend([0.0, -1.5, f32::NAN].iter().cycle().take(3 * model.inputs));
        assert_eq!(model.evaluate(inputs, &mut Vec::new()).len(), 3 * model.outputs);
    },
};
