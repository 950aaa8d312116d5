//! Resolves the variables and secret files in a plan, so that its endpoints can be opened.
//!
//! Invariant: only endpoints see the resolved plan. The plan that is run, displayed and stored stays unresolved.

use crate::support::error::WiringError;
use crate::support::secrets::{SecretError, Secrets};
use rarog_connectors::connector::Warnings;
use rarog_plan::plan::{Connector, Enrich, Expr, Op, Payload, Plan, TopicPart};
use rarog_plan::value::Value;
use rarog_plan::variables::strip_variables;
use std::sync::Arc;

/// Returns a copy of the plan with the variables and secret files of its endpoints resolved.
pub fn resolve_secrets(secrets: &Secrets, plan: &Plan) -> Result<Plan, WiringError> {
    let mut filled = plan.clone();
    let of_subscriptions = plan.subscriptions.iter().map(|subscription| subscription.connector);
    let of_outputs = plan.nodes.iter().filter_map(|node| match node.op {
        Op::Send { connector, .. } | Op::Enrich(Enrich { connector, .. }) => Some(connector),
        _ => None,
    });
    let mut used: Vec<usize> = of_subscriptions.chain(of_outputs).map(|connector| connector as usize).collect();
    used.sort_unstable();
    used.dedup();
    for index in used {
        filled.connectors[index] = connector(secrets, &plan.connectors[index])?;
    }
    for subscription in &mut filled.subscriptions {
        let Connector { name, kind, .. } = &plan.connectors[subscription.connector as usize];
        let params = secrets.params(kind, &subscription.params);
        subscription.params = params.map_err(in_connector(name))?;
        let topic = subscription.topic.as_ref();
        let fill_in = |text: &str| secrets.text(kind, "topic", text).map_err(|error| error.to_string());
        let topic = topic.map(|topic| topic.substitute(fill_in)).transpose();
        subscription.topic = topic.map_err(|reason| WiringError::TopicPattern { connector: name.clone(), reason })?;
    }
    for node in &mut filled.nodes {
        match &mut node.op {
            Op::Send { connector, params, topic, payload, .. } => {
                let Connector { name, kind, .. } = &plan.connectors[*connector as usize];
                *params = secrets.params(kind, params).map_err(in_connector(name))?;
                fill_in_headers(secrets, payload).map_err(in_connector(name))?;
                for part in topic {
                    if let TopicPart::Text(text) = part {
                        *text = secrets.text(kind, "topic", text).map_err(in_connector(name))?.into();
                    }
                }
            }
            Op::Alert { webhook: Some(url), params, payload, .. } => {
                *params = secrets.params("http", params).map_err(WiringError::WebhookSecret)?;
                fill_in_headers(secrets, payload).map_err(WiringError::WebhookSecret)?;
                *url = secrets.text("http", "url", url).map_err(WiringError::WebhookSecret)?.into();
            }
            _ => {}
        }
    }
    Ok(filled)
}

/// Only constants are expanded, so that no record can name a variable.
fn fill_in_headers(secrets: &Secrets, payload: &mut Payload) -> Result<(), SecretError> {
    for (_, value) in &mut payload.headers {
        if let Expr::Const(Value::Str(text)) = value {
            *text = secrets.text("http", "headers", text)?.into();
        }
    }
    Ok(())
}

/// Warns about text that looks like a malformed variable. It is kept literally, because passwords may contain such
/// text.
pub fn warn_of_misspelt_variables(plan: &Plan, warnings: &mut Warnings) {
    for Connector { name, params, .. } in &plan.connectors {
        let is_odd = |value: &Value| matches!(value, Value::Str(text) if strip_variables(text).contains("${"));
        for (param, _) in params.iter().filter(|(_, value)| is_odd(value)) {
            let reason = "contains `${` that is not followed by a variable name and `}`, and is used literally";
            warnings.add(format!("connector {name}: {param} {reason}"));
        }
    }
}

/// Returns a copy of the connector with its variables and secret files resolved.
pub fn connector(secrets: &Secrets, connector: &Connector) -> Result<Connector, WiringError> {
    let params = secrets.params(&connector.kind, &connector.params);
    let params = params.map_err(in_connector(&connector.name))?;
    Ok(Connector { params, ..connector.clone() })
}

fn in_connector(name: &Arc<str>) -> impl FnOnce(SecretError) -> WiringError {
    |error| WiringError::Secret { connector: name.clone(), error }
}
