mod capture;

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, ValueEnum};
use klamm_explain::input::Form;

pub(crate) use capture::CaptureArgs;

/// Explain Kafka protocol messages, byte by byte.
///
/// Shows the smallest instance of any request or response, with the encoding and meaning of each
/// field. Also decodes requests, responses, packet captures (pcap, pcapng) and log files from hex,
/// base64, a file or standard input. Malformed input is decoded as far as possible.
#[derive(Clone, Debug, Args)]
#[command(
    arg_required_else_help = true,
    group = ArgGroup::new("subject").required(true).args([
        "name", "all", "list", "errors", "error", "hex", "base64", "file", "site", "serve",
    ]),
    group = ArgGroup::new("bytes").args(["hex", "base64", "file"]),
    after_long_help = "\
Examples:
  Show an API's request and response:
    klamm explain ElectLeaders

  Compare two versions:
    klamm explain ElectLeaders --diff 1 2

  Decode a response from hex:
    klamm explain --hex '00 00 00 18 00 00 00 00 ...' \\
        --response --api ElectLeaders --version 2

  Decode requests from standard input to JSON:
    klamm explain --file - --output json < requests.bin

  Summarise a capture, then list the requests of one connection:
    klamm explain --file kafka.pcap
    klamm explain --file kafka.pcap --connection 3 --request

  Look up an error code:
    klamm explain --error 84

  Browse the reference and decode interactively:
    klamm explain --serve

Exit status:
  0    success
  1    malformed or unreadable input
  2    usage error
  130  --serve was stopped with Ctrl-C; 143 with SIGTERM

Input notations, limits and JSON keys: docs/reference/klamm-explain.md"
)]
pub(crate) struct ExplainArgs {
    /// API name (ElectLeaders), API key (43) or record type (TopicRecord).
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,

    /// Show every version of every API.
    #[arg(long)]
    pub(crate) all: bool,

    /// List the APIs.
    #[arg(long)]
    pub(crate) list: bool,

    /// With --list: list the record types of Kafka's internal topics instead.
    #[arg(long, requires = "list")]
    pub(crate) records: bool,

    /// List the error codes.
    #[arg(long)]
    pub(crate) errors: bool,

    /// Explain an error, given its code, name or Java exception.
    #[arg(long, value_name = "ERROR", allow_negative_numbers = true)]
    pub(crate) error: Option<String>,

    /// Write a searchable HTML protocol reference to this directory.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["request", "response", "output"])]
    pub(crate) site: Option<PathBuf>,

    /// Serve the HTML reference and an interactive decoder on 127.0.0.1.
    #[arg(long, conflicts_with_all = ["request", "response", "output"])]
    pub(crate) serve: bool,

    /// API or record version; defaults to the latest stable version.
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["all", "list", "errors", "error", "diff", "site", "serve"]
    )]
    pub(crate) version: Option<i16>,

    /// Show only requests, or decode the input as requests (the default).
    #[arg(long, conflicts_with_all = ["response", "list", "errors", "error"])]
    pub(crate) request: bool,

    /// Show only responses, or decode the input as responses of --api and --version.
    #[arg(long, conflicts_with_all = ["list", "errors", "error"])]
    pub(crate) response: bool,

    /// Show the differences between two versions.
    #[arg(
        long,
        num_args = 2,
        value_names = ["FROM", "TO"],
        conflicts_with_all = ["all", "list", "errors", "error", "bytes", "site", "serve"]
    )]
    pub(crate) diff: Option<Vec<i16>>,

    /// Print the schema of NAME, for all versions, in Apache Kafka's JSON format.
    #[arg(long, conflicts_with_all = ["version", "diff"])]
    #[arg(conflicts_with_all = ["all", "list", "errors", "error", "bytes", "site", "serve"])]
    pub(crate) schema: bool,

    /// Decode hex digits, a hex dump or a byte array; - reads standard input.
    #[arg(long, value_name = "HEX", help_heading = "Input")]
    pub(crate) hex: Option<String>,

    /// Decode base64; - reads standard input.
    #[arg(
        long,
        value_name = "BASE64",
        help_heading = "Input",
        allow_hyphen_values = true
    )]
    pub(crate) base64: Option<String>,

    /// Decode a file (binary, hex or base64) or a log directory; - reads standard input.
    #[arg(long, value_name = "FILE", help_heading = "Input")]
    pub(crate) file: Option<PathBuf>,

    /// Input format; by default it is detected from the content and file name.
    #[arg(
        long = "as",
        value_name = "FORM",
        help_heading = "Input",
        value_parser = form_parser()
    )]
    pub(crate) form: Option<Form>,

    /// Show every field of each batch or captured message, instead of one-line summaries.
    #[arg(long, help_heading = "Input")]
    pub(crate) tree: bool,

    /// First record offset to show.
    #[arg(long, value_name = "OFFSET", help_heading = "Logs")]
    pub(crate) from_offset: Option<i64>,

    /// Last record offset to show.
    #[arg(long, value_name = "OFFSET", help_heading = "Logs")]
    pub(crate) to_offset: Option<i64>,

    /// Show only records of this type, such as TopicRecord, OffsetCommit, COMMIT, control or data;
    /// repeatable.
    #[arg(
        long = "type",
        value_name = "TYPE",
        help_heading = "Logs",
        value_delimiter = ','
    )]
    pub(crate) types: Vec<String>,

    /// Topic of the log; by default it is taken from the directory name.
    #[arg(long, value_name = "TOPIC", help_heading = "Logs")]
    pub(crate) topic: Option<String>,

    /// API of the response or body to decode; for a capture, show only this API.
    #[arg(long, value_name = "API", help_heading = "Input")]
    pub(crate) api: Option<String>,

    /// The input is a message body without size prefix or header.
    #[arg(long, help_heading = "Input", requires = "api")]
    pub(crate) body_only: bool,

    /// The input is one header and body without the 4-byte size prefix.
    #[arg(long, help_heading = "Input", conflicts_with_all = ["body_only", "form"])]
    pub(crate) no_size: bool,

    /// Show passwords, tokens and keys instead of masking them.
    #[arg(long, help_heading = "Input")]
    pub(crate) show_secrets: bool,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub(crate) output: Format,

    #[command(flatten)]
    pub(crate) capture: CaptureArgs,
}

impl ExplainArgs {
    /// Whether there is input to decode.
    pub(crate) fn has_bytes(&self) -> bool {
        self.hex.is_some() || self.base64.is_some() || self.file.is_some()
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
    /// A self-contained HTML page.
    Html,
}

/// Parses the value of `--as`.
fn form_parser() -> impl TypedValueParser<Value = Form> {
    let name_of = |name: String| {
        let mut forms = Form::ALL.into_iter();
        forms
            .find(|form| form.name() == name)
            .ok_or("unknown input format")
    };
    PossibleValuesParser::new(Form::ALL.map(Form::name)).try_map(name_of)
}
