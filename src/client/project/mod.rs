//! Loads the desired groups from disk. A directory is a group with one pipeline per program, and a single program is a
//! group of one.
//!
//! ```text
//!   sensors/hot.vpl ───────┐
//!   sensors/rooms.vpl ─────┼──> Project: a group and its connectors
//!   sensors/group.toml ────┘
//! ```
//! Everything is read and checked here before anything is sent.

mod settings;
mod sources;

pub use sources::{flatten, source};

use super::names::unknown;
use crate::args::Files;
use crate::failure::Failure;
use crate::program::Environment;
use crate::{files, program};
use rarog_api::types::ConnectorView;
use rarog_control::compile::registered;
use rarog_lang::compile::constants::{Constants, check_names};
use rarog_lang::plan::{self, Plan};
use rarog_model::group_request::{GroupRequest, PipelineRequest, RequestedSettings};
use rarog_model::spec::ConnectorSpec;
use rarog_server::connector_kinds;
use settings::{ProjectFile, VariableLookup};
use sources::FlatProgram;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A group to deploy.
pub struct DeployGroup {
    pub group: GroupRequest,
    /// The connectors to register first.
    pub connectors: Vec<ConnectorSpec>,
    /// Each pipeline's program file, and the constants that are set in it.
    files: BTreeMap<Arc<str>, (PathBuf, Constants)>,
    /// The names of the programs' constants, if any are set.
    declared: Vec<Arc<str>>,
}

/// Loads the groups at the given paths.
pub fn read(files: &Files) -> Result<Vec<DeployGroup>, Failure> {
    read_with(files, &environment)
}

fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub fn read_with(paths: &Files, variable: VariableLookup) -> Result<Vec<DeployGroup>, Failure> {
    let mut projects: Vec<DeployGroup> = Vec::new();
    let given = paths.constants.values();
    for path in paths.all() {
        if files::is_stdin(path) {
            return Err(Failure::usage(
                "a group is read from files; `rarog deploy - --group NAME` takes standard input",
            ));
        }
        if path.is_dir() {
            projects.extend(
                folders(path)?
                    .iter()
                    .map(|folder| load_folder(folder, &given, variable))
                    .collect::<Result<Vec<_>, _>>()?,
            );
        } else {
            projects.push(build_group(
                &name_of(path),
                vec![(path.clone(), sources::flat(path)?)],
                ProjectFile::default(),
                &given,
                variable,
            )?);
        }
    }
    check_given(&given, projects.iter().flat_map(|project| &project.declared))?;
    let mut names = BTreeSet::new();
    match projects.iter().find(|project| !names.insert(&project.group.name)) {
        None => Ok(projects),
        Some(twice) => Err(Failure::usage(format!(
            "two groups are named {}: put their programs into one directory, or name each in a group.toml",
            twice.group.name
        ))),
    }
}

/// Returns `folder` if it contains programs, or else its subdirectories that do.
fn folders(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !programs(folder)?.is_empty() {
        return Ok(vec![folder.into()]);
    }
    let below = entries(folder)?.into_iter().filter(|path| path.is_dir());
    let mut found = Vec::new();
    for path in below {
        if !programs(&path)?.is_empty() {
            found.push(path);
        }
    }
    if found.is_empty() {
        let message = format!("there are no programs (*.vpl) in {0} or its subdirectories", folder.display());
        return Err(Failure::usage(message));
    }
    Ok(found)
}

/// Returns a directory's non-hidden entries, sorted by name.
fn entries(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(folder).map_err(|error| Failure::usage(files::cannot_read(folder, &error)))?;
    let is_shown = |path: &PathBuf| path.file_name().is_some_and(|name| !name.to_string_lossy().starts_with('.'));
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_shown).collect();
    paths.sort();
    Ok(paths)
}

fn programs(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let is_program = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "vpl") && path.is_file();
    Ok(entries(folder)?.into_iter().filter(is_program).collect())
}

/// Checks that each `--set` option names one of the `declared` constants.
pub fn check_given<'d>(given: &Constants, declared: impl IntoIterator<Item = &'d Arc<str>>) -> Result<(), Failure> {
    check_names(given, declared).map_err(|cause| Failure::usage(format!("--set: {cause}")))
}

/// Returns the programs in a directory or its subdirectories, each with its group's connectors and constants.
pub fn programs_in(folder: &Path, given: &Environment) -> Result<Vec<(PathBuf, Environment)>, Failure> {
    let mut found = Vec::new();
    for folder in folders(folder)? {
        let settings = ProjectFile::load(&folder)?;
        if !settings.constants.is_empty() || settings.pipelines.values().any(|own| !own.constants.is_empty()) {
            // This checks their names.
            load_folder(&folder, &given.constants, &environment)?;
        }
        let registered = known_connectors(&[], &settings.connectors(&environment)?)?;
        for path in programs(&folder)? {
            let constants = settings.constants_of(&name_of(&path), &given.constants);
            found.push((path, Environment { registered: registered.clone(), constants, given: given.given.clone() }));
        }
    }
    Ok(found)
}

