use klamm_explain::decode::{self, Stream};
use klamm_explain::{Direction, Role, Tree, is_readable, json, text};
use klamm_protocol::{ApiVersion, Bytes};

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;

use super::args::Format;
use super::input::Source;
use super::run::{EarlyExit, Explain, api, no_bytes, no_version, version};

impl Explain<'_> {
    /// Decodes and prints a sequence of size-prefixed Kafka requests or responses. With
    /// `--body-only`, the input is instead one message body without a header.
    pub(super) fn frames(&self, source: Source) -> Result<Exit, EarlyExit> {
        let args = self.args;
        let options = self.options();
        let api = self.api_from_flags()?;
        let bytes = self.read_frames(source)?;
        if args.body_only {
            let Some(api) = api else {
                return Ok(Exit::Done);
            };
            let tree = decode::body(bytes, api, self.body_direction(), &options);
            return self.show(&tree, None);
        }
        let stream = Stream::new(bytes, api, &options);
        let is_single = stream.is_single();
        let mut exit = Exit::Done;
        let mut may_be_response = false;
        for (offset, tree) in stream {
            let place = (!is_single).then_some(offset);
            if self.show(&tree, place)? != Exit::Done {
                exit = Exit::Failed;
            }
            may_be_response |= may_be_misread(&tree);
        }

        if may_be_response && !args.response {
            self.out
                .talk("If the input is a response, add --response and --api NAME.");
        }
        Ok(exit)
    }

    /// Reads the whole input as size-prefixed Kafka messages. With `--no-size`, the input lacks the
    /// 4-byte size prefix, so this prepends one. Fails for a binary file in an unknown format.
    pub(super) fn read_frames(&self, source: Source) -> Result<Bytes, Problem> {
        let args = self.args;
        let name = source.name().to_owned();
        let is_declared =
            args.form.is_some() || args.request || args.response || args.body_only || args.no_size;
        let is_guessed = source.origin.is_none() && !is_declared;

        let bytes = Bytes::from(source.read_all()?);
        if bytes.is_empty() {
            return Err(no_bytes());
        }
        if is_guessed && !decode::may_be_frames(&bytes) {
            return Err(Problem::failure(format!("{name} has an unknown format"))
                .because("it is not a pcap or pcapng capture, a Kafka log file, or Kafka frames")
                .next(
                    "decompress the file, or convert a capture with editcap; to decode it \
                     regardless, add --as frames",
                ));
        }

        Ok(match args.no_size {
            true => decode::with_size(&bytes),
            false => bytes,
        })
    }

    /// Returns whether to decode a message body as a request (the default) or as a response
    /// (`--response`).
    pub(super) fn body_direction(&self) -> Direction {
        if self.args.response {
            Direction::Response
        } else {
            Direction::Request
        }
    }

    /// Returns the API key and version from `--api` and `--version`, which are needed to decode a
    /// response or a body without a header. Returns `None` if the input consists of complete
    /// requests, because their headers contain both values.
    pub(super) fn api_from_flags(&self) -> Result<Option<ApiVersion>, Problem> {
        let args = self.args;
        let Some(name) = &args.api else {
            if args.response {
                return Err(Problem::misuse("--response needs --api")
                    .because("a response does not contain its API key or version")
                    .next("add --api, and --version unless it is the latest"));
            }
            if args.version.is_some() {
                return Err(Problem::misuse("--version needs --api")
                    .because("a request header already contains the version")
                    .next("remove --version, or add --api with --response or --body-only"));
            }
            return Ok(None);
        };
        if !args.response && !args.body_only {
            return Err(Problem::misuse("--api needs --response or --body-only")
                .because("a request header already contains the API key")
                .next("remove --api, or add one of these flags"));
        }
        let key = api(name)?;
        let version = version(key, args.version)?;
        let api = ApiVersion { key, version };
        if !is_readable(api, self.body_direction()) {
            return Err(no_version(key, version));
        }
        Ok(Some(api))
    }

    /// Prints the tree of decoded fields of one message or record batch. `place`, if given, is its
    /// byte position in the input and is printed as a label. Malformed input is printed too, but
    /// yields a failure exit status.
    pub(super) fn show(&self, tree: &Tree, place: Option<usize>) -> Result<Exit, EarlyExit> {
        match self.args.output {
            Format::Json => self.out.results(&json::decoded(tree, place))?,
            Format::Text | Format::Html => {
                let decoded = text::decoded(tree, self.look());
                self.out.results(&match place {
                    Some(0) => format!("At byte 0: {decoded}"),
                    Some(place) => format!("\nAt byte {place}: {decoded}"),
                    None => decoded,
                })?;
            }
        }
        Ok(if tree.is_sound() {
            Exit::Done
        } else {
            Exit::Failed
        })
    }
}

/// Whether a frame that was decoded as a request may be a response instead.
///
/// A response's small correlation id reads as API key 0 and a version. The result is often a valid
/// Produce request that ends before its frame does.
fn may_be_misread(tree: &Tree) -> bool {
    // The node limit stops the decoding of a valid request too.
    if tree.exceeds_node_limit() {
        return false;
    }

    let mut parts = tree.root.children.iter();
    !tree.is_sound() || parts.any(|node| node.role == Role::Rest)
}

#[cfg(test)]
mod tests {
    use klamm_explain::{Options, smallest_frame};
    use klamm_protocol::ApiKey;

    use super::*;

    #[test]
    fn request_above_the_node_limit_is_not_taken_for_a_response() {
        let api = ApiVersion {
            key: ApiKey::ELECT_LEADERS,
            version: 2,
        };
        let frame = smallest_frame(api, Direction::Request).unwrap();
        let mut options = Options::default();
        options.limits.nodes = 10;

        let tree = decode::request(frame, &options);

        assert!(!tree.is_sound());
        assert!(!may_be_misread(&tree));
    }
}
