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

/// The topic syntax of a connector kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopicSyntax {
    /// Levels separated by `/`, with `+` and `#`.
    #[default]
    Mqtt,
    /// Levels separated by `.`, with `*` and `>`.
    Nats,
    /// A name in which `*` is any text.
    Kafka,
    /// An [HTTP path](crate::http_path), or no topic.
    Path,
}

impl TopicSyntax {
    /// Returns whether topics have levels, the last of which gives the type of an untyped message.
    pub fn has_levels(self) -> bool {
        matches!(self, TopicSyntax::Mqtt | TopicSyntax::Nats)
    }

    /// Returns the separator, and the wildcards for one level and for all further ones.
    pub fn marks(self) -> (&'static str, &'static str, &'static str) {
        if self == TopicSyntax::Nats { (".", "*", ">") } else { ("/", "+", "#") }
    }

    pub fn is_mqtt(&self) -> bool {
        *self == TopicSyntax::Mqtt
    }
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
    pub const fn text(name: &'static str, default: &'static str, description: &'static str) -> Parameter {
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
    /// One of these strings; the first is recommended, and any after the second are synonyms.
    OneOf(&'static [&'static str]),
    /// Any constant.
    Any,
}

impl SettingType {
    /// Returns a description of the type and a hint, for use in a type error.
    pub fn describe(self) -> (String, &'static str) {
        match self {
            SettingType::Text => ("a string".into(), "write it in quotes"),
            SettingType::Texts => ("a string".into(), "or an array of strings: [\"host:1883\", …]"),
            SettingType::Integer { min: 0, max: 2 } => ("0, 1 or 2".into(), "1: at least once"),
            SettingType::Integer { min: 1, max: i64::MAX } => ("a positive integer".into(), "for example `1000`"),
            SettingType::Integer { min: i64::MIN, max: i64::MAX } => ("an integer".into(), "for example `1`"),
            SettingType::Integer { min, max: i64::MAX } => (format!("an integer of at least {min}"), "for example `1`"),
            SettingType::Integer { min, max } => (format!("an integer from {min} to {max}"), "for example `1883`"),
            SettingType::Number => ("a number that is not negative".into(), "for example `1000`"),
            SettingType::Flag => ("true or false".into(), "without quotes"),
            SettingType::Duration => ("a positive duration".into(), "for example `30s`"),
            SettingType::OneOf(texts) => {
                let texts: Vec<String> = texts.iter().map(|text| format!("\"{text}\"")).collect();
                (texts.join(" or "), "use one of these strings, with its quotes")
            }
            SettingType::Any => ("a constant".into(), "literals, globals and arithmetic"),
        }
    }
}

/// A delivery guarantee under a condition. The first guarantee whose condition holds applies.
#[derive(Debug)]
pub struct Guarantee {
    /// The required parameter values.
    pub when: &'static [(&'static str, &'static str)],
    pub text: &'static str,
}

impl KindDeclaration {
    /// The base of declarations: no parameters, topics or guarantees.
    pub(crate) const EMPTY: KindDeclaration = KindDeclaration {
        name: "",
        summary: "",
        parameters: &[],
        one_of: &[],
        pair: None,
        shown: None,
        topic: None,
        topic_syntax: TopicSyntax::Path,
        source: &[],
        sink: &[],
    };

    /// Looks up a parameter by name.
    pub fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }

    /// Returns a description and an example of a required parameter that is not `given`.
    pub fn missing_parameter(&self, given: impl Fn(&str) -> bool) -> Option<(String, &'static str)> {
        if let Some([one, other]) = self.pair
            && given(one) != given(other)
        {
            let (one, other) = if given(one) { (one, other) } else { (other, one) };
            return Some((format!("{one} needs {other}"), other));
        }
        if self.one_of.is_empty() || self.one_of.iter().any(|name| given(name)) {
            return None;
        }
        let needed = match self.one_of {
            [one] => (*one).to_string(),
            [first @ .., last] => format!("{} or {last}", first.join(", ")),
            [] => String::new(),
        };
        Some((format!("{} needs {needed}", self.name), self.one_of[0]))
    }
}
