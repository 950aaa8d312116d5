//! The `generator` connector kind.

use super::{Generator, GeneratorConfig};
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, OpenConnectorSource, PlannedSource, Route, SourceHooks, SourceSetup, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::{ConfigError, OpenError};
use crate::settings::ConnectorSettings;
use crate::text::{ByteBlock, NextBlock, TextSource, TextUnit};
use rarog_connector_kinds::generator::GENERATOR;

/// The `generator` kind: deterministic sensor readings.
pub struct GeneratorKind;

impl ConnectorKind for GeneratorKind {
    fn declaration(&self) -> &'static KindDeclaration {
        &GENERATOR
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        let source = |(number, settings): (usize, &ConnectorSettings)| {
            let route = Route { filter: String::new(), position_name: None, subscriptions: vec![number] };
            let setup = Box::new(GeneratedReadings(config(settings)?));
            Ok(PlannedSource { connector: settings.connector.clone(), setup, routes: vec![route] })
        };
        subscriptions.iter().enumerate().map(source).collect()
    }
}

fn config(settings: &ConnectorSettings) -> Result<GeneratorConfig, ConfigError> {
    let number = |name: &str| settings.integer(name).map(|number| number.map(i64::unsigned_abs));
    let default = GeneratorConfig::default();
    Ok(GeneratorConfig {
        rate: settings.number("rate")?.unwrap_or(default.rate),
        count: number("count")?,
        keys: number("keys")?.unwrap_or(default.keys),
        seed: number("seed")?.unwrap_or(default.seed),
        interval: settings.duration("interval")?,
    })
}

#[derive(Debug)]
struct GeneratedReadings(GeneratorConfig);

impl SourceSetup for GeneratedReadings {
    fn describe(&self) -> String {
        "generator".into()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn open(self: Box<Self>, position: u64, hooks: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        let mut generator = Generator::starting_at(self.0, position);
        let read = move || {
            let readings = generator.next_chunk();
            let block = readings.map(|readings| ByteBlock { offset: readings.first, bytes: readings.bytes });
            Ok(block.map_or(NextBlock::End, NextBlock::Block))
        };
        let text = TextSource::start(TextUnit::Lines, hooks, read);
        Ok(OpenConnectorSource::Text(text.map_err(OpenError::Spawn)?))
    }
}
