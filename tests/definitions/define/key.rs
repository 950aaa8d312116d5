//! Grouping records by key, and formatting keys.

use crate::definitions::record::Rec;
use crate::definitions::value::V;

/// The values of a record's keys.
pub fn of(record: &Rec) -> Vec<V> {
    record.keys.iter().map(|(_, value)| value.clone()).collect()
}

/// Key equality: 1 equals 1.0, and null equals null.
pub fn same(a: &[V], b: &[V]) -> bool {
    a.iter().zip(b).all(|(a, b)| a.same(b))
}

/// Joins the key values with `|`. Null and the empty key become `default`.
pub fn partition(key: &[V]) -> V {
    if key.is_empty() {
        return V::Str("default".into());
    }
    let text = |value: &V| if value.is_null() { "default".into() } else { value.text() };
    V::Str(key.iter().map(text).collect::<Vec<_>>().join("|"))
}

/// Groups members by key, in order of first occurrence.
pub fn group<T>(members: Vec<T>, key: impl Fn(&T) -> Vec<V>) -> Vec<(Vec<V>, Vec<T>)> {
    let mut groups: Vec<(Vec<V>, Vec<T>)> = Vec::new();
    for member in members {
        let key = key(&member);
        match groups.iter_mut().find(|(other, _)| same(other, &key)) {
            Some((_, group)) => group.push(member),
            None => groups.push((key, vec![member])),
        }
    }
    groups
}
