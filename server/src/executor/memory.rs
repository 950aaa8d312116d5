//! The memory limit of a process, and the choice of the pipeline that is paused or stopped near it.

use rarog_connectors::buffer_budget::set_buffer_budget;
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::Path;

/// The fraction of the memory limit above which state sizes are measured.
pub const MEASURE_THRESHOLD: f64 = 0.6;
/// The fraction of the memory limit below which paused pipelines resume.
pub const RESUME_THRESHOLD: f64 = 0.8;
/// The fraction of the memory limit at which a pipeline is stopped.
const STOP_THRESHOLD: f64 = 0.85;
/// Freed memory shows up with a delay, so another pipeline is stopped only if usage grows by this fraction.
const GROWTH: f64 = 0.03;

/// The address space of a thread's stack.
const STACK_BYTES: u64 = 2 << 20;

/// The process's memory limits, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryLimit {
    resident: Option<u64>,
    address_space: Option<u64>,
}

/// The resident memory of the process and its limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    pub bytes: u64,
    pub limit: u64,
}

impl MemoryUse {
    pub fn share(self) -> f64 {
        self.bytes as f64 / self.limit.max(1) as f64
    }

    /// Returns how much a view may add within one step. Applying its changes takes about twice as much again. The
    /// minimum keeps a small view from failing because others have filled the memory.
    pub fn view_step_bytes(self) -> u64 {
        (self.limit.saturating_sub(self.bytes) / 2).max(self.limit / 32)
    }
}

impl MemoryLimit {
    /// Returns the configured limit, or the lowest of the host's memory, the cgroup limits and `ulimit -v`.
    pub fn of_process(configured: Option<u64>) -> MemoryLimit {
        // In a system container, this is the container's limit, whose cgroup is not visible.
        let container = fs::read_to_string("/proc/meminfo").ok().and_then(|text| number_in(&text, "MemTotal:"));
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limits = groups.lines().filter_map(cgroup_limit).chain(container.map(|kib| kib << 10));
        MemoryLimit {
            resident: configured.or(limits.chain(physical_bytes()).min()),
            address_space: getrlimit(Resource::As).current,
        }
    }

    /// Returns the limit, or `u64::MAX` if this system does not report one.
    pub fn bytes(&self) -> u64 {
        self.used().map(|used| used.limit).or(self.resident).unwrap_or(u64::MAX)
    }

    /// Returns the default budget for keyed state. The rest is for other state, for buffers, and for the page cache.
    pub fn state_budget(&self) -> u64 {
        self.bytes() / 3
    }

    /// Lets the buffers of all sources and sinks share a quarter of the limit.
    pub fn limit_buffers(&self) {
        set_buffer_budget(usize::try_from(self.bytes() / 4).unwrap_or(usize::MAX));
    }

    /// Returns a warning if the process would reach its limit before this budget.
    pub fn budget_warning(&self, budget: u64) -> Option<String> {
        let limit = self.bytes();
        (budget >= limit).then(|| {
            format!(
                "--state-memory is not below the memory limit of {} MiB, so memory runs out before keys spill; lower it",
                limit >> 20
            )
        })
    }

    /// Returns the current use, or `None` if this system does not report it.
    pub fn used(&self) -> Option<MemoryUse> {
        let usable = self
            .address_space
            .and_then(|limit| usable_address_space(limit, &fs::read_to_string("/proc/self/status").ok()?));
        Some(MemoryUse { bytes: resident_bytes()?, limit: self.resident.into_iter().chain(usable).min()? })
    }
}

/// Returns the resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    memory_stats::memory_stats().map(|stats| stats.physical_mem as u64)
}

#[expect(unsafe_code)]
fn physical_bytes() -> Option<u64> {
    // SAFETY: `sysconf` accepts any name, and touches no memory of this process.
    let [pages, page_bytes] = [libc::_SC_PHYS_PAGES, libc::_SC_PAGESIZE].map(|name| unsafe { libc::sysconf(name) });
    u64::try_from(pages).ok()?.checked_mul(page_bytes.try_into().ok()?)
}

/// The allocator reserves address space long before it uses it, so reservations do not count as use. Address space that
/// can never hold data, such as code and stacks, lowers the limit instead.
fn usable_address_space(limit: u64, status: &str) -> Option<u64> {
    let bytes = |name| number_in(status, name).map(|kib| kib << 10);
    let stacks = number_in(status, "Threads:")? * STACK_BYTES;
    Some(limit.saturating_sub(bytes("VmSize:")?.saturating_sub(bytes("VmData:")?) + stacks))
}

