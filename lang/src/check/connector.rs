//! Checks connectors and contexts: known kinds, known parameters, constant values. No connector is opened.

use super::expression::{Constant, Expressions};
use super::scope::EmptyScope;
use crate::ast::{self, Arg, Ident};
use crate::codec::CodecInfo;
use crate::connector_kind::{KindDeclaration, SettingType, accepts, parse_parameter};
use crate::diagnostic::Diagnostic;
use crate::plan;
use crate::value::Value;
use rarog_connector_kinds::mqtt::MQTT;
use rarog_connector_kinds::websocket::WEBSOCKET;
use std::collections::HashSet;
use std::sync::Arc;

/// Connector kinds that are recognized but unsupported (E0904).
const UNSUPPORTED_KINDS: [&str; 5] = ["pulsar", "kinesis", "amqp", "s3", "elasticsearch"];

/// The connectors defined outside the program, and the available kinds.
#[derive(Clone, Copy, Debug, Default)]
pub struct KnownConnectors<'k> {
    /// These override declarations of the same name.
    pub overrides: &'k [ConnectorOverride],
    /// Connectors registered on the target cluster. A declaration overrides them.
    pub registered: &'k [plan::Connector],
    /// The available kinds. If empty, kinds are not checked.
    pub kinds: &'k [&'k KindDeclaration],
    pub codecs: &'k [CodecInfo],
}

/// A connector that overrides one that the program declares.
///
/// If both are of the same kind, the declaration supplies the parameters that the override does not set.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectorOverride {
    pub connector: plan::Connector,
    /// Parameters of the declaration to drop, in addition to those that the override sets.
    pub replaced: Vec<Arc<str>>,
}

impl ConnectorOverride {
    /// Merges the override's parameters with the declared ones that it does not replace.
    fn merge_params(&self, declared: Vec<(Arc<str>, Value)>) -> Vec<(Arc<str>, Value)> {
        let own = self.connector.params.iter().map(|(name, _)| name);
        let replaced: Vec<&Arc<str>> = own.chain(&self.replaced).collect();
        let kept = declared.into_iter().filter(|(name, _)| !replaced.contains(&name));
        self.connector.params.iter().cloned().chain(kept).collect()
    }
}

/// Checks a connector that is registered outside a program, with all parameters given as strings. Returns the
/// equivalent declaration, or all errors. Without `kinds`, all parameters stay strings.
pub fn registered<'t>(
    kinds: &[&KindDeclaration],
    name: &str,
    kind: &str,
    params: impl Iterator<Item = (&'t str, &'t str)>,
) -> Result<plan::Connector, Vec<String>> {
    if kinds.is_empty() {
        let params = params.map(|(param, text)| (param.into(), Value::Str(text.into()))).collect();
        return Ok(plan::Connector { name: name.into(), kind: kind.into(), params });
    }
    let Some(known) = kinds.iter().find(|known| known.name == kind) else {
        let kinds = kinds.iter().map(|known| known.name).collect::<Vec<_>>().join(", ");
        let state = if UNSUPPORTED_KINDS.contains(&kind) { "is not supported yet" } else { "is unknown" };
        return Err(vec![format!("connector kind {kind} {state}; the kinds are {kinds}")]);
    };
    let mut read = Vec::new();
    let mut errors = Vec::new();
    for (param, text) in params {
        match registered_param(known, param, text) {
            Ok(value) => read.push((param.into(), value)),
            Err(message) => errors.push(message),
        }
    }
    let given = |name: &str| read.iter().any(|(param, _): &(Arc<str>, Value)| **param == *name);
    errors.extend(known.missing_parameter(given).map(|(message, _)| message));
    if errors.is_empty() {
        Ok(plan::Connector { name: name.into(), kind: kind.into(), params: read })
    } else {
        Err(errors)
    }
}

