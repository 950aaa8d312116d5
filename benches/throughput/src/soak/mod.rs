//! A soak test for bounded state. Each operator is flooded with a million keys and must free the memory when they
//! expire.
//!
//! ```text
//! calm: few keys, 60 s of events ─► flood: ten million events over a million keys, 60 s ─► calm again
//!        resident memory: base            peak                                             after ≈ base
//! ```
//! Operators whose state never expires must instead fail at `max_keys`, with an error that names the operator. Speed is
//! not measured.

mod programs;

use programs::{Bound, EVENTS, PROGRAMS, Program};
use rarog_testkit::{Random, Scratch};
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;
use std::time::Duration;

/// Number of events in the flood phase and in each calm phase.
const FLOOD_EVENTS: u64 = 10_000_000;
const CALM_EVENTS: u64 = 300_000;
/// Number of keys in the flood phase and in each calm phase.
const FLOOD_KEYS: u64 = 1_100_000;
const CALM_KEYS: u64 = 100;
/// Duration of each phase in event time.
const PHASE_MS: u64 = 60_000;
/// Epoch ms of the first event.
const BEGIN_MS: u64 = 1_767_225_600_000;
/// Maximum number of calm phases after the flood.
const CALM_ROUNDS: u64 = 5;
/// Memory may exceed the baseline by this fraction plus `ALLOWANCE_BYTES`.
const ALLOWANCE_RATIO: f64 = 0.5;
const ALLOWANCE_BYTES: u64 = 16 << 20;
/// Poll interval and maximum number of polls while waiting for memory usage to stabilize.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLLS: u32 = 50;

/// Runs the named programs, or all of them if `names` is empty.
pub fn run(rarog: &Path, names: &[String]) -> Result<(), String> {
    if let Some(unknown) = names.iter().find(|name| PROGRAMS.iter().all(|program| program.name != *name)) {
        let known: Vec<&str> = PROGRAMS.iter().map(|program| program.name).collect();
        return Err(format!("{unknown}: no such program; there are {}", known.join(", ")));
    }
    println!("{FLOOD_EVENTS} events over {FLOOD_KEYS} keys between two calms; resident memory in MB");
    println!("{:<22} {:>7} {:>7} {:>7}  verdict", "operator", "base", "peak", "after");
    let mut failed = 0;
    for program in PROGRAMS.iter().filter(|program| names.is_empty() || names.iter().any(|name| program.name == *name))
    {
        let verdict = soak(rarog, program)?;
        failed += u32::from(!verdict.passed);
        println!("{:<22} {}", program.name, verdict.summary);
    }
    if failed == 0 { Ok(()) } else { Err(format!("{failed} operators do not hold their bound")) }
}

struct Verdict {
    passed: bool,
    summary: String,
}

/// One program's run.
struct Soak {
    child: Child,
    pipe: ChildStdin,
    peak: u64,
    random: Random,
}

fn soak(rarog: &Path, program: &Program) -> Result<Verdict, String> {
    let scratch = Scratch::new("soak");
    let path = scratch.file(&format!("{}.vpl", program.name), format!("{EVENTS}{}\n", program.text));
    start(rarog, path.as_ref(), program)?.run(program)
}

fn start(rarog: &Path, path: &Path, program: &Program) -> Result<Soak, String> {
    let mut child = Command::new(rarog)
        .arg("run")
        .arg(path)
        .args(["--input", "-", "--input-format", "jsonl", "--output", "none"])
        .args((program.bound == Bound::Keys).then_some("--max-keys=1000000"))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("{}: {error}", rarog.display()))?;
    let pipe = child.stdin.take().ok_or("no standard input")?;
    Ok(Soak { child, pipe, peak: 0, random: Random(1) })
}

impl Soak {
    fn run(mut self, program: &Program) -> Result<Verdict, String> {
        let measured = self.phases();
        let Soak { mut child, pipe, peak, .. } = self;
        drop(pipe);
        let mut stderr_text = String::new();
        if let Some(mut stderr) = child.stderr.take() {
            stderr.read_to_string(&mut stderr_text).map_err(|error| format!("standard error: {error}"))?;
        }
        let status = child.wait().map_err(|error| format!("cannot wait: {error}"))?;
        let last = stderr_text.lines().last().unwrap_or_default();
        Ok(match (program.bound, measured) {
            (Bound::Time, Some((base, after))) if status.success() => memory_verdict(base, peak, after),
            (Bound::Keys, _) if status.code() == Some(1) && stderr_text.contains("max_keys") => {
                Verdict { passed: true, summary: format!("{:>7} {:>7} {:>7}  stopped at max_keys", "", mb(peak), "") }
            }
            _ => Verdict {
                passed: false,
                summary: format!("{:>7} {:>7} {:>7}  ended with {status}: {last}", "", mb(peak), ""),
            },
        })
    }

    /// Returns the memory usage before and after the flood, or `None` if the process has exited.
    fn phases(&mut self) -> Option<(u64, u64)> {
        self.phase(0, CALM_EVENTS, CALM_KEYS)?;
        let base = self.settled()?;
        self.phase(1, FLOOD_EVENTS, FLOOD_KEYS)?;
        let mut after = u64::MAX;
        // The allocator returns empty pages to the OS after a few hundred milliseconds, and only while it is in use.
        for round in 2..2 + CALM_ROUNDS {
            self.phase(round, CALM_EVENTS, CALM_KEYS)?;
            after = self.settled()?;
            if after <= bound(base) {
                break;
            }
        }
        Some((base, after))
    }

    /// Writes the events of one phase in timestamp order.
    fn phase(&mut self, number: u64, events: u64, keys: u64) -> Option<()> {
        const BLOCK: u64 = 1000;
        let begin = BEGIN_MS + number * PHASE_MS;
        let mut text = String::new();
        for event in 0..events {
            let key = self.random.below_u64(keys);
            let kind = if self.random.once_in(2) { 'A' } else { 'B' };
            let at = begin + event * PHASE_MS / events;
            writeln!(text, r#"{{"type":"{kind}","ts":{at},"key":"k{key}","v":{event}}}"#).ok()?;
            if event % BLOCK == BLOCK - 1 || event + 1 == events {
                self.pipe.write_all(text.as_bytes()).ok()?;
                text.clear();
                if event % (BLOCK * 100) == BLOCK - 1 {
                    self.peak = self.peak.max(resident(self.child.id())?);
                }
            }
        }
        Some(())
    }

    /// Waits for resident memory to stabilize and returns it.
    fn settled(&mut self) -> Option<u64> {
        let mut last = resident(self.child.id())?;
        for _ in 0..MAX_POLLS {
            thread::sleep(POLL_INTERVAL);
            let now = resident(self.child.id())?;
            if now == last {
                break;
            }
            last = now;
        }
        self.peak = self.peak.max(last);
        Some(last)
    }
}

fn memory_verdict(base: u64, peak: u64, after: u64) -> Verdict {
    let passed = after <= bound(base);
    let word = if passed { "returned" } else { "DID NOT RETURN" };
    Verdict { passed, summary: format!("{:>7} {:>7} {:>7}  {word}", mb(base), mb(peak), mb(after)) }
}

/// Returns the maximum memory usage allowed after the flood.
fn bound(base: u64) -> u64 {
    (base as f64 * (1.0 + ALLOWANCE_RATIO)) as u64 + ALLOWANCE_BYTES
}

fn mb(bytes: u64) -> u64 {
    bytes >> 20
}

/// Resident memory of a process, bytes.
fn resident(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.trim().trim_end_matches(" kB").parse::<u64>().ok().map(|kib| kib << 10)
}
