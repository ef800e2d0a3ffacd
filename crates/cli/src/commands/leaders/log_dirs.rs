//! The log directories in `--size`, which appear only if a broker has several.

use klamm_plan::LogDir;
use serde::Serialize;

use super::size::{usage_cell, used_fraction};
use super::snapshot::BrokerRow;
use crate::ui::number::size;
use crate::ui::table::{Align, Cell, Look, Style, Table, word};

/// One log directory, with the replicas that match the filters.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct DirSize {
    path: String,
    state: &'static str,
    /// `None` for an offline directory, as is `stored_bytes`.
    replicas: Option<usize>,
    stored_bytes: Option<u64>,
    disk_used: Option<f64>,
}

impl DirSize {
    /// `sizes` are those of the directory's matching replicas.
    pub(super) fn new(dir: &LogDir, sizes: &[u64]) -> Self {
        let is_online = dir.error.is_none();
        let state = match (is_online, dir.is_cordoned) {
            (false, _) => "offline",
            (true, true) => "cordoned",
            (true, false) => "online",
        };
        Self {
            path: dir.path.clone(),
            state,
            replicas: is_online.then_some(sizes.len()),
            stored_bytes: is_online.then(|| sizes.iter().copied().fold(0, u64::saturating_add)),
            disk_used: used_fraction(std::slice::from_ref(dir)),
        }
    }
}

/// Renders the directories of the brokers that have several, if there is any.
pub(super) fn table(brokers: &[BrokerRow], look: Look) -> Option<String> {
    let mut table = Table::new(&[
        ("BROKER", Align::Right),
        ("LOG DIRECTORY", Align::Text),
        ("REPLICAS", Align::Right),
        ("STORED", Align::Right),
        ("DISK USED", Align::Right),
        ("STATE", Align::Left),
    ]);

    let mut has_rows = false;
    for row in brokers {
        let dirs = row.log_dirs.iter().filter(|dirs| dirs.len() > 1);
        for dir in dirs.flatten() {
            let style = match dir.stored_bytes {
                Some(_) => Style::Plain,
                None => Style::Bad,
            };
            table.row(vec![
                row.broker.into(),
                Cell::from(&dir.path),
                or_dash(dir.replicas).into(),
                dir.stored_bytes.map_or("unknown".to_owned(), size).into(),
                usage_cell(dir.disk_used),
                Cell::new(dir.state, style),
            ]);
            has_rows = true;
        }
    }
    has_rows.then(|| table.render(look))
}

/// Returns a broker's fields for `--output plain`, each with one item for each directory.
pub(super) fn plain_fields(dirs: &[DirSize]) -> String {
    format!(
        "log_dirs={} log_dir_bytes={} log_dir_used={}",
        word(&list(dirs.iter().map(|dir| Some(&dir.path)))),
        list(dirs.iter().map(|dir| dir.stored_bytes)),
        list(dirs.iter().map(|dir| dir.disk_used)),
    )
}

/// Joins values with commas, which no entry of `log.dirs` can contain.
pub(super) fn list(values: impl IntoIterator<Item = Option<impl ToString>>) -> String {
    let items: Vec<_> = values.into_iter().map(or_dash).collect();
    or_dash((!items.is_empty()).then(|| items.join(",")))
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}
