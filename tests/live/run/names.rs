//! Runs with the same name: the same program takes over, and a different one is rejected.

use crate::live::run::{TIMEOUT, stop};
use rarog_testkit::{Broker, Observer, Process, Publisher, program};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Writes a program named `hot` into `folder`.
fn hot(broker: &Broker, folder: &str) -> PathBuf {
    let folder = broker.directory().join(folder);
    fs::create_dir_all(&folder).expect("the temporary directory is writable");
    program::write(&folder, "hot", &program::seed("broker", broker.port(), "in", "out"))
}

fn start(broker: &Broker, name: &str, path: &Path, options: &[&str]) -> Process {
    let path = path.to_str().expect("temporary paths are text");
    Process::rarog(broker.directory(), name, &[&["run", path], options].concat())
}

fn running(broker: &Broker, name: &str, path: &Path, options: &[&str]) -> Process {
    let mut process = start(broker, name, path, options);
    process.wait_for_stderr("(in): connected", TIMEOUT);
    process
}

fn publish(broker: &Broker, readings: std::ops::Range<u64>) {
    let mut publisher = Publisher::connect(&broker.uri(), "load");
    for seq in readings {
        publisher.publish("in", 1, program::reading(seq));
    }
    publisher.finish();
}

#[needs(Mosquitto)]
#[test]
fn different_program_with_same_session_is_rejected() {
    let broker = Broker::start();
    let text = format!(
        "connector broker = mqtt(host: \"127.0.0.1\", port: {}, session: \"shared\")\n\
         stream S = E.from(broker, topic: \"in\").emit(n)\n",
        broker.port()
    );
    let [one, two] = ["one", "two"].map(|name| program::write(broker.directory(), name, &text));
    let first = running(&broker, "first", &one, &[]);
    let mut second = start(&broker, "second", &two, &[]);
    assert_eq!(second.wait(TIMEOUT).code(), Some(4), "{}", second.stderr());
    let stderr = second.stderr();
    assert!(stderr.contains("with the session shared") && !stderr.contains("--name"), "{stderr}");
    stop(first, 0);
}

#[needs(Mosquitto)]
#[test]
fn different_program_with_same_name_is_rejected() {
    let broker = Broker::start();
    let observer = Observer::subscribe(&broker.uri(), "judge", "out", 1);
    let first = running(&broker, "first", &hot(&broker, "a"), &[]);
    let other = hot(&broker, "b");
    let text = fs::read_to_string(&other).expect("it was written");
    fs::write(&other, text.replace("127.0.0.1", "localhost")).expect("it can be written");
    let mut second = start(&broker, "second", &other, &[]);
    assert_eq!(second.wait(TIMEOUT).code(), Some(4), "{}", second.stderr());
    let stderr = second.stderr();
    let names = [&format!("process {} ", first.pid()), "named hot", "--name"];
    assert!(names.iter().all(|name| stderr.contains(*name)) && !stderr.contains("connected"), "{stderr}");
    publish(&broker, 0..100);
    observer.wait_for(program::hot(100), TIMEOUT);
    // The program can run under another name, or under the same one once it is free.
    stop(running(&broker, "named", &other, &["--name", "mine"]), 0);
    let stderr = stop(first, 0);
    assert!(stderr.contains("in 100, "), "{stderr}");
    stop(running(&broker, "third", &other, &[]), 0);
}

#[needs(Mosquitto)]
#[test]
fn same_program_takes_over_via_symlink() {
    let broker = Broker::start();
    let path = hot(&broker, "a");
    symlink(broker.directory().join("a"), broker.directory().join("link")).expect("a link can be made");
    let mut first = running(&broker, "first", &path, &[]);
    // Replace the file, as an editor does when saving.
    fs::rename(hot(&broker, "new"), &path).expect("it can be renamed");
    let second = running(&broker, "second", &broker.directory().join("link/hot.vpl"), &[]);
    assert_eq!(first.wait(TIMEOUT).code(), Some(4), "{}", first.stderr());
    stop(second, 0);
}

#[needs(Mosquitto)]
#[test]
fn names_are_scoped_per_broker() {
    let here = Broker::start();
    let there = Broker::start();
    let both = [&here, &there].map(|broker| running(broker, "run", &hot(broker, "a"), &[]));
    for process in both {
        stop(process, 0);
    }
}
