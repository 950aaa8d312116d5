//! Inlines imports and schemas before a program is sent, because coordinators cannot read the client's files.

use crate::failure::Failure;
use crate::program::Imports;
use crate::{files, program};
use rarog_api::limits::PROGRAM_BYTES;
use rarog_api::line_marks::LineMark;
use rarog_lang::ast::Item;
use rarog_lang::embedded;
use rarog_lang::parser::parse;
use rarog_lang::render::SourceText;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A program without imports.
pub struct FlatProgram {
    pub text: String,
    /// The inlined imports, excluding the program itself.
    pub parts: BTreeSet<PathBuf>,
}

/// The text of a program, with everything that it imports.
pub fn source(path: &Path) -> Result<String, Failure> {
    flat(path).map(|flat| flat.text)
}

/// Reads a program and inlines its imports.
pub fn flat(path: &Path) -> Result<FlatProgram, Failure> {
    flatten(path, files::read_program(path).map_err(Failure::usage)?)
}

/// Inlines the imports of a program that was read from `path`.
pub fn flatten(path: &Path, text: String) -> Result<FlatProgram, Failure> {
    let name = program::display_name(path);
    let imports = Imports::of(&name);
    let mut seen = BTreeSet::from([name.clone()]);
    let text = inline_imports(&name, None, text, &imports, &mut seen)?;
    seen.remove(&name);
    Ok(FlatProgram { text, parts: seen.iter().filter_map(|part| Path::new(part).canonicalize().ok()).collect() })
}

/// Inlines each file at its first import. Invalid text is left unchanged for the compiler to report. `file` is the path of
/// an imported text, relative to the program.
fn inline_imports(
    name: &str,
    file: Option<&str>,
    text: String,
    imports: &Imports,
    seen: &mut BTreeSet<String>,
) -> Result<String, Failure> {
    let source = SourceText::new(name.into(), with_files(name, text)?);
    let text = &source.text;
    let (tree, _) = parse(text, 0);
    let mut whole = String::new();
    let mut at = 0;
    for item in &tree.items {
        let Item::Import(import) = item else { continue };
        let before = text[at..import.span.start as usize].trim_end();
        // The span covers only the path, so strip the preceding keyword.
        let Some(before) = before.strip_suffix("import") else { continue };
        let (part, of_part) = imports.read(name, &import.path).map_err(|reason| {
            Failure::usage(format!("{name} imports {}, which cannot be read: {reason}", import.path))
        })?;
        whole += before;
        if seen.insert(part.clone()) {
            let path = Path::new(file.unwrap_or_default()).with_file_name(&*import.path).display().to_string();
            LineMark { line: 1, file: Some(&path) }.write(&mut whole);
            whole += inline_imports(&part, Some(&path), of_part, imports, seen)?.trim_start_matches('\u{feff}');
            LineMark { line: source.position(import.span.end).line, file }.write(&mut whole);
        }
        at = import.span.end as usize;
    }
    whole += &text[at..];
    Ok(whole)
}

/// Replaces the path of each schema and model with the file.
fn with_files(name: &str, mut text: String) -> Result<String, Failure> {
    let (mut tree, _) = parse(&text, 0);
    let paths =
        embedded::paths(&mut tree).map(|(kind, path, span)| ((span.start as usize, span.end as usize), (kind, path)));
    for ((start, end), (kind, path)) in paths.collect::<BTreeMap<_, _>>().into_iter().rev() {
        let what = kind.parameter();
        let failed = |reason| Failure::usage(format!("{name} needs the {what} {path}, which cannot be read: {reason}"));
        if text[start..end].contains('{') && !path.contains('{') {
            return Err(failed(format!("a for template cannot vary a {what}")));
        }
        let url = program::embedded_as(kind, name, path, true).map_err(failed)?;
        if url.len() > PROGRAM_BYTES {
            let needed = url.len() >> 10;
            let limit = PROGRAM_BYTES >> 10;
            let message =
                format!("the {what} {path} takes {needed} KiB of {name}, and a deployed program may have {limit} KiB");
            return Err(Failure::usage(format!("{message}; make it smaller, or use rarog run")));
        }
        text.replace_range(start..end, &format!("\"{url}\""));
    }
    Ok(text)
}
