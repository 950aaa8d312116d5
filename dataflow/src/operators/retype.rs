//! Changes the event type of records, so that readers of a stream see the stream's name.

use crate::batch::{Chunk, EventTypes, Rows};
use crate::interface::{OperatorContext, StatelessOperator};
use std::sync::Arc;

pub struct Retype {
    event: Arc<str>,
}

impl Retype {
    pub fn new(event: Arc<str>) -> Retype {
        Retype { event }
    }
}

impl StatelessOperator for Retype {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, _: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        Some(Rows { event: EventTypes::One(self.event.clone()), ..rows })
    }
}
