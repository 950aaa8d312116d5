//! Keyed windows over events merged with the results of windows, with outputs that depend on the order of the keys.

use super::ProgramGenerator;
use crate::definitions::expr::{Agg, Ex};
use crate::definitions::program::{Input, Item, Op, Source, Stream, Window};

impl ProgramGenerator<'_> {
    /// Returns the stream and the fields of its results.
    pub(super) fn ordered_rollup(&mut self, name: String) -> (Stream, Vec<String>) {
        let (source, mut of) = self.random_merge();
        let mut ops = Vec::new();
        self.watermark(&mut ops);
        let keys = self.keys(&of, 2);
        if !keys.is_empty() {
            ops.push(Op::PartitionBy(keys.clone()));
        }
        ops.push(Op::Window(self.bounds()));
        self.aggregate_op(&mut ops, &mut of, &keys, true);
        ops.push(Op::Limit(1 + self.random.below(12)));
        let items = self.items(&of, true);
        let fields = items.iter().map(|item| item.name.clone()).filter(|field| field != "_partition").collect();
        ops.push(Op::Emit(None, items));
        (Stream { name, source, ops }, fields)
    }

    /// Returns a keyed window over all event types and earlier streams.
    pub(super) fn keyed_counts(&mut self, name: String) -> (Stream, Vec<String>) {
        let input = |of: &String| Input { of: of.clone(), name: of.clone(), condition: None };
        let source = Source::Merge(self.readable.iter().map(|readable| input(&readable.name)).collect());
        let slide = self.span();
        let panes = self.random.within(1..=4);
        let ops = vec![
            Op::PartitionBy(vec![item("s", Ex::name("s"))]),
            Op::Window(Window::Time { size: slide * panes, slide: self.random.once_in(2).then_some(slide) }),
            Op::Aggregate(vec![item("n", Ex::Agg(Agg::Count, None))]),
        ];
        (Stream { name, source, ops }, vec!["s".into(), "n".into()])
    }

    /// Returns a stream that numbers the results of the last stream, which makes their order visible.
    pub(super) fn numbered_keys(&self, name: String) -> (Stream, Vec<String>) {
        let of = self.program.streams.last().expect("a window precedes it").name.clone();
        let key = Ex::Agg(Agg::Last, Some(Box::new(Ex::name("s"))));
        let ops = vec![
            Op::Aggregate(vec![item("n", Ex::Agg(Agg::Count, None)), item("s", key)]),
            Op::Emit(None, vec![item("n", Ex::name("n")), item("s", Ex::name("s"))]),
        ];
        (Stream { name, source: Source::One(of), ops }, Vec::new())
    }
}

fn item(name: &str, value: Ex) -> Item {
    Item { name: name.into(), value }
}
