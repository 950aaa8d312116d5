//! Translates the nodes that the first float output depends on into steps, and checks all sizes.

use super::kernel::{Binary, Unary};
use super::missing::{self, MissingValue};
use super::onnx::{BOOL, DOUBLE, FLOAT, INT32, INT64, OnnxGraph, OnnxNode, OnnxTensor, STRING};
use super::step::{Encoding, ModelStep, Register};
use super::trees::TreeEnsemble;
use super::{InputType, Model, ModelInput};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The maximum number of intermediate values per row, and of the weights that nodes read.
const VALUES_PER_ROW: usize = 1 << 18;
const WEIGHTS: usize = 1 << 24;

const CLASSIFIERS: [&str; 2] = ["LinearClassifier", "TreeEnsembleClassifier"];
/// The categories that represent a missing string, in order of preference. Exporters write the first two for Python's
/// missing values.
const MISSING_STRINGS: [&str; 3] = ["nan", "None", ""];

/// A tensor with one row per record.
#[derive(Clone, Copy)]
struct Matrix {
    register: Register,
    width: usize,
    element: ElementType,
    /// The middle dimension of a tensor that has three. `width` includes it.
    groups: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ElementType {
    Float,
    /// An integer or a boolean.
    Int,
    /// A code from [`Model::strings`].
    Str,
    /// The tensor stands for its own shape.
    Shape,
}

impl Matrix {
    fn with_element(self, element: ElementType) -> Matrix {
        Matrix { element, ..self }
    }

    fn last_dimension(self) -> usize {
        self.width / self.groups.unwrap_or(1)
    }

    fn is_last_axis(self, axis: i64) -> bool {
        axis == -1 || axis == if self.groups.is_some() { 2 } else { 1 }
    }

    /// Returns whether the node's axis runs along all values of a row.
    fn is_row_axis(self, node: &OnnxNode, default: i64) -> bool {
        self.is_last_axis(node.int("axis", default)) && self.last_dimension() == self.width
    }

    /// Returns whether repeating the columns gives the shape of `wide`.
    fn broadcasts_to(self, wide: Matrix) -> bool {
        self.width == 1
            || (self.last_dimension() == wide.last_dimension()
                && [wide.width, wide.last_dimension()].contains(&self.width))
    }

    /// Returns whether the translation of the node supports this element type and number of dimensions.
    fn is_operand_of(self, node: &OnnxNode) -> bool {
        let copies = matches!(node.operator, "Identity" | "Reshape" | "Concat" | "Gather" | "ArrayFeatureExtractor");
        let is_element_wise = Unary::of(node).is_some() || Binary::of(node).is_some();
        let fits = self.groups.is_none() || copies || is_element_wise || matches!(node.operator, "Cast" | "ReduceSum");
        fits && match self.element {
            ElementType::Str => copies || matches!(node.operator, "Where" | "LabelEncoder" | "OneHotEncoder"),
            element => (element == ElementType::Shape) == (node.operator == "ConstantOfShape"),
        }
    }
}

/// Returns `None` for attributes or sizes that are invalid or not supported.
type Translation<'g> = fn(&mut ModelLowering<'g>, &OnnxNode, Matrix) -> Option<Matrix>;

struct ModelLowering<'g> {
    graph: &'g OnnxGraph<'g>,
    steps: Vec<(ModelStep, usize)>,
    named: HashMap<&'g str, Matrix>,
    strings: HashMap<String, f64>,
    is_double: bool,
    values_per_row: usize,
    weights: usize,
}

