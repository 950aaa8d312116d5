//! `rarog run --steps` and `rarog why` on files.

use crate::cli::scratch::Scratch;
use crate::cli::{Finished, rarog, shown};

const PROGRAM: &str = r#"event Login:
    user: str
    status: str
event Transfer:
    user: str
    eur: float

stream Failed = Login
    .where(status == "failed")
stream Takeover = Failed as f -> Transfer where eur > 1000.0 as t
    .partition_by(user)
    .within(5m)
    .emit(user: f.user, eur: t.eur)
"#;

const EVENTS: &str = r#"@0s Login { user: "ada", status: "failed" }
@10s Login { user: "bob", status: "failed" }
@20s Login { user: "bob", status: "ok" }
@60s Transfer { user: "ada", eur: 2500.0 }
@70s Transfer { user: "bob", eur: 900.0 }
@80s Transfer { user: "bob", eur: "much" }
@352s Transfer { user: "bob", eur: 4000.0 }
"#;

fn on(events: &str, command: &str, options: &[&str]) -> Finished {
    let scratch =
        Scratch::new(&format!("why-{command}-{}", crc32fast::hash([events, &options.concat()].concat().as_bytes())));
    rarog(&[&[command, &scratch.file("p.vpl", PROGRAM), "--input", &scratch.file("e.evt", events)], options].concat())
}

fn table(run: &Finished) -> &str {
    &run.stderr[run.stderr.find("         in ").unwrap_or_else(|| panic!("{}", run.stderr))..]
}

#[test]
fn step_counts_are_independent_of_threads() {
    let run = on(EVENTS, "run", &["--steps"]).exits(0);
    shown::check("why/steps.txt", table(&run));
    assert_eq!(table(&on(EVENTS, "run", &["--steps", "--threads", "3", "--batch-rows", "2"]).exits(0)), table(&run));
    assert!(!on(EVENTS, "run", &[]).exits(0).stderr.contains("line 9"));
}

#[test]
fn empty_run_reports_blocking_filter_and_seen_values() {
    let run = on(&EVENTS.replace("failed", "FAILED"), "run", &[]).exits(0);
    run.stderr_has(&[
        "no output",
        "Failed, line 9: .where(status == \"failed\")",
        "status was \"FAILED\" (2), \"ok\" (1)",
    ]);
}

#[test]
fn empty_run_watches_few_comparisons_by_default() {
    let scratch = Scratch::new("why-comparisons");
    let rules = "for i in 0..20:\n    stream S{i} = Login .where(status == \"s{i}\") .emit(user)\n";
    let program = scratch.file("p.vpl", rules);
    let events = scratch.file("e.evt", EVENTS);
    let watched = |options: &[&str]| {
        let run = rarog(&[&["run", &program, "--input", &events], options].concat()).exits(0);
        run.stderr.matches("was never true").count()
    };
    assert_eq!(watched(&[]), 8);
    assert_eq!(watched(&["--steps"]), 20);
}

#[test]
fn keys_and_results_are_explained() {
    shown::check("why/key.txt", &on(EVENTS, "why", &["--key", "user=bob"]).exits(0).stdout);
    shown::check("why/result.txt", &on(EVENTS, "why", &["--result", "1", "--stream", "Takeover"]).exits(0).stdout);
    let part =
        ["--key", "user=bob", "--stream", "Failed", "--from", "1970-01-01T00:00:15Z", "--to", "1970-01-01T00:01:00Z"];
    let story = on(EVENTS, "why", &part).exits(0).stdout;
    assert!(story.starts_with("#3 ") && !story.contains("#2") && !story.contains("Takeover"), "{story}");
}

#[test]
fn invalid_queries_suggest_alternatives() {
    on(EVENTS, "why", &["--key", "bob"]).exits(2).stderr_has(&["FIELD=VALUE"]);
    on(EVENTS, "why", &["--result", "2"]).exits(1).stderr_has(&["the last one is 1"]);
    on(EVENTS, "why", &["--result", "1", "--stream", "Takover"]).exits(2).stderr_has(&["did you mean Takeover?"]);
    for (key, hint) in [("user=Bob", "other events have user \"bob\""), ("usr=bob", "did you mean user?")] {
        assert!(on(EVENTS, "why", &["--key", key]).exits(0).stdout.contains(hint), "{key}");
    }
    on(EVENTS, "run", &["--ui", "--threads", "2"]).exits(2).stderr_has(&["--threads has no effect in the editor"]);
}

