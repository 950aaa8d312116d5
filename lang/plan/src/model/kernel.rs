//! Element-wise operators on columns of 32-bit or 64-bit floats. Booleans are 0 and 1.

use super::onnx::OnnxNode;
use num_traits::Float;

/// The type that a model computes with.
pub trait Real: Float {
    fn narrow(value: f64) -> Self;
    fn widen(self) -> f64;
}

impl Real for f32 {
    fn narrow(value: f64) -> f32 {
        value as f32
    }

    fn widen(self) -> f64 {
        self.into()
    }
}

impl Real for f64 {
    fn narrow(value: f64) -> f64 {
        value
    }

    fn widen(self) -> f64 {
        self
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Unary {
    Relu,
    LeakyRelu(f64),
    Elu(f64),
    Sigmoid,
    Tanh,
    Exp,
    Log,
    Sqrt,
    Abs,
    Neg,
    Reciprocal,
    Not,
    Trunc,
    RoundToFloat32,
}

impl Unary {
    pub fn of(node: &OnnxNode) -> Option<Unary> {
        Some(match node.operator {
            "Relu" => Unary::Relu,
            "LeakyRelu" => Unary::LeakyRelu(node.float("alpha", 0.01)),
            "Elu" => Unary::Elu(node.float("alpha", 1.0)),
            "Sigmoid" => Unary::Sigmoid,
            "Tanh" => Unary::Tanh,
            "Exp" => Unary::Exp,
            "Log" => Unary::Log,
            "Sqrt" => Unary::Sqrt,
            "Abs" => Unary::Abs,
            "Neg" => Unary::Neg,
            "Reciprocal" => Unary::Reciprocal,
            "Not" => Unary::Not,
            _ => return None,
        })
    }

    pub fn apply<T: Real>(self, input: &[T], out: &mut [T]) {
        let zero = T::zero();
        match self {
            Unary::Relu => map(input, out, |x| if x < zero { zero } else { x }),
            Unary::LeakyRelu(alpha) => map(input, out, |x| if x < zero { T::narrow(alpha) * x } else { x }),
            Unary::Elu(alpha) => map(input, out, |x| if x < zero { T::narrow(alpha) * x.exp_m1() } else { x }),
            Unary::Sigmoid => map(input, out, |x| (T::one() + (-x).exp()).recip()),
            Unary::Tanh => map(input, out, T::tanh),
            Unary::Exp => map(input, out, T::exp),
            Unary::Log => map(input, out, T::ln),
            Unary::Sqrt => map(input, out, T::sqrt),
            Unary::Abs => map(input, out, T::abs),
            Unary::Neg => map(input, out, T::neg),
            Unary::Reciprocal => map(input, out, T::recip),
            Unary::Not => map(input, out, |x| flag(x == zero)),
            Unary::Trunc => map(input, out, T::trunc),
            Unary::RoundToFloat32 => map(input, out, |x| T::narrow(f32::narrow(x.widen()).widen())),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binary {
    Add,
    Sub,
    Mul,
    Div,
    Pow,
    Max,
    Min,
    Hypot,
    Equal,
    Greater,
    Less,
}

impl Binary {
    pub fn of(node: &OnnxNode) -> Option<Binary> {
        Some(match node.operator {
            "Add" | "Sum" => Binary::Add,
            "Sub" => Binary::Sub,
            "Mul" => Binary::Mul,
            "Div" => Binary::Div,
            "Pow" => Binary::Pow,
            "Max" => Binary::Max,
            "Min" => Binary::Min,
            "Equal" => Binary::Equal,
            "Greater" => Binary::Greater,
            "Less" => Binary::Less,
            _ => return None,
        })
    }

    /// Replaces `left` with the result.
    pub fn apply<T: Real>(self, left: &mut [T], right: &[T]) {
        match self {
            Binary::Add => combine(left, right, T::add),
            Binary::Sub => combine(left, right, T::sub),
            Binary::Mul => combine(left, right, T::mul),
            Binary::Div => combine(left, right, T::div),
            Binary::Pow => combine(left, right, T::powf),
            Binary::Max => combine(left, right, T::max),
            Binary::Min => combine(left, right, T::min),
            Binary::Hypot => combine(left, right, T::hypot),
            Binary::Equal => combine(left, right, |a, b| flag(a == b)),
            Binary::Greater => combine(left, right, |a, b| flag(a > b)),
            Binary::Less => combine(left, right, |a, b| flag(a < b)),
        }
    }
}

fn flag<T: Real>(is_set: bool) -> T {
    if is_set { T::one() } else { T::zero() }
}

fn map<T: Real>(input: &[T], out: &mut [T], operator: impl Fn(T) -> T) {
    for (out, x) in out.iter_mut().zip(input) {
        *out = operator(*x);
    }
}

fn combine<T: Real>(left: &mut [T], right: &[T], operator: impl Fn(T, T) -> T) {
    for (a, b) in left.iter_mut().zip(right) {
        *a = operator(*a, *b);
    }
}
