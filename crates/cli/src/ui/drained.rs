//! The mark of a broker that appears drained, in a table of brokers.

use crate::ui::table::{Cell, Look, Style, closing};

pub(crate) fn broker_cell(id: i32, is_drained: bool) -> Cell {
    match is_drained {
        true => Cell::new(format!("*{id}"), Style::Warn),
        false => id.into(),
    }
}

/// The line below a table that has the mark.
pub(crate) fn legend(look: Look) -> String {
    let text = "* appears drained: the replica order keeps leadership off this broker";
    closing(text, Style::Warn, look)
}
