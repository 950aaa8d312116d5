//! The format strings of Python's `struct` module.

use crate::eval::ops::finite;
use crate::value::Value;

pub struct BinaryLayout {
    is_big_endian: bool,
    fields: Vec<BinaryField>,
    size: usize,
}

/// A code with its repeat count.
struct BinaryField {
    code: char,
    offset: usize,
    size: usize,
    count: usize,
}

impl BinaryLayout {
    /// Without `<`, `>`, `!` or `=`, sizes and alignment are those of x86-64 Linux.
    pub fn parse(format: &str) -> Result<BinaryLayout, String> {
        let is_native = !format.starts_with(['<', '>', '!', '=']);
        let mut layout = BinaryLayout { is_big_endian: format.starts_with(['>', '!']), fields: Vec::new(), size: 0 };
        let mut rest = format.strip_prefix(['<', '>', '!', '=', '@']).unwrap_or(format).trim_start();
        while !rest.is_empty() {
            let (digits, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
            let count: u32 = if digits.is_empty() {
                1
            } else {
                digits.parse().map_err(|_| format!("the count {digits} is too large"))?
            };
            let code = after.chars().next().ok_or("a code must follow the last count")?;
            let size = match code {
                'x' | 'c' | 'b' | 'B' | '?' | 's' => 1,
                'h' | 'H' | 'e' => 2,
                'l' | 'L' if is_native => 8,
                'i' | 'I' | 'l' | 'L' | 'f' => 4,
                'q' | 'Q' | 'd' => 8,
                other => return Err(format!("unknown code {other:?}")),
            };
            let offset = if is_native { layout.size.next_multiple_of(size) } else { layout.size };
            layout.size = offset + size * count as usize;
            let (size, count) = if code == 's' { (count as usize, 1) } else { (size, count as usize) };
            layout.fields.extend((code != 'x').then_some(BinaryField { code, offset, size, count }));
            rest = after[1..].trim_start();
        }
        Ok(layout)
    }

    /// Returns `None` unless there are exactly as many bytes as the layout has.
    pub(super) fn unpack(&self, bytes: &[u8]) -> Option<Vec<Value>> {
        let values = self.fields.iter().flat_map(|field| {
            (0..field.count)
                .map(move |index| self.value(field.code, &bytes[field.offset + index * field.size..][..field.size]))
        });
        (bytes.len() == self.size).then(|| values.collect())
    }

    fn value(&self, code: char, bytes: &[u8]) -> Value {
        let shift = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = if self.is_big_endian { bytes.iter().fold(0, shift) } else { bytes.iter().rfold(0, shift) };
        match code {
            'c' | 's' => str::from_utf8(bytes).map_or(Value::Null, |text| Value::Str(text.into())),
            '?' => Value::Bool(bits != 0),
            'e' => finite(half(bits)),
            'f' => finite(f32::from_bits(bits as u32).into()),
            'd' => finite(f64::from_bits(bits)),
            'b' | 'h' | 'i' | 'l' | 'q' => {
                let unused = 64 - 8 * bytes.len();
                Value::Int(((bits << unused) as i64) >> unused)
            }
            _ => i64::try_from(bits).map_or(Value::Null, Value::Int),
        }
    }
}

/// Converts an IEEE 754 binary16 number.
fn half(bits: u64) -> f64 {
    let exponent = (bits >> 10 & 31) as i32;
    let fraction = (bits & 1023) as f64;
    let magnitude = match exponent {
        0 => fraction * 2f64.powi(-24),
        31 => f64::NAN,
        _ => (1024.0 + fraction) * 2f64.powi(exponent - 25),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}
