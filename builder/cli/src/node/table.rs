//! A table that is printed in parts, as machines reply, and fits the terminal. Control characters are removed.

use super::style::{Severity, Style};

/// Spaces between columns.
const GAP: usize = 2;
const COLUMN_WIDTH_MIN: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    text: String,
    severity: Severity,
}

impl Cell {
    pub(super) fn new(text: impl Into<String>, severity: Severity) -> Self {
        Self { text: clean(&text.into()), severity }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Severity::Normal)
    }
}

#[derive(Debug, Clone)]
enum Row {
    Cells(Vec<Cell>),
    /// The first column, and a text across all others.
    Note(Cell, Cell),
}

#[derive(Debug, Clone)]
pub(super) struct Table {
    rows: Vec<Row>,
    /// The width of each column so far.
    widths: Vec<usize>,
}

impl Table {
    /// `firsts` are the possible texts of the first column, which make it wide enough for later rows.
    pub(super) fn new<'a>(head: &[&str], firsts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut table = Self { rows: Vec::new(), widths: vec![0; head.len()] };
        table.row(head.iter().map(|text| Cell::new(*text, Severity::Faint)).collect());
        let first = firsts.into_iter().map(|text| text.chars().count()).max();
        if let (Some(width), Some(first)) = (table.widths.first_mut(), first) {
            *width = (*width).max(first);
        }
        table
    }

    pub(super) fn row(&mut self, cells: Vec<Cell>) {
        self.widen(&cells);
        self.rows.push(Row::Cells(cells));
    }

    /// Adds a row with a text across all columns but the first.
    pub(super) fn note(&mut self, first: Cell, text: Cell) {
        self.widen(std::slice::from_ref(&first));
        self.rows.push(Row::Note(first, text));
    }

    fn widen(&mut self, cells: &[Cell]) {
        for (width, cell) in self.widths.iter_mut().zip(cells) {
            *width = (*width).max(cell.text.chars().count());
        }
    }

    /// The rows that were added since the last call, as text.
    pub(super) fn render(&mut self, style: Style) -> String {
        let widths = self.fitting(style.width);
        let mut out = String::new();
        for row in self.rows.drain(..) {
            match row {
                Row::Cells(cells) => line(&cells, &widths, style, &mut out),
                Row::Note(first, text) => {
                    let own = widths.first().copied().unwrap_or(0);
                    let rest = style
                        .width
                        .map_or(usize::MAX, |width| width.saturating_sub(own + GAP).max(COLUMN_WIDTH_MIN));
                    line(&[first, text], &[own, rest], style, &mut out);
                }
            }
        }
        out
    }

    /// The columns' widths on a terminal.
    fn fitting(&self, width: Option<usize>) -> Vec<usize> {
        let mut widths = self.widths.clone();
        let Some(width) = width else { return widths };
        let gaps = GAP * widths.len().saturating_sub(1);
        while widths.iter().sum::<usize>() + gaps > width {
            match widths.iter_mut().max() {
                Some(widest) if *widest > COLUMN_WIDTH_MIN => *widest -= 1,
                _ => break,
            }
        }
        widths
    }
}

fn line(cells: &[Cell], widths: &[usize], style: Style, out: &mut String) {
    let last = cells.len().min(widths.len()).saturating_sub(1);
    let mut text = String::new();
    for (n, (cell, width)) in cells.iter().zip(widths).enumerate() {
        let shown = cut(&cell.text, *width);
        let padding = if n == last { 0 } else { width.saturating_sub(shown.chars().count()) + GAP };
        text.push_str(&style.paint(&shown, cell.severity));
        text.push_str(&" ".repeat(padding));
    }
    out.push_str(text.trim_end_matches(' '));
    out.push('\n');
}

fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut shown: String = text.chars().take(width.saturating_sub(1)).collect();
    shown.push('…');
    shown
}

/// Replaces control characters and changes of text direction.
pub(crate) fn clean(text: &str) -> String {
    let is_direction = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|c| if c.is_control() || is_direction(c) { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIPE: Style = Style { colour: false, width: None };

    fn table() -> Table {
        let mut table = Table::new(&["MACHINE", "STATE", "WHY"], []);
        table.row(vec![
            "w1".into(),
            Cell::new("ready", Severity::Good),
            "a long explanation of the state".into(),
        ]);
        table.note("w2".into(), Cell::new("no answer", Severity::Bad));
        table
    }

    #[test]
    fn a_pipe_gets_whole_lines_without_colour() {
        assert_eq!(
            table().render(PIPE),
            "MACHINE  STATE  WHY\nw1       ready  a long explanation of the state\nw2       no answer\n"
        );
    }

    #[test]
    fn later_rows_are_in_the_same_columns() {
        let mut table = Table::new(&["MACHINE", "STATE", "WHY"], ["w1", "controlplane1"]);
        table.row(vec!["w1".into(), "degraded".into(), "a".into()]);
        let first = table.render(PIPE);
        table.note("w2".into(), "no answer".into());
        table.row(vec!["controlplane1".into(), "up".into(), "b".into()]);
        assert_eq!(
            first + &table.render(PIPE),
            "MACHINE        STATE     WHY\n\
             w1             degraded  a\n\
             w2             no answer\n\
             controlplane1  up        b\n"
        );
    }

    #[test]
    fn a_table_fits_the_terminal() {
        let text = table().render(Style { width: Some(30), ..PIPE });
        assert!(text.lines().all(|line| line.chars().count() <= 30), "{text}");
        assert!(text.contains('…'));
    }

    #[test]
    fn colours_do_not_change_the_width() {
        let text = table().render(Style { colour: true, width: None });
        assert!(text.contains("\x1b[32mready\x1b[0m  a long"), "{text:?}");
    }

    #[test]
    fn control_characters_are_removed() {
        let mut table = Table::new(&["A"], []);
        table.row(vec!["\x1b[2Jgone".into()]);
        assert!(!table.render(PIPE).contains('\x1b'));
        assert_eq!(clean("a\u{202e}b\u{2066}c\nd\u{9b}e"), "a b c d e");
    }
}
