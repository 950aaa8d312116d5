//! Random edits and kills under traffic. Either the results are exact, or `diff` names a loss and `--keep-state` refuses.

use super::feed::{Feed, Source, Transport};
use super::group::Group;
use super::model::{MAX_DELAY, Revision, check_input, check_results};
use rarog_testkit::Random;
use rarog_testkit::random::seeds;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Edit {
    SourceName,
    SourceAlias,
    /// Widens or narrows the source, with any `start:`.
    Scope,
    StreamNames,
    Filter,
    OutOfOrder,
    Idle,
    Sink,
    /// Adds or removes a stateful stream.
    Totals,
    Window,
    /// The condition of a sequence's first step.
    Step,
    Within,
    JoinWindow,
    Gap,
    Ttl,
    /// Adds or removes a `.select` before the windows.
    Select,
    /// Multiplies the values of the windows.
    Unit,
}

/// A seed makes all of these in a random order. `tests/long/parts.sh` relies on their number.
const EDITS: [Edit; 25] = {
    use Edit::*;
    [
        SourceName,
        SourceName,
        SourceAlias,
        Scope,
        Scope,
        Scope,
        StreamNames,
        Filter,
        OutOfOrder,
        OutOfOrder,
        Idle,
        Sink,
        Totals,
        Totals,
        Window,
        Step,
        Within,
        Within,
        JoinWindow,
        JoinWindow,
        Gap,
        Ttl,
        Ttl,
        Select,
        Unit,
    ]
};
const STARTS: [Option<&str>; 3] = [None, Some("earliest"), Some("latest")];

impl Edit {
    fn apply(self, mut revision: Revision, random: &mut Random) -> Revision {
        // Returns another number from 1 to 8.
        let mut other = |old: u64| (old + random.below_u64(7)) % 8 + 1;
        match self {
            Edit::SourceName => revision.source.name = (revision.source.name + 1 + random.below(2)) % 3,
            Edit::SourceAlias => revision.source.has_alias ^= true,
            Edit::Scope => {
                revision.source.is_wide ^= true;
                revision.source.start = random.pick(&STARTS);
            }
            Edit::StreamNames => revision.stream_names += 1,
            Edit::Filter => revision.min_pulses = other(revision.min_pulses),
            Edit::OutOfOrder => revision.out_of_order = other(revision.out_of_order),
            Edit::Idle => revision.idle = other(revision.idle),
            Edit::Sink => (revision.sink_name, revision.sink_topic) = random.pick(&[(0, 1), (1, 0), (1, 1)]),
            Edit::Totals => revision.has_totals ^= true,
            Edit::Window => revision.window += 1,
            Edit::Step => revision.step = other(revision.step),
            Edit::Within => revision.within = other(revision.within),
            Edit::JoinWindow => revision.join_window = other(revision.join_window),
            Edit::Gap => revision.gap = other(revision.gap),
            Edit::Ttl => revision.ttl = other(revision.ttl),
            Edit::Select => revision.has_select ^= true,
            Edit::Unit => revision.is_scaled = true,
        }
        revision
    }

    /// Whether the edit that has led to `edited` is a loss. `None` if that depends on the transport or the backlog.
    fn is_loss(self, edited: &Revision) -> Option<bool> {
        match self {
            Edit::SourceAlias => None,
            Edit::Scope if !edited.source.is_wide => None,
            Edit::Totals => Some(!edited.has_totals),
            _ => Some([Edit::Window, Edit::Unit].contains(&self)),
        }
    }
}

struct Case<'c> {
    group: &'c mut Group,
    feed: &'c Feed,
    random: Random,
    revisions: Vec<Revision>,
}

