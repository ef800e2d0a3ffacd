//! Parses hex dumps. Each row has an offset, groups of hex digits and an optional text column.
//!
//! The parser checks the offsets and the text column against the hex data. A dump with a missing
//! row or an unsupported layout is therefore rejected instead of misread.

mod stream;

pub(super) use stream::{Turn, turns};

use super::{ParseError, hex};

/// The maximum number of bytes that `*` lines, which stand for repeated rows, may add to a hex
/// dump.
const MAX_EXPANDED_BYTES: usize = 64 << 20;
/// The maximum length of a hex dump row. The widest rows of `xxd` have about 1,000 characters.
const MAX_ROW_LEN: usize = 2048;
/// The number of digits in the offset column of `od` (octal or decimal) and of plain `hexdump`
/// (hexadecimal).
const OD_OFFSET_WIDTH: usize = 7;

const GAP: &str = "the offset does not match the number of bytes before it";

/// Consecutive rows of a hex dump. A new block starts wherever the offset returns to 0.
pub(super) struct Block<'a> {
    /// The line number of the first row.
    pub(super) line: usize,
    /// The last unindented line before these hex dump rows, such as tcpdump's packet summary.
    pub(super) heading: &'a str,
    pub(super) bytes: Vec<u8>,
    first_offset: usize,
}

/// A possible row of a hex dump: a line whose first word looks like a byte offset.
struct Row<'a> {
    offset: &'a str,
    delimiter: Delimiter,
    rest: &'a str,
}

/// The separator between a row's offset and its bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delimiter {
    /// Only whitespace.
    Space,
    /// A `:` or `|` directly after the offset.
    Suffix,
    /// A `|` after whitespace.
    Bar,
}

impl<'a> Row<'a> {
    fn split(line: &'a str) -> Option<Self> {
        let line = line.trim();
        let (first, rest) = line.split_at(line.find(char::is_whitespace).unwrap_or(line.len()));
        let offset = first.trim_matches([':', '|']).trim_start_matches("0x");
        let is_row = (4..=16).contains(&offset.len()) && is_hex(offset);

        let (delimiter, rest) = match rest.trim_start().strip_prefix('|') {
            _ if first.ends_with([':', '|']) => (Delimiter::Suffix, rest),
            Some(bytes) => (Delimiter::Bar, bytes),
            None => (Delimiter::Space, rest),
        };

        (is_row && line.len() <= MAX_ROW_LEN).then_some(Self {
            offset,
            delimiter,
            rest,
        })
    }

    fn offset(&self, radix: u32) -> Option<usize> {
        usize::from_str_radix(self.offset, radix).ok()
    }

    /// The groups of hexadecimal digits that follow the row's offset column.
    fn groups(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let words = self.rest.split_whitespace();
        words.take_while(|word| word.len().is_multiple_of(2) && is_hex(word))
    }

    fn group_width(&self) -> usize {
        self.groups().next().map_or(0, str::len)
    }

    /// Whether the row's offset column looks like the output of `od` or plain `hexdump`.
    fn is_from_od(&self) -> bool {
        self.delimiter == Delimiter::Space && matches!(self.offset.len(), 6 | OD_OFFSET_WIDTH)
    }

    /// Whether the row shows little-endian words instead of bytes in file order. `od -x` and plain
    /// `hexdump` print such words.
    fn has_words(&self) -> bool {
        self.is_from_od() && self.group_width() > 2
    }

