//! Formats the tables of all commands, with aligned columns and right-aligned numbers.

use std::io;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::visible::one_line;

/// How many characters fit on a line; `None` if stdout is no terminal, and has no limit.
pub(crate) fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// Where a column is aligned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Align {
    /// Text.
    Left,
    /// Numbers.
    Right,
}

/// The columns of a table. Their widths only grow, so that a table may be printed in parts.
#[derive(Debug)]
pub(crate) struct Table {
    columns: Vec<(String, Align, usize)>,
    has_titles: bool,
}

impl Table {
    /// A table with these columns, whose titles are not printed yet.
    pub(crate) fn new<T: Into<String>>(columns: impl IntoIterator<Item = (T, Align)>) -> Self {
        let columns = columns.into_iter().map(|(title, align)| {
            let title = title.into();
            let width = width(&title);
            (title, align, width)
        });
        Self { columns: columns.collect(), has_titles: true }
    }

    /// A table without titles.
    pub(crate) fn plain(columns: &[Align]) -> Self {
        let columns = columns.iter().map(|align| (String::new(), *align, 0));
        Self { columns: columns.collect(), has_titles: false }
    }

    /// Appends rows, the first time under their titles. A row has a cell for each column.
    pub(crate) fn write<R: AsRef<[String]>>(&mut self, text: &mut String, rows: &[R]) {
        for row in rows {
            for ((.., max), cell) in self.columns.iter_mut().zip(row.as_ref()) {
                *max = width(cell).max(*max);
            }
        }
        if std::mem::take(&mut self.has_titles) {
            let titles: Vec<String> =
                self.columns.iter().map(|(title, ..)| title.clone()).collect();
            self.write_row(text, &titles);
        }
        for row in rows {
            self.write_row(text, row.as_ref());
        }
    }

    fn write_row(&self, text: &mut String, row: &[String]) {
        let start = text.len();
        for (number, ((_, align, max), cell)) in self.columns.iter().zip(row).enumerate() {
            if number > 0 {
                text.push_str("  ");
            }
            let pad = max.saturating_sub(width(cell));
            if *align == Align::Right {
                text.extend(std::iter::repeat_n(' ', pad));
            }
            text.push_str(&one_line(cell));
            if *align == Align::Left {
                text.extend(std::iter::repeat_n(' ', pad));
            }
        }
        let end = text.trim_end_matches(' ').len().max(start);
        text.truncate(end);
        text.push('\n');
    }
}

/// Returns the number of terminal columns that a cell takes after it is escaped.
pub(crate) fn width(cell: &str) -> usize {
    one_line(cell).width()
}

/// Returns the longest start of a line that fits into `columns`.
pub(crate) fn cut(line: &str, columns: usize) -> &str {
    let mut used = 0;
    let end = line.find(|c: char| {
        used += c.width().unwrap_or(0);
        used > columns
    });
    &line[..end.unwrap_or(line.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_somebody_wrote_stays_on_its_line() {
        let mut text = String::new();
        Table::plain(&[Align::Left]).write(&mut text, &[["a\u{1b}[2J\nb".to_owned()]]);
        assert_eq!(text, "a\\u001b[2J\\nb\n");
    }

    #[test]
    fn a_line_is_cut_by_columns() {
        assert_eq!([cut("队列a", 3), cut("队列a", 5)], ["队", "队列a"]);
    }

    #[test]
    fn columns_are_aligned_and_stay_so() {
        let mut table = Table::new([("queue", Align::Left), ("ready", Align::Right)]);
        let mut text = String::new();
        table.write(&mut text, &[["größe".to_owned(), "7".to_owned()]]);
        table.write(&mut text, &[["orders".to_owned(), "1000000".to_owned()]]);
        table.write(&mut text, &[["a".to_owned(), "1".to_owned()]]);
        assert_eq!(text, "queue  ready\ngröße      7\norders  1000000\na             1\n");
    }

    #[test]
    fn lines_end_with_no_spaces() {
        let mut table = Table::plain(&[Align::Left, Align::Left]);
        let mut text = String::new();
        table.write(
            &mut text,
            &[["a".to_owned(), "long".to_owned()], ["bb".to_owned(), String::new()]],
        );
        assert_eq!(text, "a   long\nbb\n");
    }
}
