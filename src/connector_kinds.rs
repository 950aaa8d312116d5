//! Describes this build's connector kinds to the checker and to coordinators.

use crate::cluster::engine::replica::replica_of_record;
use rarog_connectors::KINDS;
use rarog_connectors::declaration::{self, Guarantee, Parameter, SettingType as Declared};
use rarog_control::compile::ConnectorRules;
use rarog_lang::connector_kind::{ConditionalText, ConnectorKindInfo, KindParameter, ParameterType};
use rarog_lang::topic::TopicSyntax;
use rarog_runtime::wiring::ends;
use std::sync::LazyLock;

static KINDS_OF_BUILD: LazyLock<Vec<ConnectorKindInfo>> = LazyLock::new(|| {
    let kinds = KINDS.iter().map(|kind| kind.declaration());
    let kind = |kind: &'static declaration::KindDeclaration| ConnectorKindInfo {
        name: kind.name,
        parameters: kind.parameters.iter().map(parameter).collect(),
        one_of: kind.one_of,
        pair: kind.pair,
        shown: kind.shown,
        topic: kind.topic,
        topic_syntax: topic_syntax(kind.topic_syntax),
        source: kind.source.iter().map(text).collect(),
        sink: kind.sink.iter().map(text).collect(),
    };
    kinds.map(kind).collect()
});

/// Returns the connector rules for coordinators and workers.
pub fn rules() -> ConnectorRules {
    ConnectorRules {
        kinds: all(),
        codecs: rarog_dataflow::codec::infos(),
        of_plan: ends::problems_on_workers,
        of_connector: |connector| ends::check_connector(connector).map_err(|error| error.to_string()),
        replica: replica_of_record,
    }
}

pub fn all() -> &'static [ConnectorKindInfo] {
    &KINDS_OF_BUILD
}

pub fn topic_syntax(declared: declaration::TopicSyntax) -> TopicSyntax {
    match declared {
        declaration::TopicSyntax::Path => TopicSyntax::Path,
        declaration::TopicSyntax::Mqtt => TopicSyntax::Mqtt,
        declaration::TopicSyntax::Nats => TopicSyntax::Nats,
        declaration::TopicSyntax::Kafka => TopicSyntax::Kafka,
    }
}

fn parameter(parameter: &Parameter) -> KindParameter {
    let takes = match parameter.takes {
        Declared::Text => ParameterType::Text,
        Declared::Texts => ParameterType::Texts,
        Declared::Integer { min: least, max: most } => ParameterType::Integer(least, most),
        Declared::Number => ParameterType::Number,
        Declared::Flag => ParameterType::Flag,
        Declared::Duration => ParameterType::Duration,
        Declared::OneOf(texts) => ParameterType::OneOf(texts),
        Declared::Any => ParameterType::Any,
    };
    KindParameter { name: parameter.name, takes, default: parameter.default }
}

fn text(guarantee: &Guarantee) -> ConditionalText {
    ConditionalText { when: guarantee.when, text: guarantee.text }
}
