//! The features that programs chain. Each reads and emits the int fields `k`, `v` and `id`.
//!
//! | placeholder | meaning |
//! |---|---|
//! | `$S`, `$IN`, `$HEAD` | the stream to declare, the previous one, and the input of the first |
//! | `$OTHER`, `Rows` | the events of some topic, and the table that has a topic |
//! | `Orders` | the commands of a fleet |
//! | `$D` | a duration of 2 to 6 s |
//! | `$BY` | `.partition_by(k)`, or nothing |
//! | `$SUMS`, `$LASTS` | an aggregate that does not depend on order, and one that does, each with its `.emit` |
//!
//! For a fleet, each second of a duration stands for a [tick](super::fleet::Fleet::tick).

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// Its results wait for the watermark.
    Fires,
    /// Its results wait for the watermark only with `out_of_order`.
    Sorts,
    /// Its results depend on the order of its input, or at least on that of equal times.
    Ordered,
    /// Only the order of its results depends on the input order.
    KeepsOrder,
    /// A result is triggered by the watermark or by the next record of its key, whichever comes first.
    Races,
    /// Each input record is late, or is counted once in the field `n`.
    Counts,
    /// The next feature reads the previous one instead.
    Branch,
    /// The results of a key depend on other keys, or on a watermark that they share.
    MixesKeys,
    /// A result depends only on the last `$D` of its key. An alarm also needs a record that clears it.
    Forgets,
    /// Some of its results state that no event has arrived for `$D`.
    Concludes(Conclusion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conclusion {
    Absence,
    Unmatched,
    EmptyWindow,
    Silence,
    Delay,
    Expiry,
}

impl Conclusion {
    /// Returns whether its period begins again after a gap. Otherwise, the result is dropped.
    pub fn restarts(self) -> bool {
        matches!(self, Silence | Delay | Expiry)
    }
}

use Conclusion::*;
use Property::*;

#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    pub properties: &'static [Property],
    /// Declarations, one per line.
    pub text: &'static str,
}

impl Feature {
    pub fn is(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    pub fn has(&self, text: &str) -> bool {
        self.text.contains(text)
    }

    pub fn conclusion(&self) -> Option<Conclusion> {
        self.properties.iter().find_map(|property| match property {
            Concludes(conclusion) => Some(*conclusion),
            _ => None,
        })
    }

    pub fn is_alarm(&self) -> bool {
        self.has(".alarm(")
    }

    pub fn emits_changes(&self) -> bool {
        self.has(".changes()")
    }

    pub fn is_stateless(&self) -> bool {
        self.has("$S = merge(") || self.has("$S = $IN .where(")
    }

    pub fn reads_commands(&self) -> bool {
        self.has("commands: Orders")
    }

    pub fn reads_other(&self) -> bool {
        self.text.contains("$OTHER")
    }

    pub fn has_view_of_rows(&self) -> bool {
        self.reads_rows() && self.text.contains("view")
    }

    pub fn reads_rows(&self) -> bool {
        self.text.contains("Rows")
    }
}

impl Serialize for Feature {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for &'static Feature {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let feature = FEATURES.iter().chain(FLEET_FEATURES).find(|feature| feature.text == text);
        feature.ok_or_else(|| D::Error::custom(format!("no feature has the text {text}")))
    }
}

const fn feature(properties: &'static [Property], text: &'static str) -> Feature {
    Feature { properties, text }
}

