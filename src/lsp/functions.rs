//! Signatures, descriptions and examples of the built-in functions, from `functions.toml`.

use serde::Deserialize;
use std::sync::LazyLock;

static CATALOG: LazyLock<FunctionCatalog> =
    LazyLock::new(|| toml::from_str(include_str!("functions.toml")).expect("tests parse the same file"));

#[derive(Deserialize)]
struct FunctionCatalog {
    sections: Vec<FunctionSection>,
}

#[derive(Deserialize)]
struct FunctionSection {
    /// The operator in whose arguments these functions take precedence over others of the same name.
    operator: Option<String>,
    functions: Vec<FunctionDoc>,
}

#[derive(Deserialize)]
pub struct FunctionDoc {
    /// For example, `round(n: number, digits?: int) -> number`.
    pub signature: String,
    #[serde(default)]
    aliases: Vec<String>,
    description: String,
    example: String,
    result: String,
}

impl FunctionDoc {
    fn has_name(&self, name: &str) -> bool {
        self.signature.split('(').next() == Some(name) || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns the description and the example as Markdown.
    pub fn documentation(&self) -> String {
        let description = crate::diagnostic_codes::without_links(&self.description);
        format!("{description}\n\n```vpl\n{}  # {}\n```", self.example, self.result)
    }
}

/// Returns the functions with this name. The most likely one in the arguments of `operator` comes first.
pub fn overloads(name: &str, operator: Option<&str>) -> Vec<&'static FunctionDoc> {
    let mut sections: Vec<&FunctionSection> = CATALOG.sections.iter().collect();
    sections.sort_by_key(|section| section.operator.as_deref() != operator);
    sections.into_iter().flat_map(|section| &section.functions).filter(|function| function.has_name(name)).collect()
}

/// Returns the signature and documentation of each overload as Markdown.
pub fn describe(name: &str, operator: Option<&str>) -> Option<String> {
    let entry = |function: &FunctionDoc| format!("```vpl\n{}\n```\n{}", function.signature, function.documentation());
    overloads(name, operator).into_iter().map(entry).reduce(|first, second| format!("{first}\n\n---\n\n{second}"))
}
