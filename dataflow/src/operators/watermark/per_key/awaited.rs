//! Tells the readers that combine keys how far all keys have fired, and the status which key they wait for.

use super::PerKey;
use super::key::KeyOperator;
use crate::clock::keys::KeyTime;
use crate::clock::keys::front::SlowestKey;
use crate::clock::lagging::LaggingKey;
use crate::interface::OperatorContext;
use crate::state::heap_size::HeapSize;
use foldhash::HashMap;
use rarog_plan::describe::duration;

const SECOND: i64 = 1_000_000_000;
/// The typical memory of a key's name.
const NAME_BYTES: usize = 48;

#[derive(Default)]
pub struct AwaitedKeys {
    /// The keys on disk that count for the front, each with the result of [`KeyOperator::open_until`].
    pub cold: HashMap<u64, (KeyTime, Option<i64>)>,
    /// Those of the keys that count. A state of an earlier release has none.
    pub names: HashMap<u64, Box<str>>,
}

impl HeapSize for AwaitedKeys {
    fn heap_bytes(&self) -> usize {
        self.cold.capacity() * size_of::<(u64, KeyTime, Option<i64>)>() + self.names.len() * NAME_BYTES
    }
}

impl KeyOperator {
    /// Returns the deadline of its next silence, if it has anything open.
    pub(super) fn open_until(&self) -> Option<i64> {
        self.deadlines.is_open().then_some(self.deadlines.silence)
    }
}

impl PerKey {
    /// Sends a front, if one is due.
    pub(super) fn send_front(&mut self, now: i64, context: &OperatorContext) {
        let Some(AwaitedKeys { cold, names }) = &mut self.awaited else { return };
        let Some(mut front) = self.time.clocks.next_front(now) else { return context.front.set(None) };
        let clocks = &self.time.clocks;
        let mut slowest = None::<SlowestKey>;
        let mut add = |hash: u64, time: &KeyTime, open: Option<i64>| {
            let Some(key) = clocks.add_to_front(&mut front, now, hash, time, open) else {
                names.remove(&hash);
                return false;
            };
            slowest = slowest.into_iter().chain([key]).min_by_key(|key| key.rank());
            true
        };
        for (hash, key) in &self.held {
            add(*hash, &key.state.time, key.open_until());
        }
        cold.retain(|hash, (time, open)| add(*hash, time, *open));
        context.front.set(Some(front.to_rows()));
        let describe = |SlowestKey { hash, lag }| {
            let name = names.get(&hash).map_or("a key that has not reported since the upgrade", |name| name);
            let lag = duration(lag / SECOND * SECOND);
            format!("totals over stream {} wait for {name}, whose clock is {lag} behind", context.stream())
        };
        let lagging = slowest.map(|key| LaggingKey { key, text: (key.lag > clocks.idle()).then(|| describe(key)) });
        context.shared.env.counters.lagging_keys.set(context.node, context.peer.0, lagging);
    }
}
