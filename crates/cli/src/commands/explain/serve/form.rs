use klamm_explain::html::{Ask, problem};
use klamm_explain::input::{self, Form, Parsed, START_BYTES};
use klamm_explain::{Contents, Direction, Options, decode, find_api, is_readable};
use klamm_protocol::{ApiVersion, Bytes};

use crate::commands::explain::input::parse_text_file;

const ANY_NOTATION: &str = "hex, base64 or a byte array";
/// The maximum number of form fields to parse. Further fields are ignored.
const MAX_PAIRS: usize = 32;

/// The fields of a form or query string.
#[derive(Debug, Default)]
pub(super) struct FormFields(Vec<(String, String)>);

impl FormFields {
    /// Parses `application/x-www-form-urlencoded` text.
    pub(super) fn parse(text: &str) -> Self {
        let pairs = form_urlencoded::parse(text.as_bytes());
        Self(
            pairs
                .take(MAX_PAIRS)
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    /// The trimmed value of a field, or `None` if it is missing or blank.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(known, _)| known == name);
        let value = found.map(|(_, value)| value.trim());
        value.filter(|value| !value.is_empty())
    }
}

/// The bytes to decode and the options that the user chose.
#[derive(Debug)]
pub(super) struct DecodeRequest {
    pub(super) bytes: Bytes,
    pub(super) ask: Ask,
}

impl DecodeRequest {
    /// Parses a posted form. Options may be in the body or the query string. The error is an HTML
    /// fragment.
    pub(super) fn from_form(body: &[u8], query: FormFields) -> Result<Self, String> {
        let mut pairs = FormFields::parse(&String::from_utf8_lossy(body));
        pairs.0.extend(query.0);
        let text = pairs
            .value("text")
            .unwrap_or_default()
            .trim_start_matches('\u{feff}');
        if text.is_empty() {
            return Err(nothing());
        }
        let parsed = match pairs.value("digits") {
            Some("base64") => {
                let bytes = input::base64(text).map_err(|error| invalid_text("base64", error))?;
                return Self::new(bytes.into(), &pairs);
            }
            Some("hex") => input::parse(text).map_err(|error| invalid_text("hex", error)),
            _ => input::parse_or_base64(text).map_err(|error| invalid_text(ANY_NOTATION, error)),
        };
        Self::from_parsed(parsed?, &pairs)
    }

    /// Reads an uploaded file, whose options are in the query string.
    pub(super) fn from_file(bytes: Bytes, query: FormFields) -> Result<Self, String> {
        let start = &bytes[..bytes.len().min(START_BYTES)];
        if input::is_text(start) && Form::tell(start, query.value("name")) == Form::Frames {
            let parsed =
                parse_text_file(&bytes).map_err(|error| invalid_text(ANY_NOTATION, error))?;
            return Self::from_parsed(parsed, &query);
        }

        let request = Self::new(bytes, &query)?;
        let is_guessed = request.ask.form == Some(Form::Frames) && request.ask.api.is_none();
        if is_guessed && !decode::may_be_frames(&request.bytes) {
            let cause = "It is not a pcap or pcapng capture, a Kafka log file, or Kafka frames.";
            let next = "Decompress the file, or convert a capture with editcap.";
            return Err(problem("The file has an unknown format", cause, next));
        }
        Ok(request)
    }

    fn from_parsed(parsed: Parsed, pairs: &FormFields) -> Result<Self, String> {
        let request = Self::new(parsed.bytes.into(), pairs)?;
        if parsed.origin.is_capture() && request.ask.form != Some(Form::Pcap) {
            let next = "Let klamm detect the input type, or paste a single packet.";
            return Err(problem(
                "The text is a dump of several network packets",
                "",
                next,
            ));
        }
        Ok(request)
    }

