//! What a kind of connector says of itself: plain data, from which the checker, `rarog explain`, the check of a connector over
//! REST and the table in the documentation are made.

/// A kind of connector.
#[derive(Debug)]
pub struct KindDeclaration {
    /// As programs name it.
    pub name: &'static str,
    /// What it connects, in a sentence.
    pub summary: &'static str,
    /// What a connector of this kind may be given, in the order in which it is shown.
    pub parameters: &'static [Parameter],
    /// One of these parameters is needed; empty: none is.
    pub one_of: &'static [&'static str],
    /// Two parameters that go together.
    pub pair: Option<[&'static str; 2]>,
    /// The parameter that says what a `.from` reads, if `rarog explain` is to show it.
    pub shown: Option<&'static str>,
    /// The parameter that says which topics, or which path, a `.from` reads; `None`: it reads all that comes.
    pub topic: Option<&'static str>,
    /// Have topics levels and wildcards, and does their last part tell the type of a message that has none?
    pub has_wildcards: bool,
    /// What holds for records that come in; empty: nothing is said.
    pub source: &'static [Guarantee],
    /// What holds for records that go out.
    pub sink: &'static [Guarantee],
}

/// A parameter of a connector; `.from` and `.to` take most of them, too, and theirs win.
#[derive(Debug)]
pub struct Parameter {
    pub name: &'static str,
    pub takes: SettingType,
    /// What counts without it, for people and as `rarog explain` reads it; empty: nothing.
    pub default: &'static str,
    /// What it does, in a sentence.
    pub description: &'static str,
}

impl Parameter {
    /// One that takes a text.
    pub(crate) const fn text(name: &'static str, default: &'static str, description: &'static str) -> Parameter {
        Parameter { name, takes: SettingType::Text, default, description }
    }
}

/// The values that a parameter takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingType {
    Text,
    /// A text or a list of texts.
    Texts,
    /// An integer within limits, which are included.
    Integer {
        /// The smallest.
        least: i64,
        /// The largest.
        most: i64,
    },
    /// A number of at least 0.
    Number,
    /// True or false.
    Flag,
    /// A duration of at least 0.
    Duration,
    /// One of these texts; the first is recommended.
    OneOf(&'static [&'static str]),
    /// Any constant.
    Any,
}

/// What holds for records under a condition; the first that applies counts.
#[derive(Debug)]
pub struct Guarantee {
    /// Parameters that must have these values.
    pub when: &'static [(&'static str, &'static str)],
    /// What holds, in words.
    pub text: &'static str,
}

impl KindDeclaration {
    /// A parameter by its name.
    pub fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }
}
