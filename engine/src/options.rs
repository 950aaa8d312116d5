//! The environment in which a program is compiled.

use crate::imports::{Imports, embedded};
use rarog_dataflow::codec;
use rarog_lang::check::ConnectorOverride;
use rarog_lang::compile::constants::Constants;
use rarog_lang::compile::{CompileOptions, Compiled, compile};
use rarog_lang::connector_kind::KINDS;
use rarog_lang::embedded::EmbeddedFile;
use rarog_lang::model;
use rarog_lang::plan::Connector;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The options of [`Program::compile`](crate::Program::compile). By default, a program cannot read any file.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Options {
    name: Option<String>,
    directory: Option<PathBuf>,
    files: BTreeMap<String, Vec<u8>>,
    pub(crate) connectors: Vec<Connector>,
    pub(crate) constants: Constants,
}

impl Options {
    /// Returns the default options.
    pub fn new() -> Options {
        Options::default()
    }

    /// Sets the program's file name, which diagnostics show. The default is `program.vpl`.
    pub fn name(self, name: impl Into<String>) -> Options {
        Options { name: Some(name.into()), ..self }
    }

    /// Lets the program read imports, models and schemas from disk, as if it were a file in this directory. Paths may
    /// lead out of the directory.
    pub fn directory(self, directory: impl Into<PathBuf>) -> Options {
        Options { directory: Some(directory.into()), ..self }
    }

    /// Supplies an import or a model from memory, under the path that the program uses. It hides a file on disk.
    pub fn file(mut self, path: impl Into<String>, contents: impl AsRef<[u8]>) -> Options {
        self.files.insert(path.into(), contents.as_ref().into());
        self
    }

    /// Adds a connector that the program uses without declaring it, as on a cluster. `kind` is `mqtt`, `kafka`, …
    pub fn connector(mut self, name: &str, kind: &str) -> Options {
        self.connectors.retain(|connector| *connector.name != *name);
        self.connectors.push(Connector { name: name.into(), kind: kind.into(), params: Vec::new() });
        self
    }

    /// Gives a constant of the program another value of its type. A duration or a timestamp is a string, such as `"5m"`.
    ///
    /// ```
    /// use rarog_engine::{Options, Program};
    ///
    /// let text = "const LIMIT = 50\nstream Hot = Reading .where(celsius > LIMIT) .emit(celsius)";
    /// let program = Program::compile(text, &Options::new().constant("LIMIT", 30))?;
    /// let output = program.session().start()?.push_json("Reading", r#"{"celsius": 40}"#)?;
    /// assert_eq!(output.result_count(), 1);
    /// assert!(Program::compile(text, &Options::new().constant("LIMT", 30)).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn constant(mut self, name: impl Into<String>, value: impl Into<serde_json::Value>) -> Options {
        self.constants.insert(name.into(), value.into());
        self
    }

    pub(crate) fn compile(&self, text: &str, registered: &[Connector], overrides: &[ConnectorOverride]) -> Compiled {
        let name = self.name.as_deref().unwrap_or("program.vpl");
        let name = self.directory.clone().unwrap_or_default().join(name).display().to_string();
        let imports = self.directory.as_ref().map(|_| Imports::of(&name));
        let disk = || imports.as_ref().ok_or("supply it with Options::file, or set Options::directory");
        let read_import = |importing: &str, path: &str| match self.files.get(path) {
            Some(bytes) => Ok((path.into(), String::from_utf8(bytes.clone()).map_err(|_| "it is not UTF-8")?)),
            None => disk()?.read(if self.files.contains_key(importing) { &name } else { importing }, path),
        };
        let read_embedded = |kind, program: &str, path: &str| match (kind, self.files.get(path)) {
            (EmbeddedFile::Model, Some(bytes)) => model::inline(&bytes[..], false).map_err(|error| error.to_string()),
            (EmbeddedFile::Schema, Some(_)) => Err("a schema must be on disk; set Options::directory instead".into()),
            (_, None) => {
                disk()?;
                embedded(kind, if self.files.contains_key(program) { &name } else { program }, path)
            }
        };
        let options = CompileOptions {
            name: name.clone(),
            imports: Some(&read_import),
            cluster_connectors: registered,
            connector_overrides: overrides,
            connector_kinds: KINDS,
            codecs: codec::infos(),
            files: Some(&read_embedded),
            constants: Some(&self.constants),
        };
        compile(text, &options)
    }
}
