//! The output of `klamm controller --check`, which follows that of `klamm check`.

use klamm_server::{CheckFinding, CheckReport};
use serde::Serialize;

use crate::ui::escape::json_line;
use crate::ui::output::Format;
use crate::ui::table::{Look, Style, closing, plural, printable, word, wrapped};

#[derive(Serialize)]
pub(super) struct Report<'a> {
    pub(super) ok: bool,
    verdict: &'static str,
    metadata_version: Option<String>,
    end_offset: Option<i64>,
    problems: Vec<Row<'a>>,
    changes: Vec<Row<'a>>,
    unverified: &'a [String],
    recommendations: &'a [String],
}

#[derive(Serialize)]
struct Row<'a> {
    kind: &'static str,
    topic: Option<&'a str>,
    /// No finding is about one partition, but the problems of `klamm check` have this key.
    partition: Option<i32>,
    detail: &'a str,
}

impl<'a> Report<'a> {
    pub(super) fn new(checked: &'a CheckReport, strict: bool) -> Self {
        let (ok, verdict) = match (&checked.problems[..], &checked.unverified[..]) {
            ([], []) => (true, "safe"),
            ([], _) => (!strict, "unverified"),
            _ => (false, "unsafe"),
        };
        Self {
            ok,
            verdict,
            metadata_version: checked.metadata_version.map(|it| it.to_string()),
            end_offset: checked.end_offset.map(|offset| offset.0),
            problems: checked.problems.iter().map(Row::new).collect(),
            changes: checked.changes.iter().map(Row::new).collect(),
            unverified: &checked.unverified,
            recommendations: &checked.recommendations,
        }
    }

    pub(super) fn render(&self, format: Format, look: Look) -> String {
        match format {
            Format::Json => json_line(self),
            Format::Plain => self.problems.iter().map(Row::plain).collect(),
            Format::Table => self.sections(look),
        }
    }

    fn sections(&self, look: Look) -> String {
        let details = |rows: &[Row<'_>]| rows.iter().map(|row| row.detail.to_owned()).collect();
        let sections: [(&str, Style, Vec<String>); 4] = [
            ("Problems", Style::Bad, details(&self.problems)),
            ("Not verified", Style::Warn, self.unverified.to_vec()),
            ("Changes", Style::Bold, details(&self.changes)),
            ("Recommended", Style::Bold, self.recommendations.to_vec()),
        ];
        let mut text = String::new();
        for (heading, style, items) in sections.iter().filter(|it| !it.2.is_empty()) {
            text += &closing(heading, *style, look);
            for item in items {
                let item = printable(item);
                text += &match look.width {
                    Some(_) => wrapped(&item, "    ", look.width).replacen("    ", "  - ", 1),
                    None => format!("  - {item}\n"),
                };
            }
            text += "\n";
        }
        text + &self.conclusion(look)
    }

    fn conclusion(&self, look: Look) -> String {
        let (mut text, style) = match (self.problems.len(), self.unverified.len()) {
            (0, 0) => ("safe to migrate".to_owned(), Style::Good),
            (0, count) => {
                let items = plural(count, "item");
                (
                    format!("unverified: no problem found, {items} not verified"),
                    Style::Warn,
                )
            }
            (count, _) => (
                format!("not safe to migrate: {}", plural(count, "problem")),
                Style::Bad,
            ),
        };
        if let (Some(offset), Some(version)) = (self.end_offset, &self.metadata_version) {
            text += &format!(" (metadata.version {version}, replayed to offset {offset})");
        }
        closing(&text, style, look)
    }
}

impl<'a> Row<'a> {
    fn new(finding: &'a CheckFinding) -> Self {
        Self {
            kind: finding.kind.name(),
            topic: finding.topic.as_deref(),
            partition: None,
            detail: &finding.detail,
        }
    }

    fn plain(&self) -> String {
        let (topic, detail) = (word(self.topic.unwrap_or("-")), printable(self.detail));
        format!(
            "kind={} topic={topic} partition=- detail={detail}\n",
            self.kind
        )
    }
}
