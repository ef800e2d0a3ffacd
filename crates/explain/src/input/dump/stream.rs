//! Parses the hex dump of Wireshark's "Follow TCP Stream". The rows of one direction are indented,
//! and each direction has its own offsets.

use super::{GAP, ParseError, Row, dump_error, lines};

const OFFSET_WIDTH: usize = 8;

/// Consecutive bytes in one direction.
pub(in crate::input) struct Turn {
    /// 0 for the direction of the first row, and 1 for the other.
    pub(in crate::input) direction: usize,
    pub(in crate::input) bytes: Vec<u8>,
}

/// Returns `None` unless the dump has two directions.
pub(in crate::input) fn turns(text: &str) -> Option<Result<Vec<Turn>, ParseError>> {
    let mut rows = lines(text).filter_map(|line| Some((indentation(line), Row::split(line)?)));
    let (first, first_row) = rows.next()?;
    let (second, second_row) = rows.find(|(indentation, _)| *indentation != first)?;

    let is_start = |row: &Row<'_>| row.offset.len() == OFFSET_WIDTH && row.offset(16) == Some(0);
    let is_stream = is_start(&first_row) && is_start(&second_row);
    is_stream.then(|| parse(text, [first, second]).map_err(dump_error))
}

fn parse(text: &str, indentations: [&str; 2]) -> Result<Vec<Turn>, (usize, &'static str)> {
    let mut turns: Vec<Turn> = Vec::new();
    let mut offsets = [0; 2];
    for (line, number) in lines(text).zip(1..) {
        let Some(row) = Row::split(line) else {
            // Wireshark's headings and rules have no place between the rows.
            let is_rule = line.trim().bytes().all(|byte| byte == b'=');
            if turns.is_empty() || is_rule {
                continue;
            }
            return Err((number, "the row does not start with an offset"));
        };

        let direction = indentations
            .iter()
            .position(|known| *known == indentation(line))
            .ok_or((number, "the indentation matches neither direction"))?;
        if row.offset(16) != Some(offsets[direction]) {
            return Err((number, GAP));
        }
        let (bytes, _) = row.data(false).map_err(|reason| (number, reason))?;
        offsets[direction] += bytes.len();

        match turns.last_mut() {
            Some(turn) if turn.direction == direction => turn.bytes.extend(bytes),
            _ => turns.push(Turn { direction, bytes }),
        }
    }
    Ok(turns)
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}
