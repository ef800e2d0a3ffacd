//! Tables and text wrapping for terminal output.

use std::collections::BTreeSet;

use klamm_client::BrokerId;
pub(crate) use klamm_explain::text::Look;
pub(crate) use klamm_explain::text::table::{Align, Cell, Style, Table};
use klamm_explain::text::table::{display_width, wrap_words};

use crate::ui::command;
pub(crate) use crate::ui::escape::{printable, word};

/// Formats a count with its singular or plural noun: `1 topic`, `2 topics`.
pub(crate) fn plural(count: usize, noun: &str) -> String {
    klamm_explain::text::count(count, noun)
}

/// Formats ids as a flag accepts them: `1,3`.
pub(crate) fn id_list(ids: &BTreeSet<BrokerId>) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    ids.join(",")
}

/// Formats ids with their noun: `broker 1`, `brokers 1,3`.
pub(crate) fn named_brokers(ids: &BTreeSet<BrokerId>) -> String {
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {}", id_list(ids))
}

/// Wraps a paragraph to the terminal width, at most 100 columns, and indents every line. Quoted
/// commands are [completed](command::complete).
pub(crate) fn wrapped(text: &str, indent: &str, width: Option<usize>) -> String {
    const MAX_WIDTH: usize = 100;
    const MIN_WIDTH: usize = 20;
    let width = width.unwrap_or(MAX_WIDTH).min(MAX_WIDTH);
    let width = width.saturating_sub(indent.len()).max(MIN_WIDTH);
    let lines = wrap_words(words(text).iter().map(String::as_str), width);
    format!("{indent}{}\n", lines.join(&format!("\n{indent}")))
}

/// Splits prose at whitespace. A command stays whole, because the first line of a wrapped one would
/// run without its connection flags when pasted.
fn words(text: &str) -> Vec<String> {
    let (text, commands) = command::complete_and_locate(text);
    let gaps = text.match_indices(char::is_whitespace);
    let gaps = gaps.filter(|(at, _)| !commands.iter().any(|command| command.contains(at)));
    let mut words = Vec::new();
    let mut start = 0;
    for (end, gap) in gaps.chain([(text.len(), "")]) {
        if start < end {
            words.push(text[start..end].to_owned());
        }
        start = end + gap.len();
    }
    words
}

/// Joins items with commas, and replaces those after the first `limit` with their number.
pub(crate) fn abridged(items: impl IntoIterator<Item = impl ToString>, limit: usize) -> String {
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(limit).map(|it| it.to_string())).join(", ");
    match items.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Cuts a rendered table to its first rows on a terminal, so that the totals stay near them.
pub(crate) fn first_rows(table: String, look: Look) -> String {
    const MAX_ROWS: usize = 30;
    let rows = table.lines().count().saturating_sub(1);
    if look.width.is_none() || rows <= MAX_ROWS {
        return table;
    }
    let shown: String = table.split_inclusive('\n').take(1 + MAX_ROWS).collect();
    let more = plural(rows - MAX_ROWS, "more row");
    format!("{shown}and {more}; a pipe or --output plain shows all\n")
}

/// Styles and wraps the summary line at the end of a report.
pub(crate) fn closing(text: &str, style: Style, look: Look) -> String {
    let text = look
        .width
        .map_or(text.to_owned(), |width| reflowed(text, width));
    format!("{}\n", style.paint(&text, look))
}

/// Wraps each line that is wider than the terminal, with a hanging indent of two spaces.
pub(crate) fn reflowed(text: &str, width: usize) -> String {
    let mut out = String::new();
    for line in text.lines() {
        if display_width(line) <= width {
            out.extend([line, "\n"]);
            continue;
        }
        let indent = &line[..line.len() - line.trim_start().len()];
        let lines = wrapped(line, indent, Some(width));
        let (first, rest) = lines.split_once('\n').unwrap_or((&lines, ""));
        out.extend([first, "\n"]);
        if !rest.is_empty() {
            out.push_str(&wrapped(rest, &format!("{indent}  "), Some(width)));
        }
    }
    out.truncate(out.trim_end_matches('\n').len());
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn long_lines_wrap_at_terminal_width() {
        let text =
            "error: it is as it is, whatever that may be\n  cause: a long story, not for now\nend";
        expect![[r#"
            error: it is as it is,
              whatever that may be
              cause: a long story,
                not for now
            end"#]]
        .assert_eq(&reflowed(text, 22));
        assert_eq!(reflowed(text, 80), text);
        assert_eq!(
            reflowed("één   twee drie vier vijf", 20),
            "één twee drie vier\n  vijf"
        );
    }

    #[test]
    fn table_with_many_rows_is_truncated_only_on_a_terminal() {
        let table = "row\n".repeat(41);
        assert_eq!(first_rows(table.clone(), Look::default()), table);
        let terminal = Look {
            width: Some(80),
            ..Look::default()
        };
        let shown = first_rows(table, terminal);
        assert_eq!(shown.lines().count(), 32);
        assert!(shown.contains("and 10 more rows"), "{shown}");
    }

    #[test]
    fn control_characters_in_table_cells_are_escaped() {
        assert_eq!(printable("\x1b[2J a\nb\u{9b}"), r"\u{1b}[2J a\nb\u{9b}");
        let mut table = Table::new(&[("PARTITION", Align::Text)]);
        table.row(vec!["\x1b]0;x\x07\r\n".into()]);
        let text = table.render(Look::default());
        assert_eq!(text, "PARTITION\n\\u{1b}]0;x\\u{7}\\r\\n\n");
    }

    #[test]
    fn text_wraps_at_spaces() {
        let text = "one two three four five six seven";
        let lines = "  one two three four
  five six seven
";
        assert_eq!(wrapped(text, "  ", Some(24)), lines);
    }
}
