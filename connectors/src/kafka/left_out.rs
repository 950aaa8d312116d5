//! A stub for builds without the `kafka` feature. Programs that use Kafka can still be checked and run on files.

use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, PlannedSink, PlannedSource, Warnings};
use crate::declaration::KindDeclaration;
use crate::error::ConfigError;
use crate::settings::ConnectorSettings;
use rarog_connector_kinds::kafka::KAFKA;

pub struct LeftOutKafka;

fn refuse<T>(uses: &[ConnectorSettings]) -> Result<Vec<T>, ConfigError> {
    let reason = "this build has no Kafka client; build with the feature kafka, or run on a file with --input FILE";
    uses.first().map_or(Ok(Vec::new()), |settings| Err(settings.unsupported(reason)))
}

impl ConnectorKind for LeftOutKafka {
    fn declaration(&self) -> &'static KindDeclaration {
        &KAFKA
    }

    fn is_checked_leniently(&self) -> bool {
        true
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &[]
    }

    fn sources(
        &self,
        uses: &[ConnectorSettings],
        _: &ClientIdentity,
        _: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        refuse(uses)
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _: &ClientIdentity,
        _: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        refuse(uses)
    }
}
