use std::cell::Cell;

const CLEAR_LINE_REST: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// A redrawable region at the bottom of a terminal. The cursor stays below it, so that the next
/// redraw erases an echoed `^C`.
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

    /// Returns the terminal output that prints the permanent line `stays` and redraws `lines` below
    /// it.
    pub(crate) fn above(&self, stays: &str, lines: &[String]) -> String {
        let mut text = self.top();
        text.extend([stays, CLEAR_LINE_REST, "\r\n"]);
        self.drawn.set(0);
        text + &self.anew(lines)
    }

    /// Returns the escape sequence that moves the cursor to the first of the redrawable lines.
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
    fn lines_replace_each_other() {
        let area = Area::default();
        let lines = ["a".to_owned(), "b".to_owned()];
        assert_eq!(area.anew(&lines), "\ra\x1b[K\r\nb\x1b[K\r\n\x1b[J");
        let above = area.above("said", &lines[..1]);
        assert_eq!(above, "\r\x1b[2Asaid\x1b[K\r\n\ra\x1b[K\r\n\x1b[J");
        assert_eq!(area.anew(&[]), "\r\x1b[1A\x1b[J");
        assert_eq!(area.anew(&[]), "\r\x1b[J");
    }
}
