//! The `file` and `stdin` connector kinds.

use super::FileSink;
use super::header::{FileHeader, confirmed, header_mismatch};
use super::journal::Journal;
use super::polled::TableFile;
use super::routed::RoutedFiles;
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{
    ConnectorKind, Destination, FileRecovery, OpenConnectorSource, OutcomeHook, PlannedSink, PlannedSource, Route,
    Sink, SinkHooks, SinkSetup, SourceHooks, SourceSetup, SourceUnits, Warnings,
};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, ConnectorUrlError, OpenError};
use crate::file_input::{FileSet, open_text};
use crate::message::{Outcome, Output};
use crate::period::Period;
use crate::poll::PollSetup;
use crate::settings::{ConnectorSettings, NamedSettings, SettingValue, WHOLE_MESSAGES, name_in_braces};
use crate::text::LineFormat;
use parking_lot::Mutex;
use rarog_connector_kinds::file::{FILE, STDIN};
use std::io;
use std::path::{Path, PathBuf};

const STANDARD_INPUT: &str = "/dev/stdin";

/// The `file` kind: reads from the start or a checkpointed offset, or appends.
pub struct FileKind;

/// The `stdin` kind.
pub struct StdinKind;

impl ConnectorKind for FileKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &FILE
    }

    fn parameters_of_url(&self, _scheme: &str, rest: &str) -> Result<NamedSettings, ConnectorUrlError> {
        match rest {
            "" => Err(ConnectorUrlError::MissingPath),
            path => Ok(vec![("path".into(), SettingValue::Text(path.into()))]),
        }
    }

    fn address_parameters(&self) -> &'static [&'static str] {
        &["path", "paths"]
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        sources(subscriptions, path)
    }

    fn polled(&self, settings: &ConnectorSettings) -> Option<Result<Box<dyn PollSetup>, ConfigError>> {
        table_file(settings).transpose()
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        let mut sinks: Vec<(PathBuf, PlannedSink)> = Vec::new();
        let mut routed = RoutedFiles::default();
        let mut of_routed = Vec::new();
        for (number, settings) in uses.iter().enumerate() {
            let destination = (number, lines_destination(settings)?);
            if let Some(template) = paths(settings)? {
                routed.add(&template);
                of_routed.push((number, Destination::new(template.into())));
                continue;
            }
            let path = path(settings)?;
            if let Some(name) = name_in_braces(&path.to_string_lossy()) {
                let text = format!(
                    "{{{name}}} is not substituted: all outputs go to the file {}; use paths: for a file per value",
                    path.display()
                );
                warnings.add(settings.warning(text));
            }
            match sinks.iter_mut().find(|(other, _)| *other == path) {
                Some((_, sink)) => sink.destinations.push(destination),
                None => {
                    let setup = Box::new(AppendedFile(path.clone(), None));
                    let connector = settings.connector.clone();
                    sinks.push((path, PlannedSink { connector, setup, destinations: vec![destination] }));
                }
            }
        }
        let connector = of_routed.first().map(|(number, _)| uses[*number].connector.clone());
        let routed =
            connector.map(|connector| PlannedSink { connector, setup: Box::new(routed), destinations: of_routed });
        Ok(sinks.into_iter().map(|(_, sink)| sink).chain(routed).collect())
    }
}

impl ConnectorKind for StdinKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &STDIN
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        sources(subscriptions, |_| Ok("-".into()))
    }
}

pub(crate) fn path(settings: &ConnectorSettings) -> Result<PathBuf, ConfigError> {
    settings.text("path")?.map(PathBuf::from).ok_or_else(|| settings.invalid("the path is missing; paths: is for .to"))
}

/// Returns the `paths:` of a `.to`, unless a `path:` overrides it.
fn paths(settings: &ConnectorSettings) -> Result<Option<String>, ConfigError> {
    let given = match (settings.text_of_use("path")?, settings.text_of_use("paths")?) {
        (None, None) => (settings.text("path")?, settings.text("paths")?),
        of_use => of_use,
    };
    match given {
        (Some(_), Some(_)) => Err(settings.invalid("path and paths exclude each other; remove one")),
        (_, paths) => Ok(paths),
    }
}

