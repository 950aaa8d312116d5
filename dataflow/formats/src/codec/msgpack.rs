//! MessagePack. A payload is a map, an array of maps, or a sequence of these. Any other value is the field `value`.

use super::{Codec, CodecEncoder, DecodedPayload, EncodeError, Frame, PayloadDecoder, Rejection, info};
use rarog_plan::codec::{CodecInfo, Framing};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use rmp::{Marker, decode, encode};
use std::io;
use std::sync::Arc;

const NAME: &str = "MessagePack";
const NOT_UTF8: &str = "the string is not UTF-8";
const TIMESTAMP_EXTENSION: i8 = -1;

pub(super) static CODEC: Codec = Codec {
    info: CodecInfo { writes: true, names_event_type: true, ..info("msgpack", Framing::SelfDelimiting) },
    is_detectable: true,
    is_verbatim: false,
    decoder: |_| Arc::new(MsgpackDecoder),
    frame: Some(frame),
    encoder: Some(CodecEncoder {
        content_type: "application/msgpack",
        is_batchable: false,
        encode: |_, output, out| write(&output.flat(), out).map_err(|error| EncodeError(error.to_string())),
    }),
};

/// A scalar, or the header of an array or map.
enum Item<'p> {
    Null,
    Bool(bool),
    Int(i128),
    ShortFloat(f32),
    Float(f64),
    Text(&'p [u8]),
    Bytes(&'p [u8]),
    Extension(i8, &'p [u8]),
    Array(u32),
    Map(u32),
    Reserved,
}

/// Takes the next item from `input`. Returns `None` if the input ends within it.
#[inline(always)]
fn item<'p>(input: &mut &'p [u8]) -> Option<Item<'p>> {
    let (marker, mut rest) = input.split_first()?;
    let item = match Marker::from_u8(*marker) {
        Marker::FixPos(int) => Item::Int(int.into()),
        Marker::FixMap(length) => Item::Map(length.into()),
        Marker::FixStr(length) => Item::Text(rest.split_off(..usize::from(length))?),
        Marker::U32 => Item::Int(u32::from_be_bytes(*rest.split_off(..4)?.first_chunk()?).into()),
        Marker::U64 => Item::Int(u64::from_be_bytes(*rest.split_off(..8)?.first_chunk()?).into()),
        Marker::F64 => Item::Float(f64::from_be_bytes(*rest.split_off(..8)?.first_chunk()?)),
        _ => return any_item(input),
    };
    *input = rest;
    Some(item)
}

/// The general case of [`item`].
fn any_item<'p>(input: &mut &'p [u8]) -> Option<Item<'p>> {
    let take = |length: u32, input: &mut &'p [u8]| input.split_off(..length as usize);
    Some(match Marker::from_u8(*input.first()?) {
        Marker::Reserved => Item::Reserved,
        Marker::Null => decode::read_nil(input).map(|()| Item::Null).ok()?,
        Marker::True | Marker::False => Item::Bool(decode::read_bool(input).ok()?),
        Marker::F32 => Item::ShortFloat(decode::read_f32(input).ok()?),
        Marker::F64 => Item::Float(decode::read_f64(input).ok()?),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            Item::Text(take(decode::read_str_len(input).ok()?, input)?)
        }
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => Item::Bytes(take(decode::read_bin_len(input).ok()?, input)?),
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => Item::Array(decode::read_array_len(input).ok()?),
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => Item::Map(decode::read_map_len(input).ok()?),
        Marker::FixExt1
        | Marker::FixExt2
        | Marker::FixExt4
        | Marker::FixExt8
        | Marker::FixExt16
        | Marker::Ext8
        | Marker::Ext16
        | Marker::Ext32 => {
            let meta = decode::read_ext_meta(input).ok()?;
            Item::Extension(meta.typeid, take(meta.size, input)?)
        }
        _ => Item::Int(decode::read_int(input).ok()?),
    })
}

fn frame(stream: &[u8]) -> Frame {
    let mut rest = stream;
    let mut open = 1_u64;
    while open > 0 {
        open = match item(&mut rest) {
            None => return Frame::Incomplete,
            Some(Item::Reserved) => return Frame::Invalid,
            Some(Item::Array(length)) => open - 1 + u64::from(length),
            Some(Item::Map(length)) => open - 1 + 2 * u64::from(length),
            Some(_) => open - 1,
        };
    }
    Frame::Complete(stream.len() - rest.len())
}

#[derive(Debug)]
struct MsgpackDecoder;

impl PayloadDecoder for MsgpackDecoder {
    fn decode(&self, payload: &[u8], _: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        let mut reader = MsgpackReader { rest: payload, length: payload.len(), at: 0, out };
        loop {
            let is_first = reader.rest.len() == payload.len();
            match reader.next()? {
                map @ Item::Map(_) => reader.value(map)?,
                Item::Array(length) if length == 0 || matches!(item(&mut { reader.rest }), Some(Item::Map(_))) => {
                    (0..length).try_for_each(|_| reader.next().and_then(|of| reader.record(of)))?;
                }
                array @ Item::Array(_) => reader.wrapped(array)?,
                // Any text is a sequence of integers, so a scalar must be alone.
                scalar if is_first && reader.rest.is_empty() => reader.wrapped(scalar)?,
                other => reader.record(other)?,
            }
            if reader.rest.is_empty() {
                return Ok(());
            }
        }
    }
}

