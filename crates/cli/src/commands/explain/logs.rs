//! Prints log directories and the files in them.

mod directory;
mod other;
mod segment;

use std::path::Path;

use klamm_explain::Contents;
use klamm_explain::input::Form;
use klamm_explain::log::Filter;
use klamm_explain::{json, text};

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;

use super::args::Format;
use super::input::Source;
use super::run::{EarlyExit, Explain};

impl Explain<'_> {
    /// Prints every recognised file in a log directory.
    pub(super) fn directory(&self, path: &Path) -> Result<Exit, EarlyExit> {
        self.check_directory_flags(path)?;
        let filter = self.log_filter()?;
        let listing = directory::list(path)?;
        if listing.is_truncated {
            let (name, limit) = (path.display(), directory::MAX_FILES);
            self.out.warn(&format!(
                "{name} has more than {limit} files; the rest are ignored, so pass them \
                 individually"
            ));
        }
        let mut exit = Exit::Done;
        for (index, file) in listing.files_for(&filter).enumerate() {
            let source = Source::file(&file.path)?;
            let head = match self.args.output {
                Format::Json => json::log_file(&file.name, file.form.name(), file.size),
                Format::Text | Format::Html => {
                    let gap = if index == 0 { "" } else { "\n" };
                    format!(
                        "{gap}{}",
                        text::log_file(&file.name, file.size, self.look())
                    )
                }
            };
            self.out.results(&head)?;
            let ended = match file.form {
                Form::Producers if !self.args.tree => self.producers_in_short(source),
                form if form.index_kind().is_some() => self.index(source, form, self.args.tree),
                form => self.file_of_log(source, form, &filter),
            };
            if ended? != Exit::Done {
                exit = Exit::Failed;
            }
        }
        if self.args.output != Format::Json {
            self.out.results(&listing.others())?;
        }
        Ok(exit)
    }

    /// Prints a single file from a log directory.
    pub(super) fn log_file(&self, source: Source, form: Form) -> Result<Exit, EarlyExit> {
        let filter = self.log_filter()?;
        self.file_of_log(source, form, &filter)
    }

    fn file_of_log(&self, source: Source, form: Form, filter: &Filter) -> Result<Exit, EarlyExit> {
        match form {
            Form::Log | Form::Snapshot => {
                let contents = self.contents(&source, form);
                self.segment(source, contents, filter)
            }
            Form::OffsetIndex | Form::TimeIndex | Form::TransactionIndex => {
                self.index(source, form, true)
            }
            Form::Producers => self.producers(source),
            Form::Text => self.text(source),
            Form::Frames | Form::Pcap | Form::Pcapng => self.frames(source),
        }
    }

    /// Determines how to decode record keys and values, from `--topic`, the file type or the
    /// directory name.
    pub(super) fn contents(&self, source: &Source, form: Form) -> Contents {
        match &self.args.topic {
            Some(topic) => Contents::of_topic(topic),
            None if form == Form::Snapshot => Contents::Metadata,
            None => {
                let directory = source.directory();
                directory.map_or(Contents::Opaque, |name| Contents::of_directory(&name))
            }
        }
    }

    /// Builds the record filter from the flags.
    fn log_filter(&self) -> Result<Filter, Problem> {
        let args = self.args;
        let for_frames = [
            ("--request", args.request),
            ("--response", args.response),
            ("--api", args.api.is_some()),
            ("--version", args.version.is_some()),
            ("--body-only", args.body_only),
            ("--no-size", args.no_size),
        ];
        if let Some((flag, _)) = for_frames.iter().find(|(_, is_set)| *is_set) {
            return Err(Problem::misuse(format!("{flag} cannot be used with a log"))
                .because("a log contains records, not requests or responses")
                .next("remove the flag, or add --as frames"));
        }
        if let Some((from, to)) = args.from_offset.zip(args.to_offset)
            && from > to
        {
            return Err(Problem::misuse(format!(
                "--to-offset {to} is before --from-offset {from}"
            ))
            .next("swap the two offsets"));
        }
        let mut filter = Filter {
            from: args.from_offset,
            to: args.to_offset,
            kinds: Vec::new(),
        };
        for name in &args.types {
            filter.add_kind(name).map_err(|error| {
                Problem::misuse(error.to_string())
                    .next("list the record types with klamm explain --list --records")
            })?;
        }
        Ok(filter)
    }
}