fn registered_param(kind: &KindDeclaration, name: &str, text: &str) -> Result<Value, String> {
    let Some(parameter) = kind.parameter(name) else {
        let names = kind.parameters.iter().map(|known| known.name).collect::<Vec<_>>().join(", ");
        return Err(format!("{} has no parameter {name}; its parameters are {names}", kind.name));
    };
    // Omit the value from the message: any parameter may hold a secret.
    parse_parameter(parameter.takes, text)
        .ok_or_else(|| format!("parameter {name} takes {}", parameter.takes.describe().0))
}

impl Expressions<'_> {
    /// Returns the connector's index in the plan, or reports E0204. A cluster connector is added to the plan on first
    /// use.
    pub fn connector(&mut self, name: &Ident) -> Option<u32> {
        let index = self.connectors.iter().position(|connector| connector.name == name.name).or_else(|| {
            let is_match = |connector: &&plan::Connector| connector.name == name.name;
            let known = self.known.overrides.iter().map(|known| &known.connector).chain(self.known.registered);
            let known = known.into_iter().find(is_match)?;
            self.connectors.push(known.clone());
            Some(self.connectors.len() - 1)
        });
        if index.is_none() {
            let known = || {
                self.connectors.iter().chain(self.known.registered).map(|connector| connector.name.clone()).collect()
            };
            let suggestion = self.did_you_mean(&name.name, known);
            let problem = Diagnostic::new("E0204", name.span, format!("unknown connector {}", name.name));
            let declare = || {
                format!(
                    "declare it: `connector {} = mqtt(host: \"localhost\")`; on a cluster you can also register it with `rarog connectors add`",
                    name.name
                )
            };
            self.report(problem.help(suggestion.unwrap_or_else(declare)));
        }
        index.map(|index| u32::try_from(index).expect("a program has fewer than 2^32 connectors"))
    }

    /// Returns whether the connector's kind has this parameter.
    pub fn has_parameter(&self, connector: u32, name: &str) -> bool {
        let kind = &self.connectors[connector as usize].kind;
        let known = self.known.kinds.iter().copied().find(|known| *known.name == **kind);
        self.known.kinds.is_empty() || known.is_some_and(|known| known.parameter(name).is_some())
    }

    /// Describes the kind of a connector, unless kinds are not checked.
    pub fn kind_info(&self, connector: u32) -> Option<&KindDeclaration> {
        self.known.kinds.iter().copied().find(|kind| *kind.name == *self.connectors[connector as usize].kind)
    }

    pub fn kind_of(&self, connector: u32) -> Arc<str> {
        self.connectors[connector as usize].kind.clone()
    }

    pub fn params_of(&self, connector: u32) -> &[(Arc<str>, Value)] {
        &self.connectors[connector as usize].params
    }

    pub(super) fn lower_connectors(&mut self) {
        for connector in self.declared.connectors() {
            let lowered = self.lower_connector(connector);
            if self.declared.connector(&connector.name.name).is_some_and(|first| std::ptr::eq(first, connector)) {
                self.connectors.push(lowered);
            }
        }
    }

    fn lower_connector(&mut self, declared: &ast::ConnectorDecl) -> plan::Connector {
        let name = &declared.name.name;
        let kind = &declared.kind.name;
        let known = self.known.overrides.iter().find(|known| known.connector.name == *name);
        let params = match known {
            // A `ws:` URL is also the address of an MQTT broker.
            Some(known) if **kind == *MQTT.name && *known.connector.kind == *WEBSOCKET.name => {
                let replaced = MQTT.one_of.iter().chain(&["port"]).map(|name| (*name).into()).collect();
                let known = ConnectorOverride { replaced, ..known.clone() };
                known.merge_params(self.connector_params(declared, Some(&known)))
            }
            // If the kinds differ, the declaration is ignored. A PostgreSQL URL matches both `database` and `postgres`.
            Some(known)
                if known.connector.kind != *kind && (&**kind, &*known.connector.kind) != ("database", "postgres") =>
            {
                return known.connector.clone();
            }
            Some(known) => known.merge_params(self.connector_params(declared, Some(known))),
            None => self.connector_params(declared, None),
        };
        plan::Connector { name: name.clone(), kind: kind.clone(), params }
    }

    /// Checks the declared parameters. The override `by` may supply missing required ones.
    fn connector_params(
        &mut self,
        connector: &ast::ConnectorDecl,
        by: Option<&ConnectorOverride>,
    ) -> Vec<(Arc<str>, Value)> {
        let kind = &connector.kind;
        let known = self.known.kinds.iter().copied().find(|known| *known.name == *kind.name);
        if known.is_none() && !self.known.kinds.is_empty() {
            self.unknown_kind(kind);
            return Vec::new();
        }
        let mut params: Vec<(Arc<str>, Value)> = Vec::new();
        let mut given: HashSet<Arc<str>> = HashSet::new();
        for arg in &connector.args {
            if let Some((name, value)) = self.connector_param(known, arg, &mut given) {
                params.push((name, value));
            }
        }
        given.extend(by.iter().flat_map(|by| &by.connector.params).map(|(name, _)| name.clone()));
        if let Some((message, example)) = known.and_then(|known| known.missing_parameter(|name| given.contains(name))) {
            let problem = Diagnostic::new("E0211", connector.name.span, message);
            self.report(problem.help(format!("add `{example}: …`")));
        }
        params
    }

    fn unknown_kind(&mut self, kind: &Ident) {
        let kinds = self.known.kinds;
        let names = || kinds.iter().map(|known| known.name);
        let all = || format!("the kinds are {}", names().collect::<Vec<_>>().join(", "));
        if UNSUPPORTED_KINDS.contains(&&*kind.name) {
            let message = format!("connector kind {} is not supported yet", kind.name);
            self.report(Diagnostic::new("E0904", kind.span, message).help(all()));
            return;
        }
        let problem = Diagnostic::new("E0210", kind.span, format!("unknown connector kind {}", kind.name));
        let suggestion = self.did_you_mean(&kind.name, || names().collect());
        self.report(problem.help(suggestion.unwrap_or_else(all)));
    }

    fn connector_param(
        &mut self,
        kind: Option<&KindDeclaration>,
        arg: &Arg,
        given: &mut HashSet<Arc<str>>,
    ) -> Option<(Arc<str>, Value)> {
        let Some(name) = &arg.name else {
            let problem = Diagnostic::new("E0304", arg.value.span, "name this parameter");
            let example = kind.and_then(|kind| kind.parameters.first()).map_or("name", |parameter| parameter.name);
            self.report(problem.help(format!("for example `{example}: …`")));
            return None;
        };
        let takes = match kind.map(|kind| (kind, kind.parameter(&name.name))) {
            Some((kind, None)) => {
                self.unknown_connector_param(kind, name);
                self.check(&arg.value, &mut EmptyScope);
                return None;
            }
            Some((_, Some(parameter))) => parameter.takes,
            None => SettingType::Any,
        };
        if !given.insert(name.name.clone()) {
            let message = format!("parameter {} is given twice", name.name);
            self.report(Diagnostic::new("E0217", name.span, message));
        }
        let (what, help) = takes.describe();
        let value = self.expect_constant(&name.name, &arg.value, &what, help, |value| {
            accepts(takes, value).then(|| value.clone())
        })?;
        Some((name.name.clone(), value))
    }

    fn unknown_connector_param(&mut self, kind: &KindDeclaration, name: &Ident) {
        let message = format!("{} has no parameter {}", kind.name, name.name);
        let names = || kind.parameters.iter().map(|known| known.name);
        let all = || format!("its parameters are {}", names().collect::<Vec<_>>().join(", "));
        let problem = Diagnostic::new("E0211", name.span, message);
        let suggestion = self.did_you_mean(&name.name, || names().collect());
        self.report(problem.help(suggestion.unwrap_or_else(all)));
    }

    /// Checks `context c(cores: e)`. It is only a hint, but an invalid expression is still an error.
    pub(super) fn check_contexts(&mut self) {
        for context in self.declared.contexts() {
            if let Some(cores) = &context.cores
                && self.constant(cores) == Constant::Other
            {
                self.report_invalid_argument("cores", "a constant", "for example `2` or `[0, 1]`", cores.span);
            }
        }
    }
}
