//! Reads the parts of `onnx.proto` that models need, without copying. A generated decoder would allocate up to a hundred
//! times the size of a hostile file.

use std::collections::HashMap;

/// Values of `TensorProto.DataType`.
pub const FLOAT: i64 = 1;
pub const INT32: i64 = 6;
pub const INT64: i64 = 7;
pub const STRING: i64 = 8;
pub const BOOL: i64 = 9;
pub const DOUBLE: i64 = 11;

/// The maximum number of nodes, constants, inputs and outputs, and of the inputs and attributes of a node.
const ITEMS: usize = 100_000;

#[derive(Clone, Copy)]
enum WireValue<'b> {
    Varint(u64),
    /// A length-delimited or fixed-width value.
    Bytes(&'b [u8]),
}

/// A message whose fields are known to be well-formed.
#[derive(Clone, Copy, Default)]
pub struct ProtoMessage<'b>(&'b [u8]);

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
    Some(bytes.split_off(..length)?.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

fn field<'b>(bytes: &mut &'b [u8]) -> Option<(u64, WireValue<'b>)> {
    let key = varint(bytes)?;
    let length = match key & 7 {
        0 => return Some((key >> 3, WireValue::Varint(varint(bytes)?))),
        1 => 8,
        2 => usize::try_from(varint(bytes)?).ok()?,
        5 => 4,
        _ => return None,
    };
    Some((key >> 3, WireValue::Bytes(bytes.split_off(..length)?)))
}

fn le_floats(bytes: &[u8]) -> impl Iterator<Item = f32> {
    bytes.as_chunks().0.iter().map(|number| f32::from_le_bytes(*number))
}

fn le_doubles(bytes: &[u8]) -> impl Iterator<Item = f64> {
    bytes.as_chunks().0.iter().map(|number| f64::from_le_bytes(*number))
}

impl<'b> ProtoMessage<'b> {
    fn new(bytes: &'b [u8]) -> Option<Self> {
        let mut rest = bytes;
        while !rest.is_empty() {
            field(&mut rest)?;
        }
        Some(ProtoMessage(bytes))
    }

    fn values(mut self, number: u64) -> impl Iterator<Item = WireValue<'b>> {
        std::iter::from_fn(move || field(&mut self.0)).filter(move |(of, _)| *of == number).map(|(_, value)| value)
    }

    fn bytes(self, number: u64) -> impl Iterator<Item = &'b [u8]> {
        self.values(number).filter_map(|value| if let WireValue::Bytes(bytes) = value { Some(bytes) } else { None })
    }

    fn texts(self, number: u64) -> impl Iterator<Item = &'b str> {
        self.bytes(number).map(|bytes| str::from_utf8(bytes).unwrap_or("?"))
    }

    fn text(self, number: u64) -> &'b str {
        self.texts(number).next().unwrap_or_default()
    }

    fn message(self, number: u64) -> Option<Self> {
        ProtoMessage::new(self.bytes(number).next()?)
    }

    fn messages(self, number: u64) -> Option<Vec<Self>> {
        self.bytes(number)
            .enumerate()
            .map(|(index, bytes)| ProtoMessage::new(bytes).filter(|_| index < ITEMS))
            .collect()
    }

    /// Repeated numbers may be packed or not.
    fn ints(self, number: u64) -> impl Iterator<Item = i64> {
        self.values(number).flat_map(|value| {
            let (mut single, mut packed) = match value {
                WireValue::Varint(single) => (Some(single), &[][..]),
                WireValue::Bytes(packed) => (None, packed),
            };
            std::iter::from_fn(move || single.take().or_else(|| varint(&mut packed))).map(|value| value as i64)
        })
    }

    fn floats(self, number: u64) -> impl Iterator<Item = f32> {
        self.bytes(number).flat_map(le_floats)
    }
}

pub struct OnnxGraph<'b> {
    /// In topological order.
    pub nodes: Vec<OnnxNode<'b>>,
    pub constants: HashMap<&'b str, ProtoMessage<'b>>,
    pub inputs: Vec<GraphPort<'b>>,
    pub outputs: Vec<GraphPort<'b>>,
}

pub struct GraphPort<'b> {
    pub name: &'b str,
    /// The element type. It is [`FLOAT`] for the result of `ZipMap`.
    pub ty: i64,
    /// The second of two dimensions.
    pub width: Option<usize>,
}

pub struct OnnxNode<'b> {
    pub operator: &'b str,
    pub domain: &'b str,
    pub inputs: Vec<&'b str>,
    pub outputs: Vec<&'b str>,
    pub attributes: HashMap<&'b str, ProtoMessage<'b>>,
}

pub struct OnnxTensor {
    pub dims: Vec<i64>,
    pub values: Vec<f64>,
    pub is_float: bool,
}

