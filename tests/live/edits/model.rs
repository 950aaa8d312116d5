//! The revisions of a program, and the results that they must give.
//!
//! The stream `Counts` says which revision has read each reading. Once that record is checked, all other results follow
//! from it by their definitions.

use super::feed::{Feed, METERS, READING, Source, pulses};
use super::group::{Outputs, mqtt_connector};
use serde_json::Value;
use std::collections::BTreeMap;

/// The longest `out_of_order` and window together, in readings.
pub const MAX_DELAY: u64 = 15;
const TRAILING_MINUTES: u64 = 30;

/// Durations are in minutes, and 0 omits a setting.
#[derive(Clone, Copy, Debug, Default)]
pub struct Revision {
    pub source: Source,
    pub stream_names: usize,
    pub sink_name: usize,
    pub sink_topic: usize,
    pub min_pulses: u64,
    pub out_of_order: u64,
    pub idle: u64,
    pub window: u64,
    pub has_totals: bool,
    /// The pulses from which a reading starts a sequence are this plus 1.
    pub step: u64,
    /// These end half a minute later, so that no reading is on a deadline.
    pub within: u64,
    pub join_window: u64,
    pub gap: u64,
    pub ttl: u64,
    /// Whether the windows follow a `.select` that leaves their values alone.
    pub has_select: bool,
    /// Whether the windows sum pulses in another unit.
    pub is_scaled: bool,
    /// Whether its worker was killed, so that outputs may repeat.
    pub was_killed: bool,
    /// A reading that was sent after this revision had begun to read.
    pub running_at: u64,
}

impl Revision {
    pub fn text(&self, number: usize, feed: &Feed, sink_port: u16) -> String {
        let Revision { stream_names: s, sink_name, sink_topic, min_pulses, window, .. } = self;
        let (source, from) = feed.clauses(self.source);
        let sink = mqtt_connector(&format!("sink{sink_name}"), sink_port);
        let to = format!(".to(sink{sink_name}, topic: \"out/{sink_topic}\")");
        let settings = [("out_of_order", self.out_of_order), ("idle", self.idle)];
        let settings = settings.iter().filter(|(_, minutes)| *minutes > 0);
        let settings: Vec<_> = settings.map(|(name, minutes)| format!("{name}: {minutes}m")).collect();
        let watermark =
            if settings.is_empty() { String::new() } else { format!(".watermark({})", settings.join(", ")) };
        let comment = if self.has_totals { "" } else { "# " };
        let select = match (self.is_scaled, self.has_select) {
            (true, _) => ".select(meter, seq, pulses: 1000 * pulses)",
            (_, true) => ".select(doubled: 2 * pulses, seq, pulses, meter)",
            _ => "",
        };
        let step = self.step + 1;
        let [within, join_window, gap, ttl] =
            [self.within, self.join_window, self.gap, self.ttl].map(|minutes| format!("{}s", 60 * minutes + 30));
        format!(
            r#"{source}
{sink}
{READING}
stream In{s} = Reading {from}
stream Counts{s} = In{s} .partition_by(meter) .remember(n: (prev(n) ?? 0) + 1)
    .emit(meter, seq, n, revision: {number}) {to}
stream Windows{s} = In{s} {watermark} .where(meter == "a" and pulses >= {min_pulses}) {select} .partition_by(meter)
    .window({window}m) .aggregate(newest: max(seq), windowed: sum(pulses)) .emit(seq: newest, windowed) {to}
stream Trailing{s} = In{s} {watermark} .where(meter == "a") .partition_by(meter)
    .remember(trailing: sum(pulses, over: {TRAILING_MINUTES}m)) .emit(seq, trailing) {to}
{comment}stream Totals{s} = In{s} .where(meter == "a") .remember(total: (prev(total) ?? 0) + pulses) .emit(seq, total) {to}
stream Main{s} = In{s} .where(meter == "a")
stream Clock{s} = Main{s} .window(1m) .aggregate(newest: max(seq)) .emit(seq: newest + 1, reached_by: {number}) {to}
stream Strict{s} = Main{s} .watermark(out_of_order: 0s) .window(1m) .aggregate(newest: max(seq))
    .emit(seq: newest + 1, taken_by: {number}) {to}
stream Overdue{s} = Main{s} where pulses > {step} as first -> not Main{s} where pulses == 1 .within({within})
    .emit(seq: first.seq, overdue: {minutes}) {to}
stream Peaks{s} = Main{s} where pulses > {step} as first -> Main{s} where pulses == 10 as peak .within({within})
    .emit(seq: peak.seq, started: first.seq) {to}
stream Low{s} = Main{s} .where(pulses <= 2)
stream High{s} = Main{s} .where(pulses >= 6)
stream Pairs{s} = join(Low{s} as low, High{s} as high) .on(low.meter == high.meter) .window({join_window})
    .emit(seq: max(low.seq, high.seq), partner: min(low.seq, high.seq)) {to}
stream Sessions{s} = High{s} .partition_by(meter) .window(session: {gap}) .aggregate(opened: min(seq), newest: max(seq))
    .emit(seq: newest, opened) {to}
stream Recent{s} = High{s} .partition_by(meter) .remember(previous: prev(seq) ?? 0) .ttl({ttl}) .emit(seq, previous) {to}
"#,
            minutes = self.within
        )
    }

