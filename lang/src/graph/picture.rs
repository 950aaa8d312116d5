//! Boxes and arrows as SVG, legible on light and dark pages.

use super::Drawing;
use super::layout::{self, EDGE, Rectangle, wrap};
use std::fmt::Write;

/// The font's character width and line height.
const CHAR_WIDTH: f64 = 8.4;
const LINE_HEIGHT: f64 = 18.0;
/// The distance from the top of a line to its baseline.
const BASELINE: f64 = 13.5;
/// The gap between columns, excluding arrow labels.
const COLUMN_GAP: f64 = 48.0;
/// The maximum number of characters per line in a box.
const WIDTH: usize = 44;

const STYLE: &str = "\
text{font:14px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;white-space:pre;fill:#1f2328}\
rect{fill:#f6f8fa;stroke:#59636e}path{fill:none;stroke:#59636e}marker path{fill:#59636e}.n{fill:#59636e}\
@media(prefers-color-scheme:dark){text{fill:#f0f6fc}rect{fill:#151b23;stroke:#9198a1}path{stroke:#9198a1}\
marker path,.n{fill:#9198a1}}";

pub(super) fn svg(drawing: &Drawing) -> String {
    let fold = |lines: &Vec<String>| lines.iter().flat_map(|line| wrap(line, WIDTH)).collect();
    let texts: Vec<Vec<String>> = drawing.boxes.iter().map(fold).collect();
    let bounds = box_bounds(&texts, drawing);
    let end = |of: fn(&Rectangle) -> f64| bounds.iter().map(of).fold(0.0, f64::max) + EDGE;
    let width = end(|it| it.x + it.width);
    let height = end(|it| it.y + it.height);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" width=\"{width:.0}\" \
         height=\"{height:.0}\"><style>{STYLE}</style>\n<defs><marker id=\"tip\" viewBox=\"0 0 8 8\" refX=\"8\" refY=\"4\" \
         markerWidth=\"8\" markerHeight=\"8\" orient=\"auto\"><path d=\"M0 0L8 4L0 8z\"/></marker></defs>\n"
    );
    for (from, to, note) in &drawing.arrows {
        arrow(&mut svg, &bounds[*from], &bounds[*to], note);
    }
    for (rect, lines) in bounds.iter().zip(&texts) {
        let Rectangle { x, y, width, height } = rect;
        // Writing to a string cannot fail.
        _ = writeln!(svg, "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" rx=\"4\"/>");
        for (index, line) in lines.iter().enumerate() {
            let baseline = y + EDGE / 2.0 + index as f64 * LINE_HEIGHT + BASELINE;
            _ = writeln!(svg, "<text x=\"{:.1}\" y=\"{baseline:.1}\">{}</text>", x + EDGE, escaped(line));
        }
    }
    svg + "</svg>\n"
}

fn arrow(svg: &mut String, from: &Rectangle, to: &Rectangle, note: &str) {
    let x = from.x + from.width;
    let y = from.middle();
    let to_x = to.x;
    let to_y = to.middle();
    let half = (x + to_x) / 2.0;
    _ = writeln!(
        svg,
        "<path d=\"M{x:.1} {y:.1}C{half:.1} {y:.1} {half:.1} {to_y:.1} {to_x:.1} {to_y:.1}\" marker-end=\"url(#tip)\"/>"
    );
    if !note.is_empty() {
        let baseline = (y + to_y) / 2.0 - 5.0;
        _ = writeln!(
            svg,
            "<text class=\"n\" x=\"{half:.1}\" y=\"{baseline:.1}\" text-anchor=\"middle\">{}</text>",
            escaped(note)
        );
    }
}

/// Computes the bounds of the boxes.
fn box_bounds(texts: &[Vec<String>], drawing: &Drawing) -> Vec<Rectangle> {
    let text_width = |text: &str| text.chars().count() as f64 * CHAR_WIDTH;
    let notes = drawing.arrows.iter().map(|(_, _, note)| text_width(note)).fold(0.0, f64::max);
    let size = |lines: &Vec<String>| {
        (
            lines.iter().map(|line| text_width(line)).fold(0.0, f64::max) + 2.0 * EDGE,
            lines.len() as f64 * LINE_HEIGHT + EDGE,
        )
    };
    let arrows: Vec<(usize, usize)> = drawing.arrows.iter().map(|(from, to, _)| (*from, *to)).collect();
    layout::rightwards(&texts.iter().map(size).collect::<Vec<_>>(), &arrows, COLUMN_GAP + notes)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_at_word_boundaries() {
        let text = "Sums .partition_by(sensor_id) .window(10s) .aggregate(n: count())";
        assert_eq!(wrap(text, WIDTH), ["Sums .partition_by(sensor_id) .window(10s)", "  .aggregate(n: count())"]);
        assert_eq!(wrap(&"x".repeat(50), WIDTH), ["x".repeat(42), format!("  {}", "x".repeat(8))]);
        assert_eq!(wrap("", WIDTH), [""]);
    }

    #[test]
    fn boxes_follow_inputs_without_overlap() {
        let arrows = [(0, 1), (0, 2), (1, 3), (2, 3), (0, 3), (4, 3), (3, 5), (3, 6), (3, 7)];
        let drawing = Drawing {
            boxes: (0..8).map(|index| vec!["x".repeat(4 * index); 1 + index % 3]).collect(),
            arrows: arrows.map(|(from, to)| (from, to, String::new())).into(),
        };
        let bounds = box_bounds(&drawing.boxes, &drawing);
        for (from, to) in arrows {
            assert!(bounds[from].x + bounds[from].width < bounds[to].x, "{from} {to}: {bounds:?}");
        }
        for (index, a) in bounds.iter().enumerate() {
            let apart = |b: &Rectangle| {
                a.x + a.width < b.x || b.x + b.width < a.x || a.y + a.height < b.y || b.y + b.height < a.y
            };
            assert!(bounds[index + 1..].iter().all(apart), "{index}: {bounds:?}");
        }
    }
}
