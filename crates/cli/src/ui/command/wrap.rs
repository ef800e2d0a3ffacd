//! Breaks a long shell command into lines, so that the terminal does not split an argument.

use klamm_explain::text::table::display_width;

use crate::ui::escape::printable;

const CONTINUATION: &str = " \\";
const HANGING_INDENT: &str = "  ";

/// Indents a command or a comment. On a terminal of this `width`, a long command continues after a
/// backslash, so a shell runs no part of it before the last line. Elsewhere, it stays on one line.
pub(crate) fn wrapped(command: &str, indent: &str, width: Option<usize>) -> String {
    let command = printable(command);
    let line = format!("{indent}{command}");
    let is_too_long = |&width: &usize| display_width(&line) > width && !command.starts_with('#');
    let Some(width) = width.filter(is_too_long) else {
        return line + "\n";
    };

    let mut lines: Vec<String> = Vec::new();
    for part in parts(&command) {
        let needed = 1 + display_width(part) + CONTINUATION.len();
        match lines.last_mut() {
            Some(line) if display_width(line) + needed <= width => line.extend([" ", part]),
            Some(_) => lines.push(format!("{indent}{HANGING_INDENT}{part}")),
            None => lines.push(format!("{indent}{part}")),
        }
    }
    lines.join(&format!("{CONTINUATION}\n")) + "\n"
}

/// Splits a command before each flag and redirection that is not within quotes.
fn parts(command: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut open_quote = None;

    let mut chars = command.char_indices();
    while let Some((at, char)) = chars.next() {
        match (open_quote, char) {
            (None | Some('"'), '\\') => _ = chars.next(),
            (None, '\'' | '"') => open_quote = Some(char),
            (Some(quote), _) if quote == char => open_quote = None,
            (None, ' ') if command[at + 1..].starts_with(['-', '>']) => {
                parts.push(&command[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }

    parts.push(&command[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_stays_with_its_value() {
        let command = "klamm restore p --wait 10m --bootstrap-server a:9092,b:9092 > file";
        let expected = "  klamm restore p --wait 10m \\\n    \
                        --bootstrap-server a:9092,b:9092 > file\n";
        assert_eq!(wrapped(command, "  ", Some(50)), expected);
        assert_eq!(wrapped(command, "", None), format!("{command}\n"));
        assert_eq!(wrapped("# add --wait", "", Some(5)), "# add --wait\n");
    }

    #[cfg(unix)]
    #[test]
    fn shell_reads_the_same_arguments_at_any_width() {
        let command = r#"printf %s. --a 'it'\''s -x "y -z' --b="c -d \" -e" -f 'g\' -h"#;
        let run = |width| {
            let script = wrapped(command, "    ", width);
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", &script]).output().unwrap().stdout
        };

        let expected = run(None);
        assert_eq!(expected, br#"--a.it's -x "y -z.--b=c -d " -e.-f.g\.-h."#);
        for width in [1, 30, 50] {
            assert_eq!(run(Some(width)), expected, "{width} columns");
        }
    }
}
