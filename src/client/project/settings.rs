//! `group.toml` or `group.json`: a group's deployment settings.
//!
//! Secrets can stay out of the file. A parameter that is exactly `$NAME` is read from the client's environment, and a
//! leading `$$` is a literal `$`. `${NAME}` is sent unchanged and expanded by the workers.

use crate::failure::Failure;
use crate::files;
use rarog_lang::compile::constants::Constants;
use rarog_lang::variables::escaped;
use rarog_model::settings::{ByteSize, CheckpointInterval, StateSetting};
use rarog_model::spec::{ConnectorSpec, RouteSpec};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectFile {
    /// The group's name. Defaults to the directory's name.
    pub name: Option<String>,
    /// Settings by pipeline name.
    pub pipelines: BTreeMap<String, ProjectPipeline>,
    /// Where injected events go.
    pub routes: Vec<RouteSpec>,
    /// Other values for the constants of all programs.
    #[serde(deserialize_with = "constants")]
    pub constants: Constants,
    connectors: BTreeMap<String, ProjectConnector>,
    /// The path of the settings file.
    #[serde(skip)]
    pub file: PathBuf,
}

/// One pipeline's settings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectPipeline {
    pub workers: Option<u16>,
    pub threads: Option<u16>,
    pub replicas: Option<u16>,
    /// The field by which records are partitioned across replicas.
    pub partition_key: Option<String>,
    /// The preferred worker.
    pub affinity: Option<String>,
    /// The state's durability mode.
    pub state: Option<StateSetting>,
    /// Time between two checkpoints.
    pub checkpoint_interval: Option<CheckpointInterval>,
    /// The state size limit per replica.
    pub max_state: Option<ByteSize>,
    /// They override those of the group.
    #[serde(deserialize_with = "constants")]
    pub constants: Constants,
}

#[derive(Debug, Deserialize)]
struct ProjectConnector {
    #[serde(rename = "type")]
    kind: String,
    description: Option<String>,
    #[serde(flatten)]
    params: BTreeMap<String, ProjectParameter>,
}

/// A connector parameter. All values are sent to the cluster as strings.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ProjectParameter {
    Text(String),
    Int(i64),
    Float(f64),
    Bool(bool),
}

/// Looks up the variables in the parameters of connectors.
pub type VariableLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

impl ProjectFile {
    /// Loads a directory's settings, or the defaults if it has no settings file.
    pub fn load(folder: &Path) -> Result<ProjectFile, Failure> {
        let files = ["group.toml", "group.json"].map(|name| folder.join(name));
        let mut existing = files.into_iter().filter(|file| file.exists());
        let Some(file) = existing.next() else { return Ok(ProjectFile::default()) };
        if existing.next().is_some() {
            let message = format!("{} has a group.toml and a group.json: remove one", folder.display());
            return Err(Failure::usage(message));
        }
        let text = fs::read_to_string(&file).map_err(|error| Failure::usage(files::cannot_read(&file, &error)))?;
        let settings = if file.extension().is_some_and(|extension| extension == "json") {
            serde_json::from_str(&text).map_err(|error| error.to_string())
        } else {
            toml::from_str(&text).map_err(|error| error.to_string())
        };
        let settings: ProjectFile =
            settings.map_err(|message| Failure::usage(format!("{}: {}", file.display(), message.trim_end())))?;
        Ok(ProjectFile { file, ..settings })
    }

