//! Validates the flags against the input format. A flag that would have no effect is an error.

use std::path::Path;

use klamm_explain::input::{Form, Origin};

use crate::ui::errors::Problem;

use super::args::Format;
use super::input::Source;
use super::run::Explain;

impl Explain<'_> {
    /// Rejects flags that do not apply to the reference, such as those for decoding.
    pub(super) fn check_subject_flags(&self) -> Result<(), Problem> {
        let args = self.args;
        if args.schema && args.output == Format::Html {
            return Err(
                Problem::misuse("--schema cannot be used with --output html")
                    .next("remove --schema; the page's JSON tab has the schema"),
            );
        }
        if args.has_bytes() {
            return Ok(());
        }
        // These two flags also apply to --serve.
        let of_served = ["--port", "--show-secrets"];
        let flags = [
            ("--as", args.form.is_some()),
            ("--tree", args.tree),
            ("--api", args.api.is_some()),
            ("--body-only", args.body_only),
            ("--no-size", args.no_size),
            ("--show-secrets", args.show_secrets),
        ];
        let flags = given(&flags)
            .chain(self.given_for_logs())
            .chain(args.capture.given());
        let mut wrong = flags.filter(|flag| !(args.serve && of_served.contains(flag)));
        match wrong.next() {
            None => Ok(()),
            Some(flag) => Err(Problem::misuse(format!("{flag} requires input to decode"))
                .because("no input was given")
                .next("add --hex, --base64 or --file, or remove the flag")),
        }
    }

    /// Determines the input format and checks the flags against it. Flags override any guess from
    /// the content.
    pub(super) fn input_form(&self, source: &Source) -> Result<Form, Problem> {
        let args = self.args;
        let names_message =
            args.request || args.response || args.api.is_some() || args.version.is_some();
        let form = match (args.form, source.form()) {
            (Some(form), _) => form,
            _ if args.body_only || args.no_size => Form::Frames,
            (_, Form::Log) if names_message && !source.has_log_name() => Form::Frames,
            (_, Form::Frames) if !names_message && self.for_logs().is_some() => Form::Log,
            (_, detected) => detected,
        };
        if source.origin.is_some_and(Origin::is_capture) && form != Form::Pcap {
            return Err(Problem::misuse(format!(
                "{} is a dump of several network packets",
                source.name()
            ))
            .next("remove --as, --body-only and --no-size, or pass a single packet"));
        }
        self.check_form_flags(source.name(), form)?;
        Ok(form)
    }

    /// Rejects flags that do not apply to this input format.
    fn check_form_flags(&self, name: &str, form: Form) -> Result<(), Problem> {
        let for_captures = self.args.capture.first_given();
        let for_logs = self.for_logs();
        let wrong = match form {
            Form::Frames => for_captures
                .map(|flag| (flag, CAPTURES))
                .or(for_logs.map(|flag| (flag, LOGS))),
            Form::Pcap | Form::Pcapng => for_logs.map(|flag| (flag, LOGS)),
            _ => for_captures.map(|flag| (flag, CAPTURES)),
        };
        match wrong {
            None => self.check_html_flags(form),
            Some((flag, (what, forms))) => {
                Err(Problem::misuse(format!("{flag} applies only to {what}"))
                    .because(format!("the format of {name} is {}", form.name()))
                    .next(format!("remove the flag, or set --as to {forms}")))
            }
        }
    }

    /// Rejects flags that do not apply to a directory.
    pub(super) fn check_directory_flags(&self, path: &Path) -> Result<(), Problem> {
        let name = path.display();
        let next = "remove the flag, or pass a single file";
        if self.args.output == Format::Html {
            return Err(Problem::misuse("--output html requires a single file")
                .because(format!("{name} is a directory"))
                .next(next));
        }
        let form = self.args.form.map(|_| "--as");
        match self.args.capture.first_given().or(form) {
            None => Ok(()),
            Some(flag) => Err(
                Problem::misuse(format!("{flag} cannot be used with a directory"))
                    .because(format!("{name} is read as a log directory"))
                    .next(next),
            ),
        }
    }

    /// Rejects filters if the output is HTML.
    fn check_html_flags(&self, form: Form) -> Result<(), Problem> {
        let args = self.args;
        if args.output != Format::Html {
            return Ok(());
        }
        let of_frames = [
            ("--api", args.api.is_some()),
            ("--request", args.request),
            ("--response", args.response),
            ("--version", args.version.is_some()),
            ("--body-only", args.body_only),
        ];
        let of_frames = given(&of_frames).next().filter(|_| form != Form::Frames);
        let flag = args.capture.first_given().or(of_frames);
        match flag.or(self.for_logs().filter(|flag| *flag != "--topic")) {
            None => Ok(()),
            Some(flag) => Err(
                Problem::misuse(format!("{flag} cannot be used with --output html"))
                    .because("HTML output cannot be filtered")
                    .next("remove the flag, or use text or JSON output"),
            ),
        }
    }

    /// Returns the name of the first flag in use that applies only to log files, such as
    /// `--from-offset`.
    fn for_logs(&self) -> Option<&'static str> {
        self.given_for_logs().next()
    }

    fn given_for_logs(&self) -> impl Iterator<Item = &'static str> + use<> {
        let args = self.args;
        given(&[
            ("--from-offset", args.from_offset.is_some()),
            ("--to-offset", args.to_offset.is_some()),
            ("--type", !args.types.is_empty()),
            ("--topic", args.topic.is_some()),
        ])
    }
}

/// The wording for packet captures in error messages, as
/// `(name of the input kind, its --as values)`.
const CAPTURES: (&str, &str) = ("captures", "pcap or pcapng");
const LOGS: (&str, &str) = ("logs", "log or snapshot");

fn given<const N: usize>(
    flags: &[(&'static str, bool); N],
) -> impl Iterator<Item = &'static str> + use<N> {
    let given = flags.map(|(flag, is_given)| is_given.then_some(flag));
    given.into_iter().flatten()
}
