//! Static connector metadata, used by the checker, `rarog explain`, connector validation in the REST API and the
//! generated documentation.

/// The static description of a kind of connector.
#[derive(Debug)]
pub struct KindDeclaration {
    /// The name used in programs.
    pub name: &'static str,
    /// A one-sentence description.
    pub summary: &'static str,
    /// The accepted parameters, in display order.
    pub parameters: &'static [Parameter],
    /// At least one of these parameters is required, unless the list is empty.
    pub one_of: &'static [&'static str],
    /// Two parameters that must be given together.
    pub pair: Option<[&'static str; 2]>,
    /// The parameter that `rarog explain` shows as the input of a `.from`.
    pub shown: Option<&'static str>,
    /// The parameter that selects the topics or the path of a `.from`. `None`: it reads everything.
    pub topic: Option<&'static str>,
    pub topic_syntax: TopicSyntax,
    /// The delivery guarantees of sources; may be empty.
    pub source: &'static [Guarantee],
    /// The delivery guarantees of sinks.
    pub sink: &'static [Guarantee],
}

/// How the topics of a `.from` are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicSyntax {
    /// A literal path, or none.
    Path,
    Mqtt,
    Nats,
    Kafka,
}

/// A connector parameter. `.from` and `.to` can override most parameters.
#[derive(Debug)]
pub struct Parameter {
    pub name: &'static str,
    pub takes: SettingType,
    /// The default, as displayed and as `rarog explain` parses it. Empty if there is none.
    pub default: &'static str,
    /// A one-sentence description.
    pub description: &'static str,
}

impl Parameter {
    /// Creates a string parameter.
    pub(crate) const fn text(name: &'static str, default: &'static str, description: &'static str) -> Parameter {
        Parameter { name, takes: SettingType::Text, default, description }
    }
}

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingType {
    Text,
    /// A string or a list of strings.
    Texts,
    /// An integer in an inclusive range.
    Integer {
        min: i64,
        max: i64,
    },
    /// A non-negative number.
    Number,
    Flag,
    /// A non-negative duration.
    Duration,
    /// One of these strings; the first is recommended.
    OneOf(&'static [&'static str]),
    /// Any constant.
    Any,
}

/// A delivery guarantee under a condition. The first guarantee whose condition holds applies.
#[derive(Debug)]
pub struct Guarantee {
    /// The required parameter values.
    pub when: &'static [(&'static str, &'static str)],
    pub text: &'static str,
}

impl KindDeclaration {
    /// Looks up a parameter by name.
    pub fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }
}
