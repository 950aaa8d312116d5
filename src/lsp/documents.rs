//! The open documents and their diagnostics.

use super::protocol::{DocumentChange, LspRange, TextDocument};
use crate::client;
use crate::program::{self, Imports};
use rarog_dataflow::codec;
use rarog_lang::analysis::{Analysis, analyze};
use rarog_lang::compile::CompileOptions;
use rarog_lang::diagnostic::{Diagnostic, Severity};
use rarog_lang::plan::Connector;
use rarog_runtime::wiring::ends;
use rarog_server::connector_kinds;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use url::Url;

pub struct OpenDocument {
    pub text: String,
    version: Option<i64>,
    /// Canonical, if the file exists.
    path: PathBuf,
    /// The connectors from the `group.toml` in the same directory.
    connectors: Vec<Connector>,
}

#[derive(Default)]
pub struct Documents {
    by_uri: BTreeMap<String, OpenDocument>,
    changed: BTreeSet<String>,
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}

fn group_connectors(path: &Path) -> Vec<Connector> {
    let folder = path.parent().filter(|folder| folder.join("group.toml").is_file());
    let programs = folder.and_then(|folder| client::programs_in(folder, &Default::default()).ok());
    programs.into_iter().flatten().next().map(|(_, environment)| environment.registered).unwrap_or_default()
}

impl Documents {
    pub fn open(&mut self, TextDocument { uri, version, text }: TextDocument) {
        let file = Url::parse(&uri).ok().filter(|url| url.scheme() == "file").and_then(|url| url.to_file_path().ok());
        let path = file.map_or_else(|| uri.clone().into(), |path| canonical(&path));
        self.by_uri.insert(uri.clone(), OpenDocument { text, version, connectors: group_connectors(&path), path });
        self.changed.insert(uri);
    }

    pub fn change(&mut self, DocumentChange { text_document, mut content_changes }: DocumentChange) {
        if let (Some(document), Some(change)) = (self.by_uri.get_mut(&text_document.uri), content_changes.pop()) {
            (document.text, document.version) = (change.text, text_document.version);
            self.changed.insert(text_document.uri);
        }
    }

    /// Rechecks all documents after a save, since any of them may import the saved file.
    pub fn reload(&mut self) {
        for document in self.by_uri.values_mut() {
            document.connectors = group_connectors(&document.path);
        }
        self.changed.extend(self.by_uri.keys().cloned());
    }

    pub fn close(&mut self, uri: String) {
        self.by_uri.remove(&uri);
        self.changed.insert(uri);
    }

    pub fn get(&self, uri: &str) -> Result<&OpenDocument, String> {
        self.by_uri.get(uri).ok_or_else(|| format!("{uri} is not open"))
    }

    fn find(&self, name: &str) -> Option<(&String, &OpenDocument)> {
        let path = canonical(Path::new(name));
        self.by_uri.iter().find(|(_, document)| document.path == path)
    }

    /// Returns the URI of a source of an analysis.
    pub fn uri_of(&self, name: &str) -> String {
        let of_file = || Url::from_file_path(canonical(Path::new(name))).map_or_else(|()| name.into(), String::from);
        self.find(name).map_or_else(of_file, |(uri, _)| uri.clone())
    }

    /// Imports are read from the editor if it has them open.
    pub fn with_options<T>(&self, document: &OpenDocument, work: impl FnOnce(&CompileOptions) -> T) -> T {
        let name = document.path.display().to_string();
        let imports = Imports::of(&name);
        let read = |importing: &str, path: &str| {
            let (name, saved) = imports.read(importing, path)?;
            let text = self.find(&name).map_or(saved, |(_, open)| open.text.clone());
            Ok((name, text))
        };
        work(&CompileOptions {
            name,
            imports: Some(&read),
            cluster_connectors: &document.connectors,
            connector_overrides: &[],
            connector_kinds: connector_kinds::all(),
            codecs: codec::infos(),
            files: Some(&program::embedded),
            constants: None,
        })
    }

    /// Returns the parameters of `publishDiagnostics` for each document that has changed since the last call.
    pub fn check_changed(&mut self) -> Vec<Value> {
        let publish = |uri: String| {
            let Some(document) = self.by_uri.get(&uri) else { return json!({"uri": uri, "diagnostics": []}) };
            let analysis = self.with_options(document, |options| analyze(&document.text, options));
            let of_ends: Vec<Diagnostic> = analysis.plan.iter().flat_map(ends::problems).collect();
            let diagnostics: Value =
                analysis.diagnostics.iter().chain(&of_ends).map(|of| diagnostic(&analysis, of)).collect();
            json!({"uri": uri, "version": document.version, "diagnostics": diagnostics})
        };
        let published = self.changed.iter().cloned().map(publish).collect();
        self.changed.clear();
        published
    }
}

/// A diagnostic in an imported file is shown at the start of the document.
pub fn diagnostic(analysis: &Analysis, Diagnostic { code, severity, span, message, help }: &Diagnostic) -> Value {
    let imported = analysis.sources.get(usize::from(span.file)).filter(|_| span.file > 0);
    let place =
        imported.map(|source| format!("{}:{}: ", source.name, source.position(span.start).line)).unwrap_or_default();
    let help = help.as_ref().map(|help| format!("\nhelp: {help}")).unwrap_or_default();
    json!({
        "range": if imported.is_some() { LspRange::default() } else { LspRange::of(&analysis.sources, *span) },
        "severity": if *severity == Severity::Error { 1 } else { 2 },
        "code": code,
        "source": "rarog",
        "message": format!("{place}{message}{help}"),
    })
}
