//! w10: joins orders and payments with the same id within ten seconds.

use super::Anchor;
use super::events::Trade;
use super::keys::pack;
use super::out::Out;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use std::collections::VecDeque;

const APART_MS: i64 = 10_000;

/// The records of the last ten seconds in arrival order, numbered from 1. Each links to the previous record with its
/// id, and a map holds the latest record of each id.
#[derive(Default)]
pub struct Joined {
    recent: VecDeque<Side>,
    /// Number of evicted records.
    evicted: u32,
    last: HashMap<u64, u32, foldhash::fast::RandomState>,
}

#[derive(Clone, Copy)]
struct Side {
    at: i64,
    id: u64,
    paid: bool,
    /// Number of the previous record with the same id, or 0 if there is none.
    before: u32,
}

impl Joined {
    /// Evicts the records that are too old to join with one at `now`.
    fn evict(&mut self, now: i64) {
        while let Some(side) = self.recent.front().copied().filter(|side| side.at + APART_MS < now) {
            self.recent.pop_front();
            self.evicted += 1;
            if let Entry::Occupied(last) = self.last.entry(side.id)
                && *last.get() == self.evicted
            {
                last.remove();
            }
        }
    }

    fn get(&self, number: u32) -> Option<&Side> {
        number.checked_sub(self.evicted + 1).and_then(|index| self.recent.get(index as usize))
    }
}

impl Anchor for Joined {
    type Event<'a> = Trade<'a>;

    fn process(&mut self, event: Trade, out: &mut Out) -> Result<(), String> {
        let paid = match event.event {
            "Order" => false,
            "Payment" => true,
            _ => return Ok(()),
        };
        self.evict(event.ts);
        let id = pack(event.order_id)?;
        let number = self.evicted + self.recent.len() as u32 + 1;
        let before = self.last.insert(id, number).unwrap_or(0);
        let mut next = before;
        while let Some(other) = self.get(next) {
            if other.paid != paid {
                let (order, payment) = if paid { (other.at, event.ts) } else { (event.ts, other.at) };
                out.row(format_args!("{},{order},{payment}", event.order_id));
            }
            next = other.before;
        }
        self.recent.push_back(Side { at: event.ts, id, paid, before });
        Ok(())
    }
}
