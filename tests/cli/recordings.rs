//! Replays of a recording that is resumed, edited or damaged.

use crate::cli::process::Finished;
use crate::cli::scratch::Scratch;
use crate::cli::{checkout, rarog, rarog_with};

const PROGRAM: &str = "tests/stored/0.4.0/recording/program.vpl";

fn stored(name: &str) -> String {
    std::fs::read_to_string(checkout().join(PROGRAM).with_file_name(name)).unwrap()
}

fn replay(scratch: &Scratch, input: &str, options: &[&str]) -> Finished {
    rarog(&[&["run", PROGRAM, "--input", &scratch.file("input.evt", input)], options].concat())
}

#[test]
fn recording_resumes_after_every_chunk() {
    let scratch = Scratch::new("recording-resumed");
    let input = stored("input.evt");
    let options = ["--checkpoint-dir", &scratch.path("state"), "--checkpoint-cut"];
    let mut results: Vec<String> = Vec::new();
    for _ in input.matches("#chunk") {
        // A pipe cannot be truncated to the checkpoint, so remove duplicates.
        for line in replay(&scratch, &input, &options).stdout.lines() {
            if !results.iter().any(|known| known == line) {
                results.push(line.into());
            }
        }
    }
    assert_eq!(results, stored("expected.jsonl").lines().collect::<Vec<_>>());
    assert_eq!(replay(&scratch, &input, &options[..2]).exits(0).stderr_has(&["resuming"]).stdout, "");
}

#[test]
fn recording_tolerates_bom_comments_and_crlf() {
    let scratch = Scratch::new("recording-edited");
    let input = format!("\u{feff}// a note\n\n{}", stored("input.evt")).replace('\n', " \r\n");
    assert_eq!(replay(&scratch, &input, &[]).exits(0).stdout, stored("expected.jsonl"));
}

#[test]
fn replay_names_operators_without_recorded_state() {
    let scratch = Scratch::new("recording-against");
    let edited = scratch.file("edited.vpl", stored("program.vpl").replace("10s", "5s"));
    let case = PROGRAM.trim_end_matches("program.vpl");
    rarog(&["replay", case, "--against", &edited]).exits(1).stderr_has(&["starts without state: stream Sums"]);
}

#[test]
fn damaged_recording_names_the_line() {
    let scratch = Scratch::new("recording-damaged");
    let input = stored("input.evt");
    for (from, to, message) in [
        ("\"version\":1", "\"version\":9", "line 2: invalid recording: it has version 9"),
        ("\"sources\":", "\"sources\":99999", "does not fit the subscriptions"),
        ("#state cm", "#state xx", "delete the #state lines"),
        ("#chunk {\"source\":", "#chunk {\"source\":7", "has no source 7"),
        ("\"now\"", "\"then\"", "unknown field `then`"),
        ("\n", "\r", "its lines end with CR"),
        ("", "{}\n", "move it below a #chunk line"),
        ("", &input, "a second recording"),
    ] {
        replay(&scratch, &input.replacen(from, to, 1), &[]).exits(2).stderr_has(&[message]);
    }
}

#[test]
fn recording_read_as_plain_events_warns() {
    let warning = ["is a recording, but is read as plain events"];
    let input = stored("input.evt");
    replay(&Scratch::new("recording-sorted"), &input, &["--sort"]).exits(0).stderr_has(&warning);
    rarog_with(&["run", PROGRAM, "--input", "-", "--input-format", "evt"], &input).exits(0).stderr_has(&warning);
}

#[test]
fn table_file_does_not_start_timers() {
    let scratch = Scratch::new("timer-table");
    let program = scratch.file("p.vpl", "table T = R.key(k)\nstream S = timer(1000d).emit(tick)\nstream U = E.emit(k)");
    let table = format!("T={}", scratch.file("rows.csv", "k,v\n1,2\n"));
    let run = ["run", &program, "--input", &scratch.file("input.evt", "@5s E { k: 1 }\n"), "--table", &table];
    assert_eq!(rarog(&run).exits(0).stdout, rarog(&run[..4]).exits(0).stdout);
}

#[test]
fn recorded_message_reaches_only_the_sources_of_its_topic() {
    let scratch = Scratch::new("recorded-topic");
    let program = "connector plant = mqtt(host: \"127.0.0.1\")
connector door = tcp(port: 21010)
stream Limits = Limit .from(door) .emit(limit)
stream Readings = Reading .from(plant, topic: \"zigbee2mqtt/{device}\") .emit(device)
stream States = State .from(plant, topic: \"state/{device}\", format: \"text\") .emit(value)
";
    let input = r#"{"@topic":"zigbee2mqtt/cr1","temperature":12}
{"@topic":"state/cr1","@payload":"on"}
{"@topic":"127.0.0.1:21010","limit":8}
"#;
    let run = rarog(&["run", &scratch.file("p.vpl", program), "--input", &scratch.file("input.evt", input)]).exits(0);
    assert_eq!(run.stdout.lines().count(), 3, "{}", run.stdout);
    assert!(!run.stderr.contains("no_type") && !run.stderr.contains("bad_json"), "{}", run.stderr);
}

#[test]
fn replay_counts_lost_state_and_changed_deadlines_as_differences() {
    let scratch = Scratch::new("replay-state");
    let program = "stream Unpaid = Order as o -> not Payment where id == o.id .within(2h) .emit(id: o.id)\n\
                   stream Orders = Order .window(100) .aggregate(n: count()) .emit(n)";
    scratch.file("program.vpl", program);
    scratch.file("input.evt", "@1s Order { id: 1 }\n@2s Payment { id: 1 }\n");
    scratch.file("options.txt", "--end keep");
    for (from, to, difference) in
        [("2h", "1h", "changed: stream Unpaid: .within"), ("100", "200", "lost: stream Orders")]
    {
        let edited = scratch.file("edited.vpl", program.replace(from, to));
        let stdout = rarog(&["replay", &scratch.path(""), "--against", &edited]).exits(1).stdout;
        assert!(stdout.starts_with(&format!("the same 0 outputs\n{difference}")), "{stdout}");
    }
}
