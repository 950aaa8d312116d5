//! `rarog connectors`: manages the connectors that programs can use without declaring them.

use super::call::{CONNECTORS, ClusterClient};
use super::{list, names};
use crate::args::{AddConnectorArgs, Cluster, ConnectorsAction, ConnectorsArgs};
use crate::failure::Failure;
use crate::{program, stdout};
use axum::http::Method;
use rarog_lang::value::text::to_text;
use rarog_model::spec::ConnectorSpec;
use serde_json::{Value, json};

pub fn connectors(args: &ConnectorsArgs) -> Result<bool, Failure> {
    match &args.action {
        None => list::connectors(&args.reading),
        Some(ConnectorsAction::Ls { reading }) => list::connectors(reading),
        Some(ConnectorsAction::Add(args)) => add(args).map(|()| true),
        Some(ConnectorsAction::Test(args)) => super::connector_test::test(args),
        Some(ConnectorsAction::Rm { name, cluster }) => remove(name, cluster).map(|()| true),
    }
}

fn add(args: &AddConnectorArgs) -> Result<(), Failure> {
    let spec = spec(args)?;
    let client = ClusterClient::of(&args.cluster)?;
    let known = args.replace && client.find::<Value>(&names::connector_path(&spec.name))?.is_some();
    let (method, path) = if known {
        (Method::PUT, format!("{}?keep_state={}", names::connector_path(&spec.name), !args.no_keep_state))
    } else {
        (Method::POST, CONNECTORS.into())
    };
    client.ensure::<Value>(method, &path, Some(&json!(spec)))?;
    stdout::print(&format!("programs can now use {}\n", spec.name));
    Ok(())
}

fn spec(args: &AddConnectorArgs) -> Result<ConnectorSpec, Failure> {
    let connector = program::connector(&format!("{}={}", args.name, args.url)).map_err(|message| {
        // Strip `--connector`, which is an option of other commands.
        Failure::usage(message.strip_prefix("--connector ").unwrap_or(&message).to_owned())
    })?;
    let of_url = connector.params.iter().map(|(name, value)| (name.to_string(), to_text(value).to_string()));
    let mut params: std::collections::BTreeMap<String, String> = of_url.collect();
    for param in &args.params {
        let (name, value) = param.split_once('=').ok_or_else(|| {
            Failure::usage(format!("--param {param}: there is no =; expected NAME=VALUE, such as qos=1"))
        })?;
        params.insert(name.into(), value.into());
    }
    let connector_type = connector.kind.to_string();
    Ok(ConnectorSpec { name: args.name.clone(), connector_type, params, description: None })
}

fn remove(name: &str, cluster: &Cluster) -> Result<(), Failure> {
    let client = ClusterClient::of(cluster)?;
    names::connector(&client, name)?;
    client.ensure::<Value>(Method::DELETE, &names::connector_path(name), None)?;
    stdout::print(&format!("removed {name}\n"));
    Ok(())
}
