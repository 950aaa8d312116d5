//! The kinds `file` and `stdin`.

use super::polled::TableFile;
use super::{FileSink, PieceReader};
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{
    ConnectorKind, Destination, OpenConnectorSource, OutcomeHook, PlannedSink, PlannedSource, Route, Sink, SinkHooks,
    SinkSetup, SourceHooks, SourceSetup, Warnings,
};
use crate::declaration::{Guarantee, KindDeclaration, Parameter, SettingType};
use crate::error::{ConfigError, ConnectorUrlError, OpenError, ReadError};
use crate::message::{Outcome, Output, Ticket};
use crate::poll::PollSetup;
use crate::settings::{ConnectorSettings, NamedSettings, SettingValue, name_in_braces};
use crate::text::{LineFormat, TextSource, TextUnit};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};

/// `format` of kinds that have lines.
pub(crate) const FORMAT: Parameter = Parameter {
    name: "format",
    takes: SettingType::Text,
    default: "detected from the file's extension or content",
    description: "`.from`: `jsonl`, `csv` or `evt`. Outputs are always JSON lines.",
};

/// What holds for records that are written to a file or a stream.
pub(crate) const WRITTEN: &[Guarantee] = &[Guarantee {
    when: &[],
    text: "at least once: after a crash, the outputs of unacknowledged input are written again",
}];

/// Leads to whatever the process was given as standard input.
const STANDARD_INPUT: &str = "/dev/stdin";

/// The `file` kind: reads from the start or a checkpointed offset, or appends.
pub struct FileKind;

static FILE: KindDeclaration = KindDeclaration {
    name: "file",
    summary: "Reads a file of lines to its end, or appends to one.",
    parameters: &[
        Parameter {
            name: "path",
            takes: SettingType::Text,
            default: "",
            description: "Path of the file, relative to rarog's working directory.",
        },
        FORMAT,
    ],
    one_of: &["path"],
    pair: None,
    shown: None,
    topic: None,
    has_wildcards: false,
    source: &[],
    sink: WRITTEN,
};

/// The `stdin` kind.
pub struct StdinKind;

static STDIN: KindDeclaration = KindDeclaration {
    name: "stdin",
    summary: "Reads lines from standard input.",
    parameters: &[FORMAT],
    one_of: &[],
    pair: None,
    shown: None,
    topic: None,
    has_wildcards: false,
    source: &[],
    sink: WRITTEN,
};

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
        &["path"]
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
        for (number, settings) in uses.iter().enumerate() {
            let path = path(settings)?;
            if let Some(name) = name_in_braces(&path.to_string_lossy()) {
                let text = format!("{{{name}}} is not substituted: all outputs go to the file {}", path.display());
                warnings.add(settings.warning(text));
            }
            let destination = (number, lines_destination(settings)?);
            match sinks.iter_mut().find(|(other, _)| *other == path) {
                Some((_, sink)) => sink.destinations.push(destination),
                None => {
                    let setup = Box::new(AppendedFile(path.clone()));
                    let connector = settings.connector.clone();
                    sinks.push((path, PlannedSink { connector, setup, destinations: vec![destination] }));
                }
            }
        }
        Ok(sinks.into_iter().map(|(_, sink)| sink).collect())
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

fn path(settings: &ConnectorSettings) -> Result<PathBuf, ConfigError> {
    settings.text("path")?.map(PathBuf::from).ok_or_else(|| settings.invalid("the path is missing"))
}

/// `None` for standard input, which can be read only once.
fn table_file(settings: &ConnectorSettings) -> Result<Option<Box<dyn PollSetup>>, ConfigError> {
    let path = path(settings)?;
    if matches!(path.to_str(), Some("-" | STANDARD_INPUT)) {
        return Ok(None);
    }
    let format = line_format(settings)?.or_else(|| LineFormat::of_path(&path));
    Ok(Some(Box::new(TableFile { path, format })))
}

