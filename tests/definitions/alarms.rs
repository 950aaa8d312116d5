//! `.alarm`, defined from the manual: a clock ticks once a second, and each key looks at its deadlines in every tick.

use crate::definitions::engine;
use crate::definitions::events::Format;
use crate::definitions::generate;
use crate::definitions::per_key::BEGIN;
use crate::definitions::run::seeds;
use rarog_testkit::Random;
use serde_json::{Value, json};

const KEYS: usize = 3;

/// Durations are in seconds.
#[derive(Debug)]
struct AlarmRule {
    has_when: bool,
    has_clear: bool,
    is_decisive: bool,
    delay: i64,
    repeat: Option<i64>,
    silent: Option<i64>,
    out_of_order: i64,
}

#[derive(Clone, Copy, Debug)]
enum AlarmInput {
    Reading(Option<i64>),
    Acknowledge,
    Shelve(i64),
    Unshelve,
}

#[derive(Clone, Copy, Debug)]
struct TimedInput {
    id: usize,
    key: usize,
    time: i64,
    input: AlarmInput,
}

#[derive(Default)]
struct DefinedAlarm {
    /// The id and time of the latest reading.
    latest: Option<(usize, i64)>,
    /// Without `record: "latest"`, the id of the last reading that had a value.
    decisive: Option<usize>,
    true_since: Option<i64>,
    /// The cause, and when it was raised.
    active: Option<(&'static str, i64)>,
    is_acknowledged: bool,
    reminders: i64,
    shelved_until: Option<i64>,
    results: Vec<Value>,
}

impl DefinedAlarm {
    fn emit(&mut self, change: &str, now: i64) {
        let (cause, since) = self.active.unzip();
        let reminders = if self.active.is_some() { self.reminders } else { 0 };
        let id = self.decisive.or(self.latest.map(|(id, _)| id));
        self.results.push(json!([now, change, id, cause, since, reminders]));
    }

    fn raise(&mut self, cause: &'static str, now: i64) {
        self.active = Some((cause, now));
        self.is_acknowledged = false;
        self.reminders = 0;
        self.emit("raised", now);
    }

    fn can_raise(&self) -> bool {
        self.active.is_none() && self.shelved_until.is_none()
    }

    fn check_delay(&mut self, rule: &AlarmRule, now: i64) {
        if self.can_raise() && self.true_since.is_some_and(|since| now - since >= rule.delay) {
            self.raise("condition", now);
        }
    }

    fn check_deadlines(&mut self, rule: &AlarmRule, now: i64) {
        if self.shelved_until.take_if(|until| *until <= now).is_some()
            && let Some((cause, _)) = self.active
        {
            self.raise(cause, now);
        }
        self.check_delay(rule, now);
        if self.can_raise() && self.latest.zip(rule.silent).is_some_and(|((_, last), silent)| now - last >= silent) {
            self.raise("silent", now);
        }
        let is_due = |((_, since), repeat): ((&str, i64), i64)| now - since == (self.reminders + 1) * repeat;
        if !self.is_acknowledged && self.shelved_until.is_none() && self.active.zip(rule.repeat).is_some_and(is_due) {
            self.reminders += 1;
            self.emit("reminder", now);
        }
    }

    fn read(&mut self, rule: &AlarmRule, id: usize, value: Option<i64>, now: i64) {
        let when = if rule.has_when { value.map(|value| value > 5) } else { Some(false) };
        if when == Some(false) {
            self.check_delay(rule, now);
            self.true_since = None;
        } else if when == Some(true) {
            self.true_since.get_or_insert(now);
        }
        self.latest = Some((id, now));
        if rule.is_decisive && value.is_some() {
            self.decisive = Some(id);
        }
        let is_clear =
            if rule.has_clear { value.is_some_and(|value| !(3..=7).contains(&value)) } else { when == Some(false) };
        match self.active {
            Some(("silent", since)) if self.true_since.is_some() => self.active = Some(("condition", since)),
            Some((cause, _)) if cause == "silent" || is_clear && when != Some(true) => {
                self.emit("cleared", now);
                self.active = None;
            }
            _ => self.check_delay(rule, now),
        }
    }