    fn new(bytes: Bytes, pairs: &FormFields) -> Result<Self, String> {
        let name = pairs.value("name");
        if bytes.is_empty() && Form::tell(&bytes, name) == Form::Frames {
            return Err(nothing());
        }
        let kind = pairs.value("kind").unwrap_or("request");
        let body = match kind {
            "request-body" => Some(Direction::Request),
            "response-body" => Some(Direction::Response),
            _ => None,
        };
        let api = match kind {
            "request" => None,
            "request-body" => Some(api(pairs, Direction::Request)?),
            _ => Some(api(pairs, Direction::Response)?),
        };
        let lacks_size = kind == "response-no-size";
        // The user's choices override any guess from the content, but not a log file's name.
        let form = match Form::tell(&bytes, name) {
            form if Form::tell(&[], name) != Form::Frames => form,
            _ if body.is_some() || lacks_size => Form::Frames,
            Form::Log if api.is_some() => Form::Frames,
            Form::Frames if api.is_none() && pairs.value("topic").is_some() => Form::Log,
            form => form,
        };
        Ok(Self {
            bytes: if lacks_size && form == Form::Frames {
                decode::with_size(&bytes)
            } else {
                bytes
            },
            ask: Ask {
                form: Some(form),
                contents: pairs.value("topic").map(Contents::of_topic),
                name: name.map(str::to_owned),
                api,
                body,
                options: Options {
                    show_secrets: pairs.value("secrets") == Some("show"),
                    ..Options::default()
                },
            },
        })
    }
}

fn api(pairs: &FormFields, direction: Direction) -> Result<ApiVersion, String> {
    let name = pairs.value("api").ok_or_else(|| {
        problem(
            "The API is missing",
            "A response or body does not contain its API key",
            "Select the API, and the version unless it is the latest.",
        )
    })?;
    let key = find_api(name).map_err(|error| {
        problem(
            "The API is unknown",
            &error.to_string(),
            "Select an API from the list.",
        )
    })?;
    let coded = key.coded_versions();
    let version = match pairs.value("version") {
        None => Some(key.stable_versions().max),
        Some(text) => text.parse().ok(),
    };
    let api = version.map(|version| ApiVersion { key, version });
    match api.filter(|api| is_readable(*api, direction)) {
        Some(api) => Ok(api),
        None => Err(problem(
            &format!("{key} has no such version"),
            "",
            &format!("Supported versions are {coded}."),
        )),
    }
}

fn nothing() -> String {
    problem(
        "The input is empty",
        "",
        "Paste the data to decode, or choose a file.",
    )
}

fn invalid_text(notation: &str, error: impl ToString) -> String {
    problem(
        &format!("The text is not valid {notation}"),
        &error.to_string(),
        "Correct the text, or drop a binary file on this page.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_encoded_form_fields_are_parsed() {
        let pairs = FormFields::parse("text=00+0a%0D%0a&api=%20&name=%e2%82%ac%zz&part");
        assert_eq!(pairs.value("text"), Some("00 0a"));
        assert_eq!(pairs.value("api"), None);
        assert_eq!(pairs.value("name"), Some("€%zz"));
        assert_eq!(pairs.value("part"), None);
        assert_eq!(FormFields::parse(&"a=b&".repeat(1_000)).0.len(), MAX_PAIRS);
    }

    #[test]
    fn web_decoder_parses_a_pasted_hex_dump_and_an_uploaded_byte_array() {
        let pasted = DecodeRequest::from_form(b"text=0000:+00c8++..", FormFields::default());
        let uploaded =
            DecodeRequest::from_file("\u{feff}[0, -56]".into(), FormFields::parse("name=a.txt"));
        for request in [pasted, uploaded] {
            assert_eq!(request.unwrap().bytes[..], [0, 200]);
        }
    }

    #[test]
    fn message_kind_selected_in_the_web_form_overrides_format_auto_detection() {
        for (query, form, len) in [
            ("kind=request", Form::Log, 61),
            ("kind=response-body&api=43", Form::Frames, 61),
            ("kind=response-no-size&api=43", Form::Frames, 65),
        ] {
            let batch = Bytes::from_static(&klamm_explain::EMPTY_BATCH);
            let request = DecodeRequest::from_file(batch, FormFields::parse(query)).unwrap();
            assert_eq!((request.ask.form, request.bytes.len()), (Some(form), len));
        }
    }

    #[test]
    fn invalid_web_form_input_returns_an_html_escaped_error() {
        let of = |text: &str| DecodeRequest::from_form(text.as_bytes(), FormFields::default());
        for (text, said) in [
            ("text=", "The input is empty"),
            ("text=0g&digits=hex", "not valid hex"),
            ("text=0g!", "not valid hex, base64"),
            ("text=<b>&digits=base64", "&#39;&lt;&#39; at character 1"),
            ("text=00&kind=response", "The API is missing"),
            ("text=00&kind=response&api=<i>", "&quot;&lt;i&gt;&quot;"),
            ("text=00&kind=response&api=43&version=9", "versions are 0-2"),
        ] {
            let result = of(text).unwrap_err();
            assert!(result.contains(said), "{text}: {result}");
            assert!(
                !result.contains("<b>") && !result.contains("<i>"),
                "{result}"
            );
        }
        let request = of("text=00&kind=response-body&api=43").unwrap();
        assert_eq!(request.ask.body, Some(Direction::Response));
        assert_eq!(request.ask.api.map(|api| api.version), Some(2));
    }
}
