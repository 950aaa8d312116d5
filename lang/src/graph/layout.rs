//! Layered graph layout. Each box is placed after all its inputs, as close to their center as space allows.

/// Margin around the diagram, and padding between a box and its text.
pub const EDGE: f64 = 10.0;
/// The gap between boxes in a column.
const BOX_GAP: f64 = 16.0;

/// The bounds of a box.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rectangle {
    /// Left edge.
    pub x: f64,
    /// Top edge.
    pub y: f64,
    pub width: f64,
    pub height: f64,
}

impl Rectangle {
    pub(super) fn middle(&self) -> f64 {
        self.y + self.height / 2.0
    }
}

/// Lays out boxes of these widths and heights from left to right, leaving `room` for arrows between columns.
pub fn rightwards(sizes: &[(f64, f64)], arrows: &[(usize, usize)], room: f64) -> Vec<Rectangle> {
    let columns = columns(sizes.len(), arrows);
    let mut bounds = vec![Rectangle::default(); sizes.len()];
    let mut left = EDGE;
    for column in 0..=columns.iter().copied().max().unwrap_or(0) {
        let here = (0..sizes.len()).filter(|index| columns[*index] == column);
        let mut targets: Vec<(f64, usize)> = here.map(|index| (input_center(&bounds, arrows, index), index)).collect();
        targets.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
        let mut top = EDGE;
        let mut widest = 0.0_f64;
        for (middle, index) in targets {
            let (width, height) = sizes[index];
            let y = top.max(middle - height / 2.0);
            bounds[index] = Rectangle { x: left, y, width, height };
            (top, widest) = (y + height + BOX_GAP, widest.max(width));
        }
        left += widest + room;
    }
    bounds
}

/// Like [`rightwards`], but from top to bottom.
pub fn downwards(sizes: &[(f64, f64)], arrows: &[(usize, usize)], room: f64) -> Vec<Rectangle> {
    let transposed: Vec<(f64, f64)> = sizes.iter().map(|(width, height)| (*height, *width)).collect();
    let back = |Rectangle { x, y, width, height }| Rectangle { x: y, y: x, width: height, height: width };
    rightwards(&transposed, arrows, room).into_iter().map(back).collect()
}

/// Returns the mean vertical center of a box's inputs.
fn input_center(bounds: &[Rectangle], arrows: &[(usize, usize)], index: usize) -> f64 {
    let inputs = arrows.iter().filter(|(_, to)| *to == index);
    let middles: Vec<f64> = inputs.map(|(from, _)| bounds[*from].middle()).collect();
    middles.iter().sum::<f64>() / middles.len().max(1) as f64
}

/// Assigns each box a column by its longest incoming path. A source goes just before its nearest reader.
fn columns(count: usize, arrows: &[(usize, usize)]) -> Vec<usize> {
    let mut columns = vec![0; count];
    // No path in an acyclic graph is longer than `count`.
    for _ in 0..count {
        let before = columns.clone();
        for (from, to) in arrows {
            columns[*to] = columns[*to].max(columns[*from] + 1);
        }
        if columns == before {
            break;
        }
    }
    for source in (0..count).filter(|index| !arrows.iter().any(|(_, to)| to == index)) {
        let readers = arrows.iter().filter(|(from, _)| *from == source).map(|(_, to)| columns[*to]);
        columns[source] = readers.min().map_or(0, |nearest| nearest - 1);
    }
    columns
}

/// Wraps text to `width` characters, at word boundaries where possible.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let chars: Vec<char> = word.chars().collect();
        for (part, chunk) in chars.chunks(width - 2).enumerate() {
            let chunk: String = chunk.iter().collect();
            let last = lines.last_mut().expect("there is always a line");
            let is_full = last.chars().count() + 1 + chunk.chars().count() > width;
            if part == 0 && (last.is_empty() || !is_full) {
                *last += if last.is_empty() { "" } else { " " };
                *last += &chunk;
            } else {
                lines.push(format!("  {chunk}"));
            }
        }
    }
    lines
}
