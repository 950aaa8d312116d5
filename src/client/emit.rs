//! `rarog apply --emit k8s`: prints groups as `PipelineGroup` resources.

use super::project::{self, DeployGroup};
use crate::args::ApplyArgs;
use crate::failure::Failure;
use crate::stdout;
use rarog_control::kubernetes::manifest::{GroupManifest, ManifestConnector, SecretKeyRef};
use rarog_model::spec::ConnectorSpec;

/// Marks the name of a variable that was not expanded.
const UNEXPANDED: char = '\0';

/// Parameters from the environment become references to a Secret with the name of the group.
fn connector(spec: ConnectorSpec, group: &str) -> ManifestConnector {
    let ConnectorSpec { name, connector_type, params, description } = spec;
    let mut connector = ManifestConnector { name, r#type: connector_type, description, ..Default::default() };
    for (param, value) in params {
        let Some(key) = value.strip_prefix(UNEXPANDED) else {
            connector.params.insert(param, value.into());
            continue;
        };
        say_line!(
            "{param} of connector {} refers to the key {key} of the Secret {group}, which you must create",
            connector.name
        );
        connector.secret_params.insert(param, SecretKeyRef { name: group.into(), key: key.into() });
    }
    connector
}

pub(super) fn kubernetes(args: &ApplyArgs) -> Result<(), Failure> {
    let mut documents = String::new();
    for DeployGroup { group, connectors, .. } in
        project::read_with(&args.files, &|name| Some(format!("{UNEXPANDED}{name}")))?
    {
        let name = group.name.clone();
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !name
            .split('.')
            .all(|label| !label.is_empty() && label.trim_matches('-') == label && label.bytes().all(is_allowed))
        {
            let rule = "use lowercase letters, digits and inner hyphens";
            return Err(Failure::usage(format!(
                "{name} is not a valid name in Kubernetes; set `name` in group.toml, and {rule}"
            )));
        }
        let connectors = connectors.into_iter().map(|spec| connector(spec, &name)).collect();
        documents += &GroupManifest::new(group, connectors).to_yaml(&name);
    }
    stdout::print(&documents);
    Ok(())
}