#[test]
fn forecasts_and_trends_are_explained_by_their_fields() {
    let scratch = Scratch::new("why-summaries");
    let program = "stream F = A -> B .within(1m) .forecast(warmup: 0) .where(forecast_probability > 0.9 or v > 1) .emit(v)\n\
                   stream T = A+ where v > 0 as a .within(1m) .trend_aggregate(n: count_trends()) .where(n > 1) .emit(n)";
    let input = scratch.file("e.evt", "A { k: 1, v: 0 }\nA { k: 1, v: 1 }\n");
    let story = rarog(&["why", &scratch.file("p.vpl", program), "--input", &input, "--key", "k=1"]).exits(0).stdout;
    for part in ["forecast_probability is 0.5", ", v is 1", "v > 0 is false", "n > 1 is false: n is 1"] {
        assert!(story.contains(part), "{part}: {story}");
    }
}

fn why(program: &str, events: &str, options: &[&str]) -> String {
    let scratch = Scratch::new(&format!("why-{}", crc32fast::hash([program, &options.concat()].concat().as_bytes())));
    let args = ["why", &scratch.file("p.vpl", program), "--input", &scratch.file("e.evt", events)];
    rarog(&[&args, options].concat()).exits(0).stdout
}

#[track_caller]
fn assert_names(story: String, named: &[u32]) {
    let found: Vec<u32> = (1..=5).filter(|number| story.contains(&format!("#{number} "))).collect();
    assert_eq!(found, named, "{story}");
}

#[test]
fn results_name_their_own_events() {
    let pairs = "stream S = E .window(2) .aggregate(n: count()) .emit(n)";
    assert_names(why(pairs, "@1s E { }\n@2s E { }\nE { ts: 4000 }\nE { ts: 3000 }\n", &["--result", "2"]), &[3, 4]);
    let of_results = "stream W = E .partition_by(k) .window(1m) .aggregate(n: count())\n\
                      stream S = W .window(2) .aggregate(n: count()) .emit(n)";
    let keys = "E { k: 1 }\nE { k: 2 }\nE { k: 3 }\nE { k: 4 }\n";
    assert_names(why(of_results, keys, &["--result", "1", "--stream", "S"]), &[1, 2]);
    let held = "stream S = E .window(10s) .aggregate(x: time_avg(v)) .emit(x)";
    assert_names(why(held, "@1s E { v: 100 }\n@5s E { }\n@15s E { v: 0 }\n", &["--result", "2"]), &[1, 3]);
}

#[test]
fn thousands_of_deadlines_that_fire_at_once_are_explained() {
    let orders: String = (0..5000).map(|id| format!("@1s Order {{ id: {id} }}\n")).collect();
    let events = orders + "@7200s Order { id: -1 }\n";
    for steps in [
        "-> not Paid .within(1h) .partition_by(id)",
        ".partition_by(id) .alarm(silent: 1h)",
        ".partition_by(id) .window(session: 1h) .aggregate(n: count())",
    ] {
        let story = why(&format!("stream S = Order {steps} .emit(id)"), &events, &["--key", "id=4500"]);
        assert!(story.contains("#4501 "), "{story}");
    }
}

#[test]
fn runs_name_the_absence_and_the_step_that_stop_them() {
    let absent = "stream S = not B -> D .partition_by(k) .within(1m) .emit(k)";
    let story = why(absent, "@1s B { k: 1 }\n@2s D { k: 1 }\n", &["--key", "k=1"]);
    assert!(story.contains("prevents matches until") && story.contains("but #1 "), "{story}");
    let greedy = "stream M = S -> B*.greedy() -> B where v > 1 .partition_by(k) .within(1m) .emit(k)";
    let story = why(greedy, "@1s S { k: 1 }\n@2s B { k: 1, v: 2 }\n", &["--key", "k=1"]);
    assert!(story.contains("waiting for step 3"), "{story}");
}

