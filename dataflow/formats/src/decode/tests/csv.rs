//! CSV rows that are read directly, against the same rows converted to JSON.

use super::plans::{TestInput, carry, plan, rows};
use crate::decode::csv::{CsvLayout, DecimalMark};
use crate::decode::{DecodedChunk, Decoder, TextForm, TextSyntax};
use crate::encoding::TextEncoding;
use crate::text::TextCutter;
use rarog_columns::batch::Chunk;
use rarog_plan::value::{Type, Value};
use rarog_testkit::Random;
use std::sync::Arc;

const NAMES: [&str; 6] = ["a", "b", "c", "ts", "type", "unread"];
const CELLS: [&str; 36] = [
    "",
    "0",
    "-7",
    "007",
    "12E4",
    "1e-5",
    "1.5e3",
    "21.5",
    "21,5",
    "1.234",
    "1,234",
    "1.234,5",
    "1.",
    "-",
    "n/a",
    "yes",
    "A",
    "a",
    "b",
    "c",
    "é",
    " 5",
    "x ",
    "\"5\"",
    "\"a\"\"b\"",
    "\"a,;\nb\"",
    "\"\"",
    "\"a\"b",
    "---+",
    "a\\n",
    "1767225600000",
    "20260101",
    "2026-01-01T00:00:00Z",
    "45000.125",
    "9223372036854775808",
    "a text that is longer than two words",
];

/// The rows of the first input, and the dead letters.
#[derive(Debug, PartialEq)]
struct Summary<'d> {
    times: Vec<i64>,
    columns: Vec<Vec<Value>>,
    records: Vec<Value>,
    dead: Vec<&'d str>,
}

fn summary(decoded: &DecodedChunk) -> Summary<'_> {
    let input = decoded.inputs[0].as_ref();
    let records = input.and_then(|rows| rows.whole.as_ref()).into_iter().chain(&decoded.chunk.records);
    let records = records.flat_map(|whole| (0..whole.len()).map(|row| whole.get(row))).collect();
    let dead = decoded.dead.iter().filter(|dead| dead.reason != "bad_line").map(|dead| &*dead.detail).collect();
    Summary { times: input.map(|rows| rows.time.to_vec()).unwrap_or_default(), columns: rows(input), records, dead }
}

#[test]
fn direct_rows_match_their_json() {
    let random = &mut Random(1);
    let types = [Type::Any, Type::Int, Type::Float, Type::Str, Type::Bool, Type::Time];
    let mut accepted = 0;
    for _ in 0..300 {
        let declared: Vec<_> =
            NAMES[..3].iter().map(|name| (*name, types[random.below(6) * random.below(2)].clone())).collect();
        let input = TestInput {
            whole: random.once_in(2),
            timed: random.once_in(2),
            ..TestInput::declared("A", &declared, &NAMES[..3])
        };
        let mut plan = plan(&[input]);
        plan.untyped_event = Some("A".into());
        let delimiter = b",;\t"[random.below(3)];
        let names = &NAMES[..3 + random.below(4)];
        let layout = CsvLayout {
            decimal_mark: [DecimalMark::Point, DecimalMark::Comma, DecimalMark::Unknown][random.below(3)],
            all_quoted: random.once_in(4),
            ..CsvLayout::new(delimiter, names.iter().copied())
        };
        let mut row = |_| {
            let cells: Vec<&str> =
                (0..2 + random.below(names.len())).map(|_| CELLS[random.below(CELLS.len())]).collect();
            (if random.once_in(30) { names } else { &cells }).join(&char::from(delimiter).to_string())
                + ["\n", "\r\n"][random.below(2)]
        };
        let text: String = (0..40).map(&mut row).collect();
        let form = TextForm { encoding: TextEncoding::Utf8, syntax: TextSyntax::Csv(Arc::new(layout)) };
        let mut cutter = TextCutter::new(&form, 0, None);
        cutter.push(text.as_bytes());
        cutter.end();
        let part = cutter.cut(false, || None).unwrap();
        let decoder = Decoder::new(&plan);
        let direct = decoder.text(Chunk::default(), &part, 0, &carry());
        let converted = decoder.lines(Chunk::default(), &decoder.json_lines(&part), &carry());
        assert_eq!(summary(&direct), summary(&converted), "{form:?}\n{declared:?}\n{text}");
        let rejected = decoder
            .translate(&part, 0)
            .into_iter()
            .filter(|of| matches!(of, crate::decode::TranslatedRecord::Rejected(_)));
        assert_eq!(direct.dead.len(), converted.dead.len() + rejected.count(), "{text}");
        accepted += direct.records;
    }
    assert!(accepted > 2000, "too little of it is valid: {accepted}");
}
