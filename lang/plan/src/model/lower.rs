//! Translates the nodes that the first float output depends on into steps, and checks all sizes.

use super::Model;
use super::onnx::{BOOL, FLOAT, INT32, INT64, OnnxGraph, OnnxNode, OnnxTensor};
use super::step::{self, ModelStep, Register};
use super::trees::TreeEnsemble;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The maximum number of intermediate values per row, and of the weights that nodes read.
const VALUES_PER_ROW: usize = 1 << 18;
const WEIGHTS: usize = 1 << 24;

const CLASSIFIERS: [&str; 2] = ["LinearClassifier", "TreeEnsembleClassifier"];

/// A tensor with one row per record.
#[derive(Clone, Copy)]
struct Matrix {
    register: Register,
    width: usize,
    is_float: bool,
}

/// Returns `None` for attributes or sizes that are invalid or not supported.
type Translation<'g> = fn(&mut ModelLowering<'g>, &OnnxNode, Matrix) -> Option<Matrix>;

struct ModelLowering<'g> {
    graph: &'g OnnxGraph<'g>,
    steps: Vec<(ModelStep, usize)>,
    named: HashMap<&'g str, Matrix>,
    values_per_row: usize,
    weights: usize,
}

pub fn lower(graph: &OnnxGraph) -> Result<Model, String> {
    let output = graph.outputs.iter().find(|output| output.is_float).ok_or("it has no output of 32-bit floats")?;
    let mut names = HashSet::from([output.name]);
    let mut needed = Vec::new();
    for node in graph.nodes.iter().rev() {
        if node.outputs.iter().any(|output| names.contains(output)) {
            names.extend(&node.inputs);
            needed.push(node);
        }
    }
    let unknown: BTreeSet<&str> =
        needed.iter().filter(|node| translation(node).is_none()).map(|node| node.operator).collect();
    if !unknown.is_empty() {
        return Err(format!(
            "it needs operators that are not supported: {}",
            Vec::from_iter(unknown.into_iter().take(10)).join(", ")
        ));
    }
    let mut lowering = ModelLowering { graph, steps: Vec::new(), named: HashMap::new(), values_per_row: 0, weights: 0 };
    let inputs = lowering.inputs()?;
    for node in needed.iter().rev() {
        let result = lowering.node(node).ok_or_else(|| {
            format!(
                "its operator {} is too large, or has sizes, types or attributes that are not supported",
                node.operator
            )
        })?;
        // The first output of a classifier is the label.
        lowering
            .named
            .extend(node.outputs.get(usize::from(CLASSIFIERS.contains(&node.operator))).map(|name| (*name, result)));
    }
    let result = *lowering.named.get(output.name).ok_or("nothing computes its output")?;
    let is_classifier = needed.iter().any(|node| CLASSIFIERS.contains(&node.operator) || node.operator == "ZipMap")
        || graph.nodes.iter().any(|node| node.operator == "ArgMax");
    Ok(Model { inputs, outputs: result.width, is_classifier, steps: lowering.steps, result: result.register })
}