pub static FEATURES: &[Feature] = &[
    feature(&[MixesKeys], "stream $S = $IN .where(v != 3) .emit(k: v % 3, v, id)"),
    feature(&[], "stream $S = merge($IN, $OTHER) .emit(k, v, id)"),
    feature(&[Fires, Counts, Forgets], "stream $S = $IN $BY .window($D) $SUMS"),
    feature(&[Fires, Counts, Ordered, Forgets], "stream $S = $IN $BY .window($D) $LASTS"),
    feature(&[Fires, Forgets], "stream $S = $IN $BY .window($D, sliding: 2s) $SUMS"),
    feature(&[Fires, Ordered, Forgets], "stream $S = $IN $BY .window($D, sliding: 2s) $LASTS"),
    feature(&[Fires, Counts], "stream $S = $IN $BY .window($D, time_zone: \"Europe/Berlin\", offset: 1s) $SUMS"),
    feature(&[Fires, Counts, Concludes(EmptyWindow)], "stream $S = $IN $BY .window($D, empty: 7s) $SUMS"),
    feature(
        &[Fires],
        "stream $S = $IN .allowed_lateness(2s) $BY .window($D) $SUMS
         stream $SLate = late($S) .emit(k, id)",
    ),
    feature(&[Fires, Counts], "stream $S = $IN $BY .window(session: $D) $SUMS"),
    feature(&[Fires, Counts, Ordered], "stream $S = $IN $BY .window(session: 1s) $LASTS"),
    feature(&[Fires, Races, Counts, Ordered], "stream $S = $IN $BY .window(session: 1s, max: $D) $SUMS"),
    feature(&[Sorts, Ordered], "stream $S = $IN $BY .window(while_same: v > 4) $LASTS"),
    feature(&[Fires, Races, Counts, Ordered], "stream $S = $IN $BY .window(while_same: v > 2, max: $D) $LASTS"),
    feature(&[Ordered], "stream $S = $IN $BY .window(2) $LASTS"),
    feature(&[Ordered], "stream $S = $IN $BY .window(3, sliding: 1) $SUMS"),
    feature(
        &[Fires, KeepsOrder],
        "stream $S = $IN $BY .window($D) .pattern(busy: events => len(events) > 1) .emit(k, v, id)",
    ),
    feature(&[Fires, Ordered], "stream $S = $IN $BY .window($D) .distinct(v) $LASTS"),
    feature(
        &[Fires, Ordered],
        "stream $S = $IN .partition_by(k) .window($D) .aggregate(v: max(v), id: max(id), mean: time_avg(v)) \
         .emit(k, v, id, mean: round(mean + 0.0000003, 4))",
    ),
    feature(&[Ordered], "stream $S = $IN $BY $SUMS"),
    feature(&[Ordered], "stream $S = $IN .distinct(k, v) .emit(k, v, id)"),
    feature(&[Ordered], "stream $S = $IN .distinct(k, within: $D) .emit(k, v, id)"),
    feature(&[Ordered, MixesKeys], "stream $S = $IN $BY .limit(15) .emit(k, v, id)"),
    feature(&[Sorts, Counts, Ordered], "stream $S = $IN $BY .remember(p: prev(id)) .emit(k, v, id, p, n: 1)"),
    feature(&[Sorts, Counts, Ordered], "stream $S = $IN $BY .remember(p: prev(id)) .ttl($D) .emit(k, v, id, p, n: 1)"),
    feature(
        &[Sorts, Counts, Ordered, Forgets],
        "stream $S = $IN $BY .remember(v: sum(v, over: $D), p: min(id, over: $D, current: false)) .emit(k, v, id, p, n: 1)",
    ),
    feature(
        &[Sorts, Counts, Ordered],
        "stream $S = $IN $BY .remember(p: median(id, over: 3), q: count_distinct(v, over: $D)) .emit(k, v, id, p, q, n: 1)",
    ),
    feature(
        &[Fires, Ordered],
        "stream $S = $IN as a -> $OTHER as b .within($D) $BY .emit(k: a.k, v: b.v, id: a.id, p: b.id)",
    ),
    feature(
        &[Fires, Ordered, Forgets],
        "stream $S = $IN as a -> $IN as b .strict() .within($D) $BY .emit(k: a.k, v: b.v, id: a.id, p: b.id)",
    ),
    feature(
        &[Fires, Ordered],
        "stream $S = $IN as a -> all $OTHER as b .within($D) $BY .emit(k: a.k, v: count(b), id: a.id, ids: collect(b.id))",
    ),
    feature(
        &[Fires, Ordered, Concludes(Absence)],
        "stream $S = $IN as a -> not $OTHER where v > 4 .within($D) $BY .emit(k: a.k, v: a.v, id: a.id)",
    ),
    feature(&[Fires, Ordered, Forgets, Concludes(Absence)], "stream $S = $IN as a -> not $IN .within($D) $BY .emit(k: a.k, v: a.v, id: a.id)"),
    feature(
        &[Fires, Ordered],
        "stream $S = $IN as a -> $IN where v > a.v as b .within($D) .partition_by(k) \
         .trend_aggregate(n: count_trends(), top: max(b.id)) .emit(k, v: to_int(n) % 10, id: top)",
    ),
    feature(
        &[Fires, Ordered, MixesKeys],
        "stream $S = $IN as a -> $IN where v > 4 as b .within($D) $BY .forecast(confidence: 0.0, warmup: 2) \
         .emit(k: a.k, v: a.v, id: a.id, chance: round(forecast_probability, 4))",
    ),
    feature(
        &[Fires, KeepsOrder],
        "stream $S = join($IN as a, $OTHER as b) .on(a.k == b.k and a.v > b.v) .window(1s) .emit(k: a.k, v: b.v, id: a.id, p: b.id)",
    ),
    feature(
        &[Fires, KeepsOrder, MixesKeys],
        "stream $S = left_join($IN as a, $OTHER as b) .on(a.v == b.v + 1) .window($D) .emit(k: a.k, v: a.v, id: a.id, p: b.id)",
    ),
    feature(&[Sorts, Ordered], "stream $S = $IN .lookup(Rows as r, on: k == r.k) .emit(k, v: r.v, id, p: r.id)"),
    feature(
        &[Sorts, Counts, Ordered],
        "stream $S = $IN .lookup(Rows as r, on: k == r.k, outer: true) .emit(k, v, id, p: r.id, n: 1)",
    ),
    feature(
        &[Sorts, Ordered],
        "stream $S = $IN .lookup(Rows as r, on: v < r.v, all: true) .emit(k: r.k, v, id, p: r.id)",
    ),
    feature(
        &[Sorts, Ordered],
        "view $SView = Rows .group_by(g: k % 2) .aggregate(total: sum(id))
         stream $S = $IN .lookup($SView as r, on: k % 2 == r.g, outer: true) .emit(k, v, id, p: r.total)",
    ),
    feature(
        &[Ordered],
        "table $STable = $IN .key(k)
         view $SView = join($STable as a, Rows as b) .on(a.k == b.k) .group_by(g: b.v % 3) .aggregate(total: sum(a.id))
         stream $S = $SView.changes() .emit(k: key, v: (after.total ?? 0) % 10, id: before.total ?? 0)",
    ),
    feature(
        &[Sorts, Ordered, MixesKeys],
        "table $STable = $IN .key(k)
         stream $S = $OTHER .lookup($STable as r, on: k == r.k, outer: true) .emit(k, v, id, p: r.id)",
    ),
    feature(
        &[Ordered],
        "table $STable = $IN .key(k) .delete_when(v == 0)
         stream $S = $STable.changes() .emit(k: key, v: after.v ?? 0, id: after.id ?? 0, p: before.id)",
    ),
    feature(
        &[Fires, Races, Ordered, MixesKeys],
        "table $STable = $IN .key(k) .ttl($D)
         stream $S = $STable.changes() .emit(k: key, v: after.v ?? 0, id: after.id ?? 0, p: before.id)",
    ),
    feature(
        &[Fires, Ordered, MixesKeys],
        "table $STable = $IN .key(k)
         view $SView = $STable .group_by(g: v % 2) .aggregate(v: max(v), id: sum(id))
         stream $S = $SView.changes().every($D) .emit(k: key, v: after.v ?? 0, id: after.id ?? 0)",
    ),
    feature(
        &[Fires, Ordered, MixesKeys],
        "table $STable = $IN .key(k)
         stream $S = $STable.every($D) .emit(k, v, id)",
    ),
    feature(
        &[Branch, KeepsOrder],
        "stream $S = $HEAD .watermark(per: k) .partition_by(k) .window($D) .aggregate(id: sum(id)) .emit(k, id)",
    ),
    feature(
        &[Fires, Races, Ordered],
        "stream $S = $IN $BY .alarm(when: v > 4, clear: v < 3, delay: 1s, repeat: $D) \
         .where(alarm != \"reminder\" or alarm_reminders < 2) .emit(k, v, id, alarm, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered, MixesKeys],
        "stream $SOrders = $IN .where(id % 4 == 0) .select(k, command: if v > 4 then \"acknowledge\" else \"shelve\", duration: 2s)
         stream $S = $IN $BY .alarm(when: v > 6, silent: $D, commands: $SOrders) .where(id is not null) .emit(k, v, id, alarm, alarm_cause)",
    ),
    feature(&[Sorts, Ordered], "stream $S = $IN $BY .alarm(when: v > 4) .emit(k, v, id, alarm)"),
    feature(&[Branch], "stream $S = timer(20s) .limit(3) .emit(tick)"),
];