/// `None` for standard input, which can be read only once.
fn table_file(settings: &ConnectorSettings) -> Result<Option<Box<dyn PollSetup>>, ConfigError> {
    let path = path(settings)?;
    if matches!(path.to_str(), Some("-" | STANDARD_INPUT)) {
        return Ok(None);
    }
    if starts_at_end(settings, true)? {
        return Err(settings.invalid("a table reads its whole file; remove start:"));
    }
    let format = line_format(settings)?.or_else(|| LineFormat::of_path(&path));
    Ok(Some(Box::new(TableFile { path, format })))
}

fn sources(
    subscriptions: &[ConnectorSettings],
    path: impl Fn(&ConnectorSettings) -> Result<PathBuf, ConfigError>,
) -> Result<Vec<PlannedSource>, ConfigError> {
    let mut sources: Vec<(PathBuf, [bool; 2], PlannedSource)> = Vec::new();
    for (number, settings) in subscriptions.iter().enumerate() {
        let path = path(settings)?;
        let follows = settings.flag("follow")?;
        let starts_at_end = starts_at_end(settings, follows)?;
        let format = if settings.flag(WHOLE_MESSAGES)? { None } else { line_format(settings)? };
        if let Some((_, other_settings, same)) = sources.iter_mut().find(|(other, ..)| *other == path) {
            if *other_settings != [follows, starts_at_end] {
                return Err(settings.invalid("the streams that read one file must agree on follow: and start:"));
            }
            same.routes[0].subscriptions.push(number);
            continue;
        }
        let name = path.display().to_string();
        let route = Route { filter: name.clone(), position_name: Some(name), subscriptions: vec![number] };
        let setup = Box::new(ReadFile(FileSet::new(path.clone(), format, follows, starts_at_end)));
        let source = PlannedSource { connector: settings.connector.clone(), setup, routes: vec![route] };
        sources.push((path, [follows, starts_at_end], source));
    }
    Ok(sources.into_iter().map(|(.., source)| source).collect())
}

fn starts_at_end(settings: &ConnectorSettings, follows: bool) -> Result<bool, ConfigError> {
    match settings.text("start").unwrap_or_else(|_| Some(String::new())).as_deref() {
        None | Some("earliest") => Ok(false),
        Some("latest") if follows => Ok(true),
        Some("latest") => Err(settings.invalid("start: \"latest\" needs follow: true, or nothing would be read")),
        Some(_) => Err(settings.invalid("the start: of a file is \"earliest\" or \"latest\"")),
    }
}

/// Returns the configured line format.
pub(crate) fn line_format(settings: &ConnectorSettings) -> Result<Option<LineFormat>, ConfigError> {
    match settings.text("format")?.as_deref() {
        None => Ok(None),
        Some("evt") => Ok(Some(LineFormat::Evt)),
        Some("json" | "jsonl" | "ndjson") => Ok(Some(LineFormat::Jsonl)),
        Some("csv") => Ok(Some(LineFormat::Csv)),
        Some(other) => Err(settings.invalid(format_args!(
            "unknown format {other}; use jsonl, csv, evt or another format of docs/connectors/formats.md"
        ))),
    }
}

/// Returns the single destination of a line sink.
pub(crate) fn lines_destination(settings: &ConnectorSettings) -> Result<Destination, ConfigError> {
    if let (None, Some(name)) = (settings.text_of_use("format")?, settings.text("format")?)
        && !matches!(line_format(settings), Ok(Some(LineFormat::Jsonl)))
    {
        let reason = format_args!("records are written as JSON lines, not as {name}, unless their .to has a format:");
        return Err(settings.invalid(reason));
    }
    let topic = settings.text("topic")?.unwrap_or_else(|| format!("{}-output", settings.connector));
    Ok(Destination::new(topic.into()))
}

#[derive(Debug)]
struct ReadFile(FileSet);

impl SourceSetup for ReadFile {
    fn describe(&self) -> String {
        self.0.path.display().to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        vec![if self.is_repeatable() { self.0.resource() } else { Resource::File(Path::new(STANDARD_INPUT)) }]
    }

    fn is_repeatable(&self) -> bool {
        self.0.path.as_os_str() != "-"
    }

    fn is_continued(&self) -> bool {
        self.0.follows && self.is_repeatable()
    }

