//! Plain-text tables with aligned columns.

use super::style::width;

/// Formats a table with a header row.
pub fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    aligned(&head.map(String::from), rows)
}

/// Like `table`, with a dynamic column count. Each row must be as long as the header.
pub fn aligned(head: &[String], rows: &[impl AsRef<[String]>]) -> String {
    let lines = || [head].into_iter().chain(rows.iter().map(AsRef::as_ref));
    let widest = |column: usize| lines().map(|row| width(&row[column])).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(widest).collect();
    let line = |row: &[String]| {
        let cells = row.iter().zip(&widths).map(|(cell, full)| format!("{cell}{:1$}", "", full - width(cell)));
        format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn columns_are_aligned() {
        let rows = [["a".to_owned(), "long".to_owned()], ["bbb".to_owned(), String::new()]];
        assert_eq!(super::table(["X", "Y"], &rows), "X    Y\na    long\nbbb\n");
    }
}