    /// Returns the constants that apply to a pipeline. Those `given` on the command line come first.
    pub fn constants_of(&self, pipeline: &str, given: &Constants) -> Constants {
        let own = self.pipelines.get(pipeline).map(|settings| &settings.constants);
        let all = self.constants.iter().chain(own.into_iter().flatten()).chain(given);
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// Returns the connectors, with environment variables expanded.
    pub fn connectors(&self, variable: VariableLookup) -> Result<Vec<ConnectorSpec>, Failure> {
        let spec = |(name, of): (&String, &ProjectConnector)| {
            let text = |(param, value): (&String, &ProjectParameter)| {
                let value = resolve(value, variable).map_err(|missing| {
                    let message = format!(
                        "{}: {param} of connector {name} refers to ${missing}, which is not set",
                        self.file.display()
                    );
                    Failure::usage(message)
                })?;
                Ok((param.clone(), value))
            };
            let params = of.params.iter().map(text).collect::<Result<_, Failure>>()?;
            let connector_type = of.kind.clone();
            let description = of.description.clone();
            Ok(ConnectorSpec { name: name.clone(), connector_type, params, description })
        };
        self.connectors.iter().map(spec).collect()
    }
}

fn constants<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Constants, D::Error> {
    Ok(toml::Table::deserialize(deserializer)?.into_iter().map(|(name, value)| (name, to_json(value))).collect())
}

fn to_json(value: toml::Value) -> Json {
    match value {
        toml::Value::Boolean(value) => value.into(),
        toml::Value::Integer(int) => int.into(),
        toml::Value::Float(float) => float.into(),
        toml::Value::String(text) => text.into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(members) => members.into_iter().map(|(name, member)| (name, to_json(member))).collect(),
    }
}

/// Returns a parameter's value, or the name of the unset variable.
fn resolve(param: &ProjectParameter, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    match param {
        ProjectParameter::Int(number) => Ok(number.to_string()),
        ProjectParameter::Float(number) => Ok(number.to_string()),
        ProjectParameter::Bool(value) => Ok(value.to_string()),
        ProjectParameter::Text(text) => match text.strip_prefix('$') {
            None => Ok(text.clone()),
            Some(rest) if rest.starts_with('{') => Ok(text.clone()),
            // Escape resolved values, so that workers do not expand them again.
            Some(rest) if rest.starts_with('$') => Ok(escaped(rest)),
            Some(name) => variable(name).map(|value| escaped(&value)).ok_or_else(|| name.to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_expand_environment_variables() {
        let variable = |name: &str| match name {
            "WORD" => Some("hush".to_owned()),
            "ODD" => Some("a${b}".to_owned()),
            _ => None,
        };
        let resolved = |text: &str| resolve(&ProjectParameter::Text(text.into()), &variable);
        assert_eq!(resolved("plain"), Ok("plain".into()));
        assert_eq!(resolved("$WORD"), Ok("hush".into()));
        assert_eq!(resolved("$$WORD"), Ok("$WORD".into()));
        assert_eq!(resolved("$OTHER"), Err("OTHER".into()));
        for (text, sent) in
            [("${ON_WORKER}", "${ON_WORKER}"), ("a${B}", "a${B}"), ("$${B}", "$${B}"), ("$ODD", "a$${b}")]
        {
            assert_eq!(resolved(text), Ok(sent.into()), "{text}");
        }
        assert_eq!(resolve(&ProjectParameter::Int(1883), &variable), Ok("1883".into()));
    }

    #[test]
    fn invalid_settings_report_line_and_alternatives() {
        let text = "[pipelines.hot]\nreplica = 2\n";
        let message = toml::from_str::<ProjectFile>(text).expect_err("there is no such setting").to_string();
        assert!(
            message.contains("line 2") && message.contains("`replica`") && message.contains("`replicas`"),
            "{message}"
        );
        let text = "[pipelines.hot]\nstate = \"ram\"\n";
        let message = toml::from_str::<ProjectFile>(text).expect_err("there is no such state").to_string();
        assert!(message.contains("line 2") && message.contains("`checkpointed`, `memory`, `required`"), "{message}");
        let text = "[pipelines.hot]\ncheckpoint_interval = \"1h\"\n";
        let message = toml::from_str::<ProjectFile>(text).expect_err("that is too long").to_string();
        assert!(message.contains("line 2") && message.contains("from 100ms to 10m"), "{message}");
    }
}
