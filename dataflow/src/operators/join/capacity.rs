//! Capacity management for vectors used as queues: memory is released after a burst.

/// The capacity that is always retained, so that a typical batch needs no allocation.
pub const RETAINED_CAPACITY: usize = if cfg!(test) { 4 } else { 8192 };

/// Returns the capacity to shrink to, if there is more than steady appending and trimming would ever leave.
fn excess(len: usize, capacity: usize) -> Option<usize> {
    (capacity > 4 * len + RETAINED_CAPACITY).then_some(2 * len + RETAINED_CAPACITY / 2)
}

/// Removes the first `count` entries.
pub fn trim<T>(entries: &mut Vec<T>, count: usize) {
    entries.drain(..count);
    shrink(entries);
}

/// Keeps the entries with these ascending indices.
pub fn retain<T>(entries: &mut Vec<T>, rows: &[u32]) {
    for (to, from) in rows.iter().enumerate() {
        entries.swap(to, *from as usize);
    }
    entries.truncate(rows.len());
    shrink(entries);
}

/// Removes the first `bytes` bytes.
pub fn trim_text(text: &mut String, bytes: usize) {
    text.drain(..bytes);
    if let Some(room) = excess(text.len(), text.capacity()) {
        text.shrink_to(room);
    }
}

/// Releases excess capacity.
pub fn shrink<T>(entries: &mut Vec<T>) {
    if let Some(room) = excess(entries.len(), entries.capacity()) {
        entries.shrink_to(room);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinks_after_burst_but_not_in_steady_state() {
        let mut flood: Vec<u64> = (0..100_000).collect();
        trim(&mut flood, 99_990);
        assert_eq!(flood, (99_990..100_000).collect::<Vec<_>>());
        assert!(flood.capacity() < 100, "{}", flood.capacity());
        let mut text = "x".repeat(100_000);
        trim_text(&mut text, 99_990);
        assert!(text.len() == 10 && text.capacity() < 100, "{}", text.capacity());

        let mut steady: Vec<u64> = (0..1000).collect();
        let mut capacities = std::collections::BTreeSet::new();
        for _ in 0..20 {
            steady.extend(0..1000);
            trim(&mut steady, 1000);
            capacities.insert(steady.capacity());
        }
        assert_eq!(capacities.len(), 1, "{capacities:?}");
    }
}
