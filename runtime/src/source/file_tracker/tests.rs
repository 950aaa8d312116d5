//! Rotations that overlap a scan, step by step.

use super::*;
use crate::source::sorted_files::SortedFiles;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use rarog_connectors::file_input::FileSet;
use rarog_testkit::Scratch;
use std::fs::{self, File};
use std::io::Write;
use std::sync::Arc;
use std::time::SystemTime;

/// A followed path, with its warnings and gaps.
fn follow(path: &Path) -> (FeedStart, Arc<Mutex<Vec<String>>>) {
    let plan = rarog_lang::compile::compile("stream S = E .emit(n)", &Default::default()).plan.unwrap();
    let mut set = FileSet::of_path(path);
    set.follows = true;
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let incidents = warnings.clone();
    let lines = warnings.clone();
    let start = FeedStart {
        set,
        share: None,
        plan: Arc::new(plan),
        subscriptions: Vec::new(),
        saved: Vec::new(),
        incident: Arc::new(move |incident| incidents.lock().push(format!("{incident:?}"))),
        log: Arc::new(move |line| lines.lock().extend(line.strip_prefix("warning: ").map(String::from))),
        wake: Arc::new(|| ()),
    };
    (start, warnings)
}

fn line(n: u32) -> String {
    format!("{{\"n\":{n}}}\n")
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Default::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// Writes a file in place, so that it keeps its inode.
fn write(path: &Path, content: impl AsRef<[u8]>, time: SystemTime) {
    fs::write(path, content).unwrap();
    File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

fn ago(seconds: u64) -> SystemTime {
    SystemTime::now() - Duration::from_secs(seconds)
}

fn read(tracker: &mut FileTracker<'_>) -> String {
    let mut text = String::new();
    while let Some(FileBatch { records, .. }) = tracker.next_batch(100).unwrap() {
        text.extend(
            records.iter().map(|record| format!("{}\n", str::from_utf8(records.bytes(record)).unwrap().trim())),
        );
    }
    text
}

fn listed(start: &FeedStart, log: &Path) -> Vec<RotatedFile> {
    rotated_files(&start.set, &PathMatcher::new(&start.set.path), log.parent().unwrap()).remove(log).unwrap()
}

#[test]
fn copy_with_the_name_and_inode_of_a_listed_one_is_read() {
    let scratch = Scratch::new("reused");
    let [log, copy, archive] = ["a.jsonl", "a.jsonl.1", "a.jsonl.2.gz"].map(|name| scratch.join(name));
    write(&log, line(0), ago(10));
    let (start, warnings) = follow(&log);
    let mut tracker = FileTracker::open(&start).unwrap();
    tracker.scan(vec![log.clone()]).unwrap();
    assert_eq!(read(&mut tracker), line(0));

    let time = ago(50);
    write(&copy, line(1), time);
    let stale = listed(&start, &log);
    write(&archive, gzip(&line(1)), time);
    write(&copy, line(2), ago(40));
    tracker.advance_horizon(&log, &stale);
    tracker.advance_horizon(&log, &listed(&start, &log));
    assert_eq!(read(&mut tracker), line(1) + &line(2));
    assert_eq!(*warnings.lock(), [""; 0]);
}

#[test]
fn copy_whose_archive_gets_an_older_time_is_read() {
    let scratch = Scratch::new("older");
    let [log, copy, archive] = ["a.jsonl", "a.jsonl.1", "a.jsonl.1.gz"].map(|name| scratch.join(name));
    write(&log, line(0), ago(10));
    let (start, warnings) = follow(&log);
    let mut tracker = FileTracker::open(&start).unwrap();
    tracker.scan(vec![log.clone()]).unwrap();
    assert_eq!(read(&mut tracker), line(0));

    write(&copy, line(1), ago(40));
    let stale = listed(&start, &log);
    write(&archive, gzip(&line(1)), ago(50));
    fs::remove_file(&copy).unwrap();
    tracker.advance_horizon(&log, &stale);
    tracker.advance_horizon(&log, &listed(&start, &log));
    assert_eq!(read(&mut tracker), line(1));
    assert_eq!(*warnings.lock(), [""; 0]);
}

#[test]
fn archive_whose_name_passes_to_an_unfinished_one_is_read() {
    let scratch = Scratch::new("unfinished");
    let [log, first, second] = ["a.jsonl", "a.jsonl.1.gz", "a.jsonl.2.gz"].map(|name| scratch.join(name));
    write(&log, line(0), ago(10));
    let (start, warnings) = follow(&log);
    let mut tracker = FileTracker::open(&start).unwrap();
    assert_eq!(read(&mut tracker), line(0));

    write(&first, gzip(&line(1)), ago(50));
    let stale = listed(&start, &log);
    fs::rename(&first, &second).unwrap();
    fs::write(&first, "").unwrap();
    tracker.advance_horizon(&log, &stale);
    write(&first, gzip(&line(2)), ago(40));
    tracker.advance_horizon(&log, &listed(&start, &log));
    assert_eq!(read(&mut tracker), line(1) + &line(2));
    assert_eq!(*warnings.lock(), [""; 0]);
}

#[test]
fn unreadable_archive_is_reported_although_another_log_has_its_time() {
    let scratch = Scratch::new("same-time");
    let logs = ["a.jsonl", "b.jsonl"].map(|name| scratch.join(name));
    for log in &logs {
        write(log, "", ago(10));
    }
    let (start, warnings) = follow(&scratch.join("*.jsonl"));
    let mut tracker = FileTracker::open(&start).unwrap();

    let time = ago(50);
    write(&scratch.join("a.jsonl.1.gz"), gzip(&line(1)), time);
    write(&scratch.join("b.jsonl.1.xz"), "unsupported", time);
    for log in &logs {
        tracker.advance_horizon(log, &listed(&start, log));
    }
    assert_eq!(read(&mut tracker), line(1));
    assert!(matches!(&warnings.lock()[..], [warning] if warning.contains("b.jsonl.1.xz")), "{warnings:?}");
}

#[test]
fn new_file_that_equals_a_compressed_one_is_read() {
    let scratch = Scratch::new("equal");
    let [log, copy, archive] = ["a.jsonl", "a.jsonl.1", "a.jsonl.2.gz"].map(|name| scratch.join(name));
    write(&log, line(0), ago(10));
    let time = ago(50);
    write(&copy, line(1), time);
    let (start, warnings) = follow(&log);
    let mut tracker = FileTracker::open(&start).unwrap();
    tracker.scan(vec![log.clone()]).unwrap();
    assert!(read(&mut tracker).contains(&line(1)));

    write(&archive, gzip(&line(1)), time);
    // The tracker holds the old file open, so the new one has another inode.
    fs::remove_file(&copy).unwrap();
    for _ in 0..2 {
        tracker.scan(vec![log.clone()]).unwrap();
        assert_eq!(read(&mut tracker), "");
    }
    tracker.merge.files.retain(|file| file.source.path == log);
    write(&copy, line(1), ago(40));
    tracker.advance_horizon(&log, &listed(&start, &log));
    assert_eq!(read(&mut tracker), line(1));
    assert_eq!(*warnings.lock(), [""; 0]);
}

#[test]
fn deletion_of_all_known_files_during_a_downtime_is_a_gap() {
    for is_kept in [true, false] {
        let scratch = Scratch::new("overrun");
        let [log, newer, older] = ["a.jsonl", "a.jsonl.1", "a.jsonl.2"].map(|name| scratch.join(name));
        write(&log, "", ago(10));
        write(&older, line(1), ago(50));
        let (mut start, warnings) = follow(&log);
        start.saved = {
            let mut tracker = FileTracker::open(&start).unwrap();
            assert_eq!(read(&mut tracker), line(1));
            tracker.merge.files.retain(|file| file.source.path == log);
            tracker.positions()
        };
        write(&newer, line(3), ago(30));
        if !is_kept {
            write(&older, line(2), ago(40));
        }
        let expected = if is_kept { line(3) } else { line(2) + &line(3) };
        assert_eq!(read(&mut FileTracker::open(&start).unwrap()), expected);
        let warnings = warnings.lock().join("\n");
        assert!(if is_kept { warnings.is_empty() } else { warnings.contains("a.jsonl.2 were deleted") }, "{warnings}");
    }
}

#[test]
fn sorted_files_resume_while_they_grow() {
    for seed in 0..40 {
        let random = &mut rarog_testkit::Random::scrambled(seed);
        let scratch = Scratch::new("sorted");
        let (mut start, warnings) = follow(&scratch.join("*.jsonl"));
        start.set.follows = false;
        let mut unread = Vec::new();
        for run in 0..8 {
            for number in 0..if run == 0 { 30 } else { random.pick(&[0, 0, 9]) } {
                let record = format!("{{\"ts\":{},\"n\":\"{run}-{number}\"}}", 1_700_000_000 + random.below(20));
                let path = scratch.join(format!("{}.jsonl", random.below(run + 1)));
                writeln!(File::options().create(true).append(true).open(path).unwrap(), "{record}").unwrap();
                unread.push(record);
            }
            let tracker = FileTracker::open(&start).unwrap().by_time();
            let (mut files, mut positions) = SortedFiles::read(tracker, || false).unwrap();
            let time = |record: &str| record[..16].to_owned();
            for _ in 0..if run == 7 { 200 } else { random.below(4) } {
                let records = files.next_records(4).unwrap();
                for record in records.iter().map(|record| str::from_utf8(records.bytes(record)).unwrap()) {
                    assert_eq!(Some(time(record)), unread.iter().map(|of| time(of)).min(), "seed {seed}");
                    unread.remove(unread.iter().position(|of| of == record).expect("it is read once"));
                }
                start.saved = positions.pass(&records);
            }
        }
        assert!(unread.is_empty() && start.saved.iter().all(|saved| saved.sorted.is_empty()), "seed {seed}");
        assert_eq!(*warnings.lock(), [""; 0]);
    }
}
