//! Normalizes the equalities of a join into hash keys.
//!
//! An *equivalence class* has at most one expression per input, and these are all equal in a joined row. Classes that
//! share an expression are merged: `A.k == B.k and B.k == C.k` gives one class over A, B and C.

use super::{Expr, Join};

/// The expression of each input in the class, if it has one.
pub type EquivalenceClass = Vec<Option<Expr>>;

/// Returns the equivalence classes of a join, and the remaining equalities within one input as `(input, value, value)`.
pub fn equivalence_classes(join: &Join) -> (Vec<EquivalenceClass>, Vec<(u32, Expr, Expr)>) {
    let inputs = join.names.len();
    let mut classes = Vec::<EquivalenceClass>::new();
    let mut within = Vec::new();
    for equality in &join.equalities {
        let mut class: EquivalenceClass = vec![None; inputs];
        for (input, value) in equality {
            match &class[*input as usize] {
                Some(known) if known != value => within.push((*input, known.clone(), value.clone())),
                _ => class[*input as usize] = Some(value.clone()),
            }
        }
        merge_class(&mut classes, class);
    }
    (classes, within)
}

/// Adds a class, merging it with every compatible class that shares an expression with it.
fn merge_class(classes: &mut Vec<EquivalenceClass>, mut class: EquivalenceClass) {
    let pairs = |a: &EquivalenceClass, b: &EquivalenceClass| -> Vec<(Option<Expr>, Option<Expr>)> {
        a.iter().cloned().zip(b.iter().cloned()).collect()
    };
    while let Some(index) = classes.iter().position(|known| {
        let pairs = pairs(known, &class);
        pairs.iter().any(|(a, b)| a.is_some() && a == b)
            && pairs.iter().all(|(a, b)| a.is_none() || b.is_none() || a == b)
    }) {
        let known = classes.remove(index);
        class = known.into_iter().zip(class).map(|(a, b)| a.or(b)).collect();
    }
    classes.push(class);
}

/// Returns the expressions of input `port` in the classes that span all inputs. Matching rows have equal values for
/// them. Empty if there is no such class.
pub fn join_key(join: &Join, port: usize) -> Vec<Expr> {
    let (classes, _) = equivalence_classes(join);
    let covering = classes.into_iter().filter(|class| class.iter().all(Option::is_some));
    covering.filter_map(|mut class| class.swap_remove(port)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::JoinKind;

    fn join(inputs: usize, equalities: &[&[(u32, u32)]]) -> Join {
        let side = |&(input, column): &(u32, u32)| (input, Expr::Column(column));
        Join {
            kind: JoinKind::Inner,
            names: (0..inputs).map(|input| format!("i{input}").into()).collect(),
            conditions: vec![None; inputs],
            equalities: equalities.iter().map(|sides| sides.iter().map(side).collect()).collect(),
            residual: None,
            window: 1,
            items: vec![],
            whole: false,
        }
    }

    fn columns(class: &EquivalenceClass) -> Vec<Option<u32>> {
        class.iter().map(|value| if let Some(Expr::Column(column)) = value { Some(*column) } else { None }).collect()
    }

    #[test]
    fn transitive_equalities_merge() {
        let join = join(3, &[&[(0, 5), (1, 6)], &[(0, 1), (2, 2)], &[(1, 6), (2, 7)]]);
        let (classes, within) = equivalence_classes(&join);
        let shown: Vec<_> = classes.iter().map(columns).collect();
        assert_eq!(shown, [vec![Some(1), None, Some(2)], vec![Some(5), Some(6), Some(7)]]);
        assert!(within.is_empty());
        assert_eq!(join_key(&join, 2), [Expr::Column(7)]);
    }

    #[test]
    fn conflicting_classes_stay_separate() {
        let crossed = join(2, &[&[(0, 0), (1, 0)], &[(0, 1), (1, 0)]]);
        assert_eq!(equivalence_classes(&crossed).0.len(), 2);
        assert_eq!(join_key(&crossed, 0), [Expr::Column(0), Expr::Column(1)]);
        let same = join(2, &[&[(0, 0), (0, 1), (1, 0)]]);
        assert_eq!(equivalence_classes(&same).1, [(0, Expr::Column(0), Expr::Column(1))]);
    }

    #[test]
    fn key_must_cover_all_inputs() {
        assert!(join_key(&join(3, &[&[(0, 0), (1, 0)], &[(1, 1), (2, 1)]]), 0).is_empty());
    }
}