pub fn read(bytes: &[u8]) -> Option<OnnxGraph<'_>> {
    let graph = ProtoMessage::new(bytes)?.message(7)?;
    let mut nodes = graph.messages(1)?.into_iter().map(node).collect::<Option<Vec<_>>>()?;
    let mut constants: HashMap<_, _> = graph.messages(5)?.into_iter().map(|tensor| (tensor.text(8), tensor)).collect();
    for node in nodes.extract_if(.., |node| node.operator == "Constant" && node.attributes.contains_key("value")) {
        constants.insert(node.outputs.first()?, node.attributes["value"].message(5)?);
    }
    let ports = |number| Some(graph.messages(number)?.into_iter().map(port).collect::<Vec<_>>());
    let inputs = ports(11)?.into_iter().filter(|input| !constants.contains_key(input.name)).collect();
    Some(OnnxGraph { nodes, inputs, outputs: ports(12)?, constants })
}

fn node(of: ProtoMessage<'_>) -> Option<OnnxNode<'_>> {
    let [inputs, outputs] =
        [1, 2].map(|number| Some(of.texts(number).take(ITEMS).collect::<Vec<_>>()).filter(|names| names.len() < ITEMS));
    let attributes = of.messages(5)?.into_iter().map(|attribute| (attribute.text(1), attribute)).collect();
    Some(OnnxNode { operator: of.text(4), domain: of.text(7), inputs: inputs?, outputs: outputs?, attributes })
}

fn port(of: ProtoMessage<'_>) -> GraphPort<'_> {
    let ty = of.message(2).unwrap_or_default();
    let tensor = ty.message(1).unwrap_or_default();
    let dims = tensor.message(2).and_then(|shape| shape.messages(1)).unwrap_or_default();
    let width = dims.last().filter(|_| dims.len() == 2).and_then(|last| usize::try_from(last.ints(1).next()?).ok());
    let ty = if ty.message(4).is_some() { FLOAT } else { tensor.ints(1).next().unwrap_or_default() };
    GraphPort { name: of.text(1), ty, width }
}

impl OnnxTensor {
    /// Returns `None` for other element types, and for data in an external file.
    pub fn read(of: ProtoMessage) -> Option<OnnxTensor> {
        let ty = of.ints(2).next()?;
        let raw = of.bytes(9).next().unwrap_or_default();
        let values: Vec<f64> = match ty {
            FLOAT => of.floats(4).chain(le_floats(raw)).map(f64::from).collect(),
            DOUBLE => of.bytes(10).chain([raw]).flat_map(le_doubles).collect(),
            INT32 => of
                .ints(5)
                .chain(raw.as_chunks().0.iter().map(|int| i32::from_le_bytes(*int).into()))
                .map(|int| int as f64)
                .collect(),
            INT64 => of
                .ints(7)
                .chain(raw.as_chunks().0.iter().map(|int| i64::from_le_bytes(*int)))
                .map(|int| int as f64)
                .collect(),
            _ => return None,
        };
        let dims: Vec<i64> = of.ints(1).take(8).collect();
        let count = dims.iter().try_fold(1_usize, |count, dim| count.checked_mul(usize::try_from(*dim).ok()?))?;
        (count == values.len() && count > 0).then_some(OnnxTensor {
            dims,
            values,
            is_float: matches!(ty, FLOAT | DOUBLE),
        })
    }

    /// Returns the elements of a tensor of strings or numbers as text.
    pub fn labels(of: ProtoMessage) -> impl Iterator<Item = String> {
        let numbers = OnnxTensor::read(of).into_iter().flat_map(|tensor| tensor.values);
        of.texts(6).map(String::from).chain(numbers.map(|number| number.to_string()))
    }
}

impl<'b> OnnxNode<'b> {
    fn attribute(&self, name: &str) -> ProtoMessage<'b> {
        self.attributes.get(name).copied().unwrap_or_default()
    }

    pub fn float(&self, name: &str, default: f32) -> f64 {
        // Encoders may omit a zero.
        self.attributes.get(name).map_or(default, |of| of.floats(2).next().unwrap_or(0.0)).into()
    }

    pub fn int(&self, name: &str, default: i64) -> i64 {
        self.attributes.get(name).map_or(default, |of| of.ints(3).next().unwrap_or(0))
    }

    pub fn text(&self, name: &str, default: &'b str) -> &'b str {
        self.attribute(name).texts(4).next().unwrap_or(default)
    }

    pub fn floats(&self, name: &str) -> Vec<f64> {
        self.attribute(name).floats(7).map(f64::from).collect()
    }

    pub fn ints(&self, name: &str) -> Vec<i64> {
        self.attribute(name).ints(8).collect()
    }

    /// Returns the numbers of `{prefix}_floats` and `{prefix}_int64s`.
    pub fn numbers(&self, prefix: &str) -> Vec<f64> {
        let mut numbers = self.floats(&format!("{prefix}_floats"));
        numbers.extend(self.attribute(&format!("{prefix}_int64s")).ints(8).map(|int| int as f64));
        numbers
    }

    pub fn tensor(&self, name: &str) -> Option<OnnxTensor> {
        OnnxTensor::read(self.attribute(name).message(5)?)
    }

    pub fn has(&self, name: &str) -> bool {
        self.attributes.contains_key(name)
    }

    pub fn texts(&self, name: &str) -> impl Iterator<Item = &'b str> + use<'b> {
        self.attribute(name).texts(9)
    }
}