/// Features that only fleets use.
pub static FLEET_FEATURES: &[Feature] = &[
    feature(&[Forgets], "stream $S = $IN .where(v != 3) .emit(k, v, id)"),
    feature(
        &[Fires, KeepsOrder, Concludes(Unmatched)],
        "stream $S = left_join($IN as a, $OTHER as b) .on(a.k == b.k) .window($D) .emit(k: a.k, v: a.v, id: a.id, p: b.id)",
    ),
    feature(
        &[Fires, Races, Ordered, MixesKeys, Concludes(Expiry)],
        "table $STable = $IN .key(k) .ttl($D)
         stream $S = $STable.changes() .emit(k: key, v: after.v, id: after.id)",
    ),
    feature(
        &[Fires, Races, Ordered, Concludes(Silence)],
        "stream $S = $IN $BY .alarm(silent: $D) .emit(k, v, id, alarm, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered, Forgets, Concludes(Delay)],
        "stream $S = $IN $BY .alarm(when: v > 4, delay: $D) .emit(k, v, id, alarm, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered],
        "stream $S = $IN $BY .alarm(when: v > 4, delay: 2s, silent: 8s) .emit(k, v, id, alarm, alarm_cause, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered],
        "stream $S = $IN $BY .alarm(when: v > 4, delay: 2s, silent: 8s, repeat: 9s) \
         .where(alarm != \"reminder\" or alarm_reminders < 2) .emit(k, v, id, alarm, alarm_cause, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered],
        "stream $S = $IN $BY .alarm(when: v > 4, commands: Orders) .emit(k, v, id, alarm, alarm_since)",
    ),
    feature(
        &[Fires, Races, Ordered],
        "stream $S = $IN $BY .alarm(when: v > 4, clear: v < 3, delay: 1s, repeat: $D, silent: 8s, commands: Orders) \
         .where(alarm != \"reminder\" or alarm_reminders < 3) .emit(k, v, id, alarm, alarm_cause, alarm_since)",
    ),
];

/// Returns the features that work with per-key clocks.
pub fn keyed_features() -> Vec<&'static Feature> {
    let is_keyed = |feature: &&Feature| !feature.reads_rows() && !feature.is(Branch) && !feature.is(MixesKeys);
    FEATURES.iter().chain(FLEET_FEATURES).filter(is_keyed).collect()
}
