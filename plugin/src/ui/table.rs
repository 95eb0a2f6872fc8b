//! Renders tables like kubectl: uppercase headers, three spaces between columns and no borders.

use ichor_text::printable;
use ichor_text::wrap::NARROWEST;

const GAP: &str = "   ";
const NONE: &str = "<none>";

/// A table in which each column is as wide as its widest cell.
#[derive(Clone, Debug, Default)]
pub struct Table {
    headers: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// An empty table with these headers.
    pub fn new(headers: impl IntoIterator<Item = &'static str>) -> Self {
        Self {
            headers: headers.into_iter().map(str::to_owned).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row. An empty cell is written `<none>`, as kubectl does.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let shown = |cell: String| match cell.as_str() {
            "" => NONE.to_owned(),
            text => printable(text).into_owned(),
        };
        self.rows.push(cells.into_iter().map(shown).collect());
    }

    /// Whether it has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The table's lines. The last column is not padded.
    pub fn lines(&self) -> Vec<String> {
        self.first_columns(self.headers.len())
    }

    /// Renders as many leading columns as fit in `width`, and omits the others.
    pub fn fitting(&self, width: Option<usize>) -> Vec<String> {
        self.first_columns(self.columns_within(width))
    }

    /// Like [`fitting`](Self::fitting), but the other cells follow on a line below their row.
    pub fn folded(&self, width: Option<usize>) -> Vec<String> {
        let columns = self.columns_within(width);
        let mut shown = self.first_columns(columns).into_iter();
        let mut lines = Vec::from_iter(shown.next());
        for (line, row) in shown.zip(&self.rows) {
            lines.push(line);
            let others = self.headers.iter().zip(row).skip(columns);
            let others: Vec<_> = others
                .filter(|(_, cell)| *cell != NONE)
                .map(|(header, cell)| match header.as_str() {
                    "MESSAGE" | "DETAILS" => cell.clone(),
                    _ => format!("{}: {cell}", header.to_lowercase()),
                })
                .collect();
            if !others.is_empty() {
                lines.push(format!("  {}", others.join("; ")));
            }
        }
        lines
    }

    /// Leaves the last column to wrap under itself if it has room, and otherwise [folds](Self::folded).
    pub fn wrapping(&self, width: Option<usize>) -> Vec<String> {
        let rest = width.map(|width| width.saturating_sub(NARROWEST + GAP.len()));
        let head = self.first_columns(self.headers.len().saturating_sub(1));
        if rest.is_none_or(|rest| head.iter().all(|line| line.chars().count() <= rest)) {
            self.lines()
        } else {
            self.folded(width)
        }
    }

    /// Removes the column `header` if all rows have the same value in it.
    pub fn omit_uniform(&mut self, header: &str) {
        let Some(column) = self.headers.iter().position(|other| other == header) else {
            return;
        };
        let first = self.rows.first().and_then(|row| row.get(column));
        if self.rows.iter().all(|row| row.get(column) == first) {
            self.headers.remove(column);
            for row in self.rows.iter_mut().filter(|row| column < row.len()) {
                row.remove(column);
            }
        }
    }

    /// How many leading columns fit in `width`, or all if not even the first does.
    fn columns_within(&self, width: Option<usize>) -> usize {
        let fits = |columns: &usize| {
            width.is_none_or(|width| {
                let lines = self.first_columns(*columns);
                lines.iter().all(|line| line.chars().count() <= width)
            })
        };
        let all = self.headers.len();
        (1..=all).rev().find(fits).unwrap_or(all)
    }

    fn first_columns(&self, columns: usize) -> Vec<String> {
        let mut widths: Vec<usize> = self.headers.iter().map(|h| h.chars().count()).collect();
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let rows = std::iter::once(&self.headers).chain(&self.rows);
        let lines = rows.map(|cells| {
            let mut line = String::new();
            for (column, (cell, width)) in cells.iter().zip(&widths).take(columns).enumerate() {
                line.push_str(cell);
                if column + 1 < columns {
                    line.extend(std::iter::repeat_n(' ', width - cell.chars().count()));
                    line.push_str(GAP);
                }
            }
            line
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_three_spaces_apart_and_the_last_is_not_padded() {
        let mut table = Table::new(["NAME", "READY", "AGE"]);
        table.row(["cp-1".into(), "True".into(), "5m".into()]);
        table.row(["worker-10".into(), String::new(), "12d".into()]);
        assert_eq!(
            table.lines(),
            [
                "NAME        READY    AGE",
                "cp-1        True     5m",
                "worker-10   <none>   12d",
            ]
        );
        assert_eq!(table.fitting(Some(20))[2], "worker-10   <none>");
        assert_eq!(table.fitting(Some(2)), table.lines());
    }

    #[test]
    fn folding_moves_cells_below_their_row_and_loses_none() {
        let mut table = Table::new(["CLUSTER", "NAME", "USER", "MESSAGE"]);
        table.row(["demo", "cp-1", "alice", "timed out"].map(String::from));
        table.row(["demo", "cp-2", "", ""].map(String::from));
        assert_eq!(table.folded(None), table.lines());
        table.omit_uniform("CLUSTER");
        table.omit_uniform("NAME");
        assert_eq!(
            table.folded(Some(10)),
            ["NAME", "cp-1", "  user: alice; timed out", "cp-2"]
        );
    }
}