    pub fn meters(&self) -> &'static [&'static str] {
        if self.source.is_wide { &METERS } else { &METERS[..1] }
    }
}

/// Returns the number, count and revision of each reading of a meter that was read.
fn counts(outputs: &Outputs, meter: &str) -> Vec<[u64; 3]> {
    outputs.distinct_rows(["seq", "n", "revision"], |result| result["meter"] == meter)
}

/// Returns whether two results count the same reading, before its meter was removed and after it was added again.
fn is_read_again(revisions: &[Revision], [first, second]: [&Value; 2]) -> bool {
    let [Some(from), Some(to)] = [first, second].map(|result| result["revision"].as_u64()) else { return false };
    let lacks_meter = |revision: &Revision| !revision.meters().iter().any(|meter| first["meter"] == *meter);
    ["meter", "seq"].iter().all(|field| first[field] == second[field])
        && revisions[from as usize..to as usize].iter().any(lacks_meter)
}

/// The results of the streams whose durations are edited.
#[derive(Default)]
struct Deadlines {
    /// The first readings of the open runs.
    absences: Vec<u64>,
    rises: Vec<u64>,
    /// The readings that the join holds.
    held: Vec<u64>,
    /// The first and the last reading of the open session.
    session: Option<[u64; 2]>,
    remembered: Option<u64>,
    /// By the field that identifies them.
    results: BTreeMap<&'static str, Vec<[u64; 2]>>,
}

impl Deadlines {
    /// `revision` has read the reading, and under `clocked` the watermark has reached it. That is later if another meter lags.
    /// Sequences wait for the watermark. Joins do so without its tolerance, until `taken`, and the others take a reading at once.
    /// They keep what the watermark has not expired.
    fn read(&mut self, seq: u64, revision: &Revision, taken: &Revision, clocked: &Revision) {
        let Deadlines { absences, rises, held, session, remembered, results } = self;
        let mut emit = |field, result| results.entry(field).or_default().push(result);
        for first in absences.extract_if(.., |first| seq - *first > clocked.within) {
            emit("overdue", [first, clocked.within]);
        }
        rises.retain(|first| seq - first <= clocked.within);
        if let Some([opened, newest]) = session.take_if(|[_, newest]| seq - *newest > revision.gap.max(clocked.gap)) {
            emit("opened", [newest, opened]);
        }
        remembered.take_if(|earlier| seq - *earlier > revision.ttl.max(clocked.ttl));

        match pulses(seq) {
            1 => absences.clear(),
            10 => rises.drain(..).for_each(|first| emit("started", [seq, first])),
            _ => {}
        }
        if pulses(seq) > revision.step + 1 {
            absences.push(seq);
            rises.push(seq);
        }
        let is_high = |seq| pulses(seq) >= 6;
        if is_high(seq) || pulses(seq) <= 2 {
            let pairs = |earlier: &&u64| is_high(**earlier) != is_high(seq) && seq - **earlier <= taken.join_window;
            for partner in held.iter().filter(pairs) {
                emit("partner", [seq, *partner]);
            }
            held.push(seq);
        }
        held.retain(|earlier| seq - earlier <= clocked.join_window);
        if is_high(seq) {
            session.get_or_insert([seq; 2])[1] = seq;
            emit(
                "previous",
                [seq, remembered.replace(seq).filter(|earlier| seq - earlier <= revision.ttl).unwrap_or(0)],
            );
        }
    }
}