fn load_folder(folder: &Path, given: &Constants, variable: VariableLookup) -> Result<DeployGroup, Failure> {
    let programs = programs(folder)?;
    let flat = programs.into_iter().map(|path| Ok((path.clone(), sources::flat(&path)?)));
    let mut programs = flat.collect::<Result<Vec<(PathBuf, FlatProgram)>, Failure>>()?;
    // Imported files are not pipelines of their own.
    let parts: BTreeSet<PathBuf> = programs.iter().flat_map(|(_, flat)| flat.parts.clone()).collect();
    programs.retain(|(path, _)| path.canonicalize().is_ok_and(|path| !parts.contains(&path)));
    // `.` has a name only when it is resolved.
    let resolved = folder.canonicalize().unwrap_or_else(|_| folder.into());
    let name = resolved.file_name().map_or_else(|| "group".into(), |name| name.to_string_lossy().into_owned());
    build_group(&name, programs, ProjectFile::load(folder)?, given, variable)
}

fn build_group(
    name: &str,
    programs: Vec<(PathBuf, FlatProgram)>,
    mut settings: ProjectFile,
    given: &Constants,
    variable: VariableLookup,
) -> Result<DeployGroup, Failure> {
    let mut pipelines = Vec::new();
    let mut files = BTreeMap::new();
    let file = settings.file.display().to_string();
    for (path, flat) in programs {
        let name: Arc<str> = name_of(&path).into();
        let constants = settings.constants_of(&name, given);
        let of_file = settings.pipelines.remove(&*name).unwrap_or_default();
        let replicas = of_file.replicas.unwrap_or(1);
        let settings = RequestedSettings {
            state: of_file.state,
            checkpoint_interval: of_file.checkpoint_interval,
            max_state: of_file.max_state,
            paused: None,
            workers: of_file.workers,
            threads: of_file.threads,
        };
        settings
            .settings()
            .parallelism
            .check(replicas)
            .map_err(|reason| Failure::usage(format!("{file}: pipeline {name}: {reason}")))?;
        pipelines.push(PipelineRequest {
            name: name.clone(),
            source: flat.text.into(),
            constants: of_file.constants,
            worker_affinity: of_file.affinity,
            replicas,
            partition_key: of_file.partition_key,
            settings,
        });
        files.insert(name, (path, constants));
    }
    if let Some(name) = settings.pipelines.keys().next() {
        let Failure { message, .. } = unknown("pipeline", name, files.keys().map(|name| &**name));
        return Err(Failure::usage(format!("{}: {message}", settings.file.display())));
    }
    let connectors = settings.connectors(variable)?;
    let name = settings.name.unwrap_or_else(|| name.to_owned());
    let mut group = GroupRequest { name, pipelines, routes: settings.routes, constants: settings.constants };
    let declared =
        group.set_constants(given).map_err(|cause| Failure::usage(format!("group {}: {cause}", group.name)))?;
    Ok(DeployGroup { group, connectors, files, declared })
}

impl DeployGroup {
    /// Compiles the group's pipelines with its own and the cluster's connectors. Prints diagnostics to stderr.
    pub fn compile(&self, of_cluster: &[ConnectorView]) -> Result<BTreeMap<Arc<str>, Plan>, Failure> {
        let known = known_connectors(of_cluster, &self.connectors)?;
        let mut plans = BTreeMap::new();
        let mut invalid = 0;
        for (name, (path, constants)) in &self.files {
            let environment =
                Environment { registered: known.clone(), constants: constants.clone(), given: Vec::new() };
            let compiled = program::compile_with(path, &environment).map_err(Failure::usage)?;
            say!("{}", program::render_diagnostics(&compiled.diagnostics, &compiled.sources));
            match compiled.plan {
                Some(plan) => _ = plans.insert(name.clone(), plan),
                None => invalid += 1,
            }
        }
        match invalid {
            0 => Ok(plans),
            1 => Err(Failure::failed(format!("a program of {} cannot run", self.group.name))),
            invalid => Err(Failure::failed(format!("{invalid} programs of {} cannot run", self.group.name))),
        }
    }

    /// Returns the program file of a pipeline.
    pub fn file_of(&self, pipeline: &str) -> Option<&Path> {
        self.files.get(pipeline).map(|(path, _)| &**path)
    }
}

/// Returns the connectors available to programs. The project's connectors override the cluster's.
pub fn known_connectors(of_cluster: &[ConnectorView], own: &[ConnectorSpec]) -> Result<Vec<plan::Connector>, Failure> {
    let mut known = BTreeMap::new();
    for ConnectorView { name, connector_type, params, .. } in of_cluster {
        let name = name.clone();
        let connector_type = connector_type.clone();
        let params = params.clone();
        let spec = ConnectorSpec { name, connector_type, params, description: None };
        // Skip connectors that this version does not support. A program that uses one gets a diagnostic.
        known.extend(registered(connector_kinds::all(), &spec).ok().map(|connector| (spec.name, connector)));
    }
    for spec in own {
        let invalid = |reason: Vec<String>| Failure::usage(format!("connector {}: {}", spec.name, reason.join("; ")));
        known.insert(spec.name.clone(), registered(connector_kinds::all(), spec).map_err(invalid)?);
    }
    Ok(known.into_values().collect())
}

/// Returns the default pipeline name for a program file.
pub fn name_of(path: &Path) -> String {
    if files::is_stdin(path) {
        return "stdin".into();
    }
    path.file_stem().map_or_else(|| "pipeline".into(), |stem| stem.to_string_lossy().into_owned())
}
