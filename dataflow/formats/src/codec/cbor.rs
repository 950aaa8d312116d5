//! CBOR (RFC 8949). A payload is a map, an array of maps, or a sequence of these. Any other value is the field `value`.

use super::logical::decimal_text;
use super::{Codec, CodecEncoder, DecodedPayload, EncodeError, Frame, PayloadDecoder, Rejection, info};
use minicbor::data::Type;
use minicbor::{Decoder, Encoder};
use rarog_plan::codec::{CodecInfo, Framing};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;

const NAME: &str = "CBOR";
const TAG_EPOCH: u64 = 1;
const TAG_BIGNUM: u64 = 2;
const TAG_NEGATIVE_BIGNUM: u64 = 3;
const TAG_DECIMAL: u64 = 4;

pub(super) static CODEC: Codec = Codec {
    info: CodecInfo { writes: true, names_event_type: true, ..info("cbor", Framing::SelfDelimiting) },
    is_detectable: true,
    is_verbatim: false,
    decoder: |_| Arc::new(CborDecoder),
    frame: Some(frame),
    encoder: Some(CodecEncoder {
        content_type: "application/cbor",
        is_batchable: false,
        encode: |_, output, out| {
            encode(&output.flat(), &mut Encoder::new(out)).map_err(|error| EncodeError(error.to_string()))
        },
    }),
};

fn frame(stream: &[u8]) -> Frame {
    let mut decoder = Decoder::new(stream);
    match decoder.skip() {
        Ok(()) => Frame::Complete(decoder.position()),
        Err(error) if error.is_end_of_input() => Frame::Incomplete,
        Err(_) => Frame::Invalid,
    }
}

#[derive(Debug)]
struct CborDecoder;

impl PayloadDecoder for CborDecoder {
    fn decode(&self, payload: &[u8], _: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        let mut reader = CborReader { input: Decoder::new(payload), out };
        loop {
            let start = reader.input.position();
            match reader.untagged()?.1 {
                Type::Map | Type::MapIndef => reader.value()?,
                Type::Array | Type::ArrayIndef if reader.is_batch() => {
                    reader.items(Decoder::array, CborReader::record)?
                }
                Type::Array | Type::ArrayIndef => reader.wrapped(start)?,
                // Much text is a sequence of values, so a scalar must be alone.
                _ if start == 0 && frame(payload) == Frame::Complete(payload.len()) => reader.wrapped(start)?,
                _ => reader.record()?,
            }
            if reader.input.position() == payload.len() {
                return Ok(());
            }
        }
    }
}

struct CborReader<'p, 'o> {
    input: Decoder<'p>,
    out: &'o mut DecodedPayload,
}

type CborResult<T> = Result<T, minicbor::decode::Error>;