#[test]
fn timed_absences_name_their_end() {
    let program = "stream S = P -> not R.during(25s) -> Q .partition_by(k) .within(1m) .emit(k)";
    let events = "@0s P { k: 1 }\n@10s Q { k: 1 }\n@20s P { k: 2 }\n@30s R { k: 2 }\n@40s Q { k: 1 }\n";
    let story = why(program, events, &["--key", "k=1"]);
    assert!(
        story.contains("does not come after the end of step 2 (not R .during(25s)) at 1970-01-01T00:00:25Z"),
        "{story}"
    );
    let story = why(program, events, &["--key", "k=2"]);
    assert!(story.contains("cancelled by #4"), "{story}");
    assert_names(why(program, events, &["--result", "1"]), &[1, 5]);
}

const ALARM: &str = "stream Warm = Reading .partition_by(device)
    .alarm(when: celsius > 8.0, clear: celsius < 7.0, delay: 5m, repeat: 30m, commands: Button)
    .emit(device, celsius, alarm)
";

const READINGS: &str = r#"@0m Reading { device: "a", celsius: 9.0 }
@1m Reading { device: "a", celsius: 6.0 }
@2m Reading { device: "a", celsius: 8.5 }
@2m Reading { device: "b", celsius: 9.5 }
@4m Reading { device: "a", celsius: 9.1 }
@10m Reading { device: "a", celsius: 7.5 }
@40m Button { device: "a", command: "acknowledge", by: "ada" }
@41m Button { device: "a", command: "acknowledge" }
@42m Reading { device: "a", celsius: 6.5 }
@43m Button { device: "a", command: "shelve", duration: "20m" }
@44m Reading { device: "a", celsius: 9.9 }
@50m Button { device: "a", command: "unshelve" }
@51m Reading { device: "a", celsius: 5.0 }
@52m Button { device: "a", command: "shelve", duration: "5m" }
@53m Reading { device: "a", celsius: 9.0 }
@54m Reading { device: "a", celsius: 5.0 }
@55m Button { device: "a", command: "snooze" }
"#;

#[test]
fn alarm_changes_name_their_records_and_commands() {
    let results = (1..=10).map(|number| why(ALARM, READINGS, &["--result", &number.to_string()]));
    shown::check("why/alarm-results.txt", &results.collect::<String>());
    shown::check("why/alarm-key.txt", &why(ALARM, READINGS, &["--key", "device=a"]));
}

#[test]
fn alarms_are_explained_with_any_watermark() {
    let events = r#"@0m E { k: "b", v: 1 }
@0m E { k: "a", v: 2 }
@1m E { k: "a", v: 3 }
@1m E { k: "b", v: 4 }
@1m E { k: "c", v: 0 }
@8m E { k: "c", v: 0 }
"#;
    for watermark in ["", ".watermark(out_of_order: 90s)", ".watermark(out_of_order: 0s, per: k, idle: 1m)"] {
        let program = format!("stream S = E {watermark} .partition_by(k) .alarm(when: v > 0, delay: 5m) .emit(k)");
        for number in ["1", "2"] {
            let story = why(&program, events, &["--result", number]);
            let is_a = story.lines().next().is_some_and(|result| result.contains("k: \"a\""));
            let parts =
                if is_a { ["since: #2 ", "latest: #3 ", "v is 3"] } else { ["since: #1 ", "latest: #4 ", "v is 4"] };
            assert!(parts.iter().all(|part| story.contains(part)), "{watermark}: {story}");
        }
    }
}

#[test]
fn alarms_name_their_decisive_record() {
    let events = "@0m E { k: 1, v: 2 }\n@1m E { k: 1, v: 3 }\n@2m E { k: 1 }\n@8m E { k: 1, v: 0 }\n";
    for watermark in ["", ".watermark(out_of_order: 90s)", ".watermark(per: k, idle: 1h)"] {
        let alarm = ".alarm(when: v > 0, delay: 5m, record: \"decisive\")";
        let program = format!("stream S = E {watermark} .partition_by(k) {alarm} .emit(k, v)");
        let story = why(&program, events, &["--result", "1"]);
        let parts = ["since: #1 ", "decisive: #2 ", "latest: #3 ", "v is 3"];
        assert!(parts.iter().all(|part| story.contains(part)), "{watermark}: {story}");
    }
}
