//! Edit distance for "did you mean" hints.

/// Optimal string alignment distance, ignoring ASCII case: swapping two adjacent characters is one edit.
pub fn edit_distance(a: &[char], b: &[char]) -> usize {
    let same = |x: char, y: char| x == y || x.eq_ignore_ascii_case(&y);
    let mut before: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=b.len()).collect();
    for i in 1..=a.len() {
        let mut row = vec![i; b.len() + 1];
        for j in 1..=b.len() {
            let changed = above[j - 1] + usize::from(!same(a[i - 1], b[j - 1]));
            row[j] = changed.min(above[j] + 1).min(row[j - 1] + 1);
            if i > 1 && j > 1 && same(a[i - 1], b[j - 2]) && same(a[i - 2], b[j - 1]) {
                row[j] = row[j].min(before[j - 2] + 1);
            }
        }
        before = std::mem::replace(&mut above, row);
    }
    above[b.len()]
}
