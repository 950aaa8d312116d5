//! The compiler's entry point: parses a program with its imports, checks it, and returns a plan and all diagnostics.
//!
//! ```
//! use rarog_lang::compile::{CompileOptions, compile};
//!
//! let compiled = compile("let limit = 5\nlet limit = 6\n", &CompileOptions::default());
//! assert_eq!(compiled.diagnostics[0].code, "E0201");
//! assert!(compiled.plan.is_none());
//! ```

pub mod constants;
pub(crate) mod import;

use crate::check::problems::Problems;
use crate::check::{ConnectorOverride, KnownConnectors, check};
use crate::codec::CodecInfo;
use crate::connector_kind::KindDeclaration;
use crate::diagnostic::{Diagnostic, Severity};
use crate::embedded::EmbeddedFile;
use crate::plan::{Connector, Plan};
use crate::render::SourceText;
use crate::span::Span;
use constants::Constants;
use std::sync::Arc;

/// Callback that reads an import. It takes the name of the importing file and the path as written, and returns the
/// display name and text of the imported file, or an error message. Equal display names denote the same file.
pub type ReadImport<'o> = &'o dyn Fn(&str, &str) -> Result<(String, String), String>;

/// Callback that takes a program name and a path in that program, and returns the file as a `data:` URL.
pub type ReadEmbedded<'o> = &'o dyn Fn(EmbeddedFile, &str, &str) -> Result<String, String>;

/// The environment in which a program is compiled.
#[derive(Clone, Default)]
pub struct CompileOptions<'o> {
    /// The program's name in diagnostics, usually its path.
    pub name: String,
    /// Reads imports. With `None`, every import is an error (E0218).
    pub imports: Option<ReadImport<'o>>,
    /// Connectors registered on the target cluster, which the program can use without declaring them.
    pub cluster_connectors: &'o [Connector],
    /// Connectors that override the program's declarations of the same name.
    pub connector_overrides: &'o [ConnectorOverride],
    /// The available connector kinds. If empty, any kind and any parameters are accepted.
    pub connector_kinds: &'o [&'o KindDeclaration],
    /// The available payload formats, apart from the built-in ones.
    pub codecs: &'o [CodecInfo],
    /// Reads schemas and models. With `None`, they must be inline.
    pub files: Option<ReadEmbedded<'o>>,
    /// Replace the values of the program's constants. Those that it does not declare are ignored.
    pub constants: Option<&'o Constants>,
}

/// The result of a compilation.
#[derive(Debug)]
pub struct Compiled {
    /// The plan, if there is no error.
    pub plan: Option<Plan>,
    /// The plan of a valid program that uses a feature this build does not support yet (E0900). For display only.
    pub draft: Option<Plan>,
    /// The plan of a program with errors that 0.5.0 did not have. If it is deployed already, it keeps running.
    pub refused: Option<Plan>,
    /// All errors and warnings, in source order.
    pub diagnostics: Vec<Diagnostic>,
    /// The source files that the diagnostics' spans refer to, indexed by file number.
    pub sources: Vec<SourceText>,
    /// The names of its constants.
    pub constants: Vec<Arc<str>>,
}

impl Compiled {
    /// Takes the plan of a program that has been deployed or recorded.
    pub fn take_stored_plan(&mut self) -> Option<Plan> {
        self.plan.take().or(self.refused.take())
    }
}

/// Compiles a program.
pub fn compile(text: &str, options: &CompileOptions) -> Compiled {
    let mut loaded = import::load(text, options);
    let constants = constants::names(&loaded);
    if loaded.syntax_error().is_some() {
        let mut diagnostics = loaded.diagnostics;
        diagnostics.sort_by_key(|problem| problem.span);
        return Compiled { plan: None, draft: None, refused: None, diagnostics, sources: loaded.sources, constants };
    }
    if let Some(given) = options.constants
        && constants.iter().any(|name| given.contains_key(&**name))
    {
        match constants::rewrite(&loaded, given) {
            Ok(texts) => return compile_rewritten(&loaded.sources, &texts, options),
            Err(problem) => loaded.diagnostics.push(*problem),
        }
    }
    let sources = std::mem::take(&mut loaded.sources);
    let (mut plan, problems) = check_loaded(&loaded, &sources, options, Problems::default());
    let diagnostics = problems.finish();
    if let Some(plan) = &mut plan {
        plan.written = crate::written::operators(plan, &loaded.items(), &sources);
    }
    let errors =
        Vec::from_iter(diagnostics.iter().filter(|problem| problem.severity == Severity::Error).map(|of| of.code));
    let compiled = Compiled { plan: None, draft: None, refused: None, diagnostics, sources, constants };
    match errors[..] {
        [] => Compiled { plan, ..compiled },
        ["E0900", ..] => Compiled { draft: plan, ..compiled },
        _ => Compiled { refused: plan, ..compiled },
    }
}

/// Compiles a program with other texts for its files.
fn compile_rewritten(sources: &[SourceText], texts: &[String], options: &CompileOptions) -> Compiled {
    let read = |importing: &str, path: &str| {
        let (name, text) = options.imports.expect("it is called only if set")(importing, path)?;
        let rewritten = sources.iter().position(|source| source.name == name);
        Ok((name, rewritten.map_or(text, |file| texts[file].clone())))
    };
    let imports = if options.imports.is_some() { Some(&read as ReadImport) } else { None };
    compile(&texts[0], &CompileOptions { imports, constants: None, ..options.clone() })
}

pub(crate) fn check_loaded(
    loaded: &import::Loaded,
    sources: &[SourceText],
    options: &CompileOptions,
    mut problems: Problems,
) -> (Option<Plan>, Problems) {
    let line = |span: Span| {
        let Some(source) = sources.get(usize::from(span.file)) else { return String::new() };
        let line = source.position(span.start).line;
        if span.file == 0 { format!("line {line}") } else { format!("line {line} of {}", source.name) }
    };
    for problem in &loaded.diagnostics {
        problems.report(problem.clone());
    }
    let known = KnownConnectors {
        overrides: options.connector_overrides,
        registered: options.cluster_connectors,
        kinds: options.connector_kinds,
        codecs: options.codecs,
    };
    check(loaded.items(), sources, &line, known, problems)
}
