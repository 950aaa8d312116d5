//! Runs `tests/long.sh` in scratch repositories, where nothing is installed or built.

use rarog_testkit::process::{Finished, drain, finish};
use rarog_testkit::{Scratch, checkout};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

const STUBS: &str = r#"
install_what_is_missing() { :; }
cargo() { echo "$*" >> calls; }
"#;

/// `dice` fails in its third round.
const PARTS: &str = r#"
part engine "the engine" engine ':!engine/notes'
part server "the server" server '*.toml'
part broken "fails before its last command" broken
part absent "needs a tool" absent
random_part dice 7 "N throws" dice
run_part() {
    case "$1" in
        build) [ ! -e uncompilable ] ;;
        broken) false; echo continued ;;
        absent) skipped absent "the tool is missing" ;;
        dice) echo "$RAROG_FIRST_SEED $2" >> throws; [ "$(wc -l < throws)" -ne 3 ] ;;
    esac
}
"#;
const STEPS: &str = "purposes[build]=builds\nstep engine\nstep absent\nstep dice 5 2\n";

fn run(folder: &Path, program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.env("RAROG_CACHE", "cache").envs(variables.iter().copied());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stdout = drain(child.stdout.take().unwrap());
    let stderr = drain(child.stderr.take().unwrap());
    finish(child, program, &stdout, &stderr).unwrap()
}

fn source(path: &str) -> String {
    fs::read_to_string(checkout().join(path)).unwrap()
}

struct Repository(Scratch);

impl Repository {
    fn new(parts: &str, steps: &str) -> Repository {
        let repository = Repository(Scratch::new("long"));
        repository.write("tests/long.sh", &source("tests/long.sh"));
        repository.write("tests/needs.sh", &(source("tests/needs.sh") + STUBS));
        repository.write("tests/long/parts.sh", parts);
        repository.write("tests/long/release.sh", steps);
        repository
    }

    fn with_history() -> Repository {
        let repository = Repository::new(PARTS, STEPS);
        repository.write("engine/window.rs", "window");
        repository.write(".gitignore", "*.log");
        repository.git(&["init"]);
        repository.commit();
        repository.git(&["tag", "start"]);
        repository
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.0.join(path).parent().unwrap()).unwrap();
        self.0.file(path, text);
    }

    fn git(&self, arguments: &[&str]) {
        run(&self.0, "git", arguments, &[]).exits(0);
    }

    fn commit(&self) {
        self.git(&["add", "."]);
        self.git(&["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=change"]);
    }

    fn long(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
        run(&self.0, "bash", &[&["tests/long.sh"], arguments].concat(), variables)
    }

    fn due(&self, revision: &str) -> String {
        self.long(&["due", revision, "--json"], &[]).exits(0).stdout.trim_end().into()
    }
}

/// Returns the lines of the summary, without their times and the total.
fn summary(finished: &Finished) -> Vec<String> {
    let (_, table) = finished.stdout.rsplit_once("\n\n").expect(&finished.stdout);
    let row = |line: &str| Some(format!("{} {}", line.split_once(' ')?.0, line.split_once(" s  ")?.1));
    table.lines().filter_map(row).collect()
}

