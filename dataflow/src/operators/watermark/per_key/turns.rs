//! Groups the input of a chunk by key, and collects the results of all keys.

use super::ticks::KeyTick;
use crate::batch::Rows;
use crate::interface::OperatorContext;
use crate::observe::alarms::AlarmCommand;
use foldhash::fast::FixedState;
use std::collections::HashMap;

/// The buffers of this many keys are kept for the next chunk.
const MAX_KEPT_TURNS: usize = 8192;
/// Larger buffers are not kept.
const MAX_KEPT_ROWS: usize = 16;
/// The results of this many keys are concatenated at a time.
const BLOCK_KEYS: usize = 1024;

/// A key's share of a chunk.
#[derive(Default)]
pub struct KeyTurn {
    /// Indexed by port.
    pub rows: Vec<Vec<u32>>,
    pub ticks: Vec<KeyTick>,
    pub commands: Vec<AlarmCommand>,
    pub cause: TurnCause,
}

/// Each includes those before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TurnCause {
    #[default]
    Input,
    /// Its clock may have reached something.
    Woken,
    /// Its operator is applied even if it has no input.
    Told,
    Evicted,
}

impl KeyTurn {
    pub fn wake(&mut self, cause: TurnCause) {
        self.cause = self.cause.max(cause);
    }
}

/// The keys of a chunk, in order of appearance.
#[derive(Default)]
pub struct KeyTurns {
    places: HashMap<u64, u32, FixedState>,
    /// Those beyond the number of keys are empty.
    turns: Vec<(u64, KeyTurn)>,
}

impl KeyTurns {
    #[inline]
    pub fn entry(&mut self, key: u64, ports: usize) -> &mut KeyTurn {
        let next = self.places.len() as u32;
        let place = *self.places.entry(key).or_insert(next) as usize;
        if place == self.turns.len() {
            self.turns.push((key, KeyTurn { rows: vec![Vec::new(); ports], ..KeyTurn::default() }));
        }
        self.turns[place].0 = key;
        &mut self.turns[place].1
    }

    pub fn get_mut(&mut self, key: u64) -> Option<&mut KeyTurn> {
        Some(&mut self.turns[*self.places.get(&key)? as usize].1)
    }

    pub fn all(&mut self) -> &mut [(u64, KeyTurn)] {
        &mut self.turns[..self.places.len()]
    }

    pub fn clear(&mut self) {
        for (_, turn) in self.all() {
            for rows in &mut turn.rows {
                rows.clear();
                rows.shrink_to(MAX_KEPT_ROWS);
            }
            turn.ticks.clear();
            turn.ticks.shrink_to(MAX_KEPT_ROWS);
            turn.commands.clear();
            turn.cause = TurnCause::Input;
        }
        self.places.clear();
        self.places.shrink_to(MAX_KEPT_TURNS);
        self.turns.truncate(MAX_KEPT_TURNS);
        self.turns.shrink_to(MAX_KEPT_TURNS);
    }
}

/// The results of a chunk. Those of one key take far more memory as a batch of their own than in a block.
#[derive(Default)]
pub struct KeyResults {
    blocks: Vec<Rows>,
    recent: Vec<Rows>,
    rows: usize,
}

impl KeyResults {
    #[inline]
    pub fn extend(&mut self, results: impl Iterator<Item = Rows>, context: &OperatorContext) {
        for rows in results {
            self.rows += rows.len();
            self.recent.push(rows);
        }
        if context.should_emit(self.rows) {
            context.emit_finished(std::mem::take(self).in_order());
        } else if self.recent.len() >= BLOCK_KEYS {
            self.blocks.extend(Rows::in_order(std::mem::take(&mut self.recent)));
        }
    }

    pub fn in_order(mut self) -> Option<Rows> {
        self.blocks.append(&mut self.recent);
        Rows::in_order(self.blocks)
    }
}
