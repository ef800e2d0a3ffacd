//! The table renderer of the `klamm` binary.

use textwrap::core::Word;
use textwrap::wrap_algorithms::wrap_first_fit;
use unicode_width::UnicodeWidthStr;

use super::{Look, colour, printable};
use crate::Part;

/// The space between columns.
const GAP: &str = "  ";
/// The minimum width of a shortened column.
const MIN_TEXT_WIDTH: usize = 12;
/// The maximum padded width of a column. A longer cell overflows its column instead of widening all
/// rows. The limit applies only to tables whose last column is word-wrapped.
const MAX_PADDED_WIDTH: usize = 64;
/// The minimum width of a word-wrapped table cell. If less space is left on the line, the cell
/// starts on the next line.
const MIN_WRAP_WIDTH: usize = 24;
/// The indentation of a word-wrapped table cell that starts on a new line for lack of space.
const WRAP_INDENT: usize = 18;

/// A text style for colour terminals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Style {
    /// The terminal's default.
    #[default]
    Plain,
    /// Emphasis.
    Bold,
    /// A success.
    Good,
    /// A warning.
    Warn,
    /// A failure.
    Bad,
    /// A detail.
    Dim,
    /// The colour of a message part.
    Part(Part),
}

impl Style {
    /// Applies the style if `look` allows colours.
    pub fn paint(self, text: &str, look: Look) -> String {
        let code = match self {
            Self::Plain => "",
            Self::Bold => "1",
            Self::Good => "32",
            Self::Warn => "33",
            Self::Bad => "31",
            Self::Dim => "2",
            Self::Part(part) => colour(part),
        };
        look.paint(code, text)
    }
}

/// A column's alignment, and its behaviour on a narrow terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    /// Left-aligned, and never shortened.
    Left,
    /// Right-aligned, and never shortened.
    Right,
    /// Left-aligned, and shortened with an ellipsis if necessary.
    Text,
    /// Left-aligned, and wrapped if necessary.
    Wrap,
    /// Left-aligned, and omitted if the columns before the last one do not fit.
    Optional,
}

/// A table cell. Control characters in its text are escaped.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    style: Style,
}

impl Cell {
    /// Creates a cell, and escapes the control characters in `text`.
    pub fn new(text: impl ToString, style: Style) -> Self {
        Self {
            text: printable(&text.to_string()).into_owned(),
            style,
        }
    }
}

impl<T: ToString> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Style::Plain)
    }
}

/// Aligned columns under a row of headings.
#[derive(Debug)]
pub struct Table {
    aligns: Vec<Align>,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Creates an empty table with these headings.
    pub fn new(columns: &[(&'static str, Align)]) -> Self {
        let (headings, aligns) = columns
            .iter()
            .map(|(title, align)| (Cell::new(title, Style::Bold), *align))
            .unzip();
        Self {
            aligns,
            rows: vec![headings],
        }
    }

    /// Adds a row. Trailing cells may be omitted.
    pub fn row(&mut self, cells: Vec<Cell>) {
        debug_assert!(cells.len() <= self.aligns.len(), "more cells than columns");
        self.rows.push(cells);
    }

    /// Renders the headings and the rows for a terminal.
    pub fn render(&self, look: Look) -> String {
        let widths = self.widths(look.width);
        let shown = self.shown_columns(&widths, look.width.unwrap_or(usize::MAX));
        let mut out = String::new();
        for row in &self.rows {
            let line = self.render_row(row, &shown, &widths, look);
            out.extend([line.trim_end(), "\n"]);
        }
        out
    }

    fn widths(&self, available: Option<usize>) -> Vec<usize> {
        let limit = match self.aligns.last() {
            Some(Align::Wrap) => MAX_PADDED_WIDTH,
            _ => usize::MAX,
        };
        let mut widths = vec![0; self.aligns.len()];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.text.width().clamp(*width, limit);
            }
        }
        // Shrink the widest text column in small steps, so that columns share the loss.
        loop {
            let total = widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1);
            let excess = total.saturating_sub(available.unwrap_or(total));
            let widest = self
                .aligns
                .iter()
                .zip(&mut widths)
                .filter(|(align, width)| **align == Align::Text && **width > MIN_TEXT_WIDTH)
                .map(|(_, width)| width)
                .max();
            match widest {
                Some(width) if excess > 0 => {
                    *width -= excess.min(*width - MIN_TEXT_WIDTH).min(*width / 8)
                }
                _ => return widths,
            }
        }
    }

    /// Returns the indexes of the columns to print. Optional ones are dropped from the right.
    fn shown_columns(&self, widths: &[usize], available: usize) -> Vec<usize> {
        let mut shown = Vec::from_iter(0..widths.len());
        let fits = |shown: &[usize]| {
            let leading = shown.iter().rev().skip(1).map(|&it| widths[it] + GAP.len());
            leading.sum::<usize>().saturating_sub(GAP.len()) <= available
        };
        let is_optional = |&index: &usize| self.aligns[index] == Align::Optional;
        while !fits(&shown)
            && let Some(position) = shown.iter().rposition(is_optional)
        {
            shown.remove(position);
        }
        shown
    }

    fn render_row(&self, cells: &[Cell], shown: &[usize], widths: &[usize], look: Look) -> String {
        let mut line = String::new();
        let mut column = 0;
        for &index in shown.iter().filter(|&&it| it < cells.len()) {
            let (cell, width, align) = (&cells[index], widths[index], self.aligns[index]);
            let overflows = || look.width.is_some_and(|it| column + cell.text.width() > it);
            let text = match align {
                Align::Wrap if index + 1 == widths.len() || overflows() => {
                    line = append_wrapped(line, column, cell, look) + GAP;
                    column += cell.text.width() + GAP.len();
                    continue;
                }
                Align::Text => &shorten(&cell.text, width),
                _ => &cell.text,
            };
            let used = text.width();
            let padding = " ".repeat(width.saturating_sub(used));
            let painted = cell.style.paint(text, look);
            match align {
                Align::Right => line.extend([&padding, &painted, GAP]),
                _ => line.extend([&painted, &padding, GAP]),
            }
            column += width.max(used) + GAP.len();
        }
        line
    }
}