    fn files(&self) -> Option<&FileSet> {
        Some(&self.0)
    }

    fn sort(&mut self) -> bool {
        self.0.sorts = !self.0.follows;
        self.0.sorts
    }

    fn read_period(&mut self, period: Period) -> bool {
        self.0.has_rotated = std::mem::take(&mut self.0.follows);
        self.0.starts_at_end = false;
        self.0.period = Some(period);
        self.is_repeatable() && self.sort()
    }

    fn units(&self) -> SourceUnits<'_> {
        if self.0.is_glob() && !self.0.sorts { SourceUnits::Files(&self.0) } else { SourceUnits::Fixed }
    }

    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        // A pipe is followed anyway.
        let is_pipe = !self.is_repeatable() || self.0.path.metadata().is_ok_and(|found| !found.is_file());
        let is_packed = || {
            self.is_repeatable()
                && self.0.check(&self.0.path).is_ok()
                && crate::file_input::Packing::of_file(&self.0.path).is_some()
        };
        if self.0.sorts || self.0.is_glob() || self.0.follows && !is_pipe || is_packed() {
            return Ok(OpenConnectorSource::Files(Box::new(self.0), hooks));
        }
        if self.is_repeatable() {
            self.0.check(&self.0.path)?;
        }
        open_text(self.0.path, self.0.format, position, hooks).map(OpenConnectorSource::Text)
    }
}

#[derive(Debug)]
struct AppendedFile(PathBuf, Option<FileRecovery>);

impl SinkSetup for AppendedFile {
    fn describe(&self) -> String {
        self.0.display().to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        vec![Resource::File(&self.0)]
    }

    fn file(&self) -> Option<&Path> {
        Some(&self.0)
    }

    fn recover(&mut self, recovery: &FileRecovery) {
        self.1 = Some(recovery.clone());
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        let failed = |error| OpenError::Write { path: self.0.clone(), error };
        let journal = self.1.as_ref().map_or(Ok(None), |recovery| Journal::until_checkpoint(&self.0, recovery));
        let journal = Mutex::new(journal.map_err(failed)?);
        let file = FileSink::open(&self.0).map_err(failed)?;
        let lines = AppendedLines { path: self.0, file, header: FileHeader::default() };
        Ok(Box::new(LineSink { journal, ..LineSink::new(lines, hooks) }))
    }
}

/// A destination for output lines.
pub(crate) trait LineWriter: Send {
    /// Buffers an output, or rejects it.
    fn write(&mut self, output: &Output) -> io::Result<Outcome>;

    /// Flushes all lines to the operating system.
    fn flush(&mut self) -> io::Result<()>;
}

struct AppendedLines {
    path: PathBuf,
    file: FileSink,
    header: FileHeader,
}

impl LineWriter for AppendedLines {
    fn write(&mut self, output: &Output) -> io::Result<Outcome> {
        let Some(before) = self.header.before(&self.path, output)? else { return Ok(header_mismatch(output)) };
        for part in &[before, &output.payload, output.terminator()] {
            self.file.write(part)?;
        }
        Ok(confirmed(output))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Writes each output as a line, and confirms it once it is flushed to the operating system.
pub(crate) struct LineSink<W> {
    writer: Mutex<W>,
    /// Records the file's length until the first checkpoint is stored.
    journal: Mutex<Option<Journal>>,
    outcomes: OutcomeHook,
}

impl<W: LineWriter> LineSink<W> {
    pub(crate) fn new(writer: W, hooks: SinkHooks) -> LineSink<W> {
        LineSink { writer: Mutex::new(writer), journal: Mutex::default(), outcomes: hooks.outcomes }
    }
}

impl<W: LineWriter> Sink for LineSink<W> {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let outcomes = outputs.iter().map(|output| writer.write(output)).collect::<io::Result<Vec<_>>>()?;
        writer.flush()?;
        drop(writer);
        (self.outcomes)(&outcomes);
        Ok(())
    }

    fn checkpoint_stored(&self, chunk: u64) {
        if let Some(mut journal) = self.journal.lock().take() {
            // If it remains, the next run removes it.
            _ = journal.stored(chunk).and_then(|()| journal.close());
        }
    }
}