struct MsgpackReader<'p, 'o> {
    rest: &'p [u8],
    /// The payload's total length.
    length: usize,
    /// The offset of the last item.
    at: usize,
    out: &'o mut DecodedPayload,
}

impl<'p> MsgpackReader<'p, '_> {
    fn invalid(&self, cause: &str) -> Rejection {
        Rejection::invalid_at(NAME, self.at, cause)
    }

    #[inline(always)]
    fn next(&mut self) -> Result<Item<'p>, Rejection> {
        self.at = self.length - self.rest.len();
        item(&mut self.rest).ok_or_else(|| self.invalid("the payload ends within this value"))
    }

    #[inline(always)]
    fn text(&mut self, text: &[u8]) -> Result<(), Rejection> {
        self.out.text_bytes(text).ok_or_else(|| self.invalid(NOT_UTF8))
    }

    fn record(&mut self, item: Item<'p>) -> Result<(), Rejection> {
        if matches!(item, Item::Map(_)) { self.value(item) } else { Err(Rejection::not_a_map(NAME, self.at)) }
    }

    fn wrapped(&mut self, item: Item<'p>) -> Result<(), Rejection> {
        self.out.is_wrapped = true;
        self.out.open(b'{')?;
        self.out.key("value");
        self.value(item)?;
        self.out.close(b'}')
    }

    fn value(&mut self, item: Item<'p>) -> Result<(), Rejection> {
        match item {
            Item::Reserved => return Err(self.invalid("this byte starts no value")),
            Item::Null => self.out.null(),
            Item::Bool(value) => self.out.bool(value),
            Item::Int(int) => self.out.int(int),
            Item::ShortFloat(float) => self.out.short_float(float),
            Item::Float(float) => self.out.float(float),
            Item::Text(text) => self.text(text)?,
            Item::Extension(TIMESTAMP_EXTENSION, bytes) => {
                self.out.time_text(timestamp(bytes).ok_or_else(|| self.invalid("a timestamp has 4, 8 or 12 bytes"))?);
            }
            Item::Bytes(bytes) | Item::Extension(_, bytes) => self.out.bytes(bytes)?,
            Item::Array(length) => {
                self.out.open(b'[')?;
                for _ in 0..length {
                    self.next().and_then(|item| self.value(item))?;
                }
                self.out.close(b']')?;
            }
            Item::Map(length) => {
                self.out.open(b'{')?;
                for _ in 0..length {
                    self.entry()?;
                }
                self.out.close(b'}')?;
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn entry(&mut self) -> Result<(), Rejection> {
        match self.next()? {
            Item::Text(name) | Item::Bytes(name) => self.out.key_bytes(name).ok_or_else(|| self.invalid(NOT_UTF8))?,
            Item::Int(int) => _ = self.out.key(&int.to_string()),
            _ => return Err(self.invalid("a map key must be text or an integer")),
        }
        match self.next()? {
            Item::Int(int) => self.out.int(int),
            Item::Float(float) => self.out.float(float),
            Item::Text(text) => self.text(text)?,
            item => self.value(item)?,
        }
        Ok(())
    }
}

/// Returns nanoseconds since the epoch.
fn timestamp(bytes: &[u8]) -> Option<i128> {
    let number = bytes.iter().fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
    let (seconds, ns) = match bytes.len() {
        4 => (number as i128, 0),
        8 => ((number & ((1 << 34) - 1)) as i128, number >> 34),
        12 => (i128::from(number as i64), number >> 64),
        _ => return None,
    };
    Some(seconds * 1_000_000_000 + ns as i128)
}

/// Timestamps and durations are text, as in JSON.
fn write(value: &Value, out: &mut Vec<u8>) -> io::Result<()> {
    match value {
        Value::Null => encode::write_nil(out)?,
        Value::Bool(value) => encode::write_bool(out, *value)?,
        Value::Int(int) => _ = encode::write_sint(out, *int)?,
        Value::Float(float) => encode::write_f64(out, *float)?,
        Value::Str(text) => encode::write_str(out, text)?,
        Value::Time(_) | Value::Duration(_) => encode::write_str(out, &to_text(value))?,
        Value::Array(items) => {
            encode::write_array_len(out, items.len() as u32)?;
            for item in items.iter() {
                write(item, out)?;
            }
        }
        Value::Map(map) => {
            encode::write_map_len(out, map.len() as u32)?;
            for (name, value) in map.iter() {
                encode::write_str(out, name)?;
                write(value, out)?;
            }
        }
    }
    Ok(())
}
