//! What replaces the servers of a program: table rows and responses for `.enrich`.

use crate::collector::{Enricher, answer};
use crate::{Error, Level, Message};
use parking_lot::Mutex;
use rarog_dataflow::table::enrichment::EnrichRequest;
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::plan::{NodeId, Op, Plan};
use rarog_runtime::run::replay::{FileInputs, MemoryInput};
use rarog_runtime::support::reporter::Reporter;
use rarog_runtime::support::stop::Stop;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone)]
pub enum InputData {
    /// A file, a folder or a glob, and the event type that it was given.
    Path(PathBuf, Option<Arc<str>>),
    Memory(MemoryInput),
}

/// Returns the JSON object for a key.
pub type Responder = Arc<dyn Fn(&str) -> Result<Vec<u8>, String> + Send + Sync>;

#[derive(Default)]
pub struct SideData {
    pub tables: Vec<(String, InputData)>,
    /// The keys are connector names.
    pub responders: BTreeMap<String, Responder>,
    /// The fallback directory for the relative path of a file table.
    pub folder: PathBuf,
    pub cancel: Arc<Stop>,
}

fn enrich_connector(plan: &Plan, node: NodeId) -> Option<&str> {
    let Op::Enrich(enrich) = &plan.nodes[node as usize].op else { return None };
    Some(&plan.connectors[enrich.connector as usize].name)
}

impl SideData {
    /// Returns inputs without events.
    pub(super) fn inputs(&self, plan: &Plan) -> Result<FileInputs, Error> {
        let mut inputs = FileInputs {
            program_folder: Some(self.folder.clone()),
            is_offline: true,
            cancel: self.cancel.clone(),
            ..FileInputs::default()
        };
        let names = || plan.tables().map(|(_, name, _)| &**name);
        for (name, data) in &self.tables {
            match data {
                _ if names().all(|known| known != name) => {
                    return Err(Error::argument(format!("tables: {}", unknown_name("table", name, names()))));
                }
                InputData::Path(path, _) => {
                    let files = Arc::make_mut(&mut inputs.dataset).expand(path).map_err(Error::argument)?;
                    inputs.tables.extend(files.into_iter().map(|file| (name.clone(), file)));
                }
                InputData::Memory(rows) => inputs.table_rows.push((name.clone(), rows.clone())),
            }
        }
        Ok(inputs)
    }

    /// Fails unless each `.enrich` has a responder or recorded responses, and each responder is used.
    pub(super) fn check_responders(&self, plan: &Plan, is_recorded: impl Fn(NodeId) -> bool) -> Result<(), Error> {
        let used = || (0..plan.nodes.len() as NodeId).filter_map(|node| Some((node, enrich_connector(plan, node)?)));
        let names = || used().map(|(_, name)| name);
        if let Some(name) = self.responders.keys().find(|given| names().all(|name| name != *given)) {
            return Err(Error::argument(format!("enrich: {}", unknown_name("connector of an .enrich", name, names()))));
        }
        let missing = used().find(|(node, name)| !self.responders.contains_key(*name) && !is_recorded(*node));
        let Some((node, name)) = missing else { return Ok(()) };
        Err(Error::argument(format!(
            "stream {} uses .enrich, but no server is contacted; pass enrich={{{name:?}: responses}}, with a dict or a \
             function from keys to fields",
            plan.streams[plan.nodes[node as usize].stream as usize].name
        )))
    }

    /// `recorded` gets the requests that have no responder.
    pub(super) fn enricher(&self, plan: Arc<Plan>, recorded: Enricher) -> Enricher {
        let responders = self.responders.clone();
        Box::new(move |request: EnrichRequest| {
            match enrich_connector(&plan, request.node).and_then(|name| responders.get(name)) {
                Some(respond) => answer(&plan, request, |_, key| respond(key)),
                None => recorded(request),
            }
        })
    }
}

/// Returns the tables that read events directly, and have neither given rows nor a file.
pub(super) fn unsupplied_tables(plan: &Plan, inputs: &FileInputs) -> Vec<NodeId> {
    let has_file =
        |node| plan.subscriptions_of_table(node).any(|(_, of)| &*plan.connectors[of.connector as usize].kind == "file");
    let tables = plan.tables().filter(|(_, name, table)| !table.is_view && !inputs.has_table(name));
    tables.map(|(node, ..)| node).filter(|node| plan.input_of_table(*node).is_some() && !has_file(*node)).collect()
}

pub(super) fn no_rows(plan: &Plan, table: NodeId) -> Error {
    let name = &plan.streams[plan.nodes[table as usize].stream as usize].name;
    Error::argument(format!(
        "table {name} gets no rows, because no server is contacted; pass tables={{{name:?}: rows}}, with [] if it is \
         meant to be empty"
    ))
}

/// Collects what the readers report about their input.
#[derive(Default)]
pub(super) struct ReaderNotes(Arc<Mutex<Vec<Message>>>);

impl ReaderNotes {
    pub fn reporter(&self) -> Reporter {
        let messages = self.0.clone();
        Reporter::new(move |line| {
            let warning = line.strip_prefix("warning: ");
            let level = if warning.is_some() { Level::Warn } else { Level::Info };
            messages.lock().push(Message { level, text: warning.unwrap_or(line).into(), is_from_program: false });
        })
    }

    pub fn take(&self) -> Vec<Message> {
        std::mem::take(&mut self.0.lock())
    }
}
