//! The clock of one key. It knows only the key's own records, and the listening of their sources.

use super::listening::{Listening, PastOutage};
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::time::NEVER;
use serde::{Deserialize, Serialize};

pub(super) const MINUTE: i64 = 60_000_000_000;
const DAY: i64 = 24 * 60 * MINUTE;
/// A step that is believed is still reported if it is longer.
const YEAR: i64 = 365 * DAY;

/// The durations that a clock is judged by, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockRules {
    pub idle: i64,
    /// The distance beyond which a timestamp can be doubtful.
    pub far: i64,
}

/// How a record has reached the pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    File,
    History,
    /// It has waited at a broker.
    Queued,
    Live,
    /// Its time is that of its arrival.
    Untimed,
}

#[derive(Clone, Copy, Debug)]
pub struct KeyRecord {
    pub stamp: i64,
    pub source: u32,
    pub delivery: Delivery,
    /// The wall-clock time at which it was read, or else the [time of its file](super::file_time).
    pub now: i64,
}

/// What becomes of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Believed,
    /// The key's next record decides.
    Pending,
    /// The record counts at the key's clock.
    Doubtful {
        date: i64,
    },
    /// The clock was at this time, and continues from the record.
    Set {
        from: i64,
    },
}

/// What a record has shown about the clock of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockJump {
    Doubtful { clock: i64, stamp: i64 },
    Stopped { at: i64 },
    Step { from: i64, to: i64 },
}

/// Positions are those of [`Listening`] at `source`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyClock {
    /// The highest timestamp that was believed.
    pub time: i64,
    /// The position at which the clock was at `time`.
    since: i64,
    /// The [`KeyRecord::now`] of that moment.
    pub arrived: i64,
    /// The clock when the key was last heard.
    pub dated: i64,
    /// The earliest and the latest position at which that can have been. An outage moves them, once.
    earliest: i64,
    heard: i64,
    has_restarted: bool,
    /// That of its last record.
    pub source: u32,
    evidence: Evidence,
    doubt: Option<Box<Doubt>>,
}

/// What the next timestamp is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Evidence {
    /// The key has not been heard live.
    None,
    /// The most by which a timestamp was ahead of its arrival.
    Lead(i64),
    /// In a file, the last step.
    Pace(i64),
    Untimed,
}

/// The latest records were doubtful.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Doubt {
    stamp: i64,
    /// The position from which their timestamps have risen.
    rising_since: i64,
    /// The position from which the key's time has stood still for them.
    since: i64,
    kind: DoubtKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum DoubtKind {
    Behind,
    Repeated,
    Ahead,
    /// Ahead in a file, with its [`KeyRecord::now`].
    Pending(i64),
}

without_heap!(Doubt);
heap_size!(KeyClock { doubt });

impl KeyClock {
    pub const UNHEARD: KeyClock = KeyClock::at_time(NEVER);

    /// Returns a clock whose silence begins with [`KeyClock::resume`].
    pub const fn at_time(time: i64) -> KeyClock {
        KeyClock {
            time,
            since: NEVER,
            arrived: NEVER,
            dated: time,
            earliest: NEVER,
            heard: NEVER,
            has_restarted: false,
            source: u32::MAX,
            evidence: Evidence::None,
            doubt: None,
        }
    }

    /// Lets a clock that has no source listen at one, as after an outage.
    pub fn resume(&mut self, source: u32, now: i64, listening: &Listening) {
        let position = if listening.is_file { self.time } else { listening.position_at(source, now) };
        let arrived = if listening.is_file { self.time } else { now };
        let earliest = if listening.is_file { NEVER } else { position };
        let doubt = if self.pending().is_some() { self.doubt.take() } else { None };
        *self = KeyClock {
            since: position,
            arrived,
            earliest,
            heard: position,
            source,
            doubt,
            ..KeyClock::at_time(self.time)
        };
    }

    #[inline]
    pub fn is_heard(&self) -> bool {
        self.time != NEVER
    }

    /// Returns its time plus the listening since then.
    #[inline]
    pub fn now(&self, listening: &Listening) -> i64 {
        self.time.saturating_add(listening.position(self.source).saturating_sub(self.since).max(0))
    }

