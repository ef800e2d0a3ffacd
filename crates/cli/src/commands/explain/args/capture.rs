use clap::Args;

/// Flags that apply only to packet captures.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Captures")]
pub(crate) struct CaptureArgs {
    /// List one message per line. Implied by --api, --request, --response and the message filters
    /// below.
    #[arg(long)]
    pub(crate) messages: bool,

    /// Show only per-connection statistics (the default for text output).
    #[arg(
        long,
        conflicts_with_all = [
            "messages", "tree", "api", "request", "response", "connection", "client_id",
            "correlation_id", "errors_only", "numbers", "seconds",
        ]
    )]
    pub(crate) summary: bool,

    /// Show only connections to this server port. With --serve: the port to listen on (default: any
    /// free port).
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,

    /// Show only this connection, as numbered in the summary.
    #[arg(long, value_name = "N")]
    pub(crate) connection: Option<usize>,

    /// Show only requests with this client ID, and their responses.
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,

    /// Show only messages with this correlation ID.
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    pub(crate) correlation_id: Option<i32>,

    /// Show only error responses and malformed or incomplete messages.
    #[arg(long)]
    pub(crate) errors_only: bool,

    /// Show only these message numbers, such as 5, 5.. or 5..20.
    #[arg(long, value_name = "RANGE", value_parser = numbers)]
    pub(crate) numbers: Option<Range>,

    /// Show only this time range, in seconds after the first packet, such as 1.5..3 or ..10.
    #[arg(long, value_name = "RANGE", value_parser = nanos)]
    pub(crate) seconds: Option<Range>,
}

/// An inclusive range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range(pub(crate) u64, pub(crate) u64);

impl CaptureArgs {
    /// Returns the name of the first capture flag that is set, in declaration order.
    pub(crate) fn first_given(&self) -> Option<&'static str> {
        self.given().next()
    }

    /// The capture flags that are set.
    pub(crate) fn given(&self) -> impl Iterator<Item = &'static str> + use<> {
        [
            (self.messages, "--messages"),
            (self.summary, "--summary"),
            (self.port.is_some(), "--port"),
            (self.connection.is_some(), "--connection"),
            (self.client_id.is_some(), "--client-id"),
            (self.correlation_id.is_some(), "--correlation-id"),
            (self.errors_only, "--errors-only"),
            (self.numbers.is_some(), "--numbers"),
            (self.seconds.is_some(), "--seconds"),
        ]
        .into_iter()
        .filter_map(|(is_given, flag)| is_given.then_some(flag))
    }
}

fn numbers(text: &str) -> Result<Range, String> {
    range(text, |text| text.parse().ok())
}

fn nanos(text: &str) -> Result<Range, String> {
    range(text, |text| {
        let seconds: f64 = text.parse().ok()?;
        // Larger than any capture timestamp.
        const MAX_SECONDS: f64 = 1e10;
        (0.0..=MAX_SECONDS)
            .contains(&seconds)
            .then_some((seconds * 1e9) as u64)
    })
}

fn range(text: &str, parse: impl Fn(&str) -> Option<u64>) -> Result<Range, String> {
    let end = |text: &str, open: u64| match text.trim() {
        "" => Some(open),
        text => parse(text),
    };
    let ends = match text.split_once("..") {
        Some((from, to)) => end(from, 0).zip(end(to, u64::MAX)),
        None => parse(text.trim()).map(|one| (one, one)),
    };
    match ends {
        Some((from, to)) if from <= to => Ok(Range(from, to)),
        Some(_) => Err("the end of the range must not be before its start".into()),
        None => Err("expected FROM..TO, FROM.. or ..TO".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_capture_filter_parses_closed_and_open_ended_ranges() {
        for (text, from, to) in [
            ("5", 5, 5),
            ("5..20", 5, 20),
            ("..7", 0, 7),
            ("3..", 3, u64::MAX),
        ] {
            assert_eq!(
                numbers(text),
                Ok(Range(from, to)),
                "range {text} was parsed incorrectly"
            );
        }
        assert_eq!(nanos("1.5..3"), Ok(Range(1_500_000_000, 3_000_000_000)));
        for text in ["", "x", "5..3", "1..2..3", "-1..2"] {
            assert!(numbers(text).is_err(), "range {text} must be rejected");
            assert!(nanos(text).is_err(), "time range {text} must be rejected");
        }
        assert!(nanos("1e300").is_err());
    }
}
