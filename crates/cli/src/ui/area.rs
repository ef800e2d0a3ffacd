use std::cell::Cell;

const CLEAR_LINE_REST: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// A block of status lines, redrawn in place at the bottom of a terminal.
///
/// The cursor stays below the block. If the terminal echoes `^C` there, the next redraw erases it.
#[derive(Debug, Default)]
pub(crate) struct Area {
    /// The number of lines drawn last time, which the next redraw overwrites.
    drawn: Cell<usize>,
}

impl Area {
    /// Returns the terminal output that replaces the previously drawn lines with `lines`.
    pub(crate) fn anew(&self, lines: &[String]) -> String {
        let mut text = self.top();
        for line in lines {
            text.extend([line, CLEAR_LINE_REST, "\r\n"]);
        }
        text.push_str(CLEAR_BELOW);
        self.drawn.set(lines.len());
        text
    }

    /// Returns the terminal output that prints a permanent message above the status lines. `stays`
    /// is the message, and `lines` are redrawn below it.
    pub(crate) fn above(&self, stays: &str, lines: &[String]) -> String {
        let mut text = self.top();
        text.extend([stays, CLEAR_LINE_REST, "\r\n"]);
        self.drawn.set(0);
        text + &self.anew(lines)
    }

    /// Returns the escape sequence that moves the cursor up to the first line of this terminal
    /// area.
    fn top(&self) -> String {
        match self.drawn.get() {
            0 => "\r".to_owned(),
            lines => format!("\r\x1b[{lines}A"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_status_redraw_overwrites_the_previous_lines() {
        let area = Area::default();
        let lines = ["a".to_owned(), "b".to_owned()];
        assert_eq!(area.anew(&lines), "\ra\x1b[K\r\nb\x1b[K\r\n\x1b[J");
        let above = area.above("said", &lines[..1]);
        assert_eq!(above, "\r\x1b[2Asaid\x1b[K\r\n\ra\x1b[K\r\n\x1b[J");
        assert_eq!(area.anew(&[]), "\r\x1b[1A\x1b[J");
        assert_eq!(area.anew(&[]), "\r\x1b[J");
    }
}