    /// Returns its time plus the wall-clock time since then.
    pub fn at_wall_clock(&self, wall: i64) -> i64 {
        self.time.saturating_add(wall.saturating_sub(self.arrived).max(0))
    }

    /// Returns for how long its source has listened since its last record.
    pub fn quiet(&self, listening: &Listening) -> i64 {
        listening.position(self.source).saturating_sub(self.heard)
    }

    /// Returns a time, the position at which it reaches that by listening, and the position before which listening does not
    /// count at all.
    #[inline]
    fn course(&self, idle: i64) -> (i64, i64, i64) {
        match self.evidence {
            Evidence::Untimed | Evidence::Pace(_) => (self.time, self.since, NEVER),
            // While records come that leave its time where it is, the key is not quiet.
            Evidence::Lead(_) => (self.dated, self.earliest.saturating_add(idle), NEVER),
            // It may only seem to be late.
            Evidence::None => (self.time, self.since.saturating_add(idle), self.heard.saturating_add(idle)),
        }
    }

    /// Returns the time up to which its results fire.
    #[inline]
    pub fn reached(&self, idle: i64, listening: &Listening) -> i64 {
        let (time, at, start) = self.course(idle);
        let position = listening.position(self.source);
        if position < start {
            return self.time;
        }
        self.time.max(time.saturating_add(position.saturating_sub(at)))
    }

    /// Returns the position at which it has [reached](KeyClock::reached) a time after its own.
    #[inline]
    pub fn reaches(&self, later: i64, idle: i64) -> i64 {
        let (time, at, start) = self.course(idle);
        at.saturating_add(later.saturating_sub(time)).max(start)
    }

    /// Returns the position after which the key has been silent up to a deadline, for at most `length`.
    #[inline]
    pub fn silent_until(&self, deadline: i64, length: i64) -> i64 {
        self.heard.saturating_add(deadline.saturating_sub(self.dated).min(length))
    }

    /// Returns the deadline before which silences of this length have [lasted](KeyClock::silent_until).
    pub fn silence_limit(&self, length: i64, listening: &Listening) -> i64 {
        match self.quiet(listening) {
            quiet if quiet > length => i64::MAX,
            quiet => self.dated.saturating_add(quiet),
        }
    }

    /// Returns for how long the key can have been silent before a record, in listening.
    #[inline]
    pub fn longest_silence(&self, record: KeyRecord, listening: &Listening) -> i64 {
        match record.delivery {
            Delivery::File => i64::MAX,
            Delivery::Untimed => self.quiet(listening).max(0),
            Delivery::History | Delivery::Queued | Delivery::Live => {
                listening.position_at(self.source, record.now).saturating_sub(self.earliest)
            }
        }
    }

    /// Restarts its silence at an outage, unless one has done so already. Returns its clock at that moment.
    pub fn restart(&mut self, outage: &PastOutage) -> Option<i64> {
        if outage.source != self.source || std::mem::replace(&mut self.has_restarted, true) {
            return None;
        }
        self.dated = self.dated.saturating_add(outage.position.saturating_sub(self.heard).max(0));
        self.heard = self.heard.max(outage.position);
        self.earliest = self.heard;
        Some(self.dated)
    }

    /// Returns the timestamp of a record that is [`Verdict::Pending`].
    #[inline]
    pub fn pending(&self) -> Option<i64> {
        let doubt = self.doubt.as_deref()?;
        matches!(doubt.kind, DoubtKind::Pending(_)).then_some(doubt.stamp)
    }

    /// Decides on the pending record, given the timestamp that follows it.
    #[cold]
    pub fn settle(
        &mut self,
        next: Option<i64>,
        rules: ClockRules,
        listening: &Listening,
    ) -> (Verdict, Option<ClockJump>) {
        let Some(Doubt { stamp, kind: DoubtKind::Pending(now), .. }) = self.doubt.take().map(|doubt| *doubt) else {
            return (Verdict::Believed, None);
        };
        if next.is_some_and(|next| (self.time.saturating_sub(rules.far)..stamp - rules.far).contains(&next)) {
            let date = self.now(listening);
            return (Verdict::Doubtful { date }, Some(ClockJump::Doubtful { clock: date, stamp }));
        }
        (
            Verdict::Believed,
            self.believe(KeyRecord { stamp, source: self.source, delivery: Delivery::File, now }, listening),
        )
    }