    /// Returns the row's bytes, and whether a text column follows them. `expects_text` is true if
    /// the previous row had a text column.
    fn data(&self, expects_text: bool) -> Result<(Vec<u8>, bool), &'static str> {
        const INVALID: &str =
            "expected hexadecimal bytes, optionally followed by the same bytes as text";
        let has_words = self.has_words();
        if has_words && self.group_width() != 4 {
            return Err("unsupported word format; use od -A x -t x1");
        }
        let mut bytes = Vec::new();
        let mut rest = self.rest;
        for group in self.groups() {
            // A text column such as `cafe` also looks like data.
            if (expects_text || rest.starts_with("  ")) && is_text_column(rest, &bytes) {
                return Ok((bytes, true));
            }
            // Apart from od, tools widen the gap only between runs of single bytes.
            let may_have_gap = bytes.is_empty()
                || self.is_from_od()
                || (group.len() == 2 && bytes.len().is_multiple_of(4) && !rest.starts_with("    "));
            if rest.starts_with("  ") && !may_have_gap {
                break;
            }
            let mut data = hex(group).map_err(|_| INVALID)?;
            if has_words {
                data.reverse();
            }
            bytes.extend(data);
            rest = &rest.trim_start()[group.len()..];
        }
        if rest.is_empty() || is_text_column(rest, &bytes) {
            Ok((bytes, !rest.is_empty()))
        } else if rest.trim_start().starts_with("**") {
            Err("secrets are masked as **; create the dump with --show-secrets")
        } else {
            Err(INVALID)
        }
    }
}

fn is_hex(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether `column` is the ASCII column that a hex dump would print for `bytes`. Tools differ in
/// how they show spaces and unprintable bytes, so only the other characters are compared.
fn is_text_column(column: &str, bytes: &[u8]) -> bool {
    let is_visible = |byte: &&u8| byte.is_ascii_graphic() && **byte != b'.';
    let matches = |text: &str| {
        let shown = text.as_bytes().iter().filter(is_visible);
        // Wireshark adds one space in the middle.
        text.trim().chars().count() <= bytes.len() + 1 && shown.eq(bytes.iter().filter(is_visible))
    };
    let column = column.trim();
    let inner = column
        .strip_prefix(['|', '>'])
        .and_then(|text| text.strip_suffix(['|', '<']));
    let after_bar = column.strip_prefix('|');
    matches(column) || inner.is_some_and(matches) || after_bar.is_some_and(matches)
}

/// Whether `text` is a hex dump whose lines start with a byte offset, rather than plain hex data
/// with spaces between fields.
pub(super) fn is_dump(text: &str) -> bool {
    let mut rows = lines(text).filter_map(Row::split);
    let Some(first) = rows.next().filter(|row| !row.rest.is_empty()) else {
        return false;
    };
    let (width, start) = (first.offset.len(), first.offset(16).unwrap_or(usize::MAX));
    let len = first.groups().map(str::len).sum::<usize>() / 2;
    let step = rows
        .next()
        .filter(|second| second.offset.len() == width)
        .and_then(|second| second.offset(16)?.checked_sub(start));
    let counts_bytes = step.is_some_and(|step| {
        let is_full_row = first.groups().count() >= 8 && first.group_width() != width;
        (step == len && (len >= 8 || width == 6)) || (is_full_row && step.is_multiple_of(8))
    });

    let has_gap = first.rest.starts_with("  ") || first.rest.starts_with('\t') || width == 6;
    let is_set_apart = first.delimiter == Delimiter::Bar || (has_gap && first.group_width() == 2);
    // Eight digits other than 0 are more likely a size prefix.
    let is_row_start = start == 0 || (width != 8 && start.is_multiple_of(16));

    first.delimiter == Delimiter::Suffix
        || width == OD_OFFSET_WIDTH
        || counts_bytes
        || (is_set_apart && is_row_start)
}

/// The lines that may belong to a dump. In klamm's own output, the field table follows the dump,
/// and its rows start with offsets too.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .take_while(|line| line.split_whitespace().take(2).ne(["OFFSET", "LENGTH"]))
}

/// Parses a hex dump, inferring the radix of its offset column from the row lengths.
pub(super) fn parse(text: &str) -> Result<Vec<Block<'_>>, ParseError> {
    let mut result = parse_with_radix(text, 16);
    let first = lines(text).find_map(Row::split);
    if first.is_none_or(|row| row.offset.len() != OD_OFFSET_WIDTH) {
        return result.map_err(dump_error);
    }
    for radix in [8, 10] {
        result = match (result, parse_with_radix(text, radix)) {
            (Ok(a), Ok(b)) if a.iter().map(|a| &a.bytes).ne(b.iter().map(|b| &b.bytes)) => {
                let reason = "the radix of the offsets is ambiguous; rerun od or hexdump with -v";
                return Err(dump_error((1, reason)));
            }
            (Ok(blocks), _) | (_, Ok(blocks)) => Ok(blocks),
            // The radix that parses the most lines is the right one.
            (Err(a), Err(b)) => Err(a.max(b)),
        };
    }
    result.map_err(dump_error)
}

