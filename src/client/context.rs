//! `rarog context`: manages named cluster connections.

use super::contexts::{ClusterContext, Contexts};
use crate::args::{ContextAction, ContextArgs};
use crate::failure::Failure;
use crate::stdout;
use crate::terminal::{Document, Style, print, table};
use serde::Serialize;
use std::io;

pub fn context(args: &ContextArgs) -> Result<(), Failure> {
    let mut known = Contexts::load()?;
    let message = match &args.action {
        None | Some(ContextAction::Ls { .. }) => {
            let as_json = matches!(args.action, Some(ContextAction::Ls { json: true }));
            print(&ContextList::of(&known), as_json);
            return Ok(());
        }
        Some(ContextAction::Use { name }) => {
            known.named(name)?;
            known.current = Some(name.clone());
            format!("{name} is in use\n")
        }
        Some(ContextAction::Set { name, coordinator, api_key }) => {
            set(&mut known, name, coordinator, api_key.as_deref())?
        }
        Some(ContextAction::Rm { name }) => {
            known.named(name)?;
            known.contexts.remove(name);
            known.current.take_if(|current| current == name);
            format!("removed {name}\n")
        }
    };
    known.store()?;
    stdout::print(&message);
    Ok(())
}

fn set(known: &mut Contexts, name: &str, coordinators: &[String], key: Option<&str>) -> Result<String, Failure> {
    let is_new = !known.contexts.contains_key(name);
    if is_new && coordinators.is_empty() {
        return Err(Failure::usage(format!("there is no context {name} yet: specify its address with --coordinator")));
    }
    let key = match key {
        Some("-") => Some(key_on_stdin()?),
        key => key.map(String::from),
    };
    let context: &mut ClusterContext = known.contexts.entry(name.into()).or_default();
    if !coordinators.is_empty() {
        context.coordinators = coordinators.to_vec();
        context.members.clear();
    }
    if let Some(key) = key {
        context.api_key = Some(key).filter(|key| !key.is_empty());
    }
    let current = known.current.get_or_insert_with(|| name.into());
    let done = if is_new { "created" } else { "changed" };
    Ok(if current == name { format!("{done} {name}, which is in use\n") } else { format!("{done} {name}\n") })
}

fn key_on_stdin() -> Result<String, Failure> {
    let mut line = String::new();
    let read = io::stdin().read_line(&mut line);
    read.map_err(|error| Failure::usage(format!("cannot read the key from standard input: {error}")))?;
    Ok(line.trim().into())
}

/// The context list. It shows whether a key is set, never the key itself.
#[derive(Serialize)]
struct ContextList {
    contexts: Vec<ContextEntry>,
}

#[derive(Serialize)]
struct ContextEntry {
    name: String,
    in_use: bool,
    coordinators: Vec<String>,
    has_key: bool,
}

impl ContextList {
    fn of(known: &Contexts) -> ContextList {
        let entry = |(name, context): (&String, &ClusterContext)| ContextEntry {
            name: name.clone(),
            in_use: known.current.as_ref() == Some(name),
            coordinators: context.coordinators.clone(),
            has_key: context.api_key.is_some(),
        };
        ContextList { contexts: known.contexts.iter().map(entry).collect() }
    }
}

impl Document for ContextList {
    const SCHEMA: &'static str = "rarog.contexts/1";

    fn text(&self, _: Style) -> String {
        let row = |it: &ContextEntry| {
            let star = if it.in_use { "*" } else { "" };
            let key = if it.has_key { "yes" } else { "no" };
            [star.into(), it.name.clone(), it.coordinators.join(","), key.into()]
        };
        table(["", "CONTEXT", "COORDINATORS", "KEY"], &self.contexts.iter().map(row).collect::<Vec<_>>())
    }
}
