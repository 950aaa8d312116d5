//! `group.toml`, or `group.json`: what the files of a folder cannot say.
//!
//! Secrets need not stand in it: `$NAME` as a whole parameter is a variable of this environment, and `$$` at the beginning is a `$`.
//! `${NAME}` goes to the cluster as it is: workers fill it in.

use crate::failure::Failure;
use crate::files;
use rarog_control::model::settings::{ByteSize, CheckpointInterval, StateSetting};
use rarog_control::model::spec::{ConnectorSpec, RouteSpec};
use rarog_lang::variables::escaped;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectFile {
    /// The group's; by default the folder's.
    pub name: Option<String>,
    /// By name.
    pub pipelines: BTreeMap<String, ProjectPipeline>,
    /// Where injected events go.
    pub routes: Vec<RouteSpec>,
    connectors: BTreeMap<String, ProjectConnector>,
    /// Where it was read from.
    #[serde(skip)]
    pub file: PathBuf,
}

/// What is said of a pipeline.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectPipeline {
    pub workers: Option<u16>,
    pub threads: Option<u16>,
    /// How many there are to be.
    pub replicas: Option<u16>,
    /// The field by which records are divided among them.
    pub partition_key: Option<String>,
    /// The worker that it is to run on if that is possible.
    pub affinity: Option<String>,
    /// What becomes of its state.
    pub state: Option<StateSetting>,
    /// Time between two checkpoints.
    pub checkpoint_interval: Option<CheckpointInterval>,
    /// What the state of each replica may take.
    pub max_state: Option<ByteSize>,
}

#[derive(Debug, Deserialize)]
struct ProjectConnector {
    #[serde(rename = "type")]
    kind: String,
    description: Option<String>,
    #[serde(flatten)]
    params: BTreeMap<String, ProjectParameter>,
}

/// The cluster takes all of them as texts.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ProjectParameter {
    Text(String),
    Int(i64),
    Float(f64),
    Bool(bool),
}

impl ProjectFile {
    /// Those of a folder; without a file there are none.
    pub fn of(folder: &Path) -> Result<ProjectFile, Failure> {
        let files = ["group.toml", "group.json"].map(|name| folder.join(name));
        let mut there = files.into_iter().filter(|file| file.exists());
        let Some(file) = there.next() else { return Ok(ProjectFile::default()) };
        if there.next().is_some() {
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
            settings.map_err(|why| Failure::usage(format!("{}: {}", file.display(), why.trim_end())))?;
        Ok(ProjectFile { file, ..settings })
    }

    /// The connectors, with what the environment says of them.
    pub fn connectors(&self, variable: super::VariableLookup) -> Result<Vec<ConnectorSpec>, Failure> {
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

/// The text of a parameter, or the variable that it lacks.
fn resolve(param: &ProjectParameter, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    match param {
        ProjectParameter::Int(number) => Ok(number.to_string()),
        ProjectParameter::Float(number) => Ok(number.to_string()),
        ProjectParameter::Bool(value) => Ok(value.to_string()),
        ProjectParameter::Text(text) => match text.strip_prefix('$') {
            None => Ok(text.clone()),
            Some(rest) if rest.starts_with('{') => Ok(text.clone()),
            // What is known here is not to be filled in again.
            Some(rest) if rest.starts_with('$') => Ok(escaped(rest)),
            Some(name) => variable(name).map(|value| escaped(&value)).ok_or_else(|| name.to_owned()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_may_come_from_the_environment() {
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
    fn what_is_misspelt_is_named() {
        let text = "[pipelines.hot]\nreplica = 2\n";
        let why = toml::from_str::<ProjectFile>(text).expect_err("there is no such setting").to_string();
        assert!(why.contains("line 2") && why.contains("`replica`") && why.contains("`replicas`"), "{why}");
        let text = "[pipelines.hot]\nstate = \"ram\"\n";
        let why = toml::from_str::<ProjectFile>(text).expect_err("there is no such state").to_string();
        assert!(why.contains("line 2") && why.contains("`checkpointed`, `memory`, `required`"), "{why}");
        let text = "[pipelines.hot]\ncheckpoint_interval = \"1h\"\n";
        let why = toml::from_str::<ProjectFile>(text).expect_err("that is too long").to_string();
        assert!(why.contains("line 2") && why.contains("from 100ms to 10m"), "{why}");
    }
}