fn dump_error((line, reason): (usize, &'static str)) -> ParseError {
    ParseError::Dump { line, reason }
}

fn parse_with_radix(text: &str, radix: u32) -> Result<Vec<Block<'_>>, (usize, &'static str)> {
    let mut parser = Parser::default();
    for line in lines(text) {
        parser.line += 1;
        parser
            .push(line, radix)
            .map_err(|reason| (parser.line, reason))?;
    }
    if parser.is_repeating {
        return Err((parser.line, "an offset must follow the * line"));
    }
    Ok(parser.blocks)
}

#[derive(Default)]
struct Parser<'a> {
    blocks: Vec<Block<'a>>,
    line: usize,
    heading: &'a str,
    last_row: Vec<u8>,
    has_text: bool,
    has_words: bool,
    /// Whether the last line was `*`, which repeats the last row up to the next offset.
    is_repeating: bool,
    expanded_bytes: usize,
}

impl<'a> Parser<'a> {
    fn push(&mut self, line: &'a str, radix: u32) -> Result<(), &'static str> {
        let Some(row) = Row::split(line).filter(|row| !row.rest.starts_with(" packets ")) else {
            return self.push_other(line);
        };
        let offset = row.offset(radix).ok_or("invalid offset")?;
        let (data, has_text) = row.data(self.has_text)?;
        if self.blocks.is_empty() && offset != 0 && !self.heading.is_empty() {
            return Err("a dump that follows other text must start at offset 0");
        }
        if self.blocks.is_empty() || (offset == 0 && !self.is_repeating) {
            self.blocks.push(Block {
                line: self.line,
                heading: std::mem::take(&mut self.heading),
                bytes: Vec::new(),
                first_offset: offset,
            });
        }
        self.append(offset, &data)?;
        (self.last_row, self.has_text, self.has_words) = (data, has_text, row.has_words());
        Ok(())
    }

    /// Handles a hex dump line that does not start with an offset, such as a heading or the `*`
    /// repeat marker. Fails if the line appears to contain hex data.
    fn push_other(&mut self, line: &'a str) -> Result<(), &'static str> {
        let is_data = |word: &str| word.len().is_multiple_of(2) && is_hex(word);
        let is_statistics = line.contains(" packets ");
        if line.trim() == "*" {
            self.is_repeating = true;
        } else if !self.blocks.is_empty()
            && !is_statistics
            && line.split_whitespace().take(2).any(is_data)
        {
            return Err("the row does not start with an offset");
        } else if line.starts_with(|c: char| !c.is_whitespace()) {
            self.heading = line;
        }
        Ok(())
    }

    fn append(&mut self, offset: usize, data: &[u8]) -> Result<(), &'static str> {
        let block = self.blocks.last_mut().ok_or(GAP)?;
        let position = offset.checked_sub(block.first_offset).ok_or(GAP)?;
        if std::mem::take(&mut self.is_repeating) {
            let missing = position.saturating_sub(block.bytes.len());
            self.expanded_bytes = self.expanded_bytes.saturating_add(missing);
            if self.expanded_bytes > MAX_EXPANDED_BYTES {
                return Err("* lines expand to more than 64 MiB");
            }
            let rows = missing.checked_div(self.last_row.len()).ok_or(GAP)?;
            block.bytes.extend(self.last_row.repeat(rows));
        }
        // An odd length is padded to a whole word; the final offset gives the real length.
        if self.has_words && data.is_empty() && block.bytes.get(position..) == Some(&[0]) {
            block.bytes.pop();
        }
        if position != block.bytes.len() {
            return Err(GAP);
        }
        block.bytes.extend(data);
        Ok(())
    }
}