#[test]
fn due_sees_committed_uncommitted_and_untracked_changes() {
    let repository = Repository::with_history();
    for unrelated in ["README.md", "engine/notes", "engine/ignored.log", "engineer"] {
        repository.write(unrelated, "text");
    }
    assert_eq!(repository.due("start"), "[]");
    repository.write("engine/window.rs", "changed");
    assert_eq!(repository.due("start"), r#"["engine"]"#);
    repository.commit();
    repository.write("tools/new.toml", "untracked");
    assert_eq!(repository.due("start"), r#"["engine","server"]"#);
    assert_eq!(repository.due("HEAD"), r#"["server"]"#);
    let table = repository.long(&["due", "HEAD"], &[]).exits(0).stdout;
    assert_eq!(Vec::from_iter(table.split_whitespace()), ["server", "tools/new.toml"]);
}

#[test]
fn due_sees_deletions_and_both_sides_of_a_rename() {
    let repository = Repository::with_history();
    fs::remove_file(repository.0.join("engine/window.rs")).unwrap();
    assert_eq!(repository.due("start"), r#"["engine"]"#);
    repository.write("server/window.rs", "window");
    repository.commit();
    assert_eq!(repository.due("start"), r#"["engine","server"]"#);
}

#[test]
fn wrong_arguments_are_refused() {
    let repository = Repository::with_history();
    for revision in ["nothing", "engine", "HEAD:engine", ""] {
        repository.long(&["due", revision], &[]).exits(2).stderr_has(&[&format!("'{revision}' is not a commit")]);
    }
    repository.long(&["due"], &[]).exits(2).stderr_has(&["usage: ./test --long due REVISION"]);
    repository.long(&["due", "--json"], &[]).exits(2).stderr_has(&["usage: ./test --long due REVISION"]);
    repository.long(&["engine", "nothing"], &[]).exits(2).stderr_has(&["unknown part 'nothing'"]);
    repository.long(&["--release", "server"], &[]).exits(2).stderr_has(&["unknown step 'server'"]);
    repository.long(&["dice"], &[("RAROG_FIRST_SEED", "x")]).exits(2).stderr_has(&["is not a whole number"]);
    repository.long(&["dice"], &[("RAROG_COUNT", "0")]).exits(2).stderr_has(&["would test nothing"]);
    repository.long(&["dice"], &[("RAROG_SEED", "17")]).exits(2).stderr_has(&["unset it"]);
}

#[test]
fn part_stops_at_its_first_error_and_the_others_run() {
    let finished = Repository::new(PARTS, STEPS).long(&["broken", "absent", "engine"], &[]).exits(1);
    assert_eq!(summary(&finished), ["broken FAILED", "absent SKIPPED: the tool is missing", "engine passed"]);
    assert!(!finished.stdout.contains("continued"), "{}", finished.stdout);
}

#[test]
fn skipped_step_is_not_a_pass() {
    let repository = Repository::new(PARTS, STEPS);
    let finished = repository.long(&["--release", "absent"], &[]).exits(3);
    assert_eq!(summary(&finished), ["build passed", "absent SKIPPED: the tool is missing"]);
    repository.write("uncompilable", "");
    let finished = repository.long(&["--release", "engine"], &[]).exits(1);
    assert_eq!(summary(&finished), ["build FAILED", "engine SKIPPED: the build failed"]);
}

#[test]
fn rounds_draw_fresh_seeds_and_a_failure_names_its_command() {
    let repository = Repository::new(PARTS, STEPS);
    let finished = repository.long(&["--release", "dice"], &[]).exits(1);
    let throws = repository.0.read("throws");
    let seeds: Vec<&str> = throws.lines().map(|line| line.strip_suffix(" 2").expect(line)).collect();
    assert_eq!(BTreeSet::from_iter(&seeds).len(), 3, "{throws}");
    assert!(seeds.iter().all(|seed| finished.stdout.contains(seed)), "{}", finished.stdout);
    let failure = format!("dice FAILED: RAROG_FIRST_SEED={} RAROG_COUNT=2 ./test --long dice", seeds[2]);
    assert_eq!(summary(&finished), ["build passed", failure.as_str()]);

    repository.long(&["dice"], &[("RAROG_FIRST_SEED", seeds[2]), ("RAROG_COUNT", "2")]).exits(0);
    repository.long(&["dice"], &[("RAROG_FIRST_SEED", "9"), ("RAROG_MINUTES", "5")]).exits(0);
    assert_eq!(repository.0.read("throws"), format!("{throws}{} 2\n9 7\n", seeds[2]));
}

#[test]
fn every_path_that_a_part_names_exists() {
    let table = run(checkout(), "bash", &["tests/long.sh", "paths"], &[]).exits(0).stdout;
    assert!(table.lines().count() > 1, "{table}");
    for line in table.lines() {
        let (part, paths) = line.trim_end().split_once(' ').expect("a part names paths");
        for path in paths.split_whitespace().filter(|path| !path.starts_with('*')) {
            assert!(checkout().join(path.trim_start_matches(":!")).exists(), "{part} names {path}, which is missing");
        }
    }
}

#[test]
fn release_steps_need_no_other_build_than_the_first() {
    let steps = source("tests/long/release.sh") + "build_earlier_release() { :; }\nobstacle_to() { :; }\n";
    let repository = Repository::new(&source("tests/long/parts.sh"), &steps);
    for script in [
        "benches/growth.py",
        "benches/instructions.py",
        "cache/tools/duckdb/bin/python",
        "tests/e2e-raft/run.sh",
        "tests/openapi/run.sh",
    ] {
        let path = repository.0.join(script);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(checkout().join("tests/kit/tests/fake-program"), path).unwrap();
    }
    let selections = |arguments: &[&str]| {
        repository.write("calls", "");
        repository.long(arguments, &[("RAROG_MINUTES", "0")]).exits(0);
        let mut selections = BTreeSet::new();
        for call in repository.0.read("calls").lines().filter(|call| call.contains("--locked")) {
            let has_all_features = call.contains("--workspace") || call.contains("-p rarog-features");
            assert!(call.contains("--release") && has_all_features, "{call}");
            let words: Vec<&str> = call.split(' ').collect();
            let pairs = words.windows(2).filter(|pair| ["--bin", "--example", "--test", "-p"].contains(&pair[0]));
            selections.extend(pairs.map(|pair| pair.join(" ")));
        }
        selections
    };
    let built = selections(&["--release", "build"]);
    assert!(built.contains("--bin rarog"), "{built:?}");
    assert_eq!(selections(&["--release"]), built);
}
