//! Reads and saves the program's file under `rarog run --ui --input`.
//!
//! Invariant: a save replaces only the text that the form was loaded with, so it never overwrites another editor's work,
//! nor secrets that the form has not seen.

use super::EditorForm;
use crate::access::{ProgramDraft, Visit};
use crate::live::RegionContent;
use crate::rest::PageError;
use axum::http::StatusCode;
use maud::html;
use parking_lot::Mutex;
use rarog_model::redaction::{self, SECRET_PARAMS, without_passwords};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Makes the comparison and the replacement one step for concurrent requests.
static SAVING: Mutex<()> = Mutex::new(());

/// Fills the form with the file's current text, or with the draft if the file is not edited in place.
pub fn open(visit: &Visit, draft: &ProgramDraft, form: &mut EditorForm) -> Result<(), PageError> {
    form.source = match &draft.file {
        Ok(path) => fs::read_to_string(path).map_err(|error| failed("read", draft, &error))?,
        Err(_) => draft.source.clone(),
    };
    if visit.ui.settings.keys.is_open() && has_credentials(&form.source) {
        form.source = redaction::program(&form.source);
    } else {
        form.file_checksum = Some(crc32fast::hash(form.source.as_bytes()));
    }
    form.source = form.source.replace("\r\n", "\n");
    Ok(())
}

/// Returns whether a program may contain a password or token. The path of a URL alone does not prevent editing it.
fn has_credentials(source: &str) -> bool {
    let names_secret = SECRET_PARAMS.iter().any(|name| source.contains(name));
    without_passwords(source) != source || (names_secret && redaction::program(source).lines().ne(source.lines()))
}

pub fn save(visit: &Visit, form: &mut EditorForm) -> RegionContent {
    let draft = visit.ui.settings.draft.as_ref().filter(|_| form.file_checksum.is_some());
    let Some(draft @ ProgramDraft { name, file: Ok(path), .. }) = draft else {
        return Err(PageError::new(StatusCode::BAD_REQUEST, "this program has no file to save to: download it"));
    };
    let _saving = SAVING.lock();
    let stored = fs::read_to_string(path).map_err(|error| failed("read", draft, &error))?;
    if form.file_checksum != Some(crc32fast::hash(stored.as_bytes())) {
        let message =
            format!("nothing was saved, because {name} has changed: download your version, or open the editor again");
        return Err(PageError::new(StatusCode::CONFLICT, message));
    }
    let text = if stored.contains("\r\n") { form.source.replace('\n', "\r\n") } else { form.source.clone() };
    replace(path, &text).map_err(|error| failed("save", draft, &error))?;
    form.file_checksum = Some(crc32fast::hash(text.as_bytes()));
    Ok(html! { div.banner.good { p { "Saved " code { (name) } "." } } })
}

fn failed(verb: &str, draft: &ProgramDraft, error: &io::Error) -> PageError {
    PageError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot {verb} {}: {error}", draft.name))
}

/// Replaces a file atomically, keeping its permissions.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let permissions = fs::metadata(path)?.permissions();
    if permissions.readonly() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let unfinished = path.with_extension(format!("{}.new", std::process::id()));
    let mut file = File::create_new(&unfinished)?;
    let written = file.set_permissions(permissions).and_then(|()| file.write_all(text.as_bytes()));
    written.and_then(|()| file.sync_all()).and_then(|()| fs::rename(&unfinished, path)).inspect_err(|_| {
        // The first error is the one to report.
        _ = fs::remove_file(&unfinished);
    })
}