/// Word-wraps `cell` and appends it to `line`, whose current width is `column`. The cell starts on
/// a new line if too little of the terminal's width is left.
fn append_wrapped(mut line: String, column: usize, cell: &Cell, look: Look) -> String {
    let Some(width) = look.width else {
        return line + &cell.style.paint(&cell.text, look);
    };
    let words = cell.text.split_whitespace().map(str::width);
    let indent = if width >= column + words.fold(MIN_WRAP_WIDTH, usize::max) {
        column
    } else {
        WRAP_INDENT
    };
    let parts = wrap(&cell.text, width.saturating_sub(indent).max(MIN_WRAP_WIDTH));
    for (index, part) in parts.iter().enumerate() {
        if index > 0 || indent < column {
            line.truncate(line.trim_end().len());
            line.extend(["\n", &" ".repeat(indent)]);
        }
        line.push_str(&cell.style.paint(part, look));
    }
    line
}

/// Replaces the middle of a long text with an ellipsis. The end is kept because topic and partition
/// names tend to differ there.
fn shorten(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let budget = width.saturating_sub(1);
    let suffixes = text.char_indices().rev().map(|(index, _)| &text[index..]);
    let tail = suffixes
        .take_while(|tail| tail.width() <= budget / 2)
        .last()
        .unwrap_or_default();
    format!("{}…{tail}", prefix(text, budget - tail.width()))
}

/// Returns the longest prefix of `text` that fits in `width` terminal columns. At least the last
/// character is always dropped.
fn prefix(text: &str, width: usize) -> &str {
    let prefixes = text.char_indices().map(|(index, _)| &text[..index]);
    prefixes
        .take_while(|head| head.width() <= width)
        .last()
        .unwrap_or_default()
}

/// The number of terminal columns that a text occupies.
pub fn display_width(text: &str) -> usize {
    text.width()
}

/// Wraps text at whitespace into lines of at most `width` columns. Longer words are not split.
pub fn wrap(text: &str, width: usize) -> Vec<String> {
    wrap_words(text.split_whitespace(), width)
}

/// Like [`wrap`], for words that may contain spaces. The result has at least one line.
pub fn wrap_words<'a>(words: impl Iterator<Item = &'a str>, width: usize) -> Vec<String> {
    let words: Vec<_> = words
        .map(|text| {
            let mut word = Word::from(text);
            word.whitespace = " ";
            word
        })
        .collect();

    wrap_first_fit(&words, &[width as f64])
        .into_iter()
        .map(|line| Vec::from_iter(line.iter().map(|word| word.word)).join(" "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn table() -> Table {
        let mut table = Table::new(&[
            ("PARTITION", Align::Text),
            ("LEADS", Align::Right),
            ("ERROR", Align::Text),
        ]);
        table.row(vec!["orders.europe.v1-0".into(), 7.into(), "".into()]);
        let bad = Cell::new("PREFERRED_LEADER_NOT_AVAILABLE (80)", Style::Bad);
        table.row(vec!["a-12".into(), 123_456.into(), bad]);
        table
    }

    #[test]
    fn table_columns_are_aligned() {
        expect![[r#"
            PARTITION            LEADS  ERROR
            orders.europe.v1-0       7
            a-12                123456  PREFERRED_LEADER_NOT_AVAILABLE (80)
        "#]]
        .assert_eq(&table().render(Look::default()));
    }

    #[test]
    fn widest_table_column_is_truncated_to_fit_a_narrow_terminal() {
        let look = Look {
            colour: false,
            width: Some(44),
        };
        let text = table().render(look);
        assert!(
            text.lines().all(|line| line.chars().count() <= 44),
            "table must fit the terminal width: {text}"
        );
        expect![[r#"
            PARTITION            LEADS  ERROR
            orders.europe.v1-0       7
            a-12                123456  PREFERRE…LE (80)
        "#]]
        .assert_eq(&text);
        let look = Look {
            colour: false,
            width: Some(3),
        };
        expect![[r#"
            PARTITION      LEADS  ERROR
            orders….v1-0       7
            a-12          123456  PREFER… (80)
        "#]]
        .assert_eq(&table().render(look));
    }

    #[test]
    fn colour_codes_do_not_affect_column_width() {
        let look = Look {
            colour: true,
            width: None,
        };
        let text = table().render(look).replace('\x1b', "^");
        expect![[r#"
            ^[1mPARTITION^[0m            ^[1mLEADS^[0m  ^[1mERROR^[0m
            orders.europe.v1-0       7
            a-12                123456  ^[31mPREFERRED_LEADER_NOT_AVAILABLE (80)^[0m
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn wide_and_combining_characters_stay_aligned() {
        let mut table = Table::new(&[("CLIENT", Align::Text), ("N", Align::Right)]);
        for name in ["注文".repeat(5), "e\u{301}".repeat(15)] {
            table.row(vec![name.into(), 1.into()]);
        }
        for (width, expected) in [(None, 23), (Some(16), 16), (Some(15), 15)] {
            let text = table.render(Look {
                colour: false,
                width,
            });
            assert!(
                text.lines().all(|line| line.width() == expected),
                "table rows must have the same display width: {text}"
            );
        }
    }
}
