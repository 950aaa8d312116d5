//! An index that finds the topic filters that cover or overlap a given one, by the rules of [`super::topic`].
//!
//! It is a trie over topic levels, so a search visits only filters with a compatible prefix. The search branches at
//! wildcards in the stored filters and in the query. It is iterative, because a filter may have thousands of levels.

use super::topic::{SHARED, strip_share};
use std::collections::BTreeMap;

/// A trie of filters, identified by the numbers passed to `insert`.
#[derive(Debug)]
pub struct FilterTree<'f> {
    /// The first one is the root.
    nodes: Vec<FilterNode<'f>>,
}

/// The node for one filter prefix.
#[derive(Debug, Default)]
struct FilterNode<'f> {
    /// The child nodes by topic level.
    children: BTreeMap<&'f str, usize>,
    /// Filters that end here, and whether each is shared.
    ends: Vec<(usize, bool)>,
}

impl Default for FilterTree<'_> {
    fn default() -> Self {
        FilterTree { nodes: vec![FilterNode::default()] }
    }
}

impl<'f> FilterTree<'f> {
    /// Adds a filter.
    pub fn insert(&mut self, number: usize, filter: &'f str) {
        let mut at = 0;
        for level in strip_share(filter).split('/') {
            let next = self.nodes.len();
            let known = *self.nodes[at].children.entry(level).or_insert(next);
            if known == next {
                self.nodes.push(FilterNode::default());
            }
            at = known;
        }
        self.nodes[at].ends.push((number, filter.starts_with(SHARED)));
    }

    /// Returns the filters that match every topic that `narrow` matches, including itself. Empty for a shared
    /// subscription.
    pub fn covering(&self, narrow: &str) -> Vec<usize> {
        if narrow.starts_with(SHARED) {
            return Vec::new();
        }
        let levels: Vec<&str> = narrow.split('/').collect();
        let mut found = Vec::new();
        let mut open = vec![(0, 0)];
        while let Some((node, depth)) = open.pop() {
            let FilterNode { children, ends } = &self.nodes[node];
            // Leading wildcards do not match topics that begin with `$`.
            let wildcard = |level| children.get(level).filter(|_| depth > 0 || !narrow.starts_with('$'));
            found.extend(wildcard("#").into_iter().flat_map(|rest| &self.nodes[*rest].ends));
            match levels.get(depth) {
                None => found.extend(ends),
                Some(&"#") => {}
                Some(level) => {
                    let same = children.get(level).filter(|_| *level != "+");
                    open.extend(wildcard("+").into_iter().chain(same).map(|next| (*next, depth + 1)));
                }
            }
        }
        found.into_iter().filter(|(_, shared)| !shared).map(|(number, _)| number).collect()
    }

    /// Returns the sorted numbers of the filters that overlap `filter`. Each visited node decrements `visits`, and the
    /// search stops at zero.
    pub fn overlapping(&self, filter: &str, visits: &mut usize) -> Vec<usize> {
        let filter = strip_share(filter);
        let levels: Vec<&str> = filter.split('/').collect();
        let mut found = Vec::new();
        // After `#` the depth is `None`, and the whole subtree matches.
        let mut open = vec![(0, Some(0))];
        while let Some((node, depth)) = open.pop().filter(|_| *visits > 0) {
            *visits -= 1;
            let FilterNode { children, ends } = &self.nodes[node];
            let Some(depth) = depth else {
                found.extend(ends);
                open.extend(children.values().map(|next| (*next, None)));
                continue;
            };
            let is_apart = |a: &str, b: &str| depth == 0 && a.starts_with('$') && ["+", "#"].contains(&b);
            let fits = |level: &str| levels.get(depth).is_none_or(|own| !is_apart(own, level) && !is_apart(level, own));
            let next = |level: &str| children.get(level).filter(|_| fits(level));
            match levels.get(depth) {
                None => found.extend(ends),
                Some(&"#") => {
                    found.extend(ends);
                    open.extend(children.iter().filter(|(level, _)| fits(level)).map(|(_, next)| (*next, None)));
                    continue;
                }
                Some(&"+") => {
                    let others = children.iter().filter(|(level, _)| **level != "#" && fits(level));
                    open.extend(others.map(|(_, next)| (*next, Some(depth + 1))));
                }
                Some(level) => {
                    open.extend(next(level).into_iter().chain(next("+")).map(|next| (*next, Some(depth + 1))));
                }
            }
            found.extend(next("#").into_iter().flat_map(|rest| &self.nodes[*rest].ends));
        }
        let mut numbers: Vec<usize> = found.into_iter().map(|(number, _)| number).collect();
        numbers.sort_unstable();
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::super::topic::{covers, overlap};
    use super::*;

    /// Returns all filters of up to three levels, including wildcards, empty levels and `$` prefixes.
    fn filters() -> Vec<String> {
        let levels = ["a", "b", "", "+", "$x"];
        let mut all = vec!["#".to_owned()];
        let mut longest: Vec<String> = levels.map(String::from).into();
        for _ in 0..3 {
            let longer = longest.iter().flat_map(|filter| levels.map(|level| format!("{filter}/{level}")));
            let longer = longer.collect();
            all.extend(longest.iter().map(|filter| format!("{filter}/#")));
            all.append(&mut longest);
            longest = longer;
        }
        all.extend(["a", "+/b", "#", "$x/+"].map(|filter| format!("$share/g/{filter}")));
        all
    }

    #[test]
    fn tree_agrees_with_pairwise_rules() {
        let filters = filters();
        let mut tree = FilterTree::default();
        for (number, filter) in filters.iter().enumerate() {
            tree.insert(number, filter);
        }
        let those = |rule: &dyn Fn(&str) -> bool| {
            let all = filters.iter().enumerate().filter(|(_, other)| rule(other));
            all.map(|(number, _)| number).collect::<Vec<_>>()
        };
        for filter in &filters {
            let mut visits = usize::MAX;
            assert_eq!(tree.overlapping(filter, &mut visits), those(&|other| overlap(other, filter)), "{filter}");
            if !filter.starts_with(SHARED) {
                let mut covering = tree.covering(filter);
                covering.sort_unstable();
                assert_eq!(covering, those(&|other| covers(other, filter)), "{filter}");
            }
        }
        assert!(tree.overlapping("#", &mut 5).len() < filters.len(), "stops at the visit limit");
    }
}