fn sources(
    subscriptions: &[ConnectorSettings],
    path: impl Fn(&ConnectorSettings) -> Result<PathBuf, ConfigError>,
) -> Result<Vec<PlannedSource>, ConfigError> {
    let mut sources: Vec<(PathBuf, PlannedSource)> = Vec::new();
    for (number, settings) in subscriptions.iter().enumerate() {
        let (path, format) = (path(settings)?, line_format(settings)?);
        if let Some((_, same)) = sources.iter_mut().find(|(other, _)| *other == path) {
            same.routes[0].subscriptions.push(number);
            continue;
        }
        let format = format.or_else(|| LineFormat::of_path(&path));
        let name = path.display().to_string();
        let route = Route { filter: name.clone(), position_name: Some(name), subscriptions: vec![number] };
        let setup = Box::new(ReadFile { path: path.clone(), format });
        let source = PlannedSource { connector: settings.connector.clone(), setup, routes: vec![route] };
        sources.push((path, source));
    }
    Ok(sources.into_iter().map(|(_, source)| source).collect())
}

/// The form of lines that is asked for.
pub(crate) fn line_format(settings: &ConnectorSettings) -> Result<Option<LineFormat>, ConfigError> {
    match settings.text("format")?.as_deref() {
        None => Ok(None),
        Some("evt") => Ok(Some(LineFormat::Evt)),
        Some("json" | "jsonl" | "ndjson") => Ok(Some(LineFormat::Jsonl)),
        Some("csv") => Ok(Some(LineFormat::Csv)),
        Some(other) => Err(settings.invalid(format_args!("unknown format {other}; use jsonl, csv or evt"))),
    }
}

/// Where records go that are written as lines: there is one place.
pub(crate) fn lines_destination(settings: &ConnectorSettings) -> Result<Destination, ConfigError> {
    if let Some(format @ (LineFormat::Evt | LineFormat::Csv)) = line_format(settings)? {
        let name = if format == LineFormat::Evt { "evt" } else { "csv" };
        return Err(settings.invalid(format_args!("records are written as JSON lines, not as {name}")));
    }
    let topic = settings.text("topic")?.unwrap_or_else(|| format!("{}-output", settings.connector));
    Ok(Destination::new(topic.into()))
}

#[derive(Debug)]
struct ReadFile {
    path: PathBuf,
    format: Option<LineFormat>,
}

impl SourceSetup for ReadFile {
    fn describe(&self) -> String {
        self.path.display().to_string()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        let path = if self.is_repeatable() { &self.path } else { Path::new(STANDARD_INPUT) };
        vec![Resource::File(path)]
    }

    fn is_repeatable(&self) -> bool {
        self.path.as_os_str() != "-"
    }

    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let ReadFile { path, format } = *self;
        let reader = PieceReader::open(&path, position);
        let mut reader = reader.map_err(|error| ReadError { path: path.clone(), error })?;
        let is_live = reader.is_pipe();
        let read = move || reader.next(None).map_err(|error| ReadError { path: path.clone(), error });
        let mut text = TextSource::start(TextUnit::Bytes(format), hooks, read).map_err(OpenError::Spawn)?;
        text.is_live = is_live;
        Ok(OpenConnectorSource::Text(text))
    }
}

#[derive(Debug)]
struct AppendedFile(PathBuf);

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

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        let file = FileSink::open(&self.0).map_err(|error| OpenError::Write { path: self.0.clone(), error })?;
        Ok(Box::new(LineSink::new(file, hooks)))
    }
}

/// Something that lines are written to.
pub(crate) trait LineWriter: Send {
    /// Adds a line.
    fn write_line(&mut self, line: &[u8]) -> io::Result<()>;

    /// Hands all lines to the operating system.
    fn flush(&mut self) -> io::Result<()>;
}

impl LineWriter for FileSink {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        FileSink::write_line(self, line)
    }

    fn flush(&mut self) -> io::Result<()> {
        FileSink::flush(self)
    }
}

/// Writes each output as a line; it is confirmed when the operating system has it.
pub(crate) struct LineSink<W> {
    writer: Mutex<W>,
    outcomes: OutcomeHook,
}

impl<W: LineWriter> LineSink<W> {
    pub(crate) fn new(writer: W, hooks: SinkHooks) -> LineSink<W> {
        LineSink { writer: Mutex::new(writer), outcomes: hooks.outcomes }
    }
}

impl<W: LineWriter> Sink for LineSink<W> {
    fn send(&self, outputs: &[Output]) -> io::Result<()> {
        let mut writer = self.writer.lock();
        outputs.iter().try_for_each(|output| writer.write_line(&output.payload))?;
        writer.flush()?;
        drop(writer);
        let confirmed = |output: &Output| Outcome::Confirmed { ticket: Ticket(0), tag: output.tag };
        (self.outcomes)(&outputs.iter().map(confirmed).collect::<Vec<_>>());
        Ok(())
    }
}
