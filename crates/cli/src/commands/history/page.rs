//! Renders the changes of `klamm history` as an HTML page.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use klamm_explain::html::{Html, table};

use super::outages;
use super::report::Column;
use super::summary::{Listing, extent, facts, headline};
use super::timeline::Timeline;
use crate::engines::history::{Filter, History};
use crate::ui::errors::Problem;
use crate::ui::html::{PageFile, head};

const TITLE: &str = "Leader history";

/// Opens the output file of `--html`. Refuses to overwrite a non-empty file that is not HTML, such
/// as a saved leadership plan.
pub(super) fn open(path: &Path) -> Result<PageFile, Problem> {
    let refusal = |cause: String| {
        Problem::misuse(format!("refusing to overwrite {}", path.display()))
            .because(cause)
            .next("choose another file for --html, or delete this one")
    };
    if path.is_file() && !is_empty_or_html(path).map_err(|error| refusal(error.to_string()))? {
        return Err(refusal("the file is not an HTML page".to_owned()));
    }
    PageFile::open(path)
}

fn is_empty_or_html(path: &Path) -> io::Result<bool> {
    let mut start = Vec::new();
    File::open(path)?.take(1024).read_to_end(&mut start)?;
    let text = String::from_utf8_lossy(&start).to_ascii_lowercase();
    let text = text.trim_start_matches('\u{feff}').trim_start();
    Ok(start.is_empty() || text.starts_with("<!doctype html") || text.starts_with("<html"))
}

pub(super) fn render(history: &History, filter: &Filter) -> String {
    let mut html = Html::new();
    html.void("!DOCTYPE", &[("html", "")]);
    html.element("html", &[("lang", "en")], |html| {
        html.element("head", &[], |html| head(TITLE, html));
        html.element("body", &[], |html| {
            html.element("main", &[], |html| content(history, filter, html));
        });
    });
    html.into_string() + "\n"
}

fn content(history: &History, filter: &Filter, html: &mut Html) {
    html.leaf("h1", &[], TITLE);
    let headline = headline(history, filter, Listing::Changes);
    html.leaf("p", &[("class", "lead")], &headline);
    html.element("dl", &[("class", "facts")], |html| {
        for fact in facts(&history.summary) {
            html.element("div", &[], |html| {
                let class = fact.is_bad.then_some(("class", "alarm"));
                html.leaf("dt", &[], fact.name);
                html.leaf("dd", class.as_slice(), &fact.text);
            });
        }
    });
    html.leaf("p", &[("class", "quiet")], &extent(history).join(" "));
    if let Some(timeline) = Timeline::new(history, filter) {
        html.leaf("h2", &[], "Timeline");
        timeline.render(html);
    }
    outages::render(&history.summary, html);
    if history.changes.is_empty() {
        return;
    }
    let title = match filter.shows_isr() {
        true => "Leader and ISR changes",
        false => "Leader changes",
    };
    html.leaf("h2", &[], title);
    let columns = Column::all(filter);
    let headings = Vec::from_iter(columns.iter().map(|column| column.heading().0));
    table("list", title, &headings, html, |html| {
        for change in &history.changes {
            let class = (change.is_leaderless() || change.unclean).then_some(("class", "alarm"));
            html.element("tr", class.as_slice(), |html| {
                for column in &columns {
                    html.leaf("td", &[], &column.text(change));
                }
            });
        }
    });
}