pub fn lower(graph: &OnnxGraph) -> Result<Model, String> {
    let output_of = |ty| graph.outputs.iter().find(|output| output.ty == ty);
    let output = output_of(FLOAT).or_else(|| output_of(DOUBLE)).ok_or("it has no output of floats")?;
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
    let is_double = graph.inputs.iter().any(|input| matches!(input.ty, DOUBLE | INT32 | INT64))
        || needed.iter().any(|node| node.operator == "Cast" && node.int("to", 0) == DOUBLE);
    let mut lowering = ModelLowering {
        graph,
        steps: Vec::new(),
        named: HashMap::new(),
        strings: HashMap::new(),
        is_double,
        values_per_row: 0,
        weights: 0,
    };
    let mut inputs = lowering.inputs()?;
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
    let ModelLowering { steps, named, strings, .. } = lowering;
    let result =
        named.get(output.name).filter(|result| matches!(result.element, ElementType::Float | ElementType::Int));
    let result = result.ok_or("nothing computes its output")?;
    let treatments = missing::analyze(inputs.len(), &steps, result.register);
    for (input, missing) in inputs.iter_mut().zip(treatments) {
        input.missing = missing;
    }
    // An `ArgMax` that the scores do not need computes the label.
    let is_classifier = needed.iter().any(|node| CLASSIFIERS.contains(&node.operator) || node.operator == "ZipMap")
        || graph
            .nodes
            .iter()
            .any(|node| node.operator == "ArgMax" && !node.outputs.iter().any(|name| names.contains(name)));
    let classes = classes(graph, &needed).filter(|classes| is_classifier && classes.len() == result.width);
    Ok(Model {
        inputs,
        outputs: result.width,
        is_classifier,
        classes: classes.unwrap_or_default(),
        is_double,
        strings,
        steps,
        result: result.register,
    })
}

/// Returns the labels of the `ZipMap`, of the table that the predicted label is taken from, or of the last classifier.
/// `needed` is in reverse order.
fn classes(graph: &OnnxGraph, needed: &[&OnnxNode]) -> Option<Vec<String>> {
    if let Some(node) = needed.iter().find(|node| node.operator == "ZipMap") {
        return Some(class_labels(node).collect());
    }
    let extractors = graph.nodes.iter().rev().filter(|node| node.operator == "ArrayFeatureExtractor");
    match extractors.filter_map(|node| node.inputs.first()).find_map(|name| graph.constants.get(name)) {
        Some(labels) => Some(OnnxTensor::labels(*labels).take(VALUES_PER_ROW + 1).collect()),
        None => {
            needed.iter().find(|node| CLASSIFIERS.contains(&node.operator)).map(|node| class_labels(node).collect())
        }
    }
}

fn translation<'g>(node: &OnnxNode) -> Option<Translation<'g>> {
    if !matches!(node.domain, "" | "ai.onnx" | "ai.onnx.ml") {
        return None;
    }
    Some(match node.operator {
        "Identity" | "ZipMap" | "Dropout" => |_, _, x| Some(x),
        "Imputer" => ModelLowering::impute,
        "Flatten" => |_, node, x| x.is_row_axis(node, 1).then_some(x),
        "Shape" => |_, node, x| node.attributes.is_empty().then_some(x.with_element(ElementType::Shape)),
        "ConstantOfShape" => ModelLowering::fill,
        "Where" => ModelLowering::select,
        "ArgMax" => ModelLowering::arg_max,
        "Reshape" => ModelLowering::reshape,
        "Cast" => ModelLowering::cast,
        "Concat" => ModelLowering::concat,
        "Gather" | "ArrayFeatureExtractor" => ModelLowering::gather,
        "MatMul" | "Gemm" => ModelLowering::gemm,
        "Softmax" => |of, node, x| of.softmax(x).filter(|_| x.is_row_axis(node, 1)),
        "ReduceSum" | "ReduceProd" | "ReduceSumSquare" | "ReduceLogSumExp" => ModelLowering::reduction,
        "Scaler" => |of, node, x| {
            let centered = of.with(x.with_element(ElementType::Float), Binary::Sub, node.floats("offset"))?;
            of.with(centered, Binary::Mul, node.floats("scale"))
        },
        "Normalizer" => ModelLowering::normalize,
        "LabelEncoder" => ModelLowering::label_encoder,
        "OneHotEncoder" => ModelLowering::one_hot_encoder,
        "LinearRegressor" | "LinearClassifier" => ModelLowering::linear,
        "TreeEnsembleRegressor" => ModelLowering::tree_regressor,
        "TreeEnsembleClassifier" => ModelLowering::tree_classifier,
        _ if Unary::of(node).is_some() => |of, node, x| of.unary(Unary::of(node)?, x),
        _ if Binary::of(node).is_some() => |of, node, x| {
            let operator = Binary::of(node)?;
            node.inputs[1..].iter().try_fold(x, |x, name| of.operand(name).and_then(|y| of.binary(x, operator, y)))
        },
        _ => return None,
    })
}

