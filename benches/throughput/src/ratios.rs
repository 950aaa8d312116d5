//! The CPU time of one job as a ratio to that of another, for operators that have no hand-written baseline.

use crate::measure::run;
use std::path::Path;
use std::process::Command;

const REPEATS: usize = 3;

/// A program, and its input: the number of events, and the fields of the nth.
struct Job {
    name: String,
    program: String,
    events: u64,
    fields: Box<dyn Fn(u64) -> String>,
}

fn job(
    name: impl Into<String>,
    program: impl Into<String>,
    events: u64,
    fields: impl Fn(u64) -> String + 'static,
) -> Job {
    Job { name: name.into(), program: program.into(), events, fields: Box::new(fields) }
}

fn random(n: u64, end: u64) -> u64 {
    let mixed = (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) % end
}

fn reading(n: u64) -> String {
    format!(r#""type":"E","sensor":"s{}","v":{}.5,"seq":{n}"#, random(n, 1000), random(!n >> 1, 10_000))
}

fn rules(count: u64, condition: &str) -> Job {
    let program = format!("for i in 0..{count}:\n    stream R{{i}} = E .where({condition}) .emit(seq)\n");
    job(format!("{count} rules `{condition}`"), program, 2_000_000, reading)
}

fn forecast(operator: &str) -> Job {
    let program =
        format!("stream S = A -> B where v > 5000 -> C .within(1m) .partition_by(sensor) {operator} .emit(sensor)");
    let event = |n| reading(n).replacen('E', ["A", "B", "C"][random(n << 20, 3) as usize], 1);
    job(format!("a sequence of three steps {operator}"), program, 1_000_000, event)
}

/// Events are 1 ms apart.
fn trends(per_window: u64, events: u64, operator: &str) -> Job {
    let sequence = format!("stream S = E+ as e .within({}ms) .max_runs(1000000)", per_window - 1);
    let items = if operator == "trend_aggregate" {
        ".trend_aggregate(n: count_trends(), s: sum(e.v))"
    } else {
        ".skip_till_any() .select(v: sum(e.v)) .window(1s) .aggregate(n: count(), s: sum(v))"
    };
    job(
        format!("{operator}, {per_window} events per window"),
        format!("{sequence} {items} .emit(n, s)"),
        events,
        reading,
    )
}

fn long_state(events: u64) -> Job {
    let program = "stream S = E as a -> E where state != a.state as b .max_runs(10000000) .after_match(\"skip_to_last\", b) .emit(a.state)";
    job(format!("{events} events in one state"), program, events, |_| r#""type":"E","state":"on""#.into())
}

fn view_max(rows: u64) -> Job {
    let program =
        "table T = E .key(id)\nview V = T .aggregate(top: max(v))\nstream S = V .changes() .emit(top: after.top)";
    job(format!("a view's `max` over {rows} rows"), program, 2 * rows, move |n| {
        format!(r#""type":"E","id":{},"v":{}"#, n % rows, random(n, 1 << 30))
    })
}

/// Programs of the instruction counts, on data like that of `rarog generate sensors`.
macro_rules! on_sensors {
    ($($name:literal),+) => {
        vec![$(job($name, include_str!(concat!("../programs/", $name, ".vpl")), 500_000, sensor_reading)),+]
    };
}

fn sensor_reading(n: u64) -> String {
    let sensor = random(n, 1000);
    let temperature = random(!n >> 1, 10_000) as f64 / 100.0;
    format!(r#""type":"SensorReading","sensor_id":"s{sensor:04}","temperature":{temperature:.2},"seq":{n}"#)
}

/// The first job of each group is its baseline.
fn groups() -> Vec<(&'static str, Vec<Job>)> {
    let counts = |condition| [10, 1000].map(|count| rules(count, condition)).into();
    let listed = [(10, 2000), (15, 100)].map(|(size, events)| trends(size, events, "listing"));
    let counted = [(10, 200_000), (15, 200_000), (100, 50_000), (1000, 10_000), (10_000, 10_000)];
    vec![
        ("rare", counts("v > 9999.0 + 0.01 * {i}")),
        ("frequent", counts("v > 9990.0 + 0.01 * {i}")),
        ("equalities", counts("sensor == \"s{i}\" and v > 9000")),
        ("forecast", ["", ".forecast()", ".forecast(confidence: 0.0)"].map(forecast).into()),
        (
            "trends",
            listed.into_iter().chain(counted.map(|(size, events)| trends(size, events, "trend_aggregate"))).collect(),
        ),
        (
            "operators",
            on_sensors!(
                "w3",
                "velocity",
                "rise",
                "percentile",
                "per-key",
                "remember",
                "trailing",
                "alarm",
                "function",
                "texts",
                "windows"
            ),
        ),
        ("state", [144_000, 1_440_000].map(long_state).into()),
        ("view", [50_000, 500_000].map(view_max).into()),
    ]
}

/// Returns the CPU time per event of the fastest run, in ns.
fn cost(rarog: &Path, job: &Job, folder: &Path) -> Result<f64, String> {
    let program = folder.join("job.vpl");
    let input = folder.join("job.jsonl");
    let lines: String =
        (0..job.events).map(|n| format!("{{\"ts\":{},{}}}\n", 1_767_225_600_000 + n, (job.fields)(n))).collect();
    std::fs::write(&program, &job.program)
        .and_then(|()| std::fs::write(&input, lines))
        .map_err(|error| error.to_string())?;
    let mut command = Command::new(rarog);
    command.arg("run").arg(program).arg("--input").arg(input).args(["--output", "none", "--threads", "1"]);
    let times = (0..REPEATS).map(|_| Ok(run(&mut command)?.cpu)).collect::<Result<Vec<f64>, String>>()?;
    Ok(times.into_iter().fold(f64::MAX, f64::min) * 1e9 / job.events as f64)
}

pub fn compare(rarog: &Path, wanted: &[String]) -> Result<(), String> {
    let inputs = crate::inputs::Inputs::new();
    let mut groups = groups();
    if let Some(unknown) = wanted.iter().find(|wanted| !groups.iter().any(|(name, _)| name == wanted)) {
        return Err(format!(
            "there is no group {unknown}; there are {:?}",
            groups.iter().map(|(name, _)| name).collect::<Vec<_>>()
        ));
    }
    groups.retain(|(name, _)| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name));
    println!("| job | ns of CPU per event | ratio |\n|---|---|---|");
    for (_, jobs) in groups {
        let mut baseline = None;
        for job in jobs {
            let cost = cost(rarog, &job, &inputs.folder)?;
            println!("| {} | {cost:.0} | {:.3} |", job.name, cost / *baseline.get_or_insert(cost));
        }
    }
    Ok(())
}
