//! Box-and-arrow diagrams, rendered for Graphviz, for Mermaid or as SVG.

use super::picture;
use std::fmt::Write;

/// A diagram, independent of the output format.
#[derive(Clone, Debug, Default)]
pub struct Drawing {
    /// The lines in each box.
    pub boxes: Vec<Vec<String>>,
    /// Source box, target box and label of each arrow.
    pub arrows: Vec<(usize, usize, String)>,
}

impl Drawing {
    /// Adds the box of a source or sink, with arrows to or from other boxes.
    pub fn attach(&mut self, lines: Vec<String>, is_source: bool, others: impl Iterator<Item = usize>) {
        let own = self.boxes.len();
        self.boxes.push(lines);
        let arrow = |other| if is_source { (own, other, String::new()) } else { (other, own, String::new()) };
        self.arrows.extend(others.map(arrow));
    }

    /// Renders Graphviz DOT.
    pub fn dot(&self) -> String {
        let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        let mut text = String::from("digraph pipeline {\n  rankdir=LR;\n  node [shape=box, fontname=\"monospace\"];\n");
        // Writing to a string cannot fail.
        for (id, lines) in self.boxes.iter().enumerate() {
            let lines: Vec<String> = lines.iter().map(|line| quoted(line)).collect();
            _ = writeln!(text, "  n{id} [label=\"{}\"];", lines.join("\\n"));
        }
        for (from, to, label) in &self.arrows {
            let label = if label.is_empty() { String::new() } else { format!(" [label=\"{}\"]", quoted(label)) };
            _ = writeln!(text, "  n{from} -> n{to}{label};");
        }
        text + "}\n"
    }

    /// Renders Mermaid, for a `mermaid` block in Markdown.
    pub fn mermaid(&self) -> String {
        let quoted = |text: &str| {
            let codes = [('#', "#35;"), ('&', "#amp;"), ('"', "#quot;"), ('<', "#lt;"), ('>', "#gt;"), ('`', "#96;")];
            let code = |ch: char| codes.iter().find(|(of, _)| *of == ch).map(|(_, code)| *code);
            text.chars().map(|ch| code(ch).map_or_else(|| ch.to_string(), String::from)).collect::<String>()
        };
        let mut text = String::from("flowchart LR\n");
        for (id, lines) in self.boxes.iter().enumerate() {
            let lines: Vec<String> = lines.iter().map(|line| quoted(line)).collect();
            _ = writeln!(text, "  n{id}[\"{}\"]", lines.join("<br>"));
        }
        for (from, to, label) in &self.arrows {
            let label = if label.is_empty() { String::new() } else { format!("|\"{}\"|", quoted(label)) };
            _ = writeln!(text, "  n{from} -->{label} n{to}");
        }
        text
    }

    /// Renders a self-contained SVG image.
    pub fn svg(&self) -> String {
        picture::svg(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped_in_all_formats() {
        let drawing = Drawing {
            boxes: vec![vec!["In".into()], vec!["a < \"b\\n\"".into(), "busy 1 %".into()]],
            arrows: vec![(0, 1, "5/s".into())],
        };
        let dot = drawing.dot();
        assert!(dot.contains(r#"n1 [label="a < \"b\\n\"\nbusy 1 %"];"#) && dot.contains(r#"n0 -> n1 [label="5/s"];"#));
        let mermaid =
            "flowchart LR\n  n0[\"In\"]\n  n1[\"a #lt; #quot;b\\n#quot;<br>busy 1 %\"]\n  n0 -->|\"5/s\"| n1\n";
        assert_eq!(drawing.mermaid(), mermaid);
        let svg = drawing.svg();
        assert!(svg.contains(">a &lt; \"b\\n\"</text>") && svg.contains(">5/s</text>"), "{svg}");
    }
}