impl ModelLowering<'_> {
    /// Returns the columns of all inputs.
    fn inputs(&mut self) -> Result<Vec<ModelInput>, String> {
        let mut inputs = Vec::new();
        for input in &self.graph.inputs {
            let (ty, element) = match input.ty {
                FLOAT => (InputType::Float32, ElementType::Float),
                DOUBLE => (InputType::Float64, ElementType::Float),
                INT32 | INT64 => (InputType::Int, ElementType::Int),
                BOOL => (InputType::Bool, ElementType::Int),
                STRING => (InputType::Str, ElementType::Str),
                _ => return Err(format!("its input {} has a type that is not supported", input.name)),
            };
            let width = input.width.filter(|width| (1..=VALUES_PER_ROW).contains(width));
            let width = width
                .ok_or_else(|| format!("its input {} is not a matrix with a fixed number of columns", input.name))?;
            let columns = inputs.len()..inputs.len() + width;
            let matrix = match self.graph.inputs.len() {
                1 => Matrix { register: 0, width, element, groups: None },
                _ => self.columns(columns.map(|column| (0, column)).collect()).ok_or("it has too many inputs")?,
            };
            self.named.insert(input.name, matrix.with_element(element));
            let name = (width == 1).then(|| input.name.into());
            inputs.extend(std::iter::repeat_n(ModelInput { name, ty, missing: MissingValue::Rejected }, width));
        }
        if inputs.is_empty() { Err("it has no input".into()) } else { Ok(inputs) }
    }

    fn node(&mut self, node: &OnnxNode) -> Option<Matrix> {
        let has_doubles = node.attributes.keys().any(|name| name.ends_with("_as_tensor"));
        let first = self.operand(node.inputs.first().filter(|_| !has_doubles)?)?;
        let others = node.inputs[1..].iter().filter_map(|name| self.named.get(name));
        if !others.chain([&first]).all(|operand| operand.is_operand_of(node)) {
            return None;
        }
        translation(node)?(self, node, first)
    }

    fn push(&mut self, step: ModelStep, width: usize) -> Option<Matrix> {
        self.values_per_row += width;
        self.steps.push((step, width));
        let result = Matrix { register: self.steps.len(), width, element: ElementType::Float, groups: None };
        (width > 0 && self.values_per_row <= VALUES_PER_ROW).then_some(result)
    }

    /// Adds a step whose result has the shape and element type of `x`.
    fn push_like(&mut self, step: ModelStep, x: Matrix) -> Option<Matrix> {
        Some(Matrix { register: self.push(step, x.width)?.register, ..x })
    }

    fn tensor(&mut self, name: &str) -> Option<OnnxTensor> {
        let tensor = OnnxTensor::read(*self.graph.constants.get(name)?)?;
        self.weights += tensor.values.len();
        (self.weights <= WEIGHTS).then_some(tensor)
    }

    fn constant(&mut self, values: Vec<f64>) -> Option<Matrix> {
        let width = values.len();
        self.push(ModelStep::Constant(values), width)
    }

    /// A constant must be the same for all rows.
    fn operand(&mut self, name: &str) -> Option<Matrix> {
        if let Some(known) = self.named.get(name) {
            return Some(*known);
        }
        let tensor = self.tensor(name)?;
        let groups = match tensor.dims[..] {
            [1, groups, _] if groups > 1 => Some(groups as usize),
            _ if tensor.dims.iter().rev().skip(1).all(|dim| *dim == 1) => None,
            _ => return None,
        };
        let element = if tensor.is_float { ElementType::Float } else { ElementType::Int };
        Some(Matrix { element, groups, ..self.constant(tensor.values)? })
    }

    fn columns(&mut self, sources: Vec<(Register, usize)>) -> Option<Matrix> {
        let width = sources.len();
        self.push(ModelStep::Columns(sources), width)
    }

    fn unary(&mut self, operator: Unary, x: Matrix) -> Option<Matrix> {
        self.push_like(ModelStep::Unary(x.register, operator), x)
    }

    fn binary(&mut self, a: Matrix, operator: Binary, b: Matrix) -> Option<Matrix> {
        let shape = broadcast(a, b).filter(|_| a.element == ElementType::Float || operator != Binary::Div)?;
        self.push_like(ModelStep::Binary(a.register, b.register, operator), shape.with_element(a.element))
    }

    /// Applies `operator` to `x` and the constants, unless there are none.
    fn with(&mut self, x: Matrix, operator: Binary, values: Vec<f64>) -> Option<Matrix> {
        if values.is_empty() {
            return Some(x);
        }
        let operand = self.constant(values)?;
        self.binary(x, operator, operand).filter(|result| result.width == x.width)
    }

    /// Reduces the last dimension.
    fn reduce(&mut self, x: Matrix, operator: Binary) -> Option<Matrix> {
        self.push(ModelStep::Reduce(x.register, operator), x.groups.unwrap_or(1))
    }

    fn reshape(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let width = x.width as f64;
        let groups = match self.tensor(node.inputs.get(1)?)?.values[..] {
            [-1.0] if x.width == 1 => None,
            [-1.0 | 0.0 | 1.0, columns] if columns == width || columns == -1.0 => None,
            [-1.0 | 0.0 | 1.0, 1.0, columns] if columns == width => Some(1),
            // skl2onnx stacks the targets of an MLP in one column.
            [-1.0, 1.0] => Some(x.width),
            _ => return None,
        };
        Some(Matrix { groups, ..x })
    }

    fn cast(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let float = x.with_element(ElementType::Float);
        let int = x.with_element(ElementType::Int);
        match node.int("to", 0) {
            FLOAT if self.is_double => self.unary(Unary::RoundToFloat32, float),
            FLOAT | DOUBLE => Some(float),
            INT32 | INT64 => self.unary(Unary::Trunc, int),
            BOOL => self.unary(Unary::Not, int).and_then(|x| self.unary(Unary::Not, x)),
            _ => None,
        }
    }

    /// Copies columns of matrices that are like `x`.
    fn rearrange(&mut self, x: Matrix, sources: Vec<(Register, usize)>) -> Option<Matrix> {
        Some(Matrix { element: x.element, groups: x.groups, ..self.columns(sources)? })
    }

    fn concat(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let fits = |part: &Matrix| {
            part.is_row_axis(node, 0) && (part.element == ElementType::Str) == (x.element == ElementType::Str)
        };
        let parts: Vec<Matrix> =
            node.inputs.iter().map(|name| self.named.get(name).copied().filter(fits)).collect::<Option<_>>()?;
        let sources = parts.iter().flat_map(|part| (0..part.width).map(|column| (part.register, column)));
        self.rearrange(x, sources.take(VALUES_PER_ROW + 1).collect())
    }

    fn gather(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let default_axis = if node.operator == "Gather" { 0 } else { -1 };
        let indices = self.tensor(node.inputs.get(1)?).filter(|_| x.is_row_axis(node, default_axis))?;
        let source = |index: f64| {
            let column = if index < 0.0 { index + x.width as f64 } else { index };
            (0.0..x.width as f64).contains(&column).then_some((x.register, column as usize))
        };
        self.rearrange(x, indices.values.into_iter().map(source).collect::<Option<_>>()?)
    }

    fn fill(&mut self, node: &OnnxNode, shape: Matrix) -> Option<Matrix> {
        let value = node.tensor("value")?;
        let element = if value.is_float { ElementType::Float } else { ElementType::Int };
        Some(self.constant(vec![*value.values.first()?; shape.width])?.with_element(element))
    }

    fn select(&mut self, node: &OnnxNode, condition: Matrix) -> Option<Matrix> {
        let then = self.operand(node.inputs.get(1)?)?;
        let otherwise = self.operand(node.inputs.get(2)?).filter(|otherwise| otherwise.element == then.element)?;
        let shape = broadcast(condition, broadcast(then, otherwise)?)?;
        let step =
            ModelStep::Select { condition: condition.register, then: then.register, otherwise: otherwise.register };
        self.push_like(step, shape.with_element(then.element))
    }

    fn arg_max(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let fits = x.is_row_axis(node, 0) && node.int("select_last_index", 0) == 0;
        fits.then_some(self.push(ModelStep::ArgMax(x.register), 1)?.with_element(ElementType::Int))
    }

    fn impute(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let replaced = match node.int("replaced_value_int64", 0) {
            0 => node.float("replaced_value_float", 0.0),
            // This is NaN cast to an integer.
            i64::MIN => f64::NAN,
            replaced => replaced as f64,
        };
        self.push_like(ModelStep::Impute { input: x.register, replaced, values: node.numbers("imputed_value") }, x)
    }

    fn multiply(&mut self, x: Matrix, weights: Vec<f64>) -> Option<Matrix> {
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
        let bias = self.operand(bias).and_then(|bias| self.with(bias, Binary::Mul, vec![node.float("beta", 1.0)]))?;
        self.binary(product, Binary::Add, bias)
    }

    /// Returns the largest value of each row, and the exponentials of the differences from it.
    fn exponentials(&mut self, x: Matrix) -> Option<(Matrix, Matrix)> {
        let largest = self.reduce(x, Binary::Max)?;
        let differences = self.binary(x.with_element(ElementType::Float), Binary::Sub, largest)?;
        Some((largest, self.unary(Unary::Exp, differences)?))
    }

    fn softmax(&mut self, x: Matrix) -> Option<Matrix> {
        let (_, powers) = self.exponentials(x)?;
        let sum = self.reduce(powers, Binary::Add)?;
        self.binary(powers, Binary::Div, sum)
    }

    fn reduction(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let axes = match node.inputs.get(1) {
            Some(axes) => self.tensor(axes)?.values.into_iter().map(|axis| axis as i64).collect(),
            None => node.ints("axes"),
        };
        if !matches!(axes[..], [axis] if x.is_last_axis(axis)) || (x.groups.is_some() && node.int("keepdims", 1) != 0) {
            return None;
        }
        let result = match node.operator {
            "ReduceProd" => self.reduce(x, Binary::Mul),
            "ReduceSumSquare" => self.binary(x, Binary::Mul, x).and_then(|squares| self.reduce(squares, Binary::Add)),
            "ReduceLogSumExp" => {
                let (largest, powers) = self.exponentials(x)?;
                let logarithm = self.reduce(powers, Binary::Add).and_then(|sum| self.unary(Unary::Log, sum))?;
                self.binary(logarithm, Binary::Add, largest)
            }
            _ => self.reduce(x, Binary::Add),
        };
        Some(result?.with_element(x.element))
    }

    fn normalize(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let magnitudes = self.unary(Unary::Abs, x)?;
        let norm = match node.text("norm", "MAX") {
            "MAX" => self.reduce(x, Binary::Max),
            "L1" => self.reduce(magnitudes, Binary::Add),
            "L2" => self.reduce(magnitudes, Binary::Hypot),
            _ => None,
        }?;
        // A row whose norm is zero stays as it is.
        let divisor = self.unary(Unary::Not, norm).and_then(|is_zero| self.binary(norm, Binary::Add, is_zero))?;
        self.binary(x.with_element(ElementType::Float), Binary::Div, divisor)
    }

    fn intern(&mut self, text: &str) -> f64 {
        let code = self.strings.len() as f64;
        *self.strings.entry(text.into()).or_insert(code)
    }

    /// Replaces the categories in the attribute `{prefix}_…` with `values`.
    fn encode(
        &mut self,
        node: &OnnxNode,
        prefix: &str,
        x: Matrix,
        values: &[f64],
        default: Option<f64>,
    ) -> Option<Matrix> {
        let texts: Vec<&str> = node.texts(&format!("{prefix}_strings")).collect();
        let categories = match x.element {
            ElementType::Str => texts.iter().map(|text| self.intern(text)).collect(),
            _ => node.numbers(prefix),
        };
        if categories.len() != values.len() || values.is_empty() {
            return None;
        }
        let missing =
            MISSING_STRINGS.iter().find_map(|missing| texts.iter().zip(values).find(|(text, _)| *text == missing));
        let pairs =
            categories.into_iter().zip(values.iter().copied()).chain(missing.map(|(_, value)| (f64::NAN, *value)));
        let x = if node.has(&format!("{prefix}_int64s")) { self.unary(Unary::Trunc, x)? } else { x };
        self.push(ModelStep::Encode(x.register, Encoding::new(pairs, default)), x.width)
    }

    /// Exporters omit the default if the encoder raises an error for unknown categories.
    fn label_encoder(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let mut values = node.numbers("values");
        values.extend(node.texts("values_strings").map(|text| self.intern(text)));
        let (element, default) = if node.has("values_strings") {
            (ElementType::Str, node.has("default_string").then(|| self.intern(node.text("default_string", ""))))
        } else if node.has("values_int64s") {
            (ElementType::Int, node.has("default_int64").then(|| node.int("default_int64", 0) as f64))
        } else {
            (ElementType::Float, Some(node.float("default_float", -0.0)))
        };
        Some(self.encode(node, "keys", x, &values, default)?.with_element(element))
    }

    fn one_hot_encoder(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let count = node.ints("cats_int64s").len() + node.texts("cats_strings").count();
        let positions: Vec<f64> = (0..count).map(|position| position as f64).collect();
        let default = (node.int("zeros", 1) != 0).then_some(-1.0);
        let position = self.encode(node, "cats", x, &positions, default).filter(|_| x.width == 1)?;
        let positions = self.constant(positions)?;
        Some(Matrix { groups: Some(1), ..self.binary(position, Binary::Equal, positions)? })
    }

    fn transform(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        match node.text("post_transform", "NONE") {
            "NONE" => Some(x),
            "LOGISTIC" => self.unary(Unary::Sigmoid, x),
            "SOFTMAX" if x.width > 1 => self.softmax(x),
            _ => None,
        }
    }

    fn linear(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let outputs = if node.operator == "LinearClassifier" {
            class_labels(node).count() as i64
        } else {
            node.int("targets", 1)
        };
        let product =
            self.multiply(x, node.floats("coefficients")).filter(|product| product.width as i64 == outputs)?;
        self.with(product, Binary::Add, node.floats("intercepts")).and_then(|scores| self.transform(node, scores))
    }

    fn trees(&mut self, node: &OnnxNode, x: Matrix, prefix: &str, outputs: usize) -> Option<Matrix> {
        let trees = TreeEnsemble::read(node, prefix, x.width, outputs)?;
        self.weights += trees.weight_count();
        let divisor = match node.text("aggregate_function", "SUM") {
            "SUM" => Vec::new(),
            "AVERAGE" => vec![trees.roots.len() as f64],
            _ => return None,
        };
        let sums = self.push(ModelStep::Trees(x.register, trees), outputs).filter(|_| self.weights <= WEIGHTS)?;
        self.with(sums, Binary::Div, divisor).and_then(|x| self.with(x, Binary::Add, node.floats("base_values")))
    }

    fn tree_regressor(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let outputs = usize::try_from(node.int("n_targets", 1)).ok()?;
        self.trees(node, x, "target", outputs).and_then(|sums| self.transform(node, sums))
    }

    /// With two classes, exporters store only the score of the second, under the id of the first.
    fn tree_classifier(&mut self, node: &OnnxNode, x: Matrix) -> Option<Matrix> {
        let classes = class_labels(node).count();
        if classes != 2 || node.ints("class_ids").contains(&1) {
            return self.trees(node, x, "class", classes).and_then(|sums| self.transform(node, sums));
        }
        let second = self.trees(node, x, "class", 1).and_then(|sum| self.transform(node, sum))?;
        let is_probability = node.text("post_transform", "NONE") != "NONE"
            || node.floats("class_weights").iter().all(|weight| *weight >= 0.0);
        let total = self.constant(vec![f64::from(is_probability)])?;
        let first = self.binary(total, Binary::Sub, second)?;
        self.columns(vec![(first.register, 0), (second.register, 0)])
    }
}

/// Returns the operand that has the shape of the result.
fn broadcast(a: Matrix, b: Matrix) -> Option<Matrix> {
    let (narrow, wide) = if (a.width, a.groups) < (b.width, b.groups) { (a, b) } else { (b, a) };
    narrow.broadcasts_to(wide).then_some(wide)
}

fn class_labels(node: &OnnxNode) -> impl Iterator<Item = String> {
    let ints = node.ints("classlabels_ints").into_iter().chain(node.ints("classlabels_int64s"));
    let labels = ints.map(|label| label.to_string()).chain(node.texts("classlabels_strings").map(String::from));
    labels.take(VALUES_PER_ROW + 1)
}
