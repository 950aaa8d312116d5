//! The `stdout` connector kind and its alias `console`.

use super::{Console, ConsoleSink};
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, PlannedSink, Sink, SinkHooks, SinkSetup, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, OpenError};
use crate::file::{LineSink, LineWriter, lines_destination};
use crate::message::{Outcome, Output, Ticket};
use crate::settings::ConnectorSettings;
use rarog_connector_kinds::console::{CONSOLE, STDOUT};
use std::io;

/// The `console` kind, Varpulis's name for `stdout`.
pub struct ConsoleKind;

/// The `stdout` kind.
pub struct StdoutKind;

impl ConnectorKind for ConsoleKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &CONSOLE
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        standard_output(uses)
    }
}

impl ConnectorKind for StdoutKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &STDOUT
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        standard_output(uses)
    }
}

fn standard_output(uses: &[ConnectorSettings]) -> Result<Vec<PlannedSink>, ConfigError> {
    let Some(first) = uses.first() else { return Ok(Vec::new()) };
    let destinations = uses.iter().enumerate().map(|(number, settings)| Ok((number, lines_destination(settings)?)));
    let destinations = destinations.collect::<Result<_, ConfigError>>()?;
    Ok(vec![PlannedSink { connector: first.connector.clone(), setup: Box::new(StandardStream), destinations }])
}

#[derive(Debug)]
struct StandardStream;

impl SinkSetup for StandardStream {
    fn describe(&self) -> String {
        "standard output".into()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn open(self: Box<Self>, hooks: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        Ok(Box::new(LineSink::new(ConsoleSink::new(Console::Stdout), hooks)))
    }
}

impl LineWriter for ConsoleSink {
    fn write(&mut self, output: &Output) -> io::Result<Outcome> {
        self.write_terminated(&output.payload, output.terminator())?;
        Ok(Outcome::Confirmed { ticket: Ticket(0), tag: output.tag })
    }

    fn flush(&mut self) -> io::Result<()> {
        ConsoleSink::flush(self)
    }
}
