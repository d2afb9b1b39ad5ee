//! Fits a table into the width of a terminal, without breaking a word. It wraps headers and long cells. If that is not enough, it hides
//! the optional columns, and then continues with the remaining columns in another table below.

use crate::wrap::{phrase_width, sentence_lines, width};
use comfy_table::{Cell, Row, Table, presets};

/// Renders a table in at most `columns` columns. `optional` has the headers of the columns to hide if necessary, least important first.
pub(super) fn fitted(table: &Table, optional: &[&str], columns: usize) -> String {
    let mut all = Column::all(table);
    for header in optional {
        if total(all.iter().map(|column| column.min_width)) > columns {
            all.retain(|column| column.cells[0] != *header);
        }
    }
    let Some((first, others)) = all.split_first() else { return String::new() };
    // Each part repeats the first column, which names the rows.
    let mut parts = vec![vec![first]];
    for column in others {
        let fits = |part: &[&Column]| total(part.iter().chain([&column]).map(|c| c.min_width)) <= columns;
        match parts.last_mut() {
            Some(part) if part.len() == 1 || fits(part) => part.push(column),
            _ => parts.push(vec![first, column]),
        }
    }
    parts.iter().map(|part| render(part, columns)).collect::<Vec<_>>().join("\n\n")
}

/// Renders a table as wide as its text, without the padding that comfy-table puts around it.
pub(super) fn unfitted(table: &Table) -> String {
    let text = table.to_string();
    let lines = text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end());
    lines.collect::<Vec<_>>().join("\n")
}

struct Column {
    /// The header, and then the cell of each row.
    cells: Vec<String>,
    full_width: usize,
    min_width: usize,
}

impl Column {
    fn all(table: &Table) -> Vec<Column> {
        let rows: Vec<&Row> = table.header().into_iter().chain(table.row_iter()).collect();
        let column = |index: usize| {
            let cell = |row: &&Row| row.cell_iter().nth(index).map(Cell::content).unwrap_or_default();
            let cells: Vec<String> = rows.iter().map(cell).collect();
            let header = cells[0].split(' ').map(width);
            let body = cells[1..].iter().map(|cell| {
                let longest_word = cell.split(' ').map(width).max().unwrap_or(0);
                width(cell).min(phrase_width(cell).clamp(WRAP_MIN, PHRASE_MAX).max(longest_word))
            });
            let min_width = header.chain(body).max().unwrap_or(0);
            Column { full_width: cells.iter().map(|cell| width(cell)).max().unwrap_or(0), min_width, cells }
        };
        (0..table.header().map_or(0, Row::cell_count)).map(column).collect()
    }
}

/// Narrows the widest columns until they all fit, and renders them.
fn render(part: &[&Column], columns: usize) -> String {
    let mut widths: Vec<usize> = part.iter().map(|column| column.full_width).collect();
    while total(widths.iter().copied()) > columns {
        let shrinkable = (0..part.len()).filter(|index| widths[*index] > part[*index].min_width);
        let Some(widest) = shrinkable.max_by_key(|index| widths[*index]) else { break };
        widths[widest] -= 1;
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for row in 0..part[0].cells.len() {
        let cells = part.iter().zip(&widths);
        table.add_row(cells.map(|(column, width)| sentence_lines(&column.cells[row], *width).join("\n")));
    }
    unfitted(&table)
}

fn total(widths: impl Iterator<Item = usize>) -> usize {
    widths.map(|width| width + GAP).sum::<usize>().saturating_sub(GAP)
}

/// The spaces between two columns.
const GAP: usize = 2;
/// Cells up to this width, such as `about 24 s`, are never wrapped.
const WRAP_MIN: usize = 12;
/// A longer phrase, such as a command, may be wrapped.
const PHRASE_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table;

    fn sample() -> Table {
        let mut rows = table(["NODE", "STORED", "IN FLIGHT", "WAITING FOR"]);
        rows.add_row(["n1", "1.5 MiB", "2", "n2 (12), n3 (7), n10 (1)"]);
        rows
    }

    #[test]
    fn a_table_that_fits_is_unchanged() {
        assert_eq!(fitted(&sample(), &["STORED"], 50), unfitted(&sample()));
    }

    #[test]
    fn long_cells_and_headers_wrap_before_a_column_is_hidden() {
        let expected = [
            "NODE  STORED   IN      WAITING FOR",
            "               FLIGHT",
            "n1    1.5 MiB  2       n2 (12),",
            "                       n3 (7),",
            "                       n10 (1)",
        ];
        assert_eq!(fitted(&sample(), &["IN FLIGHT"], 35), expected.join("\n"));
        let expected = "NODE  STORED   WAITING FOR\nn1    1.5 MiB  n2 (12), n3 (7),\n               n10 (1)";
        assert_eq!(fitted(&sample(), &["IN FLIGHT", "STORED"], 34), expected);
    }

    #[test]
    fn columns_that_do_not_fit_continue_below() {
        let expected =
            "NODE  STORED   IN FLIGHT\nn1    1.5 MiB  2\n\nNODE  WAITING FOR\nn1    n2 (12), n3 (7), n10 (1)";
        assert_eq!(fitted(&sample(), &[], 30), expected);
    }
}
