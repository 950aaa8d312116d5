//! The late records of a join or sequence, with outputs that depend on their order.

use super::ProgramGenerator;
use crate::definitions::expr::Ex;
use crate::definitions::program::{Item, Op, Source, Stream};

impl ProgramGenerator<'_> {
    /// Returns a stream of the first few late records of the last stream. Nothing reads it, so it lists no fields.
    pub(super) fn first_late_records(&mut self, name: String) -> (Stream, Vec<String>) {
        let of = self.program.streams.last().expect("a join or sequence precedes it");
        let inputs = || self.readable.iter().filter(|readable| of.reads().contains(&readable.name.as_str()));
        let is_known = |field: &&str| inputs().any(|input| input.fields.iter().any(|known| known == field));
        // `so` names the stream that derived the record.
        let fields = ["so", "n", "s"].into_iter().filter(is_known);
        let items = fields.map(|field| Item { name: field.into(), value: Ex::name(field) }).collect();
        let source = Source::Late(of.name.clone());
        let ops = vec![Op::Limit(1 + self.random.below(4)), Op::Emit(None, items)];
        (Stream { name, source, ops }, Vec::new())
    }
}
