//! A subset of the real connector kinds, for tests.

use crate::connector_kind::{KindDeclaration, Parameter, SettingType};
use crate::topic::TopicSyntax;

/// A few kinds, with parameters of every type.
pub fn kinds() -> Vec<&'static KindDeclaration> {
    use SettingType::{Any, Duration, Flag, Integer, Number, OneOf, Text, Texts};
    const FORMAT: (&str, SettingType) = ("format", Text);
    const POSITIVE: SettingType = Integer { min: 1, max: i64::MAX };
    let kind = |name, parameters: &[(&'static str, SettingType)], one_of, pair| {
        &*Box::leak(Box::new(KindDeclaration {
            name,
            parameters: parameters
                .iter()
                .map(|&(name, takes)| Parameter { name, takes, default: "", description: "" })
                .collect::<Vec<_>>()
                .leak(),
            one_of,
            pair,
            shown: None,
            topic: [("mqtt", "topic"), ("http", "path")]
                .iter()
                .find(|(kind, _)| *kind == name)
                .map(|(_, topic)| *topic),
            topic_syntax: if name == "mqtt" { TopicSyntax::Mqtt } else { TopicSyntax::Path },
            summary: "",
            source: &[],
            sink: &[],
        }))
    };
    let mqtt = [
        ("host", Text),
        ("username", Text),
        ("password", Text),
        ("client_id", Text),
        ("topic", Text),
        ("url", Text),
        ("brokers", Texts),
        ("servers", Texts),
        ("client_id_mode", Any),
        ("port", POSITIVE),
        ("qos", Integer { min: 0, max: 2 }),
        ("delivery", OneOf(&["at_least_once", "exactly_once"])),
        ("session_expiry", Duration),
        ("protocol", OneOf(&["5", "3.1.1", "5.0"])),
        ("tls", Flag),
        ("ca_file", Text),
        ("cert_file", Text),
        ("key_file", Text),
        ("keep_alive", Duration),
    ];
    let http = [
        ("url", Text),
        ("base_url", Text),
        ("method", Text),
        ("headers", Any),
        ("token", Text),
        ("timeout", Duration),
        ("host", Text),
        ("port", POSITIVE),
        ("path", Text),
    ];
    let generator = [
        ("rate", Number),
        ("count", POSITIVE),
        ("keys", POSITIVE),
        ("seed", Integer { min: i64::MIN, max: i64::MAX }),
        ("interval", Duration),
    ];
    let kafka = [
        ("brokers", Texts),
        ("topic", Text),
        ("group_id", Text),
        ("batch_size", POSITIVE),
        ("linger_ms", POSITIVE),
        ("compression_type", Text),
        ("message_timeout_ms", POSITIVE),
        ("exactly_once", Flag),
        ("transactional_id", Text),
    ];
    vec![
        kind("mqtt", &mqtt, &["host", "url", "brokers", "servers"], Some(["cert_file", "key_file"])),
        kind("file", &[("path", Text), ("follow", Flag), FORMAT], &["path"], None),
        kind("stdin", &[FORMAT], &[], None),
        kind("stdout", &[FORMAT], &[], None),
        kind("console", &[FORMAT], &[], None),
        kind("http", &http, &[], None),
        kind("generator", &generator, &[], None),
        kind("kafka", &kafka, &["brokers"], None),
        kind("nats", &[("servers", Texts), ("topic", Text), ("queue_group", Text)], &["servers"], None),
    ]
}
