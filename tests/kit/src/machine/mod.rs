//! Simulated machines for real processes on Linux: each has a wall clock, a disk and a place in a [`Network`].
//!
//! A preloaded library (`shim.c`) intercepts the calls of the C library. A power cut leaves only what POSIX promises: the
//! content of a file as of its last `fsync`, and the entries of a directory as of its own.

mod network;

pub use network::{Network, Partition};

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The offsets of the fields of `struct settings`.
const CLOCK_OFFSET: u64 = 8;
const IS_FULL: u64 = 16;

#[derive(Clone, Debug)]
pub struct Machine {
    /// Its address in the network, from 1 on.
    pub number: u8,
    directory: PathBuf,
    shim: PathBuf,
}

fn recreate(directory: &Path) {
    drop(fs::remove_dir_all(directory));
    fs::create_dir_all(directory).expect("the directory is writable");
}

impl Machine {
    /// Creates a machine with an empty disk in `parent`.
    pub fn new(parent: &Path, number: u8) -> Machine {
        let parent = parent.canonicalize().expect("the directory exists");
        let shim = parent.join("shim.so");
        if !shim.exists() {
            let source = parent.join("shim.c");
            fs::write(&source, include_str!("shim.c")).expect("the directory is writable");
            let options = ["-O2", "-Wall", "-shared", "-fPIC", "-o"];
            let built = Command::new("cc").args(options).args([&shim, &source]).args(["-ldl", "-lpthread"]).output();
            let built = built.expect("there is a C compiler");
            assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        }
        let machine = Machine { number, directory: parent.join(format!("machine-{number}")), shim };
        machine.wipe();
        let settings = [number.into(), 0, 0].map(i64::to_ne_bytes).concat();
        fs::write(machine.directory.join("settings"), settings).expect("the directory is writable");
        machine
    }

    /// Returns the variables that put a process on this machine.
    pub fn environment(&self) -> Vec<(String, String)> {
        let variables = [("LD_PRELOAD", &self.shim), ("MACHINE_DIRECTORY", &self.directory)];
        variables.map(|(name, path)| (name.into(), path.display().to_string())).into()
    }

    pub fn disk(&self) -> PathBuf {
        self.directory.join("disk")
    }

    fn set(&self, field: u64, value: i64) {
        let settings = OpenOptions::new().write(true).open(self.directory.join("settings"));
        settings.and_then(|file| file.write_all_at(&value.to_ne_bytes(), field)).expect("the file is there");
    }

    /// Sets how far its wall clock is ahead. The times of files are not affected.
    pub fn set_clock(&self, offset_seconds: i64) {
        self.set(CLOCK_OFFSET, offset_seconds);
    }

    pub fn set_full(&self, is_full: bool) {
        self.set(IS_FULL, is_full.into());
    }

    /// Replaces the disk with an empty one. No process may be running.
    pub fn wipe(&self) {
        recreate(&self.disk());
        recreate(&self.directory.join("synced"));
    }

    /// Discards everything that was not synced. No process may be running.
    pub fn cut_power(&self) {
        let synced = self.directory.join("synced");
        // Otherwise no process has started since the last time.
        if synced.join("root").exists() {
            recreate(&self.disk());
            restore(&synced, "root", &self.disk());
            recreate(&synced);
        }
    }

    /// Returns the files on its disk that are not empty, in order.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let mut directories = vec![self.disk()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(found) if found.is_dir() => directories.push(entry.path()),
                    Ok(found) if found.len() > 0 => files.push(entry.path()),
                    _ => {}
                }
            }
        }
        files.sort();
        files
    }
}

fn restore(synced: &Path, id: &str, directory: &Path) {
    for line in fs::read_to_string(synced.join(id)).unwrap_or_default().lines() {
        let [kind, id, name] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("not an entry: {line}") };
        let path = directory.join(name);
        if kind == "d" {
            fs::create_dir(&path).expect("the directory is writable");
            restore(synced, id, &path);
        } else {
            fs::write(path, fs::read(synced.join(id)).unwrap_or_default()).expect("the directory is writable");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scratch;

    fn run(machine: &Machine, script: &str) -> String {
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", script]).envs(machine.environment()).current_dir(machine.disk()).output();
        String::from_utf8(output.expect("there is a shell").stdout).expect("it prints text")
    }

    #[test]
    fn power_cut_keeps_only_synced_contents_and_names() {
        let directory = Scratch::new("machine");
        let machine = Machine::new(&directory, 1);
        run(
            &machine,
            "mkdir d; echo old > kept; echo 1 > unsynced; echo 2 > d/unlisted; sync kept d/unlisted .
             echo more >> kept; echo new > next; sync next; mv next kept",
        );
        machine.cut_power();
        assert_eq!(run(&machine, "ls . d; cat kept unsynced"), ".:\nd\nkept\nunsynced\n\nd:\nold\n");
        run(&machine, "echo new > next; sync next; mv next kept; sync .");
        machine.cut_power();
        assert_eq!(run(&machine, "cat kept"), "new\n");
    }

    #[test]
    fn clock_and_free_space_can_be_set() {
        let directory = Scratch::new("machine");
        let machine = Machine::new(&directory, 1);
        let now = || run(&machine, "date +%s").trim().parse::<i64>().expect("it prints a number");
        let before = now();
        machine.set_clock(-86_400);
        assert!(now() < before - 80_000);
        machine.set_full(true);
        assert_eq!(run(&machine, "echo text | dd of=file status=none || echo full"), "full\n");
    }
}
