//! Windows (section 8), with late records and corrections (section 7). All accepted records are kept, and a window's
//! content is recomputed from them whenever it fires.

use super::bounds::covering;
use super::key;
use super::origin::Origin;
use crate::definitions::program::Window;
use crate::definitions::record::Rec;
use crate::definitions::value::V;
use std::collections::BTreeMap;

/// A record accepted by a window.
#[derive(Clone)]
struct Kept {
    record: Rec,
    key: Vec<V>,
    /// The watermark at arrival.
    w: i128,
    /// Once its session has fired, the number of records kept at that point.
    closed: Option<usize>,
    /// Bounds of the time windows that contain the record.
    windows: Vec<Bounds>,
}

/// Start and end, ns.
type Bounds = (i128, i128);

/// A window operator.
pub struct Windowed {
    window: Window,
    lateness: i128,
    /// An aggregate follows: corrections release the whole content again.
    aggregated: bool,
    /// A time window over sessions closes only when the watermark is past its end.
    closes_after_end: bool,
    origin: Origin,
    /// In order of arrival.
    kept: Vec<Kept>,
    /// How often windows have fired.
    fired: Vec<(Vec<V>, Bounds, i64)>,
    /// Everything up to here has fired.
    w: i128,
    releases: u64,
}

/// The outcome of inserting a record.
pub enum InsertOutcome {
    Late(Rec),
    /// The records released immediately.
    Released(Vec<Rec>),
}

impl Windowed {
    /// Creates a window partitioned by the records' keys.
    pub fn new(window: Window, lateness: i64, aggregated: bool, origin: Origin) -> Windowed {
        let kept = Vec::new();
        let fired = Vec::new();
        let closes_after_end = origin.delays_windows() && matches!(window, Window::Time { .. } | Window::Calendar(_));
        Windowed {
            window,
            lateness: lateness.into(),
            aggregated,
            closes_after_end,
            origin,
            kept,
            fired,
            w: super::BEFORE,
            releases: 0,
        }
    }

    /// Inserts a record at watermark `w`.
    pub fn take(&mut self, record: Rec, w: i128) -> InsertOutcome {
        let time = i128::from(record.time);
        let key = key::of(&record);
        let w = w - i128::from(self.closes_after_end);
        let windows = covering(self.window, if self.origin.is_derived() { record.time - 1 } else { record.instant() });
        let kept = Kept { record, key, w, closed: None, windows };
        match self.window {
            Window::Time { .. } | Window::Calendar(_) => {
                if kept.windows.iter().all(|(_, end)| w >= end + self.lateness) {
                    return InsertOutcome::Late(kept.record);
                }
                self.kept.push(kept.clone());
                let lateness = self.lateness;
                let corrected = kept.windows.iter().filter(|(_, end)| w >= *end && w < end + lateness);
                InsertOutcome::Released(corrected.flat_map(|window| self.correct(&kept, *window)).collect())
            }
            Window::Session { gap } => {
                let gap = i128::from(gap);
                let of_key = |other: &&Kept| key::same(&other.key, &kept.key);
                let begun = self.session_start(&kept, gap);
                // A closed session is remembered for two gaps, and for as long as the next session is open.
                let (since, known) = begun.unwrap_or((self.kept.len(), w));
                let mut ends: BTreeMap<usize, i128> = BTreeMap::new();
                for (at, other) in self.kept.iter().filter(of_key).filter_map(|other| Some((other.closed?, other))) {
                    let end = ends.entry(at).or_insert(i128::MIN);
                    *end = (*end).max(i128::from(other.record.time) + gap);
                }
                let is_late = ends.iter().any(|(at, end)| time <= *end && (*at > since || end + 2 * gap >= known));
                let own_has_expired = time + gap < w && begun.is_none();
                if own_has_expired || is_late {
                    return InsertOutcome::Late(kept.record);
                }
                self.kept.push(kept);
                InsertOutcome::Released(Vec::new())
            }
            Window::Count { size, slide } => {
                self.kept.push(kept.clone());
                let of_key = |other: &&Kept| key::same(&other.key, &kept.key);
                let all: Vec<Rec> = self.kept.iter().filter(of_key).map(|kept| kept.record.clone()).collect();
                if all.len() < size || !(all.len() - size).is_multiple_of(slide.unwrap_or(size)) {
                    return InsertOutcome::Released(Vec::new());
                }
                let content = all[all.len() - size..].to_vec();
                let times = || content.iter().map(|record| record.time);
                let first = times().min().expect("it has records");
                let last = times().max().expect("it has records");
                InsertOutcome::Released(self.release(content, (first, last), 0))
            }
        }
    }

    /// Finds the open session that `new` belongs to, and returns the index and arrival watermark of its first record.
    fn session_start(&self, new: &Kept, gap: i128) -> Option<(usize, i128)> {
        let of_key = |index: &usize| self.kept[*index].closed.is_none() && key::same(&self.kept[*index].key, &new.key);
        let mut open: Vec<usize> = (0..self.kept.len()).filter(of_key).collect();
        let time = |index: usize| i128::from(self.kept[index].record.time);
        open.sort_by_key(|index| time(*index));
        let near = |index: &usize| (time(*index) - i128::from(new.record.time)).abs() <= gap;
        let touched = open.chunk_by(|a, b| time(*b) - time(*a) <= gap).filter(|chain| chain.iter().any(near));
        touched.flatten().min().map(|first| (*first, self.kept[*first].w))
    }

