//! Formats the tables of all commands, with aligned columns and right-aligned numbers.
//!
//! A table that is fitted to a terminal omits its last columns and shortens its longest texts.
//! Numbers are never shortened, and neither is any output to a pipe or a file.

use std::io;

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::visible::one_line;

/// The spaces between two columns.
const GAP: usize = 2;
/// A text is shortened to this width before another column is omitted.
const TEXT_WIDTH_MIN: usize = 24;

/// Returns the width of the terminal, or `None` if stdout is not a terminal.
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
    width_max: Option<usize>,
    /// The number of columns that fit, which the first rows determine.
    shown: Option<usize>,
    is_shortened: bool,
}

impl Table {
    /// A table with these columns, whose titles are not printed yet.
    pub(crate) fn new<T: Into<String>>(columns: impl IntoIterator<Item = (T, Align)>) -> Self {
        let columns = columns.into_iter().map(|(title, align)| {
            let title = title.into();
            let width = width(&title);
            (title, align, width)
        });
        Self { columns: columns.collect(), has_titles: true, ..Self::plain(&[]) }
    }

    /// A table without titles.
    pub(crate) fn plain(columns: &[Align]) -> Self {
        let columns = columns.iter().map(|align| (String::new(), *align, 0));
        let columns = columns.collect();
        Self { columns, has_titles: false, width_max: None, shown: None, is_shortened: false }
    }

    /// Limits the lines to a width, normally that of [`terminal_width`].
    pub(crate) fn fitted(self, width_max: Option<usize>) -> Self {
        Self { width_max, ..self }
    }

    /// Returns the titles of the columns that did not fit.
    pub(crate) fn omitted(&self) -> Vec<String> {
        let omitted = self.columns.iter().skip(self.shown.unwrap_or(usize::MAX));
        omitted.map(|(title, ..)| title.clone()).collect()
    }

    /// Returns a line that tells how to see the complete table, or nothing if it is complete.
    pub(crate) fn footer(&self) -> String {
        let is_complete = !self.is_shortened && self.omitted().is_empty();
        if is_complete { String::new() } else { footer(&self.omitted(), self.width_max) }
    }

    /// Returns the widths of the columns that are shown.
    fn widths(&mut self) -> Vec<usize> {
        let mut widths: Vec<usize> = self.columns.iter().map(|(.., width)| *width).collect();
        let Some(width_max) = self.width_max else { return widths };
        let mut used = 0;
        let fits = self.columns.iter().take_while(|(_, align, width)| {
            used += GAP + if *align == Align::Left { TEXT_WIDTH_MIN.min(*width) } else { *width };
            used <= width_max + GAP
        });
        let fitting = fits.count().max(1);
        widths.truncate(*self.shown.get_or_insert(fitting));
        for width in &mut widths {
            *width = width_max.min(*width);
        }
        let total: usize = widths.iter().map(|width| width + GAP).sum();
        for _ in width_max + GAP..total {
            let texts = widths.iter_mut().zip(&self.columns).filter(|(_, it)| it.1 == Align::Left);
            if let Some(widest) = texts.map(|(width, _)| width).max() {
                *widest = widest.saturating_sub(1).max(1);
            }
        }
        widths
    }

    /// Appends rows, the first time under their titles. A row has a cell for each column.
    pub(crate) fn write<R: AsRef<[String]>>(&mut self, text: &mut String, rows: &[R]) {
        for row in rows {
            for ((.., max), cell) in self.columns.iter_mut().zip(row.as_ref()) {
                *max = width(cell).max(*max);
            }
        }
        let widths = self.widths();
        if std::mem::take(&mut self.has_titles) {
            let titles: Vec<String> =
                self.columns.iter().map(|(title, ..)| title.clone()).collect();
            self.write_row(text, &titles, &widths);
        }
        for row in rows {
            self.write_row(text, row.as_ref(), &widths);
        }
    }

    /// Returns a complete table with its footer.
    pub(crate) fn text<R: AsRef<[String]>>(mut self, rows: impl IntoIterator<Item = R>) -> String {
        let mut text = String::new();
        self.write(&mut text, &Vec::from_iter(rows));
        text + &self.footer()
    }

    fn write_row(&mut self, text: &mut String, row: &[String], widths: &[usize]) {
        let start = text.len();
        let cells = self.columns.iter().zip(widths).zip(row);
        for (number, (((_, align, _), max), cell)) in cells.enumerate() {
            if number > 0 {
                text.extend(std::iter::repeat_n(' ', GAP));
            }
            let mut cell = one_line(cell);
            if *align == Align::Left && cell.width() > *max {
                cell = format!("{}…", cut(&cell, max.saturating_sub(1)));
                self.is_shortened = true;
            }
            let pad = " ".repeat(max.saturating_sub(cell.width()));
            text.extend(if *align == Align::Left { [cell, pad] } else { [pad, cell] });
        }
        let end = text.trim_end_matches(' ').len().max(start);
        text.truncate(end);
        text.push('\n');
    }
}

/// Returns one line for each label and its value.
pub(crate) fn pairs<L: Into<String>>(rows: impl IntoIterator<Item = (L, String)>) -> String {
    let rows = rows.into_iter().map(|(label, value)| [label.into(), value]);
    Table::plain(&[Align::Left; 2]).text(rows)
}

/// Returns the note below a table that did not fit the terminal. It names as many of the
/// omitted columns as fit on one line.
pub(crate) fn footer(omitted: &[String], width_max: Option<usize>) -> String {
    const FIX: &str = "To see everything, add \"| less -S\" to the command.";
    if omitted.is_empty() {
        return format!("\nSome values are shortened. {FIX}\n");
    }
    let line = |named: usize| match (omitted[..named].join(", "), omitted.len() - named) {
        (names, 0) => format!("Not shown: {names}"),
        (names, more) => format!("Not shown: {names} and {more} more"),
    };
    let fits = |line: &String| width_max.is_none_or(|max| width(line) <= max);
    let line = (1..=omitted.len()).rev().map(line).find(fits).unwrap_or_else(|| line(1));
    format!("\n{line}\n{FIX}\n")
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
    fn a_fitted_table_shortens_texts_and_omits_columns() {
        let columns = [("Queue", Align::Left), ("Ready", Align::Right), ("Size", Align::Right)];
        let rows = [["队".repeat(40), "1234567".to_owned(), "1".to_owned()]];
        let (mut table, mut text) = (Table::new(columns).fitted(Some(35)), String::new());
        table.write(&mut text, &rows);
        assert!(text.lines().all(|line| line.width() == 35), "{text}");
        assert!(text.ends_with("…   1234567\n"), "{text}");
        assert_eq!(table.omitted(), ["Size"]);
        let (mut table, mut text) = (Table::new(columns).fitted(None), String::new());
        table.write(&mut text, &rows);
        assert!(text.contains(&rows[0][0]) && table.footer().is_empty(), "{text}");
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
