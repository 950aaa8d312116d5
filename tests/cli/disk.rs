//! Disk failures, injected with `LD_PRELOAD`: a failed write must never count as durable.

use crate::cli::cluster::Cluster;
use crate::cli::looks::until;
use crate::cli::process::{Finished, drain, finish};
use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use serde_json::Value;
use std::fs::{File, canonicalize, create_dir, read_dir, read_link};
use std::process::{Command, Stdio};

/// Fails the first or second `fdatasync` of one file and lets the next succeed, as the kernel does after a disk error.
/// Also logs the paths passed to `fsync`.
const SHIM: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int fd) {
    static atomic_int calls;
    struct stat asked, failing;
    const char *file = getenv("FAILING_FILE");
    if (file && !fstat(fd, &asked) && !stat(file, &failing) && asked.st_ino == failing.st_ino
        && asked.st_dev == failing.st_dev && atomic_fetch_add(&calls, 1) == (getenv("FAILS_FIRST") ? 0 : 1)) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_fdatasync, fd);
}
int fsync(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    int notes = getenv("SYNCED") ? open(getenv("SYNCED"), O_WRONLY | O_APPEND | O_CREAT, 0600) : -1;
    if (length > 0 && notes >= 0) {
        path[length] = '\n';
        if (write(notes, path, length + 1) < 0) abort();
    }
    if (notes >= 0) close(notes);
    return syscall(SYS_fsync, fd);
}
"#;

const PROGRAM: &str = "stream N = E .aggregate(n: count(), total: sum(v)) .emit(n, total)\n";

/// Creates a scratch directory with the compiled shim.
fn with_shim(name: &str) -> Scratch {
    let scratch = Scratch::new(name);
    let source = scratch.file("shim.c", SHIM);
    let library = scratch.path("shim.so");
    let made = Command::new("cc").args(["-shared", "-fPIC", "-o", &library, &source]).status();
    assert!(made.expect("there is a C compiler, which links rarog").success());
    scratch
}

/// Runs `rarog` in `scratch` and appends its results to `out`. Preloads the shim if any shim variables are given.
fn run(scratch: &Scratch, args: &[&str], shim_vars: &[(&str, &str)]) -> Finished {
    let output = File::options().create(true).append(true).open(scratch.path("out")).expect("the folder is writable");
    let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
    command.args(args).current_dir(scratch.path("")).stdin(Stdio::null()).stdout(output).stderr(Stdio::piped());
    for (name, file) in shim_vars {
        command.env("LD_PRELOAD", scratch.path("shim.so")).env(name, scratch.path(file));
    }
    let mut child = command.spawn().expect("rarog starts");
    let stderr = drain(child.stderr.take().expect("stderr is piped"));
    finish(child, "run", &drain(std::io::empty()), &stderr).expect("it ends")
}

/// Returns the field `n` of a result line.
fn number(line: &str) -> Option<u64> {
    serde_json::from_str::<Value>(line).ok()?["data"]["n"].as_u64()
}