fn translation<'g>(node: &OnnxNode) -> Option<Translation<'g>> {
    if !matches!(node.domain, "" | "ai.onnx" | "ai.onnx.ml") {
        return None;
    }
    Some(match node.operator {
        "Identity" | "ZipMap" | "Dropout" => |_, _, x| Some(x),
        // Rows with a missing value are not scored.
        "Imputer" => |_, node, x| node.float("replaced_value_float", 0.0).is_nan().then_some(x),
        "Flatten" => |_, node, x| along_rows(node, 1).then_some(x),
        "Reshape" => ModelLowering::reshape,
        "Cast" => ModelLowering::cast,
        "Concat" => ModelLowering::concat,
        "Gather" | "ArrayFeatureExtractor" => ModelLowering::gather,
        "MatMul" | "Gemm" => ModelLowering::gemm,
        "Softmax" => |of, node, x| of.softmax(x).filter(|_| along_rows(node, 1)),
        "ReduceSum" => ModelLowering::reduce_sum,
        "Scaler" => {
            |of, node, x| of.with(x, "Sub", node.floats("offset")).and_then(|x| of.with(x, "Mul", node.floats("scale")))
        }
        "Normalizer" => ModelLowering::normalize,
        "LabelEncoder" => ModelLowering::encode,
        "LinearRegressor" | "LinearClassifier" => ModelLowering::linear,
        "TreeEnsembleRegressor" => ModelLowering::tree_regressor,
        "TreeEnsembleClassifier" => ModelLowering::tree_classifier,
        name if step::unary(name).is_some() => |of, node, x| {
            let (kernel, alpha) = step::unary(node.operator)?;
            of.push(ModelStep::Unary(x.register, kernel, node.float("alpha", alpha)), x.width)
                .map(|y| Matrix { is_float: x.is_float, ..y })
        },
        name if step::binary(name).is_some() => |of, node, x| {
            node.inputs[1..].iter().try_fold(x, |x, name| of.operand(name).and_then(|y| of.binary(x, node.operator, y)))
        },
        _ => return None,
    })
}

fn along_rows(node: &OnnxNode, default: i64) -> bool {
    matches!(node.int("axis", default), 1 | -1)
}

