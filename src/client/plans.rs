//! Compiles programs as the cluster does, to preview an edit.

use super::call::ClusterClient;
use super::project::known_connectors;
use crate::failure::Failure;
use rarog_dataflow::codec;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_model::spec::PipelineSpec;
use rarog_server::connector_kinds;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Compiles programs with the cluster's connectors, and omits those that do not compile.
pub fn plans<'s>(
    client: &ClusterClient,
    specs: impl IntoIterator<Item = &'s PipelineSpec>,
) -> Result<BTreeMap<Arc<str>, Plan>, Failure> {
    let known = known_connectors(&client.connectors()?, &[])?;
    Ok(specs.into_iter().filter_map(|spec| Some((spec.name.clone(), plan(&spec.source, &known)?))).collect())
}

/// Compiles a program that is deployed.
pub fn plan(source: &str, cluster_connectors: &[rarog_lang::plan::Connector]) -> Option<Plan> {
    let options = CompileOptions {
        cluster_connectors,
        connector_kinds: connector_kinds::all(),
        codecs: codec::infos(),
        ..CompileOptions::default()
    };
    compile(source, &options).take_stored_plan()
}
