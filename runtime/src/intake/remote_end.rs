//! A placeholder for a source or sink that another member opens, so that endpoints have the same indices on all
//! members.

use crate::wiring::SourceEndpoint;
use parking_lot::Mutex;
use rarog_connectors::access::Resource;
use rarog_connectors::connector::{
    MessageCounts, MessageSource, OpenConnectorSource, Sink, SinkHooks, SinkSetup, SourceHooks, SourceSetup,
};
use rarog_connectors::error::OpenError;
use rarog_connectors::message::{Message, Output, Receipt};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Keeps a source's setup in order to route resubmitted dead letters.
#[derive(Debug, Default)]
pub struct RemoteEnd(Mutex<Option<Box<dyn SourceSetup>>>);

impl RemoteEnd {
    /// Returns the setup of a table that this member has to fetch when its lookups miss.
    pub fn replace_source(end: &mut SourceEndpoint) -> Option<Box<dyn SourceSetup>> {
        let setup = std::mem::replace(&mut end.setup, Box::new(RemoteEnd::default()));
        for table in end.routes.iter_mut().flat_map(|route| &mut route.tables) {
            table.load = None;
            if table.is_refetched {
                return Some(setup);
            }
        }
        end.setup = Box::new(RemoteEnd(Mutex::new(Some(setup))));
        None
    }
}

impl SourceSetup for RemoteEnd {
    fn describe(&self) -> String {
        "another worker".into()
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn open(self: Box<Self>, _: u64, _: SourceHooks) -> Result<OpenConnectorSource, OpenError> {
        Ok(OpenConnectorSource::Messages(Arc::new(*self)))
    }
}

impl MessageSource for RemoteEnd {
    fn receive(&self, _: usize) -> Vec<Message> {
        Vec::new()
    }

    fn acknowledge(&self, _: &mut dyn Iterator<Item = Receipt>) {}

    fn stop(&self) {}

    fn close(&self, _: Duration) {}

    fn matches(&self, filter: &str, topic: &str) -> bool {
        self.0.lock().as_ref().is_some_and(|setup| setup.overlaps(filter, topic))
    }

    fn counts(&self) -> MessageCounts {
        MessageCounts::default()
    }
}

impl SinkSetup for RemoteEnd {
    fn describe(&self) -> String {
        SourceSetup::describe(self)
    }

    fn resources(&mut self) -> Vec<Resource<'_>> {
        Vec::new()
    }

    fn open(self: Box<Self>, _: SinkHooks) -> Result<Box<dyn Sink>, OpenError> {
        Ok(self)
    }
}

impl Sink for RemoteEnd {
    fn send(&self, _: &[Output]) -> io::Result<()> {
        Err(io::Error::other("its sink is on another worker"))
    }
}
