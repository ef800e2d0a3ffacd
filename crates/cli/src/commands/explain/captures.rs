mod chunks;
mod printer;
mod progress;

use klamm_explain::capture::{Capture, FileError, Filter, MAX_OPEN_CONNECTIONS, Options, Summary};
use klamm_explain::input::Origin;
use klamm_explain::text::skipped_packets;

use crate::connect::block_on;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::{Interrupt, Interrupted};

use super::input::{Source, unreadable};
use super::run::{EarlyExit, Explain, api};

use chunks::Chunks;
use printer::Printer;
use progress::Progress;

/// The reason why reading a capture stopped.
enum Outcome {
    /// The end of the input was reached.
    Read,
    /// Standard output is closed or failed.
    OutputClosed,
    Broken(FileError),
    Interrupted(Interrupted),
}

impl Explain<'_> {
    /// Prints the connection summary or the messages of a capture.
    pub(super) fn capture(&self, source: Source) -> Result<Exit, EarlyExit> {
        let filter = self.filter()?;
        let mut printer = Printer::new(self, filter.clone());
        let mut capture = Capture::new(Options {
            port: self.args.capture.port,
            filter,
            keeps_bytes: printer.needs_bytes(),
        });
        if source.origin == Some(Origin::Stream) {
            self.out
                .note("a followed stream has no addresses or times; the output has placeholders");
        }

        let name = source.name().to_owned();
        let progress = Progress::new(self.out, source.length(), printer.lists());
        // Check for signals between chunks, so that an interrupted run still prints its summary.
        let outcome = block_on(async {
            let mut interrupt = Interrupt::new();
            let mut chunks = Chunks::of(source);
            loop {
                let chunk = match interrupt.race(chunks.next()).await {
                    Err(interrupted) => return Ok(Outcome::Interrupted(interrupted)),
                    Ok(None) => return Ok(Outcome::Read),
                    Ok(Some(Err(error))) => return Err(unreadable(&name, &error)),
                    Ok(Some(Ok(chunk))) => chunk,
                };
                if let Err(error) = capture.push(chunk.bytes(), |event| printer.event(event)) {
                    return Ok(Outcome::Broken(error));
                }
                if !printer.flush() {
                    return Ok(Outcome::OutputClosed);
                }
                progress.advance(chunk.bytes().len());
                chunks.recycle(chunk);
            }
        });
        progress.clear();
        let outcome = outcome?;
        let is_read = matches!(outcome, Outcome::Read);
        let (summary, end) = capture.finish(is_read, |event| printer.event(event));
        // Print no summary if the input is not a capture.
        if let (Outcome::Broken(error), _) | (_, Err(error)) = (&outcome, &end)
            && matches!(error, FileError::NoCapture | FileError::NoCaptureInGzip)
        {
            return Err(broken(&name, error).into());
        }
        let is_sound = printer.finish(&summary)? && summary.is_sound();
        let problem = match outcome {
            Outcome::Interrupted(by) => {
                Problem::interrupted(by, format!("{name} was only partly read"))
                    .next("the results above cover the part that was read")
            }
            Outcome::Broken(error) => broken(&name, &error),
            _ => match end {
                Err(error) => broken(&name, &error),
                Ok(()) if is_sound => return Ok(Exit::Done),
                Ok(()) => match undecoded(&name, &summary) {
                    Some(problem) => problem,
                    None => return Ok(Exit::Failed),
                },
            },
        };
        Err(problem.into())
    }

    /// Builds the message filter from the flags.
    fn filter(&self) -> Result<Filter, Problem> {
        let args = self.args;
        for (is_given, flag) in [
            (args.version.is_some(), "--version"),
            (args.body_only, "--body-only"),
        ] {
            if is_given {
                return Err(
                    Problem::misuse(format!("{flag} cannot be used with a capture"))
                        .because("APIs and versions are taken from the captured request headers")
                        .next("remove the flag; use --api or the capture flags to filter messages"),
                );
            }
        }
        let capture = &args.capture;
        let apis = args.api.as_deref().map(api).transpose()?;
        Ok(Filter {
            apis: apis.into_iter().collect(),
            direction: match self.directions() {
                [direction] => Some(*direction),
                _ => None,
            },
            connection: capture.connection,
            client_id: capture.client_id.clone(),
            correlation_id: capture.correlation_id,
            errors_only: capture.errors_only,
            numbers: capture.numbers.map(|range| range.0..=range.1),
            nanos: capture.seconds.map(|range| range.0..=range.1),
        })
    }
}

/// The error for a capture without Kafka messages, or with connections that were ignored.
fn undecoded(name: &str, summary: &Summary) -> Option<Problem> {
    let packets = &summary.packets;
    let (what, next) = if packets.too_many > 0 {
        (
            format!("{name} has more than {MAX_OPEN_CONNECTIONS} open connections"),
            "select fewer with --port, or split the capture with editcap",
        )
    } else if summary.messages == 0 {
        (
            format!("{name} has no Kafka message"),
            "capture the packets of a listener without TLS, while a client sends requests",
        )
    } else {
        return None;
    };

    Some(
        Problem::failure(what)
            .because(skipped_packets(packets))
            .next(next),
    )
}

fn broken(name: &str, error: &FileError) -> Problem {
    let problem = match error {
        FileError::NoCapture | FileError::NoCaptureInGzip => {
            Problem::misuse(format!("{name} is not a packet capture"))
        }
        _ => Problem::failure(format!("{name} is truncated or corrupt")),
    };
    let problem = problem.because(error.to_string());
    match error {
        FileError::NoCapture => problem.next("capture with tcpdump -w FILE, or remove --as"),
        FileError::NoCaptureInGzip => problem.next("decompress the file, and decode the result"),
        FileError::Cut { .. } | FileError::Gzip => problem.next(
            "earlier packets are shown; check whether the capture tool was killed or the \
             disk is full",
        ),
        FileError::Broken { .. } => {
            problem.next("earlier packets are shown; copy or capture the file again")
        }
    }
}