    /// Returns a time window's non-late records, ordered by (instant, arrival).
    fn content(&self, key: &[V], window: Bounds) -> Vec<Rec> {
        let inside = |kept: &&Kept| {
            key::same(&kept.key, key) && kept.windows.contains(&window) && kept.w < window.1 + self.lateness
        };
        let mut content: Vec<Rec> = self.kept.iter().filter(inside).map(|kept| kept.record.clone()).collect();
        content.sort_by_key(Rec::instant);
        content
    }

    /// Records a firing and returns the number of earlier ones.
    fn count_firing(&mut self, key: &[V], window: Bounds) -> i64 {
        let known = self.fired.iter_mut().find(|(other, at, _)| *at == window && key::same(other, key));
        match known {
            Some((_, _, count)) => {
                *count += 1;
                *count - 1
            }
            None => {
                self.fired.push((key.to_vec(), window, 1));
                0
            }
        }
    }

    fn correct(&mut self, late: &Kept, window: Bounds) -> Vec<Rec> {
        let revision = self.count_firing(&late.key, window);
        let content = if self.aggregated { self.content(&late.key, window) } else { vec![late.record.clone()] };
        let released = self.release(content, (window.0 as i64, window.1 as i64), revision);
        self.with_original_release(&late.key, window, released)
    }

    /// Without an aggregate, late records are released individually and reuse the window's original release id.
    fn with_original_release(&self, key: &[V], window: Bounds, released: Vec<Rec>) -> Vec<Rec> {
        let first = self.fired.iter().position(|(other, at, _)| *at == window && key::same(other, key));
        let release = |record: Rec| Rec { release: first.map(|first| first as u64), ..record };
        if self.aggregated { released } else { released.into_iter().map(release).collect() }
    }

    fn release(&mut self, content: Vec<Rec>, bounds: (i64, i64), revision: i64) -> Vec<Rec> {
        self.releases += 1;
        let release = Some(self.releases);
        let is_result = !matches!(self.window, Window::Count { .. });
        let released = |record: Rec| {
            let time = if self.aggregated { record.time } else { bounds.1 };
            Rec { time, bounds: Some(bounds), release, is_result, revision, ..record }
        };
        content.into_iter().map(released).collect()
    }

    /// Advances the watermark to `w` and returns the released records, ordered by window end.
    pub fn fire(&mut self, w: i128) -> Vec<Rec> {
        let w = w - i128::from(self.closes_after_end);
        let before = std::mem::replace(&mut self.w, w);
        match self.window {
            Window::Time { .. } | Window::Calendar(_) => self.fire_times(before, w),
            Window::Session { gap } => self.fire_sessions(i128::from(gap), w),
            Window::Count { .. } => Vec::new(),
        }
    }

    fn fire_times(&mut self, before: i128, w: i128) -> Vec<Rec> {
        let mut due: Vec<(Bounds, Vec<V>)> = Vec::new();
        for kept in &self.kept {
            for window in &kept.windows {
                let known = due.iter().any(|(other, key)| other == window && key::same(key, &kept.key));
                if before < window.1 && window.1 <= w && !known {
                    due.push((*window, kept.key.clone()));
                }
            }
        }
        due.sort_by_key(|(window, _)| *window);
        let mut released = Vec::new();
        for (window, key) in due {
            let content = self.content(&key, window);
            let revision = self.count_firing(&key, window);
            let content = self.release(content, (window.0 as i64, window.1 as i64), revision);
            released.extend(self.with_original_release(&key, window, content));
        }
        released
    }

    fn fire_sessions(&mut self, gap: i128, w: i128) -> Vec<Rec> {
        let mut due: Vec<(i128, Vec<usize>)> = Vec::new();
        let open: Vec<usize> = (0..self.kept.len()).filter(|index| self.kept[*index].closed.is_none()).collect();
        for (_, mut members) in key::group(open, |index| self.kept[*index].key.clone()) {
            members.sort_by_key(|index| self.kept[*index].record.time);
            let time = |index: usize| i128::from(self.kept[index].record.time);
            for chain in members.chunk_by(|a, b| time(*b) - time(*a) <= gap) {
                let end = time(*chain.last().expect("a chain has members")) + gap;
                if w > end {
                    due.push((end, chain.to_vec()));
                }
            }
        }
        // Sessions with the same end fire in creation order.
        due.sort_by_key(|(end, chain)| (*end, chain.iter().min().copied()));
        let mut released = Vec::new();
        for (end, chain) in due {
            let count = self.kept.len();
            for index in &chain {
                self.kept[*index].closed = Some(count);
            }
            let content: Vec<Rec> = chain.iter().map(|index| self.kept[*index].record.clone()).collect();
            let bounds = (content[0].time, end as i64);
            released.extend(self.release(content, bounds, 0));
        }
        released
    }
}
