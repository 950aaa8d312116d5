//! Renders coloured terminal output as a small SVG that is legible on light and dark pages.
//!
//! Block characters (`▁` to `█`) are drawn as shapes, and other text is stretched to fit its columns, so the layout
//! does not depend on the viewer's fonts.

use std::fmt::Write;

/// The size of a character cell.
const WIDTH: f64 = 8.4;
const HEIGHT: f64 = 18.0;
/// The baseline's offset from the top of a line.
const BASELINE: f64 = 13.5;
/// The margin around the text.
const EDGE: f64 = 14.0;

const STYLE: &str = "\
text{font:14px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;white-space:pre}\
.p{fill:#fff;stroke:#d1d9e0}.c0{fill:#1f2328}.c1{fill:#1f2328;font-weight:bold}\
.c31{fill:#cf222e}.c32{fill:#1a7f37}.c33{fill:#9a6700}\
@media(prefers-color-scheme:dark){.p{fill:#0d1117;stroke:#3d444d}.c0,.c1{fill:#f0f6fc}\
.c31{fill:#f85149}.c32{fill:#3fb950}.c33{fill:#d29922}}";

/// A run of characters with the same colour.
struct ColouredText<'t> {
    colour: &'t str,
    column: usize,
    text: &'t str,
}

/// Renders `text` as SVG. `title` is for screen readers.
pub fn svg(title: &str, text: &str) -> String {
    let text = text.trim_end();
    let columns = text.lines().map(|line| spans(line).iter().map(|it| it.column + it.text.chars().count()).max());
    let columns = columns.flatten().max().unwrap_or(0);
    let width = columns as f64 * WIDTH + 2.0 * EDGE;
    let height = text.lines().count() as f64 * HEIGHT + 2.0 * EDGE;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\">\
         <title>{}</title><style>{STYLE}</style>\n\
         <rect class=\"p\" x=\".5\" y=\".5\" width=\"{:.0}\" height=\"{:.0}\" rx=\"6\"/>\n",
        escaped(title),
        width - 1.0,
        height - 1.0
    );
    for (index, line) in text.lines().enumerate() {
        let top = EDGE + index as f64 * HEIGHT;
        for span in &spans(line) {
            draw(span, top, &mut svg);
        }
    }
    svg + "</svg>\n"
}

/// Splits a line into spans at colour codes and at runs of two or more spaces.
fn spans(line: &str) -> Vec<ColouredText<'_>> {
    let mut spans = Vec::new();
    let mut column = 0;
    let mut colour = "0";
    for (index, part) in line.split("\x1b[").enumerate() {
        let text = match part.split_once('m') {
            Some((code, text)) if index > 0 => {
                colour = code;
                text
            }
            _ => part,
        };
        let mut rest = text;
        while !rest.is_empty() {
            let gap = rest.len() - rest.trim_start_matches(' ').len();
            let word = &rest[gap..];
            let end = word.find("  ").unwrap_or(word.len());
            column += gap;
            if end > 0 {
                spans.push(ColouredText { colour, column, text: &word[..end] });
                column += word[..end].chars().count();
            }
            rest = &word[end..];
        }
    }
    spans
}

fn draw(span: &ColouredText, top: f64, svg: &mut String) {
    let x = |column: usize| EDGE + column as f64 * WIDTH;
    let is_graph = span.text.chars().all(|c| level(c).is_some());
    // Writing to a string cannot fail.
    if !is_graph {
        let length = span.text.chars().count() as f64 * WIDTH;
        _ = writeln!(
            svg,
            "<text class=\"c{}\" x=\"{:.1}\" y=\"{:.1}\" textLength=\"{length:.1}\">{}</text>",
            span.colour,
            x(span.column),
            top + BASELINE,
            escaped(span.text)
        );
        return;
    }
    _ = write!(svg, "<path class=\"c{}\" d=\"", span.colour);
    for (index, level) in span.text.chars().filter_map(level).enumerate() {
        let height = (HEIGHT - 2.0) * f64::from(level) / 8.0;
        let left = x(span.column + index);
        let width = WIDTH - 1.0;
        _ = write!(svg, "M{left:.1} {:.0}v-{height:.0}h{width:.1}v{height:.0}z", top + HEIGHT - 2.0);
    }
    svg.push_str("\"/>\n");
}

/// Returns a block character's height in eighths of a line.
fn level(c: char) -> Option<u32> {
    ('▁'..='█').contains(&c).then(|| u32::from(c) - u32::from('▁') + 1)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_become_classes_and_blocks_shapes() {
        let svg = svg("a<b", "\x1b[1mname\x1b[0m  \x1b[32m▁█\x1b[0m  5 & 6\n");
        assert!(svg.contains("<title>a&lt;b</title>"), "{svg}");
        assert!(svg.contains("<text class=\"c1\" x=\"14.0\" y=\"27.5\" textLength=\"33.6\">name</text>"), "{svg}");
        assert!(svg.contains("<path class=\"c32\" d=\"M64.4 30v-2h7.4v2zM72.8 30v-16h7.4v16z\"/>"), "{svg}");
        assert!(svg.contains("<text class=\"c0\" x=\"98.0\" y=\"27.5\" textLength=\"42.0\">5 &amp; 6</text>"), "{svg}");
    }
}
