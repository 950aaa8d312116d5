//! Scans, validates and unescapes JSON strings.
//!
//! The buffer is already known to be UTF-8, so only escapes and control characters are checked here.

use crate::cpu::find_special;

/// Returns the number of bytes before the first quote, backslash or control character. It may stop short near the end
/// of the input.
#[inline(always)]
pub fn plain(rest: &[u8]) -> usize {
    let mut ahead = rest;
    while let Some((step, tail)) = ahead.split_first_chunk() {
        if let Some(index) = find_special(step) {
            return rest.len() - ahead.len() + index;
        }
        ahead = tail;
    }
    rest.len() - ahead.len()
}

/// Scans a string whose opening quote precedes `rest`. Returns its length and whether it has escapes, or `None` if it
/// is invalid or unterminated.
#[inline(always)]
pub fn string(rest: &[u8]) -> Option<(usize, bool)> {
    let length = plain(rest);
    if rest.get(length) == Some(&b'"') { Some((length, false)) } else { escaped(rest, length) }
}

/// The slow path of [`string`], which continues byte by byte from `pos`.
#[cold]
fn escaped(rest: &[u8], mut pos: usize) -> Option<(usize, bool)> {
    let mut any = false;
    loop {
        match rest.get(pos)? {
            b'"' => return Some((pos, any)),
            b'\\' => {
                pos = escape(rest, pos)?.1;
                any = true;
            }
            ..0x20 => return None,
            _ => pos += 1,
        }
    }
}

/// Decodes the escape at `pos`. Returns the character and the end offset.
fn escape(bytes: &[u8], pos: usize) -> Option<(char, usize)> {
    let simple = match bytes.get(pos + 1)? {
        b'"' => '"',
        b'\\' => '\\',
        b'/' => '/',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => return unicode(bytes, pos),
        _ => return None,
    };
    Some((simple, pos + 2))
}

/// `\uXXXX` or a pair of surrogates.
fn unicode(bytes: &[u8], pos: usize) -> Option<(char, usize)> {
    let first = hex(bytes, pos + 2)?;
    if !(0xD800..0xE000).contains(&first) {
        return char::from_u32(first).map(|c| (c, pos + 6));
    }
    if first >= 0xDC00 || bytes.get(pos + 6..pos + 8)? != b"\\u" {
        return None;
    }
    let second = hex(bytes, pos + 8)?;
    if !(0xDC00..0xE000).contains(&second) {
        return None;
    }
    char::from_u32(0x1_0000 + ((first - 0xD800) << 10) + (second - 0xDC00)).map(|c| (c, pos + 12))
}

fn hex(bytes: &[u8], pos: usize) -> Option<u32> {
    let digits = bytes.get(pos..pos + 4)?;
    digits.iter().try_fold(0, |value, digit| Some(value * 16 + char::from(*digit).to_digit(16)?))
}

/// Appends the unescaped contents of a valid string. `text` excludes the quotes.
pub fn unescape(text: &str, out: &mut String) {
    let bytes = text.as_bytes();
    let mut pos = 0;
    while let Some(offset) = memchr::memchr(b'\\', &bytes[pos..]) {
        out.push_str(&text[pos..pos + offset]);
        let Some((character, end)) = escape(bytes, pos + offset) else { return };
        out.push(character);
        pos = end;
    }
    out.push_str(&text[pos..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(inside: &str) -> Option<String> {
        let text = format!("{inside}\",\"next\"");
        let (end, escaped) = string(text.as_bytes())?;
        let mut out = String::new();
        unescape(&text[..end], &mut out);
        assert_eq!(escaped, text[..end].contains('\\'));
        Some(out)
    }

    #[test]
    fn plain_strings_end_at_the_quote() {
        assert_eq!(read(""), Some("".into()));
        assert_eq!(read("sensor_0473 and more"), Some("sensor_0473 and more".into()));
        assert_eq!(read("bébé ☃ 🙂"), Some("bébé ☃ 🙂".into()));
    }

    #[test]
    fn escapes_are_read() {
        assert_eq!(read(r#"a\"b\\c\/\b\f\n\r\t\u0041\ud83d\ude42"#), Some("a\"b\\c/\u{8}\u{c}\n\r\tA🙂".into()));
    }

    #[test]
    fn invalid_strings_are_rejected() {
        for bad in ["a\nb", "\u{1f}", r"\x", r"\u12", r"\u12g4", r"\ud800", r"\ud800\u0041", r"\udc00", r"\u+123"] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
        assert_eq!(string(b"abc"), None);
        assert_eq!(string(b"abc\\"), None);
        assert_eq!(string(b""), None);
    }

    #[test]
    fn special_bytes_are_found_at_any_offset() {
        for length in 0..40 {
            for byte in (0..0x20).chain(*b"\"") {
                let mut text = vec![b'\x7F'; 40];
                text[length] = byte;
                let expected = (byte == b'"').then_some((length, false));
                assert_eq!(string(&text), expected);
                assert_eq!(string(&text[..=length]), expected);
                text.extend_from_slice(b"\\n\"");
                text[length] = b'~';
                assert_eq!(string(&text), Some((42, true)));
            }
        }
    }
}
