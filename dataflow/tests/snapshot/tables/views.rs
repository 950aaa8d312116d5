//! Test views, each with a reference function that computes its rows from scratch.

use super::scenario::{Record, Rows};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Rows by key. Null sorts first.
pub type Contents = BTreeMap<Vec<Option<i64>>, Value>;
pub type Definition = fn(&Rows) -> Contents;

/// `TOTALS` stands for these items over `x`.
pub const TOTALS: &str = ".aggregate(n: count(), c: count(x), s: sum(x) ?? 0, mean: avg(x * 0.25), lo: min(x), hi: max(x), d: count_distinct(x), xs: collect(x), top: top_by(x, to_int(x / 2), 2), low: min_by(x, to_int(x / 2)), big: count(where: x > 3))";

/// The views, named `V0`, `V1`, and so on. Later views may read `V0`.
pub const VIEWS: [(&str, Definition); 14] = [
    ("TA .select(g, x: v) .group_by(g) TOTALS", by_group),
    ("TA .select(k, g, v)", |[a, ..]| {
        a.iter().map(|a| (vec![Some(a.k)], json!({"k": a.k, "g": a.g, "v": a.v}))).collect()
    }),
    ("TB .where(v > 3) .select(g)", |[_, b, _]| {
        b.iter().filter(|b| b.v > Some(3)).map(|b| (vec![Some(b.k)], json!({"g": b.g}))).collect()
    }),
    ("TB .distinct(g, odd: v % 2)", |[_, b, _]| {
        b.iter()
            .map(|b| (b.g, b.v.map(|v| v % 2)))
            .map(|(g, odd)| (vec![g, odd], json!({"g": g, "odd": odd})))
            .collect()
    }),
    ("TC .select(x: v) TOTALS", |[.., c]| totals(c.iter().map(|c| (None, c.v)))),
    ("join(TA as a, TB as b) .on(a.g == b.g) .select(x: a.v, y: b.v)", |[a, b, _]| {
        joined_rows(pairs(a, b, same_group, [false; 2]))
    }),
    ("full_join(TA as a, TB as b) .on(a.g == b.g) .select(x: a.v, y: b.v)", |[a, b, _]| {
        joined_rows(pairs(a, b, same_group, [true; 2]))
    }),
    ("right_join(TA as a, TB as b) .on(a.g == b.g and a.v > 2) .select(x: a.v, y: b.v)", |[a, b, _]| {
        joined_rows(pairs(a, b, |a, b| same_group(a, b) && a.v > Some(2), [false, true]))
    }),
    ("left_join(TA as a, TC as c) .on(a.g == c.k) .select(x: a.v, y: c.v)", |[a, _, c]| {
        joined_rows(pairs(a, c, |a, c| a.g == Some(c.k), [true, false]))
            .into_iter()
            .map(|(key, row)| (vec![key[0]], row))
            .collect()
    }),
    ("join(TA as a, TA as b) .on(a.g == b.g and a.k < b.k) .select(x: a.v, y: b.v)", |[a, ..]| {
        joined_rows(pairs(a, a, |a, b| same_group(a, b) && a.k < b.k, [false; 2]))
    }),
    ("left_join(TA as a, TB as b) .on(a.g == b.g) .select(g: a.v, x: b.v) .group_by(g) TOTALS", |[a, b, _]| {
        totals(pairs(a, b, same_group, [true, false]).into_iter().map(|pair| pair.map(|side| side?.v).into()))
    }),
    (
        "join(TA as a, TC as c, TB as b) .on(a.g == b.k) .on(b.g == c.g) .select(g: c.v, x: a.v) .group_by(g) TOTALS .having(n > 1)",
        |[a, b, c]| {
            let all = a.iter().flat_map(|a| b.iter().flat_map(move |b| c.iter().map(move |c| (a, b, c))));
            let groups =
                totals(all.filter(|(a, b, c)| a.g == Some(b.k) && same_group(b, c)).map(|(a, _, c)| (c.v, a.v)));
            groups.into_iter().filter(|(_, row)| row["n"] != 1).collect()
        },
    ),
    ("V0 .select(g: n, x: hi) .group_by(g) TOTALS", |rows| {
        totals(by_group(rows).values().map(|row| (row["n"].as_i64(), row["hi"].as_i64())))
    }),
    // The same change reaches both sides of the join.
    ("join(TA as a, V0 as t) .on(a.g == t.g and a.v == t.hi) .select(x: a.v, n: t.n)", |rows| {
        let groups = by_group(rows);
        let highest = rows[0]
            .iter()
            .map(|a| (a, &groups[&vec![a.g]]))
            .filter(|(a, group)| a.g.and(a.v).is_some_and(|v| group["hi"] == v));
        highest.map(|(a, group)| (vec![Some(a.k)], json!({"x": a.v, "n": group["n"]}))).collect()
    }),
];

pub fn by_group([a, ..]: &Rows) -> Contents {
    totals(a.iter().map(|a| (a.g, a.v)))
}

fn totals(rows: impl Iterator<Item = (Option<i64>, Option<i64>)>) -> Contents {
    let rows: Vec<_> = rows.collect();
    let row = |&(g, _): &(Option<i64>, _)| {
        let own = || rows.iter().filter(move |row| row.0 == g);
        let mut xs: Vec<i64> = own().filter_map(|row| row.1).collect();
        xs.sort_unstable();
        let sum = xs.iter().sum::<i64>();
        let distinct = xs.iter().collect::<BTreeSet<_>>().len();
        let mean = sum as f64 * 0.25 / xs.len() as f64;
        let mut top = xs.clone();
        let big = xs.iter().filter(|x| **x > 3).count();
        top.sort_by_key(|x| -(x / 2));
        top.truncate(2);
        (
            vec![g],
            json!({"g": g, "n": own().count(), "c": xs.len(), "s": sum, "mean": mean, "lo": xs.first(), "hi": xs.last(), "d": distinct, "xs": xs, "top": top, "low": xs.first(), "big": big}),
        )
    };
    rows.iter().map(row).collect()
}

fn same_group(a: &Record, b: &Record) -> bool {
    a.g.is_some() && a.g == b.g
}

fn pairs(
    left: &[Record],
    right: &[Record],
    on: fn(&Record, &Record) -> bool,
    keeps: [bool; 2],
) -> Vec<[Option<Record>; 2]> {
    let both = left.iter().flat_map(|a| right.iter().filter(|b| on(a, b)).map(|b| [Some(*a), Some(*b)]));
    let only_left = left.iter().filter(|a| keeps[0] && !right.iter().any(|b| on(a, b))).map(|a| [Some(*a), None]);
    let only_right = right.iter().filter(|b| keeps[1] && !left.iter().any(|a| on(a, b))).map(|b| [None, Some(*b)]);
    both.chain(only_left).chain(only_right).collect()
}

fn joined_rows(pairs: Vec<[Option<Record>; 2]>) -> Contents {
    let row = |pair: [Option<Record>; 2]| {
        let [x, y] = pair.map(|side| side?.v);
        (pair.map(|side| Some(side?.k)).into(), json!({"x": x, "y": y}))
    };
    pairs.into_iter().map(row).collect()
}
