use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use klamm_explain::input::{self, Form, Origin, Parsed, START_BYTES};

use crate::ui::errors::Problem;
use crate::ui::output::Output;

use super::args::ExplainArgs;

/// The maximum size of an input that is loaded into memory. This is over ten times a broker's
/// default maximum request size.
const MAX_BYTES: u64 = 1 << 30;

/// The input selected on the command line.
pub(super) enum Input {
    Directory(PathBuf),
    Source(Source),
}

/// An input stream whose first bytes are buffered for format detection.
pub(super) struct Source {
    name: String,
    path: Option<PathBuf>,
    start: Cursor<Vec<u8>>,
    rest: Box<dyn Read + Send>,
    length: Option<u64>,
    /// What the input showed, if it was text that has been converted to bytes.
    pub(super) origin: Option<Origin>,
}

/// Opens the input of `--hex`, `--base64` or `--file`.
pub(super) fn open(args: &ExplainArgs, out: &Output) -> Result<Input, Problem> {
    if let Some(text) = &args.hex {
        let parsed = input::parse(&flag_text("--hex", text)?).map_err(|error| {
            Problem::misuse("invalid --hex input")
                .because(error.to_string())
                .next("pass hex digits, a hex dump or a byte array; use --file for binary data")
        })?;
        return Source::parsed("--hex", None, parsed).map(Input::Source);
    }
    if let Some(text) = &args.base64 {
        let bytes = input::base64(&flag_text("--base64", text)?).map_err(|error| {
            Problem::misuse("invalid --base64 input")
                .because(error.to_string())
                .next("pass only the base64 text, without quotes or labels")
        })?;
        return Source::parsed("--base64", None, Parsed::plain(bytes)).map(Input::Source);
    }
    let source = match args.file.as_deref().filter(|path| *path != Path::new("-")) {
        None => Source::stdin()?,
        Some(path) if path.is_dir() => return Ok(Input::Directory(path.to_owned())),
        Some(path) => Source::file(path)?,
    };
    if source.is_text() && !source.has_log_name() && args.form != Some(Form::Text) {
        return parse_file(source, args, out).map(Input::Source);
    }
    Ok(Input::Source(source))
}

/// Parses a file that contains hex, base64 or another notation for bytes.
fn parse_file(source: Source, args: &ExplainArgs, out: &Output) -> Result<Source, Problem> {
    let (name, path) = (source.name.clone(), source.path.clone());
    let bytes = source.read_all()?;
    match parse_text_file(&bytes) {
        Ok(parsed) => Source::parsed(&name, path.as_deref(), parsed),
        Err(error) if args.form.is_some() || args.body_only || args.no_size => {
            out.warn(&format!(
                "decoding {name} as binary; parsing it as text failed: {error}"
            ));
            Source::new(&name, path.as_deref(), Cursor::new(bytes))
        }
        Err(error) => Err(Problem::failure(format!(
            "{name} is text, but not valid hex, base64 or a byte array"
        ))
        .because(error)
        .next("correct the text, or use --as to decode the file as binary")),
    }
}

/// Parses the content of a text file in any supported encoding and notation.
pub(super) fn parse_text_file(bytes: &[u8]) -> Result<Parsed, String> {
    let text = klamm_config::decode_text(bytes).map_err(|error| error.to_string())?;
    input::parse_or_base64(&text).map_err(|error| error.to_string())
}

impl Source {
    fn stdin() -> Result<Self, Problem> {
        Self::new("standard input", None, io::stdin())
    }

    fn parsed(name: &str, path: Option<&Path>, parsed: Parsed) -> Result<Self, Problem> {
        Ok(Self {
            origin: Some(parsed.origin),
            ..Self::new(name, path, Cursor::new(parsed.bytes))?
        })
    }

    fn is_text(&self) -> bool {
        input::is_text(self.start.get_ref())
    }

    /// Whether the file has one of the names that Kafka uses in log directories.
    pub(super) fn has_log_name(&self) -> bool {
        Form::tell(&[], self.file_name().as_deref()) != Form::Frames
    }

