//! The `generator` connector kind.

use super::{Generator, GeneratorConfig};
use crate::access::Resource;
use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, OpenConnectorSource, PlannedSource, Route, SourceHooks, SourceSetup, Warnings};
use crate::declaration::{KindDeclaration, Parameter, SettingType, TopicSyntax};
use crate::error::{ConfigError, OpenError};
use crate::file::{ByteBlock, LINE_SINK_GUARANTEES, NextBlock};
use crate::settings::ConnectorSettings;
use crate::text::{TextSource, TextUnit};

/// The `generator` kind: deterministic sensor readings.
pub struct GeneratorKind;

static GENERATOR: KindDeclaration = KindDeclaration {
    name: "generator",
    summary: "Generates sensor readings from a seed, for experiments and load tests.",
    parameters: &[
        Parameter {
            name: "rate",
            takes: SettingType::Number,
            default: "0: as fast as they are consumed",
            description: "Readings per second.",
        },
        Parameter {
            name: "count",
            takes: SettingType::Integer { min: 1, max: i64::MAX },
            default: "unlimited",
            description: "Total number of readings.",
        },
        Parameter {
            name: "keys",
            takes: SettingType::Integer { min: 1, max: i64::MAX },
            default: "100",
            description: "Number of sensors.",
        },
        Parameter {
            name: "seed",
            takes: SettingType::Integer { min: 0, max: i64::MAX },
            default: "0",
            description: "Random seed. The same seed produces the same readings.",
        },
        Parameter {
            name: "interval",
            takes: SettingType::Duration,
            default: "1ms",
            description: "Event time between two readings. If `rate` is not set, this also sets the pace.",
        },
    ],
    one_of: &[],
    pair: None,
    shown: None,
    topic: None,
    topic_syntax: TopicSyntax::Path,
    source: &[],
    sink: LINE_SINK_GUARANTEES,
};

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