#[test]
fn unsynced_output_is_not_checkpointed_and_is_rewritten() {
    let scratch = with_shim("disk");
    let line = |n: u32| {
        if n % 100 == 7 {
            "{".into()
        } else {
            format!("{{\"event_type\":\"E\",\"timestamp\":\"2026-01-01T00:00:00Z\",\"v\":{n}}}")
        }
    };
    let input = scratch.file("in.jsonl", (0..5000).map(|n| line(n) + "\n").collect::<String>());
    scratch.file("on-file.vpl", PROGRAM);
    let live = format!("connector f = file(path: \"in.jsonl\")\n{}", PROGRAM.replace("= E", "= E .from(f)"));
    scratch.file("live.vpl", live);
    let whole = rarog(&["run", &scratch.path("on-file.vpl"), "--input", &input]).exits(0).stdout;
    let on_file = &["run", "on-file.vpl", "--input", "in.jsonl"][..];
    let live = &["run", "live.vpl"][..];
    for (args, failing) in [(on_file, "out"), (on_file, "dead"), (live, "out"), (live, "dead")] {
        let state = format!("state-{}-{failing}", args.len());
        let more = ["--dead-letters=dead", "--batch-rows=10", "--checkpoint-interval=1ms", "--checkpoint-dir", &state];
        let args = [args, &more].concat();
        scratch.file("out", "");
        scratch.file("dead", "");
        let message = if failing == "out" { "cannot sync standard output to disk" } else { "cannot write dead" };
        run(&scratch, &args, &[("FAILING_FILE", failing)]).exits(2).stderr_has(&[message, "Input/output error"]);
        run(&scratch, &args, &[]).exits(0);
        let mut results: Vec<String> = scratch.read("out").lines().map(String::from).collect();
        if args[1] == "live.vpl" {
            // A live run repeats the results after the checkpoint.
            results.sort_by_key(|line| number(line));
            results.dedup();
        }
        assert!(whole.lines().eq(&results), "{args:?}, {failing}: results are missing or came twice");
        assert!(scratch.read("dead").lines().count() >= 50, "{args:?}, {failing}: dead letters are missing");
    }
}

#[test]
fn results_before_the_first_checkpoint_are_not_repeated() {
    let scratch = with_shim("first");
    scratch.file("in.jsonl", "{\"event_type\":\"E\",\"v\":1}\n".repeat(3));
    scratch.file("p.vpl", PROGRAM);
    scratch.file("out", "earlier\n");
    let args = ["run", "p.vpl", "--input=in.jsonl", "--output=csv", "--checkpoint-dir=state"];
    run(&scratch, &args, &[("FAILING_FILE", "out"), ("FAILS_FIRST", "")]).stderr_has(&["cannot sync standard output"]);
    let whole = scratch.read("out");
    assert_eq!(whole.lines().count(), 5, "{whole}");
    run(&scratch, &args, &[]).exits(0).stderr_has(&["no checkpoint in", "bytes from standard output"]);
    assert_eq!(scratch.read("out"), whole);

    run(&scratch, &[&args[..], &["--forget"]].concat(), &[]).exits(0);
    assert_eq!(scratch.read("out").lines().count(), 9, "the results of a finished run are kept");
}

#[test]
fn new_directory_entries_are_synced() {
    let scratch = with_shim("names");
    scratch.file("in.jsonl", "{\"event_type\":\"E\",\"v\":1}\n");
    for folder in ["results", "letters"] {
        create_dir(scratch.path(folder)).expect("the folder is writable");
    }
    let connectors = "connector f = file(path: \"in.jsonl\")\nconnector g = file(path: \"results/new\")\n";
    scratch.file("p.vpl", format!("{connectors}stream N = E .from(f) .to(g)\n"));
    let args = ["run", "p.vpl", "--dead-letters=letters/new", "--checkpoint-dir=state/below"];
    run(&scratch, &args, &[("SYNCED", "synced")]).exits(0);
    assert_directories_synced(&scratch, &["", "state", "state/below", "results", "letters"]);
}

/// Asserts that the directories were synced, so their entries survive a crash.
#[track_caller]
fn assert_directories_synced(scratch: &Scratch, folders: &[&str]) {
    let synced = scratch.read("synced");
    let folder = canonicalize(scratch.path("")).expect("it is there");
    for above in folders {
        let above = folder.join(above);
        let path = above.to_str().expect("it is text").trim_end_matches('/');
        assert!(synced.lines().any(|line| line == path), "{path} is not among\n{synced}");
    }
}

#[test]
fn coordinator_exits_on_disk_failure() {
    let scratch = with_shim("coordinator-disk");
    let args = ["coordinator", "--port", "0", "--raft-data-dir", "servers/first"];
    let shim_vars = [("FAILING_FILE", "servers/first/raft.log"), ("SYNCED", "synced")];
    run(&scratch, &args, &shim_vars).exits(1).stderr_has(&["no longer participates", "Input/output error"]);
    assert_directories_synced(&scratch, &["", "servers", "servers/first"]);
}