    /// Takes a record. `behind` is the time from which its timestamp can be far behind.
    #[inline]
    pub fn read(
        &mut self,
        record: KeyRecord,
        behind: i64,
        rules: ClockRules,
        listening: &Listening,
    ) -> (Verdict, Option<ClockJump>) {
        if record.source != self.source {
            self.move_to(record.source, listening);
        }
        match self.doubt_of(record, behind, rules, listening) {
            None => (Verdict::Believed, self.believe(record, listening)),
            Some(kind) => self.doubt(kind, record, rules, listening),
        }
    }

    #[cold]
    fn move_to(&mut self, source: u32, listening: &Listening) {
        if self.is_heard() {
            let doubt = self.doubt.iter_mut().flat_map(|doubt| [&mut doubt.since, &mut doubt.rising_since]);
            for position in [&mut self.since, &mut self.earliest, &mut self.heard].into_iter().chain(doubt) {
                *position = listening.convert(*position, self.source, source);
            }
        }
        self.source = source;
    }

    #[inline]
    fn doubt_of(&self, record: KeyRecord, behind: i64, rules: ClockRules, listening: &Listening) -> Option<DoubtKind> {
        let KeyRecord { stamp, delivery, now, .. } = record;
        if !self.is_heard() || delivery == Delivery::Untimed {
            return None;
        }
        if self.doubt.as_deref().is_some_and(|doubt| doubt.kind == DoubtKind::Repeated && doubt.stamp == stamp) {
            return Some(DoubtKind::Repeated);
        }
        if stamp < behind.saturating_sub(rules.far) {
            return Some(DoubtKind::Behind);
        }
        let step = stamp.saturating_sub(self.time);
        if delivery == Delivery::File {
            let pace = if let Evidence::Pace(pace) = self.evidence { pace } else { 0 };
            return (step > rules.far.saturating_add(pace.saturating_mul(2))).then_some(DoubtKind::Pending(now));
        }
        if step == 0 && self.now(listening).saturating_sub(self.time) > rules.far {
            return Some(DoubtKind::Repeated);
        }
        // A backlog does not show how far ahead a clock is.
        let assumed = || self.time.saturating_sub(now).max(0).saturating_add(DAY);
        let lead = if let Evidence::Lead(lead) = self.evidence { lead } else { assumed() };
        (step > 0 && stamp.saturating_sub(now) > lead.saturating_add(rules.far).max(-rules.far))
            .then_some(DoubtKind::Ahead)
    }

    #[inline]
    fn believe(&mut self, record: KeyRecord, listening: &Listening) -> Option<ClockJump> {
        let KeyRecord { stamp, source, delivery, now } = record;
        let from = self.time;
        let step = stamp.saturating_sub(from);
        self.doubt = None;
        self.has_restarted = false;
        if delivery == Delivery::File {
            if step > 0 {
                self.evidence = Evidence::Pace(if from == NEVER { 0 } else { step });
                self.time = stamp;
                self.since = stamp;
                self.dated = stamp;
                self.heard = stamp;
            }
            self.arrived = now;
        } else if delivery == Delivery::Live || delivery == Delivery::Untimed {
            let lead = stamp.saturating_sub(now);
            self.evidence = match self.evidence {
                _ if delivery == Delivery::Untimed => Evidence::Untimed,
                Evidence::Lead(known) => Evidence::Lead(known.max(lead)),
                _ => Evidence::Lead(lead),
            };
            self.earliest = listening.position_at(source, now);
            self.heard = self.heard.max(self.earliest);
            if step > 0 {
                self.set_time(stamp, self.earliest, now);
            }
        } else {
            self.believe_queued(record, listening);
        }
        (step > YEAR && from != NEVER).then_some(ClockJump::Step { from, to: stamp })
    }

    #[inline]
    fn set_time(&mut self, time: i64, since: i64, arrived: i64) {
        self.time = time;
        self.dated = time;
        self.since = since;
        self.arrived = arrived;
    }

