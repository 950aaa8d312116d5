//! `rarog explain CODE`: the entries of `docs/reference/errors.md`.

use crate::failure::Failure;

const PAGE: &str = concat!(include_str!("../docs/reference/errors.md"), include_str!("../docs/reference/warnings.md"));

struct CodeEntry {
    code: &'static str,
    meaning: &'static str,
    /// The example, as a diff from the wrong program to the corrected one.
    diff: &'static str,
}

impl CodeEntry {
    fn program(&self, without: char) -> String {
        self.diff
            .lines()
            .filter(|line| !line.starts_with(without))
            .map(|line| format!("    {}\n", &line[1..]))
            .collect()
    }
}

fn entries() -> impl Iterator<Item = CodeEntry> {
    PAGE.split("\n### ").skip(1).filter_map(|section| {
        let (head, example) = section.split_once("\n\n```diff\n")?;
        let (code, meaning) = head.split_once("\n\n")?;
        Some(CodeEntry { code, meaning, diff: example.split_once("```")?.0 })
    })
}

/// Returns whether a word has the form of a code.
pub fn is_code(word: &str) -> bool {
    word.len() == 5 && word.starts_with(['E', 'W', 'e', 'w']) && word.bytes().skip(1).all(|byte| byte.is_ascii_digit())
}

pub fn explain(code: &str) -> Result<String, Failure> {
    let entry = entries().find(|entry| entry.code.eq_ignore_ascii_case(code));
    let entry =
        entry.ok_or_else(|| Failure::usage(format!("there is no diagnostic {code}, and no file of that name")))?;
    let meaning = without_links(entry.meaning);
    Ok(format!("{}: {meaning}\n\nWrong:\n\n{}\nCorrected:\n\n{}", entry.code, entry.program('+'), entry.program('-')))
}

/// Replaces Markdown links with their text, since their targets are relative to `docs/`.
pub fn without_links(text: &str) -> String {
    let mut parts = text.split("](");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |mut plain, part| {
        if let Some(open) = plain.rfind('[') {
            plain.remove(open);
        }
        plain + part.split_once(')').map_or(part, |(_, rest)| rest)
    })
}
