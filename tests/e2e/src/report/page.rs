//! A self-contained HTML page that charts each pipeline's events per second, with phases and faults marked.

use super::Report;
use crate::ledger::Ledger;
use std::fmt::Write;
use std::time::Instant;

/// Chart dimensions, in SVG units.
const WIDTH: f64 = 1200.0;
const LANE: f64 = 90.0;
/// Left margin for the labels.
const LEFT: f64 = 130.0;
/// Bucket width for output counts, in seconds.
const SPAN: f64 = 0.25;
const COLOURS: [&str; 4] = ["#2a78d6", "#1a9a6c", "#b8641a", "#8a56c2"];

const HEAD: &str = "<!doctype html><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
<style>:root{color-scheme:light dark}body{font:15px system-ui,sans-serif;margin:2rem auto;max-width:1240px;padding:0 1rem}\
svg{width:100%;height:auto;font-size:12px}svg text{fill:currentColor}table{border-collapse:collapse;margin:1rem 0}\
td,th{padding:.25rem .7rem;text-align:right;border-bottom:1px solid #8884}td:nth-child(2),th:nth-child(2){text-align:left}\
.bad{color:#c62828;font-weight:600}</style>";

/// The page of a run that began at `began`.
pub fn page(report: &Report, began: Instant, title: &str) -> String {
    let passed = report.passed();
    let mut page =
        format!("{HEAD}<title>{title}</title><h1>{title}</h1><p>{passed}/{} phases passed.</p>", report.phases.len());
    chart(&mut page, report, began);
    table(&mut page, report);
    page
}

/// Counts a pipeline's outputs per time bucket.
fn counts(ledger: &Ledger, input: usize, began: Instant, spans: usize) -> Vec<usize> {
    let mut counts = vec![0; spans];
    for output in &ledger.outputs {
        let of_it = ledger.readings.get(output.number as usize).is_some_and(|reading| reading.input == input);
        let span = (output.at.saturating_duration_since(began).as_secs_f64() / SPAN) as usize;
        if let Some(count) = counts.get_mut(span).filter(|_| of_it) {
            *count += 1;
        }
    }
    counts
}

fn chart(page: &mut String, report: &Report, began: Instant) {
    let end = report.phases.iter().map(|ended| ended.began_s + ended.took_s).fold(1.0, f64::max);
    let inputs = report.ledger.readings.iter().map(|reading| reading.input).max().unwrap_or(1);
    let x = |s: f64| LEFT + s / end * (WIDTH - LEFT);
    let top = 52.0;
    let height = inputs as f64 * LANE + 78.0;
    let mut put = |text: String| page.push_str(&text);
    put(format!("<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"Outputs per second over time\">"));
    for ended in report.phases {
        let from = x(ended.began_s);
        let width = ended.took_s / end * (WIDTH - LEFT);
        let shade = if ended.phase % 2 == 0 { 0.10 } else { 0.03 };
        put(format!(
            "<rect x=\"{from:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{:.1}\" fill=\"#888\" fill-opacity=\"{shade}\"><title>{}</title></rect>",
            height - top - 24.0,
            ended.name
        ));
        put(format!(
            "<text x=\"{:.1}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
            from + width / 2.0,
            height - 8.0,
            ended.phase
        ));
    }
    let spans = (end / SPAN) as usize + 1;
    for input in 1..=inputs {
        let counts = counts(report.ledger, input, began, spans);
        // A square root scale keeps the normal rate visible next to bursts, which fill the lane.
        let scale = |count: usize| (count as f64 / SPAN).sqrt() / 16.0;
        let foot = top + input as f64 * LANE;
        let colour = COLOURS[(input - 1) % COLOURS.len()];
        let mut path = format!("M{LEFT:.1} {foot:.1}");
        for (span, count) in counts.iter().enumerate() {
            let at = x(span as f64 * SPAN);
            let up = foot - scale(*count).min(1.0) * (LANE - 12.0);
            write!(path, "L{at:.1} {up:.1}H{:.1}", x((span + 1) as f64 * SPAN).min(WIDTH))
                .expect("writing to a String cannot fail");
        }
        put(format!("<path d=\"{path}V{foot:.1}Z\" fill=\"{colour}\" fill-opacity=\".75\"/>"));
        put(format!("<text x=\"4\" y=\"{:.1}\">sensor_filter_{input}</text>", foot - 8.0));
    }
    for fault in report.faults {
        let at = x(fault.at_s);
        put(format!(
            "<line x1=\"{at:.1}\" x2=\"{at:.1}\" y1=\"{}\" y2=\"{:.1}\" stroke=\"#c62828\" stroke-dasharray=\"3 3\"><title>{}</title></line>",
            top - 12.0,
            height - 24.0,
            fault.what
        ));
        put(format!("<text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\" style=\"fill:#c62828\">▼</text>", top - 14.0));
    }
    put(format!(
        "<text x=\"{LEFT}\" y=\"12\">outputs per second (root scale); ▼ faults; phases below; {end:.0} s in all</text></svg>"
    ));
}

fn table(page: &mut String, report: &Report) {
    let rows = report.ledger.rows();
    page.push_str("<table><tr><th>phase<th>name<th>s<th>expected<th>received<th>lost<th>late<th>repeated<th>known id<th>disordered<th>broker<th>longest gap, ms</tr>");
    for ended in report.phases {
        let row = report.row(ended.phase, &rows);
        let class = if ended.failure.is_none() && row.is_exact() { "" } else { " class=bad" };
        let note = ended.failure.as_deref().unwrap_or(&ended.note).replace('&', "&amp;").replace('<', "&lt;");
        write!(
            page,
            "<tr{class}><td>{}<td>{}<br><small>{note}</small><td>{:.1}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}</tr>",
            ended.phase, ended.name, ended.took_s, row.expected, row.received, row.lost, row.late, row.repeated, row.known,
            row.disordered, row.broker, row.gap_ms
        )
        .expect("writing to a String cannot fail");
    }
    page.push_str("</table><table><tr><th>at, s<th>fault<th>detected, ms<th>recovered, ms</tr>");
    let ms = |of: Option<u64>| of.map_or("–".into(), |ms| ms.to_string());
    for fault in report.faults {
        let detected = ms(fault.detected_ms);
        let recovered = ms(fault.recovered_ms);
        write!(page, "<tr><td>{:.1}<td>{}<td>{detected}<td>{recovered}</tr>", fault.at_s, fault.what)
            .expect("writing to a String cannot fail");
    }
    page.push_str("</table>\n");
}
