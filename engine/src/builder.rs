//! Configures and starts a session.

use crate::collector::{Enricher, answer};
use crate::session::SessionSetup;
use crate::snapshot::{Position, Snapshot};
use crate::{Error, ErrorKind, Session};
use parking_lot::Mutex;
use rarog_dataflow::manifest::StatefulProgram;
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_lang::plan::{NodeId, Op, Plan};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Configures a [`Session`]; see [`Program::session`](crate::Program::session).
#[must_use]
pub struct SessionBuilder {
    plan: Arc<Plan>,
    snapshot: Option<Result<Snapshot, Error>>,
    allows_state_loss: bool,
    pub(crate) enricher: Option<Enricher>,
    thread_name: String,
    /// The operators that start empty, regardless of the snapshot.
    pub(crate) emptied: BTreeSet<NodeId>,
}

impl SessionBuilder {
    pub(crate) fn new(plan: Arc<Plan>) -> SessionBuilder {
        SessionBuilder {
            plan,
            snapshot: None,
            allows_state_loss: false,
            enricher: None,
            thread_name: "rarog-session".into(),
            emptied: BTreeSet::new(),
        }
    }

    /// Continues from a [snapshot](Session::snapshot). [`start`](Self::start) reports any error.
    ///
    /// The program may have been edited: operators keep their state by the rules for checkpoints, and new ones start
    /// empty. The messages of the first output list the changes.
    pub fn restore(self, snapshot: impl AsRef<[u8]>) -> SessionBuilder {
        SessionBuilder { snapshot: Some(Snapshot::parse(snapshot.as_ref())), ..self }
    }

    /// Discards restored state that the program cannot use, instead of failing with [`ErrorKind::StateLoss`].
    pub fn allow_state_loss(self, allow: bool) -> SessionBuilder {
        SessionBuilder { allows_state_loss: allow, ..self }
    }

    /// Answers the requests of `.enrich`. A program that has one does not start without this.
    ///
    /// `respond` gets the connector's name and the key, and returns an object with the fields. After an error, the
    /// record gets the `fallback:` or becomes a dead letter. It is called on the session's thread for every record;
    /// `cache_ttl:` and `timeout:` do not apply, because they need a wall clock.
    pub fn enrich<T: Serialize>(
        self,
        respond: impl FnMut(&str, &str) -> Result<T, String> + Send + 'static,
    ) -> SessionBuilder {
        let plan = self.plan.clone();
        let respond = Mutex::new(respond);
        let enricher = move |request| {
            answer(&plan, request, |connector, key| {
                serde_json::to_vec(&respond.lock()(connector, key)?).map_err(|error| error.to_string())
            });
        };
        SessionBuilder { enricher: Some(Box::new(enricher)), ..self }
    }

    /// Names the session's thread. The default is `rarog-session`.
    pub fn thread_name(self, name: &str) -> SessionBuilder {
        SessionBuilder { thread_name: name.replace('\0', ""), ..self }
    }

    /// Returns the operators that get a state from the snapshot.
    #[cfg(feature = "frames")]
    pub(crate) fn restored_nodes(&self) -> Vec<NodeId> {
        let Some(Ok(Snapshot { header, states })) = &self.snapshot else { return Vec::new() };
        let (states, _) = StatefulProgram::of(&self.plan).take_over(header.program, &header.operators, states.clone());
        states.into_keys().filter(|node| !self.emptied.contains(node)).collect()
    }

    /// Starts the session.
    pub fn start(self) -> Result<Session, Error> {
        let SessionBuilder { plan, snapshot, allows_state_loss, enricher, thread_name, emptied } = self;
        if let (None, Some(node)) = (&enricher, plan.nodes.iter().find(|node| matches!(node.op, Op::Enrich(_)))) {
            return Err(Error::argument(format!(
                "stream {} uses .enrich, but a session contacts no server; answer with SessionBuilder::enrich",
                plan.streams[node.stream as usize].name
            )));
        }
        let program = StatefulProgram::of(&plan);
        let snapshot =
            snapshot.unwrap_or_else(|| Ok(Snapshot::new(&program, Position::default(), OperatorStates::new())))?;
        let dropped = program.fit(&snapshot.header.operators).dropped.join("; ");
        if !dropped.is_empty() && !allows_state_loss {
            let message = format!(
                "the snapshot is of another program, and this state would be lost: {dropped}; use that program, or \
                 SessionBuilder::allow_state_loss"
            );
            return Err(Error::new(ErrorKind::StateLoss, message));
        }
        let enricher = enricher.unwrap_or_else(|| Box::new(drop));
        Session::start(SessionSetup { plan, program, snapshot, enricher, thread_name, emptied })
    }
}

impl fmt::Debug for SessionBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionBuilder").finish_non_exhaustive()
    }
}
