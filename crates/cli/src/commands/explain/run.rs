use std::path::Path;

use klamm_explain::input::Form;
use klamm_explain::{
    Direction, Options, RecordType, apis, find_api, html, json, message_schema, schema_source, text,
};
use klamm_protocol::{ApiKey, ApiVersion};

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::{Output, WriteError};

use super::args::{ExplainArgs, Format};
use super::input::{self, Input};
use super::site;

/// Runs `klamm explain`.
pub(crate) fn run(args: &ExplainArgs, out: &Output) -> Result<Exit, Problem> {
    let result = Explain { args, out }.run();
    match result {
        Ok(exit) => Ok(exit),
        Err(EarlyExit::Closed) => Ok(Exit::Done),
        Err(EarlyExit::Problem(problem)) => Err(problem),
    }
}

/// Why `klamm explain` stopped before printing all of its output.
pub(super) enum EarlyExit {
    /// Standard output was closed.
    Closed,
    Problem(Problem),
}

impl From<Problem> for EarlyExit {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<WriteError> for EarlyExit {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Closed => Self::Closed,
            WriteError::Problem(problem) => Self::Problem(problem),
        }
    }
}

pub(super) struct Explain<'a> {
    pub(super) args: &'a ExplainArgs,
    pub(super) out: &'a Output,
}

impl Explain<'_> {
    fn run(&self) -> Result<Exit, EarlyExit> {
        let args = self.args;
        self.check_subject_flags()?;
        if args.output == Format::Html {
            return self.html();
        }
        if let Some(name) = &args.name {
            if let (Err(_), Some(kind)) = (find_api(name), RecordType::find(name)) {
                self.record(kind)?;
                return Ok(Exit::Done);
            }
            let key = api(name)?;
            match args.diff.as_deref() {
                _ if args.schema => {
                    let directions = self.directions().iter();
                    let schemas = directions.filter_map(|it| message_schema(key, *it));
                    let names = schemas.map(|it| it.name.as_str());
                    let named = names.clone().find(|it| it.eq_ignore_ascii_case(name));
                    self.schemas(names.filter(|it| named.is_none_or(|named| named == *it)))?
                }
                Some(&[from, to]) => self.diff(key, (from, to))?,
                _ => self.page(ApiVersion {
                    key,
                    version: version(key, args.version)?,
                })?,
            }
        } else if args.all {
            self.all()?;
        } else if args.list {
            let text = match (args.output, args.records) {
                (Format::Text | Format::Html, false) => text::list(self.look()),
                (Format::Text | Format::Html, true) => text::record_list(self.look()),
                (Format::Json, false) => json::list(),
                (Format::Json, true) => json::record_list(),
            };
            self.out.results(&text)?;
        } else if args.errors {
            let text = match args.output {
                Format::Text | Format::Html => text::errors(self.look()),
                Format::Json => json::errors(),
            };
            self.out.results(&text)?;
        } else if let Some(name) = &args.error {
            self.error(name)?;
        } else if let Some(folder) = &args.site {
            let pages = site::write(folder)?;
            let first = folder.join("index.html");
            let text = format!("wrote {pages} pages; open {}\n", first.display());
            self.out.results(&text)?;
        } else if args.serve {
            return self.serve();
        } else {
            return self.decode();
        }
        Ok(Exit::Done)
    }

    pub(super) fn look(&self) -> text::Look {
        self.out.look()
    }

    pub(super) fn directions(&self) -> &'static [Direction] {
        if self.args.request {
            &[Direction::Request]
        } else if self.args.response {
            &[Direction::Response]
        } else {
            &Direction::BOTH
        }
    }

    fn page(&self, api: ApiVersion) -> Result<(), EarlyExit> {
        let text = match self.args.output {
            Format::Text | Format::Html => text::page(api, self.directions(), self.look()),
            Format::Json => self
                .directions()
                .iter()
                .map(|direction| json::smallest(api, *direction).map(|line| line + "\n"))
                .collect(),
        };
        let text = text.map_err(|_| no_version(api.key, api.version))?;
        Ok(self.out.results(&text)?)
    }

    /// Prints the reference page of a record type.
    fn record(&self, kind: &'static RecordType) -> Result<(), EarlyExit> {
        let args = self.args;
        if args.diff.is_some() || args.request || args.response {
            return Err(Problem::misuse(format!("{} is a record type", kind.name))
                .because("--diff, --request and --response apply only to APIs")
                .next("remove the flag; only --version and --schema apply to record types")
                .into());
        }
        if args.schema {
            let schemas = kind.key.into_iter().chain([kind.value]);
            return self.schemas(schemas.map(|it| it.name.as_str()));
        }
        let valid = kind.value.valid_versions;
        let version = args.version.unwrap_or(valid.max);
        let text = match args.output {
            Format::Text | Format::Html => text::record_page(kind, version, self.look()),
            Format::Json => json::smallest_record_lines(kind, version),
        };
        let text = text.map_err(|error| {
            Problem::misuse(error.to_string()).next(format!("supported versions: {valid}"))
        })?;
        Ok(self.out.results(&text)?)
    }

    /// Prints schemas as they are stored, or with `--output json` on one line each.
    fn schemas(&self, names: impl Iterator<Item = &'static str>) -> Result<(), EarlyExit> {
        for source in names.filter_map(schema_source) {
            let text = match self.args.output {
                Format::Text | Format::Html => source.trim_end().to_owned(),
                Format::Json => source.lines().map(str::trim).collect(),
            };
            self.out.results(&(text + "\n"))?;
        }
        Ok(())
    }

    fn all(&self) -> Result<(), EarlyExit> {
        let mut is_first = true;
        for key in apis() {
            for version in key.coded_versions().iter() {
                if self.args.output == Format::Text && !is_first {
                    self.out.results("\n\n")?;
                }
                is_first = false;
                self.page(ApiVersion { key, version })?;
            }
        }
        Ok(())
    }

    fn diff(&self, key: ApiKey, versions: (i16, i16)) -> Result<(), EarlyExit> {
        let text = match self.args.output {
            Format::Text | Format::Html => {
                text::changes(key, versions, self.directions(), self.look())
            }
            Format::Json => self
                .directions()
                .iter()
                .map(|direction| json::changes(key, versions, *direction).map(|line| line + "\n"))
                .collect(),
        };
        let text = text.map_err(|error| no_version(key, error.api.version))?;
        Ok(self.out.results(&text)?)
    }

    /// Prints a self-contained HTML page.
    fn html(&self) -> Result<Exit, EarlyExit> {
        let args = self.args;
        if args.has_bytes() {
            return self.decoded_page();
        }
        let (Some(name), None) = (&args.name, &args.diff) else {
            return Err(
                Problem::misuse("--output html requires an API name or input to decode")
                    .next("generate the full reference with klamm explain --site DIR")
                    .into(),
            );
        };
        let key = api(name).map_err(|problem| match RecordType::find(name) {
            None => problem,
            Some(kind) => Problem::misuse("--output html requires an API name or input to decode")
                .because(format!("{} is a record type", kind.name))
                .next(
                    "use text or JSON output, or generate the full reference with klamm \
                     explain --site DIR",
                ),
        })?;
        let version = version(key, args.version)?;
        let page = html::api_page(ApiVersion { key, version });
        let page = page.map_err(|_| no_version(key, version))?;
        self.out.results(&page)?;
        Ok(Exit::Done)
    }

    fn decoded_page(&self) -> Result<Exit, EarlyExit> {
        let args = self.args;
        let source = match input::open(args, self.out)? {
            Input::Directory(path) => return self.directory(&path),
            Input::Source(source) => source,
        };
        let form = self.input_form(&source)?;
        let api = match form {
            Form::Frames => self.api_from_flags()?,
            _ => None,
        };
        let ask = html::Ask {
            form: Some(form),
            contents: Some(self.contents(&source, form)),
            name: source.file_name(),
            api,
            body: args.body_only.then_some(self.body_direction()),
            options: self.options(),
        };
        let bytes = match form {
            Form::Frames => self.read_frames(source)?,
            _ => source.read_all()?.into(),
        };
        let decoded = html::decoded_page(bytes, &ask);
        self.out.results(&decoded.html)?;
        Ok(if decoded.is_sound {
            Exit::Done
        } else {
            Exit::Failed
        })
    }

    fn error(&self, name: &str) -> Result<(), EarlyExit> {
        let text = match self.args.output {
            Format::Text | Format::Html => text::error(name, self.look()),
            Format::Json => json::error(name),
        };
        let text = text.map_err(|error| {
            Problem::misuse(error.to_string())
                .next("list the error codes with klamm explain --errors")
        })?;
        Ok(self.out.results(&text)?)
    }

    /// Opens the input and dispatches on its format.
    fn decode(&self) -> Result<Exit, EarlyExit> {
        let source = match input::open(self.args, self.out)? {
            Input::Directory(path) => return self.directory(&path),
            Input::Source(source) => source,
        };
        let form = self.input_form(&source)?;
        match form {
            Form::Frames => self.frames(source),
            Form::Pcap | Form::Pcapng => self.capture(source),
            form => self.log_file(source, form),
        }
    }

    pub(super) fn options(&self) -> Options {
        Options {
            show_secrets: self.args.show_secrets,
            ..Options::default()
        }
    }
}