    /// Opens a file.
    pub(super) fn file(path: &Path) -> Result<Self, Problem> {
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| {
            Problem::misuse(format!("failed to read {name}"))
                .because(error.to_string())
                .next("check the path given with --file")
        })?;
        let metadata = file.metadata().ok().filter(|metadata| metadata.is_file());
        Ok(Self {
            length: metadata.map(|metadata| metadata.len()),
            ..Self::new(&name, Some(path), file)?
        })
    }

    /// The input size in bytes, if known.
    pub(super) fn length(&self) -> Option<u64> {
        self.length
    }

    fn new(
        name: &str,
        path: Option<&Path>,
        mut from: impl Read + Send + 'static,
    ) -> Result<Self, Problem> {
        let mut start = Vec::new();
        from.by_ref()
            .take(START_BYTES as u64)
            .read_to_end(&mut start)
            .map_err(|error| unreadable(name, &error))?;
        Ok(Self {
            name: name.to_owned(),
            path: path.map(Path::to_owned),
            start: Cursor::new(start),
            rest: Box::new(from),
            length: None,
            origin: None,
        })
    }

    /// The name to use in messages.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The format detected from the content and file name.
    pub(super) fn form(&self) -> Form {
        Form::tell(self.start.get_ref(), self.file_name().as_deref())
    }

    /// The file name without its directory.
    pub(super) fn file_name(&self) -> Option<String> {
        let name = self.path.as_deref()?.file_name()?;
        Some(name.to_string_lossy().into_owned())
    }

    /// The name of the file's parent directory.
    pub(super) fn directory(&self) -> Option<String> {
        let path = self.path.as_deref()?.canonicalize().ok()?;
        Some(path.parent()?.file_name()?.to_string_lossy().into_owned())
    }

    /// Reads the whole input, or fails if it exceeds `MAX_BYTES`.
    pub(super) fn read_all(self) -> Result<Vec<u8>, Problem> {
        let name = self.name.clone();
        self.read_at_most(MAX_BYTES)
            .map_err(|error| unreadable(&name, &error))
    }

    /// Reads the whole input, or fails if it exceeds `limit` bytes.
    pub(super) fn read_at_most(self, limit: u64) -> io::Result<Vec<u8>> {
        // Reject an oversized file without reading it.
        if self.length.is_some_and(|length| length > limit) {
            return Err(klamm_config::limit_exceeded(limit));
        }
        klamm_config::read_limited(self, limit)
    }
}

impl Read for Source {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.start.read(into)? {
            0 => self.rest.read(into),
            read => Ok(read),
        }
    }
}

/// The value of a flag, or standard input if the value is `-`.
fn flag_text(flag: &str, value: &str) -> Result<String, Problem> {
    if value != "-" {
        return Ok(value.trim_start_matches('\u{feff}').to_owned());
    }
    let not_text = || {
        Problem::misuse(format!("{flag} -: standard input is not text"))
            .next("use --file - for binary data")
    };
    let source = Source::stdin()?;
    if !source.is_text() && source.start.get_ref().contains(&0) {
        return Err(not_text());
    }
    crate::ui::input::text(source.read_all()?)
        .map_err(|error| not_text().because(error.to_string()))
}

pub(super) fn unreadable(name: &str, error: &io::Error) -> Problem {
    Problem::failure(format!("failed to read {name}"))
        .because(error.to_string())
        .next("check that the input is readable, or extract the part to decode")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader that panics when used.
    struct Unread;

    impl Read for Unread {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            panic!("an input above the size limit must not be read")
        }
    }

    #[test]
    fn input_file_above_the_size_limit_is_rejected_without_being_read() {
        let source = Source {
            name: "long.bin".to_owned(),
            path: None,
            start: Cursor::default(),
            rest: Box::new(Unread),
            length: Some(MAX_BYTES + 1),
            origin: None,
        };
        assert!(source.read_all().is_err());
    }
}