impl<'p> CborReader<'p, '_> {
    fn read<T>(&mut self, read: impl FnOnce(&mut Decoder<'p>) -> CborResult<T>) -> Result<T, Rejection> {
        let at = self.input.position();
        read(&mut self.input).map_err(|error| {
            if error.is_end_of_input() {
                Rejection::invalid_at(NAME, at, "the payload ends within this value")
            } else {
                Rejection::invalid_at(NAME, at, error)
            }
        })
    }

    fn invalid(&self, cause: &str) -> Rejection {
        Rejection::invalid_at(NAME, self.input.position(), cause)
    }

    /// Skips the tags before a value. Returns the innermost one, and the type of the value.
    fn untagged(&mut self) -> Result<(Option<u64>, Type), Rejection> {
        let mut tag = None;
        loop {
            match self.read(|input| input.datatype())? {
                Type::Tag => tag = Some(self.read(Decoder::tag)?.as_u64()),
                ty => return Ok((tag, ty)),
            }
        }
    }

    /// Reads the header of an array or map, and then each item.
    fn items(
        &mut self,
        header: fn(&mut Decoder<'p>) -> CborResult<Option<u64>>,
        item: impl Fn(&mut Self) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        if let Some(length) = self.read(header)? {
            return (0..length).try_for_each(|_| item(self));
        }
        while self.read(|input| input.datatype())? != Type::Break {
            item(self)?;
        }
        self.input.set_position(self.input.position() + 1);
        Ok(())
    }

    /// Returns whether the next value, an array, is empty or starts with a map.
    fn is_batch(&self) -> bool {
        let mut ahead = self.input.clone();
        let is_empty = matches!(ahead.array(), Ok(Some(0)));
        while matches!(ahead.datatype(), Ok(Type::Tag)) && ahead.tag().is_ok() {}
        is_empty || matches!(ahead.datatype(), Ok(Type::Map | Type::MapIndef | Type::Break) | Err(_))
    }

    fn wrapped(&mut self, start: usize) -> Result<(), Rejection> {
        self.input.set_position(start);
        self.out.is_wrapped = true;
        self.out.open(b'{')?;
        self.out.key("value");
        self.value()?;
        self.out.close(b'}')
    }

    /// Appends a string of up to 23 bytes, whose length is in its first byte, and returns whether it was one.
    #[inline(always)]
    fn short_text(&mut self, append: impl FnOnce(&mut DecodedPayload, &[u8]) -> Option<()>) -> bool {
        let at = self.input.position();
        let Some([head @ 0x60..=0x77, rest @ ..]) = self.input.input().get(at..) else { return false };
        let length = usize::from(head - 0x60);
        let is_appended = rest.get(..length).and_then(|text| append(self.out, text)).is_some();
        self.input.set_position(if is_appended { at + 1 + length } else { at });
        is_appended
    }

    /// Reads a value of one of the most common types, and returns whether it was one.
    #[inline(always)]
    fn common_value(&mut self) -> bool {
        if self.short_text(DecodedPayload::text_bytes) {
            return true;
        }
        let at = self.input.position();
        let Some((head, rest)) = self.input.input().get(at..).and_then(<[u8]>::split_first) else { return false };
        match (head, rest.first_chunk()) {
            (0x1b, Some(bytes)) => self.out.int(u64::from_be_bytes(*bytes)),
            (0xfb, Some(bytes)) => self.out.float(f64::from_be_bytes(*bytes)),
            _ => return false,
        }
        self.input.set_position(at + 9);
        true
    }

    #[inline(always)]
    fn entry(&mut self) -> Result<(), Rejection> {
        if !self.short_text(DecodedPayload::key_bytes) {
            self.key()?;
        }
        if self.common_value() { Ok(()) } else { self.value() }
    }

    fn record(&mut self) -> Result<(), Rejection> {
        match self.untagged()?.1 {
            Type::Map | Type::MapIndef => self.value(),
            _ => Err(Rejection::not_a_map(NAME, self.input.position())),
        }
    }

    fn value(&mut self) -> Result<(), Rejection> {
        let at = self.input.position();
        if let Some(head @ 0xa0..=0xb7) = self.input.input().get(at) {
            self.input.set_position(at + 1);
            self.out.open(b'{')?;
            for _ in 0..head - 0xa0 {
                self.entry()?;
            }
            return self.out.close(b'}');
        }
        match self.untagged()? {
            (_, Type::Map | Type::MapIndef) => {
                self.out.open(b'{')?;
                self.items(Decoder::map, Self::entry)?;
                self.out.close(b'}')
            }
            (Some(TAG_DECIMAL), Type::Array) => self.decimal(),
            (_, Type::Array | Type::ArrayIndef) => {
                self.out.open(b'[')?;
                self.items(Decoder::array, Self::value)?;
                self.out.close(b']')
            }
            (_, Type::String | Type::StringIndef) => self.text().map(|text| self.out.text(&text)),
            (tag @ Some(TAG_BIGNUM | TAG_NEGATIVE_BIGNUM), _) => self.integer(tag).map(|int| self.out.int(int)),
            (_, Type::Bytes | Type::BytesIndef) => self.bytes().and_then(|bytes| self.out.bytes(&bytes)),
            (_, Type::Bool) => self.read(Decoder::bool).map(|value| self.out.bool(value)),
            (_, Type::Null | Type::Undefined | Type::Simple) => self.read(Decoder::skip).map(|()| self.out.null()),
            (_, Type::Break | Type::Unknown(_)) => Err(self.invalid("this byte starts no value")),
            (tag, ty @ (Type::F16 | Type::F32 | Type::F64)) => self.float(ty).map(|float| match tag {
                // A double has only microsecond precision for present-day times.
                Some(TAG_EPOCH) if float.abs() < 1e12 => self.out.time_text((float * 1e6).round() as i128 * 1000),
                _ if ty == Type::F32 => self.out.short_float(float as f32),
                _ => self.out.float(float),
            }),
            (Some(TAG_EPOCH), _) => self.integer(None).map(|seconds| self.out.time_text(seconds * 1_000_000_000)),
            _ => self.integer(None).map(|int| self.out.int(int)),
        }
    }

    /// Integer keys, as in SenML, become their digits.
    fn key(&mut self) -> Result<(), Rejection> {
        let not_text = |reader: &Self| reader.invalid("a map key must be text or an integer");
        let name = match self.untagged()?.1 {
            Type::String | Type::StringIndef => self.text()?,
            Type::Bytes | Type::BytesIndef => String::from_utf8(self.bytes()?).map_err(|_| not_text(self))?.into(),
            _ if self.input.probe().int().is_ok() => self.integer(None)?.to_string().into(),
            _ => return Err(not_text(self)),
        };
        self.out.key(&name);
        Ok(())
    }

    fn text(&mut self) -> Result<Cow<'p, str>, Rejection> {
        self.read(|input| match input.datatype()? {
            Type::String => input.str().map(Cow::Borrowed),
            _ => input.str_iter()?.collect::<CborResult<String>>().map(Cow::Owned),
        })
    }

    fn bytes(&mut self) -> Result<Vec<u8>, Rejection> {
        self.read(|input| {
            input.bytes_iter()?.try_fold(Vec::new(), |mut all, part| {
                all.extend_from_slice(part?);
                Ok(all)
            })
        })
    }

    fn integer(&mut self, tag: Option<u64>) -> Result<i128, Rejection> {
        if !matches!(tag, Some(TAG_BIGNUM | TAG_NEGATIVE_BIGNUM)) {
            return self.read(Decoder::int).map(i128::from);
        }
        let too_large = self.invalid("the integer has more than 127 bits");
        let bytes = self.bytes()?;
        let int = bytes.iter().try_fold(0_i128, |int, byte| Some(int.checked_mul(256)? | i128::from(*byte)));
        int.map(|int| if tag == Some(TAG_BIGNUM) { int } else { !int }).ok_or(too_large)
    }

    fn decimal(&mut self) -> Result<(), Rejection> {
        if self.read(Decoder::array)? != Some(2) {
            return Err(self.invalid("a decimal fraction must have an exponent and a mantissa"));
        }
        let exponent = self.integer(None)?;
        let (tag, _) = self.untagged()?;
        let scale = (-exponent).clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        let text = decimal_text(&self.integer(tag)?.to_be_bytes(), scale).expect("it has few digits");
        // An undeclared field is a float even if it is whole.
        self.out.json(&if text.contains(['.', 'e']) { text } else { text + ".0" });
        Ok(())
    }

    fn float(&mut self, ty: Type) -> Result<f64, Rejection> {
        if ty != Type::F16 {
            return self.read(Decoder::f64);
        }
        self.read(Decoder::skip)?;
        let bytes = &self.input.input()[self.input.position() - 2..];
        let exponent = i32::from(bytes[0] >> 2 & 0x1f);
        let fraction = f64::from(u16::from(bytes[0] & 3) << 8 | u16::from(bytes[1]));
        let magnitude = match exponent {
            0 => fraction * 2_f64.powi(-24),
            31 => f64::NAN,
            _ => (fraction + 1024.0) * 2_f64.powi(exponent - 25),
        };
        Ok(if bytes[0] & 0x80 == 0 { magnitude } else { -magnitude })
    }
}

/// Timestamps and durations are text, as in JSON.
fn encode(value: &Value, out: &mut Encoder<&mut Vec<u8>>) -> Result<(), minicbor::encode::Error<Infallible>> {
    match value {
        Value::Null => out.null()?.ok(),
        Value::Bool(value) => out.bool(*value)?.ok(),
        Value::Int(int) => out.i64(*int)?.ok(),
        Value::Float(float) => out.f64(*float)?.ok(),
        Value::Str(text) => out.str(text)?.ok(),
        Value::Time(_) | Value::Duration(_) => out.str(&to_text(value))?.ok(),
        Value::Array(items) => {
            out.array(items.len() as u64)?;
            items.iter().try_for_each(|item| encode(item, out))
        }
        Value::Map(map) => {
            out.map(map.len() as u64)?;
            map.iter().try_for_each(|(name, value)| encode(value, out.str(name)?))
        }
    }
}