impl Case<'_> {
    /// Makes the edits in steps, of which some are paused. A pause can cover several edits.
    fn run(&mut self) {
        let mut edits = EDITS.to_vec();
        self.catch_up();
        while !edits.is_empty() {
            let is_paused = self.random.once_in(2);
            if is_paused {
                self.group.succeeds("pause plant --wait");
                self.feed.wait_for_traffic();
            }
            while let Some(edit) = self.random.take(&mut edits) {
                println!("after reading {}: {edit:?}, paused: {is_paused}", self.feed.sent());
                self.edit(edit);
                // The results do not show the durations of a revision that has read nothing, although those apply at once.
                let must_read = [Edit::Scope, Edit::Within, Edit::JoinWindow, Edit::Ttl].contains(&edit);
                if !is_paused || must_read || self.random.percent(60) {
                    break;
                }
            }
            if is_paused {
                self.group.succeeds("resume plant --wait");
            }
            self.catch_up();
            if self.random.once_in(3) {
                self.kill();
            }
        }
    }

    fn kill(&mut self) {
        println!("after reading {}: the worker is killed", self.feed.sent());
        self.revisions.last_mut().unwrap().was_killed = true;
        self.group.cluster.workers[0].kill();
        self.group.cluster.workers[0].launch();
        self.catch_up();
    }

    fn edit(&mut self, edit: Edit) {
        let number = self.revisions.len();
        let edited = edit.apply(self.revisions[number - 1], &mut self.random);
        let preview = self.group.preview(&edited.text(number, self.feed, self.group.cluster.broker.port()));
        let is_loss = preview.names_a_loss();
        println!("  revision {number}, loss: {is_loss}, {edited:?}");
        assert_eq!(is_loss, edit.is_loss(&edited).unwrap_or(is_loss), "{preview:?}");
        if is_loss {
            self.group.fails("apply --wait", "--no-keep-state");
            // These lose only what they remove, so all other results must stay exact.
            if ![Edit::Scope, Edit::Totals].contains(&edit) {
                return;
            }
        }
        self.group.succeeds(if is_loss { "apply --no-keep-state --wait" } else { "apply --wait" });
        self.revisions.push(Revision { was_killed: false, ..edited });
    }

    /// Waits until the last revision has read a new reading of each of its meters.
    fn catch_up(&mut self) {
        let outputs = &self.group.outputs;
        let number = self.revisions.len() - 1;
        outputs.wait_for(|result| result["revision"] == number);
        // The next reading may be on its way already.
        let seq = self.feed.sent() + 2;
        if !self.revisions[number].was_killed {
            self.revisions[number].running_at = seq;
        }
        for meter in self.revisions[number].meters() {
            outputs.wait_for(|result| result["meter"] == *meter && result["seq"].as_u64() >= Some(seq));
        }
        check_input(&self.revisions, self.feed, outputs);
    }
}

pub fn random_edits_are_exact_or_refused(transport: Transport) {
    for seed in seeds(0..1, "RAROG_EDIT_SEEDS") {
        println!("RAROG_SEED={seed} ./test random_edits_are_exact_or_refused");
        let mut random = Random::scrambled(4 * seed + transport as u64);
        let mut group = Group::start();
        let feed = Feed::start(transport, &group.cluster.broker);
        let source = Source { is_wide: random.once_in(4), start: random.pick(&STARTS), ..Source::default() };
        let [step, within, join_window, gap, ttl] = [(); 5].map(|()| 1 + random.below_u64(8));
        let idle = random.below_u64(2);
        let first = Revision { source, window: 5, idle, step, within, join_window, gap, ttl, ..Revision::default() };
        group.deploy(&first.text(0, &feed, group.cluster.broker.port()));
        let mut case = Case { group: &mut group, feed: &feed, random, revisions: vec![first] };
        feed.under_traffic(|| case.run());
        let revisions = case.revisions;
        let last = feed.sent();
        feed.send(MAX_DELAY as usize);
        group.outputs.wait_for(|result| result["meter"] == "a" && result["seq"] == feed.sent());
        check_input(&revisions, &feed, &group.outputs);
        check_results(&revisions, &group.outputs, last);
    }
}
