//! Differential tests of the engine. Random programs and inputs run on a slow reference model, written from the
//! language reference alone, and on the engine with varying chunking and parallelism.
//!
//! ```text
//! seed ─► generate ─► program ─► define ──────────► outputs ─┐
//!                        └─► text ─► compile, run ─► outputs ─┴─► compare ─► shrink what differs
//! ```
//! `RAROG_SEED=n` runs one seed; `RAROG_PROGRAMS=n` runs n programs per area.

mod alarms;
mod case;
mod combined;
mod continuous;
mod decided;
mod define;
mod disorder;
mod engine;
mod events;
mod expr;
mod forecasts;
mod generate;
mod golden;
mod held_fields;
mod messages;
mod per_key;
mod program;
mod record;
mod refused;
mod rules;
mod run;
mod shrink;
mod shuffled;
mod sums;
mod text;
mod time_checks;
mod trends;
mod value;
mod zones;

use generate::Area;
use rarog_engine::cases::{compare, json};

#[test]
fn windows() {
    run::area(Area::Windows, 550);
}

#[test]
fn alarms() {
    alarms::check(300);
}

#[test]
fn lateness() {
    run::area(Area::Lateness, 400);
}

#[test]
fn joins() {
    run::area(Area::Joins, 300);
}

#[test]
fn sequences() {
    run::area(Area::Sequences, 550);
}

#[test]
fn steps() {
    run::area(Area::Steps, 400);
}

#[test]
fn trend_aggregates() {
    trends::all(300);
}

#[test]
fn many_rules() {
    rules::all(100);
}

#[test]
fn remember() {
    run::area(Area::Remember, 300);
}

#[test]
fn continuous_windows() {
    continuous::all(200);
}

#[test]
fn fields_hold_separately() {
    held_fields::check(200);
}

#[test]
fn alarms_follow_their_ranges() {
    time_checks::check(150);
}

#[test]
fn pre_aggregation_before_exchange() {
    combined::all(40);
}

#[test]
fn merges() {
    run::area(Area::Merges, 300);
}

#[test]
fn rollups() {
    run::area(Area::Rollups, 300);
}

/// Two count windows with the same end and rank are released in different slices.
#[test]
fn tied_windows_in_different_slices() {
    let program = "stream Counted = merge(A, B) .partition_by(k) .window(2, sliding: 1) .select(k, v)
        stream S = merge(Counted, A) .window(4, sliding: 2) .distinct(v) .emit(k, v)";
    let lines = String::from_iter(
        (0..12).map(|n| format!("@{}s {} {{ k: {}, v: {} }}\n", n / 6, ["A", "B"][n % 2], n % 3, n % 4)),
    );
    let Ok(compiled) = engine::prepare(program) else { panic!("the program is valid") };
    let run = |slice_rows| {
        compiled
            .run(events::Format::Evt, &lines, engine::Setting { slice_rows, ..engine::Setting::PLAIN })
            .unwrap()
            .outputs
    };
    assert!(run(None).lines().count() > 12);
    assert_eq!(run(Some(1)), run(None));
}

#[test]
fn keys_in_order() {
    run::area(Area::Keys, 100);
}

#[test]
fn late_order() {
    run::area(Area::Late, 150);
}

#[test]
fn rejected_operator_causes_no_cascading_errors() {
    refused::all(300);
}

#[test]
fn shuffled() {
    shuffled::all(600);
}

#[test]
fn keys_that_are_in_order_give_sorted_results() {
    disorder::check_sorted_results(300);
}

#[test]
fn disorder_is_independent_of_chunks_and_restarts() {
    disorder::check_settings(400);
}

#[test]
fn packed_messages() {
    messages::all(200);
}

#[test]
fn per_key_watermarks_isolate_keys() {
    per_key::check_isolation(120);
}

#[test]
fn idle_keys() {
    per_key::check_idle_keys(300);
}

#[test]
fn model_matches_golden_cases() {
    golden::all();
}

#[test]
fn model_matches_documented_tables() {
    golden::tables::all();
}
