//! Kinds that programs may declare and that this build cannot open yet: such programs are checked, and run on files.

use crate::client_identity::ClientIdentity;
use crate::connector::{ConnectorKind, PlannedSink, PlannedSource, Warnings};
use crate::declaration::{KindDeclaration, Parameter, SettingType};
use crate::error::ConfigError;
use crate::settings::ConnectorSettings;

/// A kind that programs may declare but that this build cannot open.
pub struct UnopenedKind(pub &'static KindDeclaration);

const fn parameter(
    name: &'static str,
    takes: SettingType,
    default: &'static str,
    description: &'static str,
) -> Parameter {
    Parameter { name, takes, default, description }
}

/// Any integer that is not negative.
const COUNT: SettingType = SettingType::Integer { least: 0, most: i64::MAX };

pub static KAFKA: KindDeclaration = KindDeclaration {
    name: "kafka",
    summary: "Kafka topics. The connector can be declared, but not opened yet.",
    parameters: &[
        parameter("brokers", SettingType::Texts, "", "Addresses of brokers, as `host:port`."),
        parameter("url", SettingType::Text, "", "Address of a single broker."),
        parameter("topic", SettingType::Text, "", "The topic to read or to write."),
        parameter("group_id", SettingType::Text, "", "The consumer group."),
        parameter("batch_size", COUNT, "", "Batch size in bytes."),
        parameter("linger_ms", COUNT, "", "How long to wait for a batch to fill, in ms."),
        parameter("compression_type", SettingType::Text, "", "Compression of outputs."),
        parameter("message_timeout_ms", COUNT, "", "Delivery timeout of an output, in ms."),
        parameter("exactly_once", SettingType::Flag, "", "Writes in transactions."),
        parameter("transactional_id", SettingType::Text, "", "Transactional id of the producer."),
        parameter("security_protocol", SettingType::Text, "", "Security protocol."),
        parameter("sasl_mechanism", SettingType::Text, "", "Authentication mechanism."),
        parameter("sasl_username", SettingType::Text, "", "The user."),
        parameter("sasl_password", SettingType::Text, "", "Password of the user."),
    ],
    one_of: &["brokers", "url"],
    pair: None,
    shown: Some("topic"),
    topic: Some("topic"),
    has_wildcards: false,
    source: &[],
    sink: &[],
};

pub static NATS: KindDeclaration = KindDeclaration {
    name: "nats",
    summary: "NATS subjects. The connector can be declared, but not opened yet.",
    parameters: &[
        parameter("servers", SettingType::Texts, "", "Addresses of servers, as `nats://host:port`."),
        parameter("url", SettingType::Text, "", "Address of a single server."),
        parameter("topic", SettingType::Text, "", "The subject to read or to write."),
        parameter("queue_group", SettingType::Text, "", "Queue group, whose subscribers share the messages."),
    ],
    one_of: &["servers", "url"],
    pair: None,
    shown: Some("topic"),
    topic: Some("topic"),
    has_wildcards: false,
    source: &[],
    sink: &[],
};

impl UnopenedKind {
    fn refuse<T>(&self, uses: &[ConnectorSettings]) -> Result<Vec<T>, ConfigError> {
        let name = self.0.name;
        let refused = |settings: &ConnectorSettings| {
            settings.unsupported(format_args!(
                "connectors of kind {name} cannot be opened yet; --input FILE runs the program on a file"
            ))
        };
        uses.first().map_or(Ok(Vec::new()), |settings| Err(refused(settings)))
    }
}

impl ConnectorKind for UnopenedKind {
    fn declaration(&self) -> &'static KindDeclaration {
        self.0
    }

    fn url_schemes(&self) -> &'static [&'static str] {
        &[]
    }

    fn can_be_opened(&self) -> bool {
        false
    }

    fn sources(
        &self,
        subscriptions: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSource>, ConfigError> {
        self.refuse(subscriptions)
    }

    fn sinks(
        &self,
        uses: &[ConnectorSettings],
        _client: &ClientIdentity,
        _warnings: &mut Warnings,
    ) -> Result<Vec<PlannedSink>, ConfigError> {
        self.refuse(uses)
    }
}
