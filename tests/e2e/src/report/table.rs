//! The text report: the suite's customary table, plus the exact accounting.

use super::{PhaseResult, Report};
use crate::ledger::Row;

const WIDTH: usize = 40;

/// Prints the result of a finished phase.
pub fn print_phase(ended: &PhaseResult, row: &Row) {
    let passed = ended.failure.is_none() && row.is_exact();
    let name = format!("Phase {}: {} ", ended.phase, ended.name);
    println!("  {name:.<WIDTH$} {} ({:.1}s)", if passed { "PASS" } else { "FAIL" }, ended.took_s);
    let events = if row.expected > 0 { format!("{}/{} events", row.received, row.expected) } else { String::new() };
    let summary = [&*events, &ended.note].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ");
    for line in [&*summary, ended.failure.as_deref().unwrap_or_default()].into_iter().flat_map(str::lines) {
        println!("           {line}");
    }
}

/// Prints the totals of each phase, and the rows of pipelines with errors.
pub fn print_table(report: &Report) {
    let rows = report.ledger.rows();
    println!("\n  Outputs     expected  received  lost  late  repeated  known id  disordered  broker  longest gap");
    for ended in report.phases {
        line(&format!("phase {}", ended.phase), &report.row(ended.phase, &rows));
    }
    for ((phase, input), row) in rows.iter().filter(|(_, row)| !row.is_exact()) {
        line(&format!("  {phase}, no. {input}"), row);
    }
    println!("\n  Faults, ms since the victim's last response        detected       recovered");
    let ms = |of: Option<u64>| of.map_or("-".into(), |ms| ms.to_string());
    for fault in report.faults {
        let what = format!("phase {}: {}", fault.phase, fault.what);
        println!("  {what:<50} {:>8}  {:>14}", ms(fault.detected_ms), ms(fault.recovered_ms));
    }
}

fn line(name: &str, row: &Row) {
    let Row { expected, received, lost, late, repeated, known, disordered, broker, gap_ms, .. } = row;
    println!(
        "  {name:<11} {expected:>8}  {received:>8}  {lost:>4}  {late:>4}  {repeated:>8}  {known:>8}  {disordered:>10}  \
         {broker:>6}  {gap_ms:>8} ms"
    );
}