impl ModelLowering<'_> {
    /// Returns the total width of the inputs.
    fn inputs(&mut self) -> Result<usize, String> {
        let mut first = 0;
        for input in &self.graph.inputs {
            let wrong =
                || format!("its input {} is not a matrix of 32-bit floats with a fixed number of columns", input.name);
            let width =
                input.width.filter(|width| input.is_float && (1..=VALUES_PER_ROW).contains(width)).ok_or_else(wrong)?;
            let matrix = match self.graph.inputs.len() {
                1 => Matrix { register: 0, width, is_float: true },
                _ => self
                    .columns((first..first + width).map(|column| (0, column)).collect())
                    .ok_or("it has too many inputs")?,
            };
            self.named.insert(input.name, matrix);
            first += width;
        }
        Some(first).filter(|width| *width > 0).ok_or_else(|| "it has no input".into())
    }

    fn node(&mut self, node: &OnnxNode) -> Option<Matrix> {
        let has_doubles = node.attributes.keys().any(|name| name.ends_with("_as_tensor"));
        let first = self.operand(node.inputs.first().filter(|_| !has_doubles)?)?;
        translation(node)?(self, node, first)
    }

    fn push(&mut self, step: ModelStep, width: usize) -> Option<Matrix> {
        self.values_per_row += width;
        self.steps.push((step, width));
        (width > 0 && self.values_per_row <= VALUES_PER_ROW).then_some(Matrix {
            register: self.steps.len(),
            width,
            is_float: true,
        })
    }

    fn tensor(&mut self, name: &str) -> Option<OnnxTensor> {
        let tensor = OnnxTensor::read(*self.graph.constants.get(name)?)?;
        self.weights += tensor.values.len();
        (self.weights <= WEIGHTS).then_some(tensor)
    }

    fn constant(&mut self, values: Vec<f32>) -> Option<Matrix> {
        let width = values.len();
        self.push(ModelStep::Constant(values), width)
    }

    /// A constant must be the same for all rows.
    fn operand(&mut self, name: &str) -> Option<Matrix> {
        if let Some(known) = self.named.get(name) {
            return Some(*known);
        }
        let tensor = self.tensor(name).filter(|tensor| tensor.dims.iter().rev().skip(1).all(|dim| *dim == 1))?;
        Some(Matrix { is_float: tensor.is_float, ..self.constant(tensor.values)? })
    }

    fn columns(&mut self, sources: Vec<(Register, usize)>) -> Option<Matrix> {
        let width = sources.len();
        self.push(ModelStep::Columns(sources), width)
    }

    fn unary(&mut self, operator: &str, x: Matrix) -> Option<Matrix> {
        self.push(ModelStep::Unary(x.register, step::unary(operator)?.0, 0.0), x.width)
    }

    fn binary(&mut self, a: Matrix, operator: &str, b: Matrix) -> Option<Matrix> {
        let fits = (a.width == b.width || a.width.min(b.width) == 1) && (a.is_float || operator != "Div");
        let result =
            self.push(ModelStep::Binary(a.register, b.register, step::binary(operator)?), a.width.max(b.width))?;
        fits.then_some(Matrix { is_float: a.is_float, ..result })
    }

    /// Applies `operator` to `x` and the constants, unless there are none.
    fn with(&mut self, x: Matrix, operator: &str, values: Vec<f32>) -> Option<Matrix> {
        if values.is_empty() {
            return Some(x);
        }
        let operand = self.constant(values)?;
        self.binary(x, operator, operand).filter(|result| result.width == x.width)
    }

    fn reduce(&mut self, x: Matrix, combine: fn(f32, f32) -> f32) -> Option<Matrix> {
        self.push(ModelStep::Reduce(x.register, combine), 1)
    }

    fn reshape(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let width = x.width as f32;
        match self.tensor(node.inputs.get(1)?)?.values[..] {
            [-1.0] => (x.width == 1).then_some(x),
            [-1.0 | 0.0 | 1.0, columns] => (columns == width || columns == -1.0).then_some(x),
            _ => None,
        }
    }

    fn cast(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let (result, is_float) = match node.int("to", 0) {
            FLOAT => (x, true),
            INT32 | INT64 => (self.unary("Trunc", x)?, false),
            BOOL => (self.unary("Not", x).and_then(|x| self.unary("Not", x))?, false),
            _ => return None,
        };
        Some(Matrix { is_float, ..result })
    }

    fn concat(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let parts: Vec<Matrix> = node.inputs.iter().map(|name| self.named.get(name).copied()).collect::<Option<_>>()?;
        let sources = parts.iter().flat_map(|part| (0..part.width).map(|column| (part.register, column)));
        let result = self.columns(sources.take(VALUES_PER_ROW + 1).collect())?;
        along_rows(node, 0).then_some(Matrix { is_float: x.is_float, ..result })
    }

    fn gather(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let indices =
            self.tensor(node.inputs.get(1)?).filter(|_| along_rows(node, i64::from(node.operator != "Gather")))?;
        let source = |index: f32| {
            let column = if index < 0.0 { index + x.width as f32 } else { index };
            (0.0..x.width as f32).contains(&column).then_some((x.register, column as usize))
        };
        Some(Matrix {
            is_float: x.is_float,
            ..self.columns(indices.values.into_iter().map(source).collect::<Option<_>>()?)?
        })
    }

    fn multiply(&mut self, x: Matrix, weights: Vec<f32>) -> Option<Matrix> {
        let outputs = weights.len() / x.width;
        let fits = weights.len().is_multiple_of(x.width);
        self.push(ModelStep::Linear { input: x.register, weights }, outputs).filter(|_| fits)
    }

    fn gemm(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let tensor = self.tensor(node.inputs.get(1)?)?;
        let is_transposed = node.int("transB", 0) != 0;
        let inner = *tensor.dims.get(usize::from(is_transposed))?;
        if tensor.dims.len() > 2 || inner != x.width as i64 || node.int("transA", 0) != 0 {
            return None;
        }
        let outputs = tensor.values.len() / x.width;
        let alpha = node.float("alpha", 1.0);
        let weight =
            |at: usize| alpha * tensor.values[if is_transposed { at } else { at % x.width * outputs + at / x.width }];
        let product = self.multiply(x, (0..tensor.values.len()).map(weight).collect())?;
        let Some(bias) = node.inputs.get(2).filter(|name| !name.is_empty()) else { return Some(product) };
        let bias = self.operand(bias).and_then(|bias| self.with(bias, "Mul", vec![node.float("beta", 1.0)]))?;
        self.binary(product, "Add", bias)
    }

    fn softmax(&mut self, x: Matrix) -> Option<Matrix> {
        let largest = self.reduce(x, f32::max)?;
        let powers = self.binary(x, "Sub", largest).and_then(|x| self.unary("Exp", x))?;
        let sum = self.reduce(powers, |a, b| a + b)?;
        self.binary(powers, "Div", sum)
    }

    fn reduce_sum(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let axes = match node.inputs.get(1) {
            Some(axes) => self.tensor(axes)?.values.into_iter().map(|axis| axis as i64).collect(),
            None => node.ints("axes"),
        };
        self.reduce(x, |a, b| a + b)
            .filter(|_| matches!(axes[..], [1 | -1]))
            .map(|sum| Matrix { is_float: x.is_float, ..sum })
    }

    fn normalize(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let magnitudes = self.unary("Abs", x)?;
        let norm = match node.text("norm", "MAX") {
            "MAX" => self.reduce(x, f32::max),
            "L1" => self.reduce(magnitudes, |a, b| a + b),
            "L2" => self.reduce(magnitudes, f32::hypot),
            _ => None,
        }?;
        // A row whose norm is zero stays as it is.
        let divisor = self.unary("Not", norm).and_then(|is_zero| self.binary(norm, "Add", is_zero))?;
        self.binary(Matrix { is_float: true, ..x }, "Div", divisor)
    }

    fn encode(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let keys = node.ints("keys_int64s");
        let values = node.floats("values_floats");
        let fits = keys.len() == values.len() && !keys.is_empty();
        let step =
            ModelStep::Encode(x.register, keys.into_iter().zip(values).collect(), node.float("default_float", -0.0));
        self.push(step, x.width).filter(|_| fits)
    }

    fn transform(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        match node.text("post_transform", "NONE") {
            "NONE" => Some(x),
            "LOGISTIC" => self.unary("Sigmoid", x),
            "SOFTMAX" if x.width > 1 => self.softmax(x),
            _ => None,
        }
    }

    fn linear(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let outputs =
            if node.operator == "LinearClassifier" { class_count(node) as i64 } else { node.int("targets", 1) };
        let product =
            self.multiply(x, node.floats("coefficients")).filter(|product| product.width as i64 == outputs)?;
        self.with(product, "Add", node.floats("intercepts")).and_then(|scores| self.transform(node, scores))
    }

    fn trees(&mut self, node: &OnnxNode, x: Matrix, prefix: &str, outputs: usize) -> Option<Matrix> {
        let trees = TreeEnsemble::read(node, prefix, x.width, outputs)?;
        self.weights += trees.weight_count();
        let divisor = match node.text("aggregate_function", "SUM") {
            "SUM" => Vec::new(),
            "AVERAGE" => vec![trees.roots.len() as f32],
            _ => return None,
        };
        let sums = self.push(ModelStep::Trees(x.register, trees), outputs).filter(|_| self.weights <= WEIGHTS)?;
        self.with(sums, "Div", divisor).and_then(|x| self.with(x, "Add", node.floats("base_values")))
    }

    fn tree_regressor(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let outputs = usize::try_from(node.int("n_targets", 1)).ok()?;
        self.trees(node, x, "target", outputs).and_then(|sums| self.transform(node, sums))
    }

    /// With two classes, exporters store only the score of the second, under the id of the first.
    fn tree_classifier(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let classes = class_count(node);
        if classes != 2 || node.ints("class_ids").contains(&1) {
            return self.trees(node, x, "class", classes).and_then(|sums| self.transform(node, sums));
        }
        let second = self.trees(node, x, "class", 1).and_then(|sum| self.transform(node, sum))?;
        let is_probability = node.text("post_transform", "NONE") != "NONE"
            || node.floats("class_weights").iter().all(|weight| *weight >= 0.0);
        let total = self.constant(vec![f32::from(is_probability)])?;
        let first = self.binary(total, "Sub", second)?;
        self.columns(vec![(first.register, 0), (second.register, 0)])
    }
}

fn class_count(node: &OnnxNode) -> usize {
    node.ints("classlabels_ints").len()
        + node.ints("classlabels_int64s").len()
        + node.texts("classlabels_strings").count()
}