    /// A record that has waited is assumed to have come as its timestamp suggests.
    fn believe_queued(&mut self, KeyRecord { stamp, source, delivery, now }: KeyRecord, listening: &Listening) {
        let step = stamp.saturating_sub(self.time);
        let listened = listening.position(source);
        let latest = listening.position_at(source, now);
        let is_known = matches!(self.evidence, Evidence::Lead(_));
        let sent = match delivery {
            _ if is_known => self.since.saturating_add(step).clamp(listened, latest),
            Delivery::History => latest.saturating_sub(now.saturating_sub(stamp).max(0)),
            _ if listened == NEVER => latest,
            _ => latest.saturating_sub(now.saturating_sub(stamp)).clamp(listened, latest),
        };
        if is_known {
            self.earliest = sent;
        } else {
            self.evidence = Evidence::None;
            self.earliest = if delivery == Delivery::History { NEVER } else { listened };
        }
        self.heard = self.heard.max(if is_known && step > 0 { sent } else { latest });
        if step > 0 {
            self.set_time(stamp, sent, now.saturating_sub(latest.saturating_sub(sent)));
        }
    }

    #[cold]
    fn doubt(
        &mut self,
        kind: DoubtKind,
        record: KeyRecord,
        rules: ClockRules,
        listening: &Listening,
    ) -> (Verdict, Option<ClockJump>) {
        let KeyRecord { stamp, source, delivery, now } = record;
        let listened = listening.position(source);
        let clock = self.now(listening);
        let earlier = self.doubt.as_deref().copied();
        // Records can share a timestamp, or be out of order.
        let run = earlier.filter(|of| of.kind == kind && stamp >= of.stamp.saturating_sub(rules.far));
        let has_risen = run.is_some_and(|of| stamp > of.stamp);
        let mut doubt = Doubt {
            stamp: run.map_or(stamp, |of| of.stamp.max(stamp)),
            rising_since: run.map_or(listened, |of| of.rising_since),
            since: earlier.map_or(listened, |of| of.since),
            kind,
        };
        let has_lasted = |since: i64| listened != NEVER && listened.saturating_sub(since) >= rules.idle.max(1);
        if delivery != Delivery::File {
            let is_right = stamp.abs_diff(now) <= MINUTE.unsigned_abs();
            if kind != DoubtKind::Repeated && (is_right || has_risen && has_lasted(doubt.rising_since)) {
                *self = KeyClock { source, ..KeyClock::UNHEARD };
                self.believe(record, listening);
                return (Verdict::Set { from: clock }, Some(ClockJump::Step { from: clock, to: stamp }));
            }
            // Its timestamp does not say how long it has waited, so it shows no pause.
            self.heard = listening.position_at(source, now);
            self.earliest = self.heard;
            self.has_restarted = false;
            self.dated = clock;
            // Otherwise these records would wait for a time that never comes.
            if kind != DoubtKind::Behind && has_lasted(doubt.since) {
                self.time = clock;
                self.since = listened;
                self.arrived = now;
                doubt.since = listened;
            }
        } else if kind == DoubtKind::Behind {
            self.arrived = now;
        }
        self.doubt = Some(Box::new(doubt));
        match kind {
            DoubtKind::Pending(_) => (Verdict::Pending, None),
            DoubtKind::Repeated => (Verdict::Doubtful { date: clock }, Some(ClockJump::Stopped { at: stamp })),
            DoubtKind::Behind | DoubtKind::Ahead => {
                (Verdict::Doubtful { date: clock }, Some(ClockJump::Doubtful { clock, stamp }))
            }
        }
    }

    /// Returns whether it is known to differ from the wall clock.
    pub fn is_wrong(&self) -> bool {
        matches!(self.evidence, Evidence::Lead(lead) if lead.abs_diff(0) > MINUTE.unsigned_abs())
    }

    /// Returns whether it is known to be more than this behind the wall clock.
    pub fn lags(&self, by: i64) -> bool {
        matches!(self.evidence, Evidence::Lead(lead) if lead < by.saturating_neg())
    }

    /// Returns whether its last record was far behind its time.
    pub fn was_behind(&self) -> bool {
        self.doubt.as_deref().is_some_and(|doubt| doubt.kind == DoubtKind::Behind)
    }
}