/// A program that dead-letters every event, because no generated event has an integer `sensor_id`.
pub const UNUSABLE: &str = "connector load = generator(rate: 10)\nevent SensorReading:\n    sensor_id: int\n\
                        stream S = SensorReading\n    .from(load)\n    .emit(sensor_id)\n";

#[test]
fn unwritable_dead_letters_fail_pipeline_with_reason() {
    let mut cluster = Cluster::start("no-room", 0);
    for folder in ["worker-1", "alone"] {
        create_dir(cluster.scratch.path(folder)).expect("the folder is writable");
        // A file at this path prevents creating the directory.
        cluster.scratch.file(&format!("{folder}/dead-letters"), "");
    }
    cluster.add_worker("worker-1", "worker-1", &[]);
    let standalone = cluster.add_standalone_worker("alone", &[]);
    let program = cluster.scratch.file("p.vpl", UNUSABLE);
    for server in [["--coordinator", &cluster.url], ["--server", &standalone]] {
        let wait_for_output = |args: &[&str], needle: &str| {
            until(|| {
                let Finished { stdout, stderr, .. } = rarog(&[args, &server].concat());
                if stdout.contains(needle) { Ok(stdout) } else { Err(stdout + &stderr) }
            })
        };
        wait_for_output(&["apply", &program], "p  ");
        let status = wait_for_output(&["status"], "cannot write dead letters");
        assert!(status.contains("failed"), "{status}");
    }
}

#[test]
fn deleted_pipelines_close_their_dead_letter_files() {
    let mut cluster = Cluster::start("deleted-letters", 1);
    let standalone = cluster.add_standalone_worker("alone", &[]);
    // A sink refers to the dead letters too.
    let program =
        format!("connector out = file(path: \"{}\")\n{UNUSABLE}    .to(out)\n", cluster.scratch.path("out.jsonl"));
    let programs = ["deleted", "kept"].map(|name| (name, cluster.scratch.file(&format!("{name}.vpl"), &program)));
    let servers = [(1, "worker-1", ["--coordinator", &cluster.url]), (2, "alone", ["--server", &standalone])];
    let wait_for_dead_letters = |name: &str, server: &[&str]| {
        until(|| {
            let listed = rarog(&[&["dlq", "ls", name], server].concat()).stdout;
            if listed.contains("bad_field") { Ok(()) } else { Err(listed) }
        })
    };
    until(|| if rarog(&["health", &standalone]).code == Some(0) { Ok(()) } else { Err("it is not up".into()) });
    for (.., server) in &servers {
        for (name, program) in &programs {
            rarog(&[&["apply", program][..], server].concat()).exits(0);
            wait_for_dead_letters(name, server);
        }
        rarog(&[&["delete", "deleted"][..], server].concat()).exits(0);
    }
    for (worker, folder, server) in &servers {
        until(|| {
            let entries = |path: String| read_dir(path).expect("it exists").flatten();
            let open = entries(format!("/proc/{}/fd", cluster.pid(*worker))).filter_map(|fd| read_link(fd.path()).ok());
            let open = open.filter(|file| file.to_string_lossy().contains("/dead-letters/")).count();
            let folders = entries(cluster.scratch.path(&format!("{folder}/dead-letters"))).count();
            if (open, folders) == (1, 2) { Ok(()) } else { Err(format!("{open} open files, {folders} folders")) }
        });
        wait_for_dead_letters("kept", server);
    }
}

#[test]
fn status_reports_a_worker_that_cannot_write() {
    let mut cluster = Cluster::start("full-disk", 1);
    cluster.add_limited_worker("worker-2", "trap '' XFSZ; ulimit -f 0", &[]);
    for server in [["--coordinator", &cluster.url], ["--server", &cluster.workers[1]]] {
        let status = until(|| {
            let Finished { code, stdout, .. } = rarog(&[&["status"][..], &server].concat());
            if code == Some(1) { Ok(stdout) } else { Err(stdout) }
        });
        assert!(
            status.starts_with("1 problem") && status.contains("worker worker-2 cannot write to its disk"),
            "{status}"
        );
    }
}