/// Checks that a meter is read once and in order while revisions match it, and that it begins as `start:` says.
pub fn check_input(revisions: &[Revision], feed: &Feed, outputs: &Outputs) {
    for meter in METERS {
        let reads = |revision: &Revision| revision.meters().contains(&meter);
        let mut previous = [0; 3];
        for row @ [seq, n, number] in counts(outputs, meter) {
            let context = format!("meter {meter}: [seq, n, revision] is {row:?} after {previous:?}");
            let revision = &revisions[number as usize];
            assert!(reads(revision) && number >= previous[2], "wrong revision, {context}");
            assert_eq!(n, previous[1] + 1, "lost state or outputs, {context}");
            let continues = seq == previous[0] + 1;
            if revisions[previous[2] as usize..number as usize].iter().all(reads) {
                assert!(continues, "lost or repeated input, {context}");
            } else {
                let earlier = revisions[..number as usize].iter().map(|revision| revision.running_at).max().unwrap();
                let start =
                    if revision.source.reads_old_input(feed.transport) { 1..=1 } else { earlier..=revision.running_at };
                // A meter that was read before may still have a stored position.
                assert!(start.contains(&seq) || continues && n > 1, "new input should start in {start:?}, {context}");
            }
            previous = row;
        }
    }
}

/// Checks the other results up to the reading `last`, and the topics.
pub fn check_results(revisions: &[Revision], outputs: &Outputs, last: u64) {
    let mut windows = BTreeMap::new();
    let mut trailing = Vec::new();
    let mut totals = Vec::new();
    let mut total = 0;
    let mut deadlines = Deadlines::default();
    outputs.wait_for(|result| result["reached_by"].is_u64() && result["seq"] == last + MAX_DELAY);
    let [taken_by, reached_by] = ["taken_by", "reached_by"].map(|field| {
        let rows = outputs.distinct_rows(["seq", field], |result| result[field].is_u64());
        BTreeMap::from_iter(rows.into_iter().map(|[seq, number]| (seq, &revisions[number as usize])))
    });
    for [seq, _, number] in counts(outputs, "a") {
        let revision = &revisions[number as usize];
        let [taken, clocked] = [&taken_by, &reached_by].map(|by| by.get(&seq).copied().unwrap_or(revision));
        deadlines.read(seq, revision, taken, clocked);
        if pulses(seq) >= revision.min_pulses {
            let window = windows.entry(seq / revision.window).or_insert([0, 0]);
            *window = [seq, window[1] + pulses(seq)];
        }
        trailing.push([seq, (1..=seq).rev().take(TRAILING_MINUTES as usize).map(pulses).sum()]);
        if revision.has_totals {
            total += pulses(seq);
            totals.push([seq, total]);
        }
    }
    let mut all = deadlines.results;
    all.extend([("windowed", windows.into_values().collect()), ("trailing", trailing), ("total", totals)]);
    for field in ["windowed", "trailing", "total", "overdue", "started", "partner", "opened", "previous"] {
        let mut expected = all.remove(field).unwrap_or_default();
        expected.retain(|[seq, _]| *seq <= last);
        if let Some([seq, value]) = expected.last() {
            let arrived = |result: &Value| Some([result["seq"].as_u64()?, result[field].as_u64()?]);
            outputs.wait_for(|result| arrived(result).is_some_and(|row| row[0] > *seq || row == [*seq, *value]));
        }
        let actual = outputs
            .distinct_rows(["seq", field], |result| result[field].is_u64() && result["seq"].as_u64() <= Some(last));
        for index in 0..=expected.len() {
            let near = Vec::from_iter(actual.iter().skip(index.saturating_sub(5)).take(10));
            assert_eq!(actual.get(index), expected.get(index), "[seq, {field}] number {index}, in {near:?}");
        }
    }
    let mut payloads = BTreeMap::new();
    for seen in outputs.0.seen() {
        let mut earlier = payloads.insert(seen.id.clone(), seen.json());
        earlier.take_if(|earlier| is_read_again(revisions, [earlier, &seen.json()]));
        assert!(
            earlier.as_ref().is_none_or(|earlier| *earlier == seen.json()),
            "{earlier:?} has the id of {}",
            seen.json()
        );
        if let Some(number) = seen.json()["revision"].as_u64() {
            assert!(earlier.is_none() || revisions[number as usize].was_killed, "{earlier:?} is repeated");
            assert_eq!(*seen.topic, format!("out/{}", revisions[number as usize].sink_topic));
        }
    }
}