/// Reads the number that follows `name` in the text of a `/proc` file.
fn number_in(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the lowest limit of a cgroup and its ancestors, given its line in `/proc/self/cgroup`.
fn cgroup_limit(line: &str) -> Option<u64> {
    cgroup_limit_below(Path::new("/sys/fs/cgroup"), line)
}

fn cgroup_limit_below(root: &Path, line: &str) -> Option<u64> {
    // A path can contain colons.
    let (root, files, path): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
        ["0", "", path] => (root.to_owned(), &["memory.max", "memory.high"], path),
        [_, controllers, path] if controllers.split(',').any(|name| name == "memory") => {
            (root.join("memory"), &["memory.limit_in_bytes"], path)
        }
        _ => return None,
    };
    let limit = |group: &Path| {
        let group = root.join(group.strip_prefix("/").unwrap_or(group));
        files.iter().filter_map(|file| fs::read_to_string(group.join(file)).ok()?.trim().parse().ok()).min()
    };
    Path::new(path).ancestors().filter_map(limit).min()
}

/// Selects the pipeline to stop under memory pressure.
#[derive(Debug, Default)]
pub struct MemoryWatch {
    /// The memory usage when a pipeline was last stopped.
    ended_at: Option<f64>,
}

impl MemoryWatch {
    /// A pipeline has failed. Its memory may still be resident, which is no reason to end another one.
    pub fn note_failure(&mut self, used: f64) {
        self.ended_at = Some(used);
    }

    /// Returns the index of the pipeline to stop, given all state sizes.
    pub fn select_victim(&mut self, used: f64, states: &[u64]) -> Option<usize> {
        if used < STOP_THRESHOLD {
            self.ended_at = None;
            return None;
        }
        if self.ended_at.is_some_and(|before| used < before + GROWTH) {
            return None;
        }
        let (largest, _) =
            states.iter().enumerate().filter(|(_, bytes)| **bytes > 0).max_by_key(|(_, bytes)| **bytes)?;
        self.ended_at = Some(used);
        Some(largest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_lowest_limit_in_a_path_with_colons() {
        let root = rarog_testkit::Scratch::new("cgroup");
        for (file, limit) in [
            ("a:b/memory.max", "900"),
            ("a:b/c/memory.max", "max"),
            ("a:b/c/memory.high", "500"),
            ("memory/a:b/memory.limit_in_bytes", "700"),
        ] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), limit).unwrap();
        }
        let limits = ["0::/a:b", "0::/a:b/c", "4:memory:/a:b"].map(|line| cgroup_limit_below(&root, line));
        assert_eq!(limits, [Some(900), Some(500), Some(700)]);
    }

    #[test]
    fn stops_largest_state_then_waits_for_growth() {
        let mut watch = MemoryWatch::default();
        assert_eq!(watch.select_victim(0.8, &[5, 9]), None);
        assert_eq!(watch.select_victim(0.86, &[0, 0]), None, "nothing is known of them");
        assert_eq!(watch.select_victim(0.86, &[5, 9, 0]), Some(1));
        assert_eq!(watch.select_victim(0.88, &[5]), None);
        assert_eq!(watch.select_victim(0.9, &[5]), Some(0));
        assert_eq!(watch.select_victim(0.5, &[5]), None);
        assert_eq!(watch.select_victim(0.86, &[5]), Some(0));
    }

    #[test]
    fn failed_pipeline_memory_does_not_stop_others() {
        let mut watch = MemoryWatch::default();
        watch.note_failure(0.95);
        assert_eq!(watch.select_victim(0.95, &[5, 0]), None);
    }

    #[test]
    fn reserved_address_space_is_not_used() {
        let status = "VmSize:\t1945600 kB\nVmRSS:\t55296 kB\nVmData:\t1126400 kB\nThreads:\t10\n";
        assert_eq!(usable_address_space(2000 << 20, status), Some(1180 << 20));
    }

    #[test]
    fn reports_process_memory_usage() {
        let used = MemoryLimit::of_process(None).used().expect("the system reports it");
        assert!(1 << 20 < used.bytes && used.bytes < used.limit && Some(used.limit) <= physical_bytes(), "{used:?}");
        assert!(MemoryLimit::of_process(Some(1)).used().is_some_and(|used| used.share() > 1.0));
    }

    #[test]
    fn resident_memory_counts_touched_pages() {
        let touched = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!(resident_bytes() > Some(touched.len() as u64));
    }
}
