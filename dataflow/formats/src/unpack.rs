//! Normalizes payloads that are compressed, in UTF-16, NUL-terminated or prefixed with a byte order mark.

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use rarog_columns::limits::message_bytes;
use std::borrow::Cow;
use std::io::Read;

/// Returns the text of a payload. Fails if it exceeds the size limit.
pub(super) fn unpacked(payload: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    Ok(match decompressed(payload)? {
        Cow::Borrowed(plain) => text(plain),
        Cow::Owned(plain) => Cow::Owned(text(&plain).into_owned()),
    })
}

#[inline(always)]
pub(super) fn may_be_compressed(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(0x1f | 0x78))
}

/// Decompresses a payload if it is valid gzip or zlib. Fails if the result exceeds the limit.
pub(crate) fn decompressed(payload: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let mut rest = payload;
    let plain = match payload {
        [0x1f, 0x8b, ..] => inflated(MultiGzDecoder::new(&mut rest))?,
        // Plain text can start like this too, so require a valid checksum and no trailing bytes.
        [0x78, flags, ..] if (0x7800 | u16::from(*flags)) % 31 == 0 => {
            inflated(ZlibDecoder::new(&mut rest))?.filter(|_| rest.is_empty())
        }
        _ => None,
    };
    Ok(plain.map_or(Cow::Borrowed(payload), Cow::Owned))
}

/// Reads a compressed stream. Returns `None` if it is truncated or corrupt.
fn inflated(compressed: impl Read) -> Result<Option<Vec<u8>>, String> {
    let mut plain = Vec::new();
    match compressed.take(message_bytes() as u64 + 1).read_to_end(&mut plain) {
        Ok(length) if length > message_bytes() => {
            Err(format!("more than {} bytes after decompression", message_bytes()))
        }
        Ok(_) => Ok(Some(plain)),
        Err(_) => Ok(None),
    }
}

/// Converts the payload to UTF-8, without byte order marks and trailing NULs.
fn text(payload: &[u8]) -> Cow<'_, [u8]> {
    let wide = |text: Result<String, _>| Some(Cow::Owned(text.ok()?.trim_end_matches('\0').into()));
    let of_wide = match payload {
        [0xff, 0xfe, rest @ ..] => wide(String::from_utf16le(rest)),
        [0xfe, 0xff, rest @ ..] => wide(String::from_utf16be(rest)),
        // No text begins with one of these characters and a NUL.
        [b'{' | b'[', 0, ..] => wide(String::from_utf16le(payload)),
        [0, b'{' | b'[', ..] => wide(String::from_utf16be(payload)),
        _ => None,
    };
    of_wide.unwrap_or_else(|| {
        let payload = payload.strip_prefix(b"\xef\xbb\xbf").unwrap_or(payload);
        let length = payload.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        Cow::Borrowed(&payload[..length])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};
    use std::io::Write;

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(text).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
    }

    fn zlib(text: &[u8]) -> Vec<u8> {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(text).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
    }

    #[test]
    fn decodes_compression_and_encodings() {
        let text = br#"{"value":"\u00e9"}"#;
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.iter().flat_map(|byte| unit(u16::from(*byte))).collect::<Vec<u8>>();
        for (payload, name) in [
            (text.to_vec(), "plain"),
            (gzip(text), "gzip"),
            (zlib(text), "zlib"),
            (gzip(&[&b"\xef\xbb\xbf"[..], text].concat()), "gzip with a byte order mark"),
            ([&text[..], b"\0"].concat(), "closing NUL"),
            ([&b"\xef\xbb\xbf"[..], text].concat(), "byte order mark"),
            ([&b"\xff\xfe"[..], &utf16(u16::to_le_bytes)].concat(), "UTF-16, little-endian"),
            ([&b"\xfe\xff"[..], &utf16(u16::to_be_bytes)].concat(), "UTF-16, big-endian"),
            (utf16(u16::to_le_bytes), "UTF-16 without a mark"),
            (utf16(u16::to_be_bytes), "UTF-16, big-endian, without a mark"),
        ] {
            assert_eq!(unpacked(&payload).as_deref(), Ok(&text[..]), "{name}");
        }
    }

    #[test]
    fn corrupt_compression_passes_through() {
        let compressed = zlib(b"{1}");
        let mut wrong = compressed.clone();
        *wrong.last_mut().expect("it has a checksum") ^= 1;
        for payload in
            [&b"x^2"[..], b"x\x9c", b"\x1f\x8bnot", &wrong, &compressed[..compressed.len() - 1], b"", b"\xff\xfe{"]
        {
            assert_eq!(unpacked(payload).as_deref(), Ok(payload));
        }
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let error = unpacked(&gzip(&vec![b' '; message_bytes() + 1])).expect_err("it is over the limit");
        assert!(error.contains("after decompression"), "{error}");
        assert!(unpacked(&gzip(&vec![b' '; message_bytes()])).is_ok());
    }
}