    fn take(&mut self, rule: &AlarmRule, TimedInput { id, input, .. }: TimedInput, now: i64) {
        if !matches!(input, AlarmInput::Reading(_)) {
            self.check_deadlines(rule, now);
        }
        match input {
            AlarmInput::Reading(value) => self.read(rule, id, value, now),
            AlarmInput::Acknowledge if self.active.is_some() && !self.is_acknowledged => {
                self.is_acknowledged = true;
                self.emit("acknowledged", now);
            }
            AlarmInput::Shelve(seconds) => {
                self.shelved_until = Some(now + seconds);
                self.emit("shelved", now);
            }
            AlarmInput::Unshelve if self.shelved_until.is_some() => {
                self.shelved_until = Some(now);
                self.check_deadlines(rule, now);
            }
            AlarmInput::Acknowledge | AlarmInput::Unshelve => {}
        }
    }
}

/// Returns the results of each key.
fn define(rule: &AlarmRule, inputs: &[TimedInput]) -> Vec<Vec<Value>> {
    let mut clock = i64::MIN / 2;
    // With their effective times. Commands that have waited for their time come first.
    let mut queue = Vec::new();
    for of in inputs {
        let w = clock - rule.out_of_order;
        let is_reading = matches!(of.input, AlarmInput::Reading(_));
        if !(is_reading && rule.out_of_order > 0 && of.time < w) {
            queue.push((of.time.max(w), is_reading || of.time <= w, *of));
        }
        clock = if is_reading { clock.max(of.time) } else { clock };
    }
    queue.sort_by_key(|(time, is_immediate, _)| (*time, *is_immediate));
    let of_key = |key: usize| {
        let own: Vec<_> = queue.iter().filter(|(.., of)| of.key == key).collect();
        let mut alarm = DefinedAlarm::default();
        for now in -20..=own.last().map_or(clock, |(time, ..)| clock.max(*time)) {
            for (.., of) in own.iter().filter(|(time, ..)| *time == now) {
                alarm.take(rule, *of, now);
            }
            alarm.check_deadlines(rule, now);
        }
        alarm.results
    };
    (0..KEYS).map(of_key).collect()
}

impl AlarmRule {
    fn random(random: &mut Random) -> AlarmRule {
        let has_when = !random.once_in(6);
        AlarmRule {
            has_when,
            has_clear: has_when && random.once_in(2),
            is_decisive: has_when && random.once_in(2),
            delay: if has_when { random.within(0..=4) } else { 0 },
            repeat: random.once_in(2).then(|| random.within(1..=5)),
            silent: (!has_when || random.once_in(2)).then(|| random.within(2..=9)),
            out_of_order: random.pick(&[0, 0, 3]),
        }
    }

    fn program(&self) -> String {
        let duration = |name: &str, seconds: Option<i64>| seconds.map(|seconds| format!("{name}: {seconds}s"));
        let arguments = [
            self.has_when.then(|| "when: v > 5".into()),
            self.has_clear.then(|| "clear: v < 3 or v > 7".into()),
            (self.has_when && !self.is_decisive).then(|| "record: \"latest\"".into()),
            duration("delay", self.has_when.then_some(self.delay)),
            duration("repeat", self.repeat),
            duration("silent", self.silent),
        ];
        format!(
            "event A: k: int, v: int, id: int\nevent B: k: int, command: str, duration: str\n\
             stream S = A .watermark(out_of_order: {}s) .partition_by(k) .alarm({}, commands: B)\n\
             .emit(k, result: [to_int((millis(event_time()) - {BEGIN}) / 1000), alarm, id, alarm_cause, \
             to_int((millis(alarm_since) - {BEGIN}) / 1000), alarm_reminders])\n",
            self.out_of_order,
            arguments.into_iter().flatten().collect::<Vec<String>>().join(", ")
        )
    }
}

fn random_inputs(random: &mut Random) -> Vec<TimedInput> {
    let mut clock = 0;
    let input = |id| {
        clock += random.pick(&[0, 0, 1, 1, 1, 2, 12]);
        let input = match random.below(16) {
            0 | 1 => AlarmInput::Acknowledge,
            2 => AlarmInput::Shelve(random.within(1..=8)),
            3 => AlarmInput::Unshelve,
            4..=6 => AlarmInput::Reading(None),
            _ => AlarmInput::Reading(Some(random.within(1..=10))),
        };
        let ahead = if matches!(input, AlarmInput::Reading(_)) { 0 } else { 6 };
        let time = clock + if random.once_in(4) { random.within(-5..=ahead) } else { 0 };
        TimedInput { id, key: random.below(KEYS), time, input }
    };
    (0..80).map(input).collect()
}

fn line(TimedInput { id, key, time, input }: &TimedInput) -> String {
    let (event, mut fields) = match input {
        AlarmInput::Reading(value) => ("A", json!({"v": value, "id": id})),
        AlarmInput::Acknowledge => ("B", json!({"command": "acknowledge"})),
        AlarmInput::Shelve(seconds) => ("B", json!({"command": "shelve", "duration": format!("{seconds}s")})),
        AlarmInput::Unshelve => ("B", json!({"command": "unshelve"})),
    };
    fields["event_type"] = event.into();
    fields["ts"] = (BEGIN + time * 1000).into();
    fields["k"] = (*key).into();
    format!("{fields}\n")
}

pub fn check(programs: u64) {
    for seed in seeds(programs) {
        let mut random = Random::scrambled(seed);
        let rule = AlarmRule::random(&mut random);
        let inputs = random_inputs(&mut random);
        let expected = define(&rule, &inputs);
        let lines: String = inputs.iter().map(line).collect();
        let Ok(compiled) = engine::prepare(&rule.program()) else { panic!("refused:\n{}", rule.program()) };
        let mut first_outputs = None;
        for setting in generate::settings(seed) {
            let outputs = compiled.run(Format::Jsonl, &lines, setting).expect("it runs").outputs;
            let mut found = vec![Vec::new(); KEYS];
            for mut output in outputs.lines().map(|line| line.parse::<Value>().expect("it is JSON")) {
                let key = output["data"]["k"].as_u64().expect("it has a key") as usize;
                found[key].push(output["data"]["result"].take());
            }
            for (key, (found, expected)) in found.iter().zip(&expected).enumerate() {
                let about = format!("seed {seed}, key {key}, {setting:?}\n{}{lines}", rule.program());
                assert!(found == expected, "{about}found    {}\nexpected {}", json!(found), json!(expected));
            }
            assert_eq!(
                *first_outputs.get_or_insert(outputs.clone()),
                outputs,
                "seed {seed}: the order differs with {setting:?}"
            );
        }
    }
}
