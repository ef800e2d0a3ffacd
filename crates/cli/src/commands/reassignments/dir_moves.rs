//! Renders the moves between the log directories of a broker.

use klamm_plan::DirMove;
use serde::Serialize;

use super::cancel::CancelStatus;
use super::report::{describe, portion, state};
use crate::ui::number::size;
use crate::ui::table::{Align, Cell, Look, Table, first_rows, word};

/// A running move.
#[derive(Debug, Serialize)]
pub(super) struct DirMoveRow {
    topic: String,
    partition: i32,
    broker: i32,
    source: Option<String>,
    destination: String,
    source_bytes: Option<u64>,
    copied_bytes: u64,
    pub(super) stuck: Option<&'static str>,
    /// The result of cancelling it, if that was requested.
    #[serde(flatten)]
    pub(super) status: Option<CancelStatus>,
    #[serde(skip)]
    pub(super) dir_move: DirMove,
}

impl DirMoveRow {
    pub(super) fn new(dir_move: DirMove) -> Self {
        Self {
            topic: dir_move.partition.0.to_string(),
            partition: dir_move.partition.1,
            broker: dir_move.broker.0,
            source: dir_move.source.clone(),
            destination: dir_move.destination.clone(),
            source_bytes: dir_move.source.as_ref().map(|_| dir_move.bytes),
            copied_bytes: dir_move.copied_bytes,
            stuck: dir_move.obstacle(),
            status: None,
            dir_move,
        }
    }

    pub(super) fn name(&self) -> String {
        format!(
            "{}-{} on broker {}",
            self.topic, self.partition, self.broker
        )
    }

    pub(super) fn plain(&self) -> String {
        format!(
            "topic={} partition={} broker={} source={} destination={} copied_bytes={} \
             source_bytes={} stuck={} result={}\n",
            word(&self.topic),
            self.partition,
            self.broker,
            word(self.source.as_deref().unwrap_or("-")),
            word(&self.destination),
            self.copied_bytes,
            self.source_bytes
                .map_or("-".to_owned(), |bytes| bytes.to_string()),
            self.stuck.is_some(),
            self.status
                .as_ref()
                .map_or("-", |status| describe(status).0),
        )
    }
}

/// Renders the running moves.
pub(super) fn table(rows: &[DirMoveRow], dry_run: bool, look: Look) -> String {
    let columns = [("COPIED", Align::Left), ("STATE", Align::Left)];
    let cells = rows.iter().map(|row| {
        let copied = portion(row.copied_bytes, row.source_bytes);
        let state = state(row.status.as_ref(), row.stuck, dry_run);
        (&row.dir_move, vec![copied.into(), state])
    });
    render(&columns, cells, look)
}

/// Renders the moves that a run is about to make.
pub(super) fn preview(moves: &[DirMove], look: Look) -> String {
    let cells = moves
        .iter()
        .map(|dir_move| (dir_move, vec![size(dir_move.bytes).into()]));
    render(&[("SIZE", Align::Right)], cells, look)
}

fn render<'a>(
    last_columns: &[(&'static str, Align)],
    rows: impl Iterator<Item = (&'a DirMove, Vec<Cell>)>,
    look: Look,
) -> String {
    let first_columns = [
        ("PARTITION", Align::Text),
        ("BROKER", Align::Right),
        ("LOG DIRECTORY", Align::Left),
    ];
    let mut table = Table::new(&[&first_columns, last_columns].concat());

    for (dir_move, last_cells) in rows {
        let (name, index) = &dir_move.partition;
        let source = dir_move.source.as_deref().unwrap_or("-");
        let mut cells = vec![
            format!("{name}-{index}").into(),
            dir_move.broker.0.into(),
            format!("{source} -> {}", dir_move.destination).into(),
        ];
        cells.extend(last_cells);
        table.row(cells);
    }
    first_rows(table.render(look), look)
}
