//! A fast path for `strptime` formats whose fields have a fixed width.
//!
//! Invariant: it accepts only texts that the general parser reads as the same time.

use jiff::civil::DateTime;
use jiff::tz::Offset;

const MONTHS: [&[u8]; 12] =
    [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"];
/// The directives of a date and a time of day, in order of significance.
const NUMBERS: &[u8] = b"YmdHMS";
const MONTH: usize = 1;
const SECOND: usize = 5;

#[derive(Clone, Debug)]
pub struct FixedFormat(Vec<FormatItem>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FormatItem {
    Byte(u8),
    /// An index into [`NUMBERS`].
    Number(usize),
    MonthName,
    /// With its dot.
    Fraction,
    Offset,
}

fn number(digits: &[u8]) -> Option<i32> {
    digits.iter().try_fold(0, |number, digit| digit.is_ascii_digit().then(|| 10 * number + i32::from(digit - b'0')))
}

impl FixedFormat {
    pub fn new(format: &str) -> Option<FixedFormat> {
        let mut items = Vec::new();
        add_items(format.as_bytes(), &mut items)?;
        let count = |wanted| items.iter().filter(|item| **item == wanted).count();
        let of_number =
            |index| count(FormatItem::Number(index)) + usize::from(index == MONTH) * count(FormatItem::MonthName);
        let is_complete = (0..SECOND).all(|index| of_number(index) == 1)
            && (count(FormatItem::Fraction)..=1).contains(&of_number(SECOND))
            && count(FormatItem::Offset) <= 1;
        is_complete.then_some(FixedFormat(items))
    }

    pub fn parse(&self, mut text: &[u8]) -> Option<(DateTime, Option<Offset>)> {
        let mut numbers = [0; NUMBERS.len()];
        let mut nanoseconds = 0;
        let mut offset = None;
        for item in &self.0 {
            match *item {
                FormatItem::Byte(byte) => text = text.strip_prefix(&[byte])?,
                FormatItem::Number(index) => {
                    numbers[index] = number(text.split_off(..if index == 0 { 4 } else { 2 })?)?
                }
                FormatItem::MonthName => {
                    let name = text.split_off(..3)?;
                    numbers[MONTH] = MONTHS.iter().position(|month| *month == name)? as i32 + 1;
                }
                FormatItem::Fraction => {
                    text = text.strip_prefix(b".")?;
                    let length = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
                    if !(1..=9).contains(&length) {
                        return None;
                    }
                    nanoseconds = number(text.split_off(..length)?)? * 10_i32.pow(9 - length as u32);
                }
                FormatItem::Offset => {
                    let written = text.split_off(..5)?;
                    let minutes = number(&written[3..]).filter(|minutes| *minutes < 60)?;
                    let seconds = 3600 * number(&written[1..3])? + 60 * minutes;
                    offset = Some(match (written[0], text.first()) {
                        (_, Some(b'0'..=b'9')) => return None,
                        (b'+', _) => Offset::from_seconds(seconds).ok()?,
                        (b'-', _) => Offset::from_seconds(-seconds).ok()?,
                        _ => return None,
                    });
                }
            }
        }
        let [_, month, day, hour, minute, second] = numbers.map(|number| number as i8);
        let local = DateTime::new(numbers[0] as i16, month, day, hour, minute, second, nanoseconds).ok()?;
        text.is_empty().then_some((local, offset))
    }
}

fn add_items(mut format: &[u8], items: &mut Vec<FormatItem>) -> Option<()> {
    loop {
        let (item, rest) = match format {
            [] => return Some(()),
            [b'%', both @ (b'F' | b'T'), rest @ ..] => {
                add_items(if *both == b'F' { b"%Y-%m-%d" } else { b"%H:%M:%S" }, items)?;
                format = rest;
                continue;
            }
            [b'%', b'b', rest @ ..] => (FormatItem::MonthName, rest),
            [b'%', b'z', rest @ ..] => (FormatItem::Offset, rest),
            [b'%', b'.', b'f', rest @ ..] | [b'%', b'.', b'1'..=b'9', b'f', rest @ ..] => (FormatItem::Fraction, rest),
            [b'%', rest @ ..] => {
                (FormatItem::Number(NUMBERS.iter().position(|known| Some(known) == rest.first())?), &rest[1..])
            }
            [byte, rest @ ..] => (FormatItem::Byte(*byte), rest),
        };
        items.push(item);
        format = rest;
    }
}