pub(super) fn no_bytes() -> Problem {
    Problem::misuse("the input is empty").next("pass a frame: size prefix, header and body")
}

pub(super) fn api(name: &str) -> Result<ApiKey, Problem> {
    find_api(name).map_err(|error| {
        let problem = Problem::misuse(error.to_string());
        if Path::new(name).exists() {
            return problem.next(format!("to decode this path, use --file {name}"));
        }
        match error.similar.as_slice() {
            [] => problem.next("list the APIs with klamm explain --list"),
            similar => problem.next(format!("did you mean {}?", similar.join(", or "))),
        }
    })
}

/// The requested version, or the latest stable one.
pub(super) fn version(key: ApiKey, version: Option<i16>) -> Result<i16, Problem> {
    let latest = key.stable_versions().max;
    match version {
        Some(version) => Ok(version),
        None if key.coded_versions().is_empty() => Err(no_version(key, latest)),
        None => Ok(latest),
    }
}

pub(super) fn no_version(key: ApiKey, version: i16) -> Problem {
    let coded = key.coded_versions();
    if coded.is_empty() {
        return Problem::misuse(format!("{key} is no longer supported"))
            .because("Apache Kafka removed it from the protocol in 4.0")
            .next("list the APIs with klamm explain --list");
    }
    Problem::misuse(format!("{key} has no version {version}"))
        .next(format!("supported versions: {coded}"))
}
