//! Draws what happens to the cluster, within the manual's guarantees.
//!
//! An episode has up to two faults and an action, which overlap. Disks are lost only in an episode that follows a clean
//! status, and then only those of one server or one zone.

use rarog_testkit::Random;
use std::ops::Range;
use std::time::Duration;

pub const ZONES: usize = 3;
/// Servers have places, which their replacements take over. A place is in the zone `place % ZONES`.
pub const COORDINATORS: Range<usize> = 0..3;
pub const WORKERS: Range<usize> = 3..9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Mqtt,
    Nats,
    Postgres,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Both,
    Inbound,
    Outbound,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    Kill,
    Freeze,
    PowerCut,
    /// A power cut after which the disks are empty.
    Destroy,
    FullDisk,
    /// The server is killed, and a byte of each of some files changes.
    Damage {
        files: usize,
        seed: u64,
    },
    /// A checkpoint changes under a running worker.
    Decay {
        seed: u64,
    },
    /// From all other servers, and from brokers and sinks too if it is `total`.
    Isolate {
        direction: Direction,
        total: bool,
    },
    /// The first server's data does not reach the second.
    CutLink,
    Clock {
        seconds: i64,
    },
    Outage(Service),
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub places: Vec<usize>,
    pub during: Range<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Apply(&'static str),
    Rollback(&'static str),
    Pause(&'static str),
    Rescale(&'static str, usize),
    Migrate(&'static str, usize),
    Drain(usize),
    ReplaceWorker(usize),
    ReplaceCoordinator(usize),
    RotateKey,
    Backup,
    Acknowledge,
}

#[derive(Clone, Debug)]
pub struct Episode {
    pub faults: Vec<Fault>,
    pub actions: Vec<(Duration, Action)>,
    pub end: EpisodeEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpisodeEnd {
    /// The next one begins while the cluster recovers.
    Continue,
    AwaitCleanStatus,
    /// As soon as the status is clean, this worker is destroyed with its disk.
    DestroyWorker(usize),
}

impl FaultKind {
    fn loses_data(&self) -> bool {
        matches!(self, FaultKind::Destroy | FaultKind::Damage { .. } | FaultKind::Decay { .. })
    }
}

fn any_of(random: &mut Random, places: Range<usize>) -> usize {
    places.start + random.below(places.len())
}

fn milliseconds(random: &mut Random, limit: u64) -> Duration {
    Duration::from_millis(random.below_u64(limit))
}

fn fault(random: &mut Random) -> Fault {
    let server = vec![any_of(random, 0..WORKERS.end)];
    let worker = vec![any_of(random, WORKERS)];
    let zone: Vec<usize> = (random.below(ZONES)..WORKERS.end).step_by(ZONES).collect();
    let pair = vec![server[0], (server[0] + 1 + random.below(WORKERS.end - 1)) % WORKERS.end];
    let some = random.pick(&[&server, &server, &worker, &zone]).clone();
    let direction = random.pick(&[Direction::Both, Direction::Both, Direction::Inbound, Direction::Outbound]);
    let (kind, places) = match random.below(16) {
        0 => (FaultKind::Kill, some),
        1 => (FaultKind::Freeze, some),
        2 => (FaultKind::PowerCut, some),
        3 => (FaultKind::PowerCut, (0..WORKERS.end).collect()),
        4 => (random.pick(&[FaultKind::Kill, FaultKind::PowerCut]), COORDINATORS.skip(random.below(2)).collect()),
        5 => (FaultKind::Destroy, server),
        6 => (FaultKind::Destroy, zone),
        7 => (FaultKind::FullDisk, server),
        8 => (FaultKind::Damage { files: 1 + random.below(8), seed: random.next_u64() }, server),
        9 => (FaultKind::Decay { seed: random.next_u64() }, worker),
        10 | 11 => (FaultKind::Isolate { direction, total: random.once_in(2) }, some),
        12 => (FaultKind::CutLink, pair),
        13 => (FaultKind::Clock { seconds: random.pick(&[-7200, -90, -3, 3, 90, 7200]) }, some),
        _ => (FaultKind::Outage(random.pick(&[Service::Mqtt, Service::Nats, Service::Postgres])), Vec::new()),
    };
    let start = milliseconds(random, 3000);
    let longest = random.pick(&[500, 4000, 4000, 15_000]);
    Fault { kind, places, during: start..start + milliseconds(random, longest) }
}

/// The coordinators and one zone fail, and later the other zones. Those start last, with the newest checkpoints.
fn late_start(random: &mut Random) -> Vec<Fault> {
    let zone = random.below(ZONES);
    let (early, late) = (0..WORKERS.end).partition(|place| COORDINATORS.contains(place) || place % ZONES == zone);
    let second_failure = milliseconds(random, 20_000);
    let first_start = second_failure + milliseconds(random, 2000);
    let second_start = first_start + milliseconds(random, 20_000);
    [(early, Duration::ZERO..first_start), (late, second_failure..second_start)]
        .map(|(places, during)| Fault { kind: random.pick(&[FaultKind::Kill, FaultKind::PowerCut]), places, during })
        .into()
}

fn action(random: &mut Random, pipelines: &[&'static str]) -> Action {
    let pipeline = random.pick(pipelines);
    match random.below(13) {
        0 | 1 => Action::Apply(pipeline),
        2 => Action::Rollback(pipeline),
        3 => Action::Pause(pipeline),
        4 | 5 => Action::Rescale(pipeline, 1 + random.below(3)),
        6 => Action::Migrate(pipeline, any_of(random, WORKERS)),
        7 => Action::Drain(any_of(random, WORKERS)),
        8 => Action::ReplaceWorker(any_of(random, WORKERS)),
        9 => Action::ReplaceCoordinator(any_of(random, COORDINATORS)),
        10 => Action::RotateKey,
        11 => Action::Backup,
        _ => Action::Acknowledge,
    }
}

impl Episode {
    /// `previous` is how the episode before has ended.
    pub fn draw(random: &mut Random, pipelines: &[&'static str], previous: EpisodeEnd) -> Episode {
        let mut may_lose_data = previous != EpisodeEnd::Continue;
        let mut faults = if random.once_in(8) { late_start(random) } else { Vec::new() };
        let mut taken: Vec<usize> = faults.iter().flat_map(|fault| fault.places.clone()).collect();
        let count = 1 + random.below(2);
        while faults.len() < count {
            let fault = fault(random);
            let is_outage = |of: &Fault| matches!(of.kind, FaultKind::Outage(_));
            let conflicts = fault.places.iter().any(|place| taken.contains(place))
                || is_outage(&fault) && faults.iter().any(|other| other.kind == fault.kind);
            if !conflicts && (may_lose_data || !fault.kind.loses_data()) {
                may_lose_data &= !fault.kind.loses_data();
                taken.extend(&fault.places);
                faults.push(fault);
            }
        }
        let mut actions = Vec::new();
        for _ in 0..random.below(4) {
            let action = action(random, pipelines);
            if let Action::ReplaceWorker(place) | Action::ReplaceCoordinator(place) = action {
                if taken.contains(&place) || !std::mem::take(&mut may_lose_data) {
                    continue;
                }
                taken.push(place);
            }
            actions.push((milliseconds(random, 2000), action));
        }
        let changes_servers = |(_, action): &(_, Action)| {
            matches!(action, Action::Drain(_) | Action::ReplaceWorker(_) | Action::ReplaceCoordinator(_))
        };
        let may_continue = !actions.iter().any(changes_servers) && !faults.iter().any(|of| of.kind.loses_data());
        let end = match random.below(4) {
            0 if may_continue => EpisodeEnd::Continue,
            1 => EpisodeEnd::DestroyWorker(any_of(random, WORKERS)),
            _ => EpisodeEnd::AwaitCleanStatus,
        };
        Episode { faults, actions, end }
    }
}
